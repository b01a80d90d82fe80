//! Hints that several of the producer's errors share.

/// The hint for a slot and a topic that no longer match.
pub const BEGIN_ANEW: &str = walbraid_schemas::RECREATE_STREAM;

/// The hint for a publisher that has no free walsender.
pub(crate) const FREE_A_WALSENDER: &str = walbraid_wire::FREE_A_WALSENDER;

/// The hint for publications with different column lists for one table.
pub(crate) const ONE_LIST: &str =
    "Give the table the same column list in each publication of the stream.";

/// The hint for a walsender that has already read such publications.
pub(crate) fn contradiction_passed() -> String {
    format!(
        "{ONE_LIST} Older WAL is still decoded with the previous lists. If one publication \
         contains all tables of the stream, run with only that one until \"walbraid wait\" \
         returns. Otherwise: {BEGIN_ANEW}"
    )
}

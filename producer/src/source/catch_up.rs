//! Reads a backlog through SQL instead of the walsender.
//!
//! The walsender makes a system call for each message. `pg_logical_slot_peek_binary_changes`
//! returns the same messages in batches, but each call reads the WAL again from the slot's
//! `restart_lsn`, and returns nothing until it ends.

pub(super) mod batch;
pub(super) mod detector;
pub(crate) mod file_limit;
pub(super) mod plan;
pub(super) mod reservation;
mod rows;

/// Whether a publisher of this `server_version_num` can advance a slot safely. Before the minor
/// releases of May 2025, that could free catalog rows that an open transaction still needed.
pub(crate) fn is_supported(version_number: i32) -> bool {
    let minor_min = match version_number / 10_000 {
        ..=14 => 18,
        15 => 13,
        16 => 9,
        17 => 5,
        _ => 0,
    };
    version_number % 10_000 >= minor_min
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_that_keep_their_catalog_rows_are_supported() {
        for first in [140_018, 150_013, 160_009, 170_005] {
            assert!(is_supported(first) && !is_supported(first - 1), "{first}");
        }
        assert!(is_supported(180_000));
    }
}

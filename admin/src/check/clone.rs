//! Checks a stream whose subscriber is a clone that has not joined it, or does not exist yet.

use walbraid_schemas::StopKind;
use walbraid_schemas::finding::Finding;

use crate::config::Config;
use crate::pending_clone::{self, PendingClone};

const SUBJECT: &str = "subscriber: clone";

/// The finding that replaces the checks of such a subscriber. `setup --from-clone` runs those.
pub(super) async fn find_pending(config: &Config) -> Option<Finding> {
    let stop = match PendingClone::find(config).await? {
        PendingClone::Awaited(awaited) => awaited.to_stop(),
        PendingClone::Unjoined => pending_clone::describe_clone(StopKind::NotSetUp),
    };
    let finding = Finding::warning(SUBJECT, stop.message, stop.hint.unwrap_or_default());
    Some(match stop.detail {
        Some(detail) => finding.detail(detail),
        None => finding,
    })
}

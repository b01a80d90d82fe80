//! Apply conflicts on the subscriber: their records, tombstones, and skipped transactions.

mod feedback;
mod handling;
mod inbox;
mod recorder;
mod records;
mod skip;
mod tombstones;
mod triggers;

pub use handling::{set_handling, set_handling_of_all};
pub use inbox::ConflictInbox;
pub use recorder::ConflictRecorder;
pub use records::{Filter, counts, read};
pub use skip::{SkipRequest, request_skip, requested_skips};
pub use tombstones::{mark_copied, require_commit_times};
pub(crate) use triggers::untracked_tables;
pub use triggers::{track_before_use, track_changed_tables, track_deletes, track_deletes_of};

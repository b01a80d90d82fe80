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
pub use skip::{request_skip, SkipRequest, requested_skips};
pub use tombstones::{mark_copied, require_commit_times};
pub(crate) use triggers::untracked_tables;
pub use triggers::{track_before_use, track_changed_tables, track_deletes, track_deletes_of};

use tokio_postgres::Client;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::{Stop, StopKind};

use crate::store::schema::{self, SchemaFeature};

/// Fails unless the subscriber's schema can hold conflicts.
async fn require_schema(client: &Client) -> Result<(), Failure> {
    if schema::supports(client, SchemaFeature::Conflicts).await? {
        return Ok(());
    }
    let message = "conflict handling needs a newer schema \"walbraid\" on the subscriber";
    Err(Failure::Definite(
        Stop::new(StopKind::NotSetUp, message).hint(schema::UPGRADE_HINT),
    ))
}

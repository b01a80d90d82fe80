//! Handles a clone that is set up without `--from-clone`.
//!
//! An existing stream has changes that the clone has too, so the clone is refused. A new stream
//! fits the clone if the publisher took no write in between. That is unknown, so it gets marks.

use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::clones;

use crate::command::setup::{SetupProgress, SetupRun};
use crate::servers::subscriber::{fan_out, unknown_stream};
use crate::servers::table_sync::copy_targets;
use crate::stream::pending_clone;

impl SetupRun<'_> {
    /// Fails if a clone would join a stream, or if its rows would be copied again. `is_announced`
    /// says that an earlier setup on this subscriber did not finish.
    pub(in crate::command::setup) async fn refuse_unplanned_clone(
        &self,
        is_announced: bool,
    ) -> Result<(), Stop> {
        if !self.has_cloned_rows().await? {
            return Ok(());
        }
        let (config, publisher) = (self.config, self.publisher);
        let joins = match is_announced {
            true => fan_out::joined_as(config, self.subscriber).await?.is_some(),
            false => (publisher
                .inspect_slot(&config.producer.publisher.slot)
                .await?)
                .is_some(),
        };
        if !joins && !self.copies_through_kafka() {
            return Ok(());
        }
        let mut stop = pending_clone::describe_clone(StopKind::Usage);
        let suggestion = unknown_stream::suggestion(config, self.subscriber).await;
        stop.hint = suggestion.or(stop.hint);
        Err(stop)
    }

    /// Marks the tables of a new stream whose subscriber is a clone.
    pub(in crate::command::setup) async fn mark_unplanned_clone(
        &self,
        baseline: &Inventory,
        made: &SetupProgress,
    ) -> Result<(), Stop> {
        if self.copies_through_kafka() || !self.has_cloned_rows().await? {
            return Ok(());
        }
        let tables = copy_targets::select(self.config, baseline.list_targets().cloned());
        let reason = "the clone is older than the stream, and lacks any change in between";
        clones::mark_tables(self.subscriber, &self.config.stream, &tables, reason).await?;
        super::report_marks(made.operator, &tables, reason);
        Ok(())
    }

    /// A `--copy` command replaces the rows, and a reverse stream leads to the clone's original.
    async fn has_cloned_rows(&self) -> Result<bool, Stop> {
        if self.copy.is_some() || self.is_reversal {
            return Ok(false);
        }
        let (config, publisher, subscriber) = (self.config, self.publisher, self.subscriber);
        let examine = || pending_clone::has_cloned_rows(config, publisher, subscriber);
        self.has_cloned_rows.get_or_try_init(examine).await.copied()
    }
}

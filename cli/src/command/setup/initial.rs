//! Setup's part of the initial copy: it checks the tables, creates the side topics, and records
//! each table as pending before the stream becomes ready.

use walbraid_consumer::policy::Failure;
use walbraid_consumer::table_sync::{self, Reason};
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::Inventory;

use super::{SetupProgress, SetupRun};
use crate::servers::copy_targets;

impl SetupRun<'_> {
    /// Whether the existing rows come through Kafka. A `--copy` command takes precedence.
    pub(super) fn copies_through_kafka(&self) -> bool {
        self.config.consumer_options.snapshot.initial && self.copy.is_none()
    }

    /// Fails if the initial copy could not succeed. Changes nothing.
    pub(super) async fn check_copy_targets(&self) -> Result<(), Stop> {
        if !self.copies_through_kafka() {
            return Ok(());
        }
        let tables = copy_targets::replicated(self.config, self.publisher).await?;
        copy_targets::require_empty(self.subscriber, &tables).await?;
        if self.schema_extent.is_none() {
            copy_targets::require_existing(self.subscriber, &tables).await?;
        }
        copy_targets::require_readable(self.publisher, &tables).await
    }

    pub(super) async fn side_topics(&self, made: &mut SetupProgress) -> Result<(), Stop> {
        if self.config.consumer_options.snapshot.initial {
            let created = copy_targets::create_side_topics(self.config).await?;
            let topics = copy_targets::side_topics(self.config);
            made.say(
                created,
                &format!(
                    "topics \"{}\" and \"{}\"",
                    topics.control(),
                    topics.snapshot()
                ),
            );
        }
        Ok(())
    }

    /// Requests the tables of the stream's baseline. The consumer notices those published later.
    pub(super) async fn request_copies(
        &self,
        baseline: &Inventory,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        if !self.copies_through_kafka() {
            return Ok(());
        }
        let published = baseline
            .members
            .iter()
            .filter(|member| !member.routes.is_empty());
        let tables =
            copy_targets::select(self.config, published.map(|member| member.target().clone()));
        let requested = table_sync::request(
            self.subscriber,
            &self.config.stream,
            &tables,
            Reason::Initial,
        );
        requested.await.map_err(Failure::into_stop)?;
        let tables = copy_targets::count(tables.len());
        made.say(
            true,
            &format!("request to copy {tables}, which starts with produce and consume"),
        );
        Ok(())
    }
}

//! Setup's part of the initial copy: it checks the tables, creates the side topics, and records
//! each table as pending before the stream becomes ready.

use walbraid_consumer::table_sync::{self, Reason};
use walbraid_schemas::inventory::{Inventory, TableName};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::extensions::omit_scheduler_tables;
use walbraid_subscriber::inspect::conflicts::is_two_way;

use super::source::SourceSetup;
use super::{SetupProgress, SetupRun};
use crate::servers::published::locate_tables;
use crate::servers::session::OrStop;
use crate::servers::table_sync::copy_targets;

impl SourceSetup<'_> {
    pub(super) async fn create_side_topics(&self, made: &mut SetupProgress) -> Result<(), Stop> {
        if self.config.consumer.replication.snapshot.initial {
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
}

impl SetupRun<'_> {
    /// Whether the existing rows come through Kafka. A `--copy` command takes precedence.
    pub(super) fn copies_through_kafka(&self) -> bool {
        self.config.has_first_copy && self.copy.is_none()
    }

    /// Fails if the initial copy could not succeed. Changes nothing.
    pub(super) async fn check_copy_targets(&self) -> Result<(), Stop> {
        self.refuse_own_copy_in_mesh().await?;
        if !self.copies_through_kafka() {
            return Ok(());
        }
        let tables = copy_targets::replicated(self.config, self.publisher).await?;
        copy_targets::require_empty(self.subscriber, &tables).await?;
        if self.schema_extent.is_none() {
            copy_targets::require_existing(self.subscriber, &tables).await?;
        }
        copy_targets::require_readable(self.publisher, &locate_tables(self.config, &tables)).await
    }

    /// Rows that a command loads get its commit time, and would beat a third node's older changes.
    async fn refuse_own_copy_in_mesh(&self) -> Result<(), Stop> {
        if self.copy.is_none() || !is_two_way(&self.config.consumer.replication) {
            return Ok(());
        }
        let peers = table_sync::peer_streams(self.subscriber, &self.config.stream).await?;
        if peers.is_empty() {
            return Ok(());
        }
        let message = "cannot use --copy: the subscriber is a node of a mesh";
        Err(Stop::new(StopKind::Usage, message)
            .detail(format!(
                "The copied rows would overrule the changes of these streams: {}.",
                copy_targets::list(&peers)
            ))
            .hint("Set snapshot.mode = \"initial\" instead."))
    }

    /// Marks the tables that a joining node has copied before this two-way stream existed.
    async fn mark_copied_earlier(&self, tables: Vec<TableName>) -> Result<(), Stop> {
        if !is_two_way(&self.config.consumer.replication) {
            return Ok(());
        }
        let (publisher, subscriber) = (self.publisher, self.subscriber);
        let marked =
            table_sync::mark_copied_earlier(publisher, subscriber, &self.config.stream, tables)
                .await?;
        if !marked.is_empty() {
            tracing::warn!(
                event = "copy_older_than_stream",
                hint = "Start all streams, and run `walbraid verify` for this one. Resync the \
                        tables that differ.",
                "marked out of sync, because the copy is older than this stream: {}",
                copy_targets::list(&marked)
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
        let published = baseline
            .members
            .iter()
            .filter(|member| !member.routes.is_empty());
        let tables =
            copy_targets::select(self.config, published.map(|member| member.target().clone()));
        self.request_tables(tables, made).await
    }

    pub(super) async fn request_tables(
        &self,
        tables: Vec<TableName>,
        made: &mut SetupProgress,
    ) -> Result<(), Stop> {
        let tables = omit_scheduler_tables(self.subscriber, tables)
            .await
            .or_stop("subscriber")?;
        if !self.copies_through_kafka() {
            return self.mark_copied_earlier(tables).await;
        }
        table_sync::request(
            self.subscriber,
            &self.config.stream,
            &tables,
            Reason::Initial,
        )
        .await?;
        let tables = copy_targets::count(tables.len());
        made.say(
            true,
            &format!("request to copy {tables}, which starts with produce and consume"),
        );
        Ok(())
    }
}

//! Finds the out-of-sync marks that records cause, and saves them on the catalog session.

use std::time::Instant;

use tokio_util::sync::CancellationToken;
use walbraid_apply::mapping::Target;
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::Table;
use walbraid_schemas::envelope::{LinkKind, Part};
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::marks::MarkTracker;
use walbraid_subscriber::marks::narrowing::NarrowingDetector;
use walbraid_subscriber::marks::old_shape::OldShapeDetector;
use walbraid_wire::Sql;

use crate::intake::catalog_session::CatalogSession;

/// The marks of the mapper's stream.
pub(super) struct MarkWriter {
    pub(super) tracker: MarkTracker,
    narrowing: NarrowingDetector,
    /// Set in two-way replication.
    old_shape: Option<OldShapeDetector>,
    /// The catalog's changes when `old_shape` last compared its mappings.
    change_count: u64,
}

impl MarkWriter {
    pub(super) fn new(tracker: MarkTracker) -> Self {
        Self {
            old_shape: tracker.is_two_way().then(OldShapeDetector::default),
            change_count: 0,
            tracker,
            narrowing: NarrowingDetector::default(),
        }
    }

    /// Queues a mark for each column that would change a value of `part`, or that its rows lack.
    pub(super) fn check_part(&mut self, part: &Part, targets: &[Target]) {
        if let Some(old_shape) = &mut self.old_shape {
            for mark in old_shape.check_changes(&part.changes, targets) {
                self.tracker.repeat_mark(mark);
            }
        }
        for narrowed in self.narrowing.check(part, targets) {
            let table = narrowed.mapped.table();
            let name = TableName::new(table.schema.as_str(), table.name.as_str());
            self.tracker
                .mark_narrowed(name, narrowed.column(), narrowed.reason());
        }
    }

    /// Queues a mark for a table whose changes in `part` are skipped.
    pub(super) fn mark_skipped(&mut self, part: &Part, table: &Table) {
        let name = TableName::new(table.schema.as_str(), table.name.as_str());
        // A prepared transaction does not know where it commits.
        let commit_lsn = (part.kind != LinkKind::Prepare).then_some(part.commit_lsn);
        self.tracker.mark_skipped(name, commit_lsn);
    }

    /// Saves the queued marks, waiting for a subscriber that is unreachable.
    pub(super) async fn save(
        &mut self,
        session: &mut CatalogSession,
        stop: &CancellationToken,
    ) -> Result<(), Failure> {
        let mut retry = session.start_retry("saving out-of-sync marks");
        loop {
            let outcome = stop.run_until_cancelled(self.try_save(session)).await;
            if let Some(()) = session.finish_attempt(outcome, &mut retry, stop).await? {
                return Ok(());
            }
        }
    }

    /// Marks the tables that got rows under a mapping which a new column had outdated. The catalog
    /// was checked no earlier than `checked_at`, and has had `change_count` changes.
    pub(super) async fn follow_catalog(
        &mut self,
        session: &Sql,
        change_count: u64,
        checked_at: Instant,
    ) -> Result<(), Failure> {
        let Some(old_shape) = &mut self.old_shape else {
            return Ok(());
        };
        if change_count == self.change_count {
            old_shape.confirm_mappings(checked_at);
            return Ok(());
        }
        for mark in old_shape.check_mappings(session).await? {
            self.tracker.mark(mark);
        }
        self.change_count = change_count;
        self.tracker.save(session).await
    }

    async fn try_save(&mut self, session: &mut CatalogSession) -> Result<(), Failure> {
        let limit = session.answer_limit;
        let save = async {
            let open = session.take().await?;
            self.tracker.save(&open).await?;
            session.put_back(open);
            Ok(())
        };
        // Boxed so that it does not enlarge the future of every record.
        Box::pin(in_time(limit, save)).await
    }
}

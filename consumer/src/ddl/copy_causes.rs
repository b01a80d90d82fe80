//! Requests the copies that a schema change needs, and records how each table can differ.
//!
//! The loader uses that record to tell the publisher's rows from the subscriber's own. A step that
//! would remove rows or cut values before the copy asks [`ChangeApplier::may_lose_rows`].

use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::ChangeSubject;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::store::table_sync::cause::ChangedColumns;

use super::describe::{find_table, has_rows};
use super::enum_labels::list_new_columns;
use super::schema_change::ChangeApplier;
use crate::table_sync::writers::count_rows;

impl ChangeApplier<'_> {
    /// Has a table copied that has the publisher's rows, but not all of their values.
    pub(super) async fn copy_values(
        &mut self,
        table: &TableName,
        reason: &'static str,
    ) -> Result<(), Failure> {
        let session = self.session;
        if self.copies.restart(table) || find_table(session, table).await?.is_none() {
            return Ok(());
        }
        self.copies
            .request(session, self.context, table, reason)
            .await?;
        if self.copies.is_unready(table)
            && let Some(count) = self.match_row_count(table).await?
            && let Some(cause) = self.copies.read_cause(session, table).await?
        {
            cause.published_rows = Some(count);
        }
        Ok(())
    }

    /// Has a table copied that may lack rows, or have rows that the publisher has deleted. Those of
    /// the partition `removed` may go.
    pub(super) async fn copy_rows(
        &mut self,
        table: &TableName,
        removed: Option<&TableName>,
        reason: &'static str,
    ) -> Result<(), Failure> {
        self.copy_values(table, reason).await?;
        if let Some(cause) = self.copies.read_cause(self.session, table).await? {
            cause.is_only_values = false;
            cause
                .removed_partitions
                .extend(removed.map(TableName::to_string));
        }
        Ok(())
    }

    /// Records that all rows of a table are the publisher's, if it is copied automatically. A later
    /// command that these rows do not allow may then empty it.
    pub(super) async fn note_published_rows(&mut self, table: &TableName) -> Result<(), Failure> {
        if let Some(cause) = self.copies.read_cause(self.session, table).await? {
            cause.published_rows = Some(count_rows(self.session, table).await?);
        }
        Ok(())
    }

    /// Records changed columns of a table, if it is copied automatically.
    pub(super) async fn note_columns(
        &mut self,
        table: &TableName,
        columns: &ChangedColumns,
    ) -> Result<(), Failure> {
        if *columns != ChangedColumns::default()
            && let Some(cause) = self.copies.read_cause(self.session, table).await?
        {
            cause.add_columns(self.session, table, columns).await?;
        }
        Ok(())
    }

    /// Whether the table's copy will restore all of its rows, or a user has given them up.
    pub(super) async fn may_lose_rows(&mut self, table: &TableName) -> Result<bool, Failure> {
        let session = self.session;
        let is_requested =
            self.copies.is_unready(table) && self.copies.find_automatic(table).is_none();
        if is_requested || !has_rows(session, table).await? {
            return Ok(true);
        }
        // The publisher can purge an archive's rows before the copy's snapshot.
        if self.copies.is_archive(session, self.context, table).await? {
            return Ok(false);
        }
        let Some(cause) = self.copies.read_cause(session, table).await? else {
            return Ok(self.match_row_count(table).await?.is_some());
        };
        Ok(cause.removed_partitions.contains(&table.to_string())
            || cause.published_rows >= Some(count_rows(session, table).await?))
    }

    /// The number of the table's rows, if the command has counted as many on the publisher.
    pub(super) async fn match_row_count(&self, table: &TableName) -> Result<Option<i64>, Failure> {
        let subjects = self.change.subjects.iter();
        let parts = subjects.filter(|one| one.target.as_ref() == Some(table));
        let Some(published) = parts
            .filter_map(read_row_count)
            .reduce(|sum, one| sum + one)
        else {
            return Ok(None);
        };
        let count = count_rows(self.session, table).await?;
        Ok((count == published).then_some(count))
    }
}

/// The number of rows that the publisher's table had after its rewrite.
pub(super) fn read_row_count(subject: &ChangeSubject) -> Option<i64> {
    let checksum = subject.checksum.as_ref().filter(|one| !one.was_unlogged)?;
    checksum.sum.as_ref()?.split(' ').next()?.parse().ok()
}

/// The columns in which the table, its parked changes and its copy can differ after the command.
pub(super) fn list_changed_columns(subject: &ChangeSubject) -> ChangedColumns {
    let mut columns = ChangedColumns::default();
    if subject.is_new || subject.former_target != subject.target {
        return columns;
    }
    let added = list_new_columns(subject);
    columns
        .unknown
        .extend(added.filter_map(|one| one.notes.get("unquoted").cloned()));
    if let Some(rewrite) = subject.checksum.as_ref().filter(|one| !one.was_unlogged) {
        columns
            .cast
            .clone_from(rewrite.recomputed.as_ref().unwrap_or(&rewrite.changed));
    }
    let renames = subject.renames.iter().filter(|one| one.kind == "COLUMN");
    columns.cast.extend(renames.map(|one| one.to.clone()));
    columns
}

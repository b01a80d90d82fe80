//! Requests the copies that a schema change needs, and records how each table can differ.
//!
//! The loader uses that record to tell the publisher's rows from the subscriber's own. A step that
//! would remove rows or cut values before the copy asks [`ChangeApplier::may_lose_rows`].

use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, RewriteChecksum};
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::savepoint::attempt;
use walbraid_subscriber::store::table_sync::cause::ChangedColumns;

use crate::ddl::describe::{find_table, has_rows, quote_table};
use crate::ddl::enum_labels::list_new_columns;
use crate::ddl::schema_change::ChangeApplier;
use crate::table_sync::writers::sum_rows;

/// For each of the columns `$2` of table `$1` that a sequence has numbered: two ways to negate its
/// values. Only the rewrite passes a NOT VALID constraint, and only the UPDATE suits a partition.
const NEGATIONS: &str = "
SELECT format('ALTER TABLE ONLY %s ALTER %2$I TYPE %3$s USING -abs(%2$I)',
        attrelid::regclass, attname, format_type(atttypid, atttypmod)) AS rewrite,
    format('UPDATE ONLY %s SET %2$I = -abs(%2$I)', attrelid::regclass, attname) AS update
FROM pg_attribute
WHERE attrelid = to_regclass($1) AND attname = ANY ($2::name[]) AND (attidentity <> '' OR EXISTS (
    SELECT FROM pg_attrdef d JOIN pg_depend ON (classid, objid) = (d.tableoid, d.oid)
    JOIN pg_sequence ON (refclassid, refobjid) = ('pg_class'::regclass, seqrelid)
    WHERE (adrelid, adnum) = (attrelid, attnum)))";

impl ChangeApplier<'_> {
    /// Has a table copied that has the publisher's rows, but not all of their values.
    pub(in crate::ddl) async fn copy_values(
        &mut self,
        table: &TableName,
        reason: &'static str,
    ) -> Result<(), Failure> {
        let session = self.session;
        if !self.copies.restart(table) && find_table(session, table).await?.is_some() {
            self.copies.request(session, table, reason).await?;
        }
        let cause = self.copies.read_cause(session, table).await?;
        if cause.is_some_and(|one| one.published_versions.is_none())
            && !self.copies.is_archive(session, table).await?
            && self.has_published_keys(table).await?
        {
            self.note_published_rows(table).await?;
        }
        Ok(())
    }

    /// Has a table copied that may lack rows, or have rows that the publisher has deleted. Those of
    /// the partition `removed` may go.
    pub(in crate::ddl) async fn copy_rows(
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
    pub(in crate::ddl) async fn note_published_rows(
        &mut self,
        table: &TableName,
    ) -> Result<(), Failure> {
        let session = self.session;
        if self.copies.find_automatic(table).is_some()
            && !self.copies.is_archive(session, table).await?
            && let Some(cause) = self.copies.read_cause(session, table).await?
        {
            // The sum is computed at the commit.
            cause.published_versions = Some(String::new());
        }
        Ok(())
    }

    /// Negates the numbers that a new column's sequence has given to the rows, if the copy may keep
    /// some of them. The publisher's rows have the same numbers, or will get them.
    pub(in crate::ddl) async fn withdraw_numbers(
        &mut self,
        subject: &ChangeSubject,
        target: &TableName,
    ) -> Result<(), Failure> {
        let session = self.session;
        let cause = self.copies.read_cause(session, target).await?;
        if cause.is_some_and(|one| one.published_versions.is_none()) {
            let table = quote_table(&subject.table_name());
            let columns = list_changed_columns(subject).unknown;
            for row in session.query(NEGATIONS, &[&table, &columns]).await? {
                // If both fail and the numbers collide, the copy waits for the user.
                if attempt(session, row.try_get("rewrite")?).await?.is_some() {
                    attempt(session, row.try_get("update")?).await?;
                }
            }
        }
        Ok(())
    }

    /// Records the columns that the command has changed, if the table is copied automatically.
    pub(in crate::ddl) async fn note_subject(
        &mut self,
        subject: &ChangeSubject,
        target: &TableName,
    ) -> Result<(), Failure> {
        let mut columns = list_changed_columns(subject);
        let renames = subject.renames.iter().filter(|one| one.kind == "COLUMN");
        let renamed = Vec::from_iter(renames.map(|one| one.to.clone()));
        if !renamed.is_empty()
            && let Some(cause) = self.copies.read_cause(self.session, target).await?
            && cause.has_earlier_shapes
        {
            columns.cast.extend(renamed);
        }
        self.note_columns(target, &columns).await
    }

    /// Records changed columns of a table, if it is copied automatically.
    pub(in crate::ddl) async fn note_columns(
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
    pub(in crate::ddl) async fn may_lose_rows(
        &mut self,
        table: &TableName,
    ) -> Result<bool, Failure> {
        let session = self.session;
        let is_requested =
            self.copies.is_unready(table) && self.copies.find_automatic(table).is_none();
        if is_requested || !has_rows(session, table).await? {
            return Ok(true);
        }
        // The publisher can purge an archive's rows before the copy's snapshot.
        if self.copies.is_archive(session, table).await? {
            return Ok(false);
        }
        let cause = self.copies.read_cause(session, table).await?;
        let is_known = cause.is_some_and(|one| {
            one.published_versions.is_some() || one.removed_partitions.contains(&table.to_string())
        });
        Ok(is_known || self.has_published_keys(table).await?)
    }

    /// Whether the table has the rows that the command has summed on the publisher, by the columns
    /// that it does not change.
    pub(in crate::ddl) async fn has_published_keys(
        &mut self,
        table: &TableName,
    ) -> Result<bool, Failure> {
        // Each rewritten partition asks about its root.
        if self.with_other_keys.contains(table) {
            return Ok(false);
        }
        let subjects = self.change.subjects.iter();
        let parts = subjects.filter(|one| one.target.as_ref() == Some(table));
        let parts = parts.filter_map(|one| one.checksum.as_ref());
        let parts = Vec::from_iter(parts.filter(|one| !one.was_unlogged));
        let Some(published) = add_stable_sums(&parts) else {
            return Ok(false);
        };
        // A step runs in the time zone of the publisher's session.
        let session = self.session;
        (session.batch_execute("SAVEPOINT sum; SET LOCAL TimeZone = UTC")).await?;
        let present = sum_rows(session, table, &parts[0].stable_columns).await?;
        (session.batch_execute("ROLLBACK TO sum; RELEASE sum")).await?;
        let is_equal = present.as_deref().and_then(RowSum::parse) == Some(published);
        if !is_equal {
            self.with_other_keys.insert(table.clone());
        }
        Ok(is_equal)
    }
}

/// A checksum's number of rows, and the sum of their hashes.
#[derive(Debug, Default, PartialEq)]
struct RowSum {
    rows: i64,
    hashes: i128,
}

impl RowSum {
    fn parse(text: &str) -> Option<Self> {
        let (rows, hashes) = text.split_once(' ')?;
        Some(Self {
            rows: rows.parse().ok()?,
            hashes: hashes.parse().unwrap_or_default(),
        })
    }
}

/// The sum over a table's partitions, if each has one over the same columns.
fn add_stable_sums(parts: &[&RewriteChecksum]) -> Option<RowSum> {
    let columns = &parts.first()?.stable_columns;
    parts.iter().try_fold(RowSum::default(), |total, part| {
        let sum = RowSum::parse(part.stable_sum.as_ref()?)?;
        (part.stable_columns == *columns).then(|| RowSum {
            rows: total.rows.saturating_add(sum.rows),
            hashes: total.hashes.saturating_add(sum.hashes),
        })
    })
}

/// The number of rows that the publisher's table had after its rewrite.
pub(in crate::ddl) fn read_row_count(subject: &ChangeSubject) -> Option<i64> {
    let checksum = subject.checksum.as_ref().filter(|one| !one.was_unlogged)?;
    checksum.sum.as_ref()?.split(' ').next()?.parse().ok()
}

/// The columns in which the table and its copy can differ after the command.
pub(in crate::ddl) fn list_changed_columns(subject: &ChangeSubject) -> ChangedColumns {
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
    columns
}

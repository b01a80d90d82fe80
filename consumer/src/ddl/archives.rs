//! Protects the rows of an archive from a replicated DROP TABLE, and from a silently wrong cast.
//!
//! A table is an archive if its publications omit DELETE or TRUNCATE. Dropping a partition is
//! another way to purge rows, so the subscriber keeps it. Any other drop stops the stream.

use std::collections::BTreeSet;

use walbraid_catalog::CommandStep;
use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::savepoint::attempt;
use walbraid_subscriber::marks::Mark;
use walbraid_subscriber::store::table_sync::filled;

use super::context::DdlContext;
use super::describe::{has_rows, quote_table, read_leaves, read_table_name};
use super::schema_change::ChangeApplier;
use super::table_sync::CopyLedger;
use super::table_sync::copy_causes::{list_changed_columns, read_row_count};

const ROOT: &str = "
SELECT nspname::text, relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = coalesce(pg_partition_root(to_regclass($1)), to_regclass($1))";

/// The statements that drop the default of the quoted column `$2` in the partitions of table `$1`
/// that are not among the tables `$3`.
const OTHER_DEFAULTS: &str = "
SELECT format('ALTER TABLE ONLY %s ALTER %I DROP DEFAULT', relid, attname) AS statement
FROM pg_partition_tree(to_regclass($1)) JOIN pg_attribute ON attrelid = relid
WHERE level > 0 AND attname = (parse_ident($2))[1]::name AND atthasdef AND attgenerated = ''
    AND NOT EXISTS (SELECT FROM unnest($3::text[]) name WHERE to_regclass(name) = relid)";

/// Takes the drops of an archive's partitions out of the change.
pub(super) async fn keep_archived_tables(
    session: &Session,
    context: &DdlContext,
    copies: &mut CopyLedger,
    change: &mut SchemaChange,
) -> Result<(), Failure> {
    let is_dropped = |one: &ChangeSubject| one.is_table() && one.is_dropped();
    let dropped = change.subjects.iter().filter(|one| is_dropped(one));
    let dropped = BTreeSet::from_iter(dropped.map(ChangeSubject::table_name));
    for table in &dropped {
        if !has_rows(session, table).await? {
            continue;
        }
        let root = find_root(session, table).await?;
        if !copies.is_archive(session, &root).await? {
            continue;
        }
        if dropped.contains(&root) {
            return Err(refuse_drop(&root));
        }
        tracing::info!(
            event = "partition_kept",
            "the publisher has dropped partition {table}, which the archive keeps"
        );
        // Later migrations of its parent must still count it as the stream's.
        filled::add_created(session, &context.config.stream, &quote_table(table)).await?;
        // The values of a new column are as unknown in any archived row.
        let is_complete = copies.read_cause(session, table).await?.is_some_and(|one| {
            let is_new = |column: &i16| one.unknown_columns.contains(column);
            one.is_only_values && !one.has_earlier_shapes && one.cast_columns.iter().all(is_new)
        });
        let was_unready = copies.is_unready(table);
        copies.forget(table);
        if was_unready && !is_complete {
            let reason = "on the publisher, it was dropped before its copy had ended";
            copies.mark(Mark::with_cause(table.clone(), MarkCause::Removed, reason));
        }
        change
            .subjects
            .retain(|one| !is_dropped(one) || one.table_name() != *table);
    }
    Ok(())
}

impl ChangeApplier<'_> {
    /// Whether the table is an archive or a partition of one.
    pub(super) async fn has_archived_rows(&mut self, table: &TableName) -> Result<bool, Failure> {
        let root = find_root(self.session, table).await?;
        self.copies.is_archive(self.session, &root).await
    }

    /// Drops a column's default in the partitions that only the subscriber has, where it would
    /// prevent a new type or the drop of its sequence. A command that reaches a table's partitions
    /// describes all that the publisher has, and a change of type always reaches them.
    pub(super) async fn drop_own_defaults(&self, step: &CommandStep) -> Result<(), Failure> {
        let (Some(table), Some(column)) = (&step.table, &step.column) else {
            return Ok(());
        };
        let subjects = self.change.subjects.iter().filter(|one| one.is_table());
        let is_parent = |one: &ChangeSubject| one.is_partitioned && one.table_name() == *table;
        if subjects.clone().any(is_parent)
            && (subjects.clone().count() > 1 || step.on_empty_table.is_some())
        {
            let described = Vec::from_iter(subjects.map(|one| quote_table(&one.table_name())));
            let (session, table) = (self.session, quote_table(table));
            for row in session
                .query(OTHER_DEFAULTS, &[&table, column, &described])
                .await?
            {
                attempt(session, row.try_get("statement")?).await?;
            }
        }
        Ok(())
    }

    /// After a cast whose checksum differs, marks the parts of an archive that have no rows on the
    /// publisher. No copy can show whether their values are right. The other partitions can.
    pub(super) async fn mark_unchecked_casts(
        &mut self,
        subject: &ChangeSubject,
    ) -> Result<(), Failure> {
        let session = self.session;
        let table = subject.table_name();
        let columns = list_changed_columns(subject);
        let Some(target) = &subject.target else {
            return Ok(());
        };
        if columns
            .cast
            .iter()
            .all(|name| columns.unknown.contains(name))
        {
            return Ok(());
        }
        let root = find_root(session, target).await?;
        if !self.copies.is_archive(session, &root).await? {
            return Ok(());
        }
        let rewritten = self
            .change
            .subjects
            .iter()
            .filter(|one| one.checksum.is_some());
        let filled = rewritten.filter(|one| read_row_count(one) != Some(0));
        let filled = BTreeSet::from_iter(filled.map(ChangeSubject::table_name));
        let mut unchecked = Vec::new();
        if filled.is_empty() {
            unchecked.push(target.clone());
        } else if root != *target
            && !self.copies.is_unready(target)
            && self.has_published_keys(&table).await?
        {
            // This partition has no further rows, so the cast is why its checksum differs.
            unchecked = read_leaves(session, &root).await?;
        }
        for part in unchecked {
            if !filled.contains(&part) && has_rows(session, &part).await? {
                let reason = "its archived values were only cast, and a migration may have \
                              converted the publisher's in another way";
                self.copies
                    .mark(Mark::with_cause(part, MarkCause::Withheld, reason));
            }
        }
        Ok(())
    }
}

/// The table's highest partitioned ancestor, or the table itself.
async fn find_root(session: &Session, table: &TableName) -> Result<TableName, Failure> {
    let rows = session.query(ROOT, &[&quote_table(table)]).await?;
    rows.first()
        .map_or_else(|| Ok(table.clone()), read_table_name)
}

fn refuse_drop(table: &TableName) -> Failure {
    let message = format!("cannot drop table {table}, because it is an archive and has rows");
    let stop = Stop::new(StopKind::SubscriberShape, message)
        .detail("Its publication omits DELETE or TRUNCATE.")
        .hint(
            "On the subscriber, move it to a schema that is not replicated, or drop it if its rows \
             may go. See `walbraid help archive`.",
        );
    Failure::Definite(stop)
}

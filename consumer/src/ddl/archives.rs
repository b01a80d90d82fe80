//! Protects the rows of an archive from a replicated DROP TABLE, and from a silently wrong cast.
//!
//! A table is an archive if its publications omit DELETE or TRUNCATE. Dropping a partition is
//! another way to purge rows, so the subscriber keeps it. Any other drop stops the stream.

use std::collections::BTreeSet;

use walbraid_reader::error::Failure;
use walbraid_schemas::ddl::{ChangeSubject, SchemaChange};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::marks::Mark;
use walbraid_subscriber::store::table_sync::filled;

use super::context::DdlContext;
use super::copy_causes::{list_changed_columns, read_row_count};
use super::describe::{has_rows, quote_table, read_leaves};
use super::schema_change::ChangeApplier;
use super::table_sync::CopyLedger;

const ROOT: &str = "
SELECT nspname::text, relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE c.oid = coalesce(pg_partition_root(to_regclass($1)), to_regclass($1))";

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
        if !copies.is_archive(session, context, &root).await? {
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
        let was_unready = copies.is_unready(table);
        copies.forget(table);
        if was_unready {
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
        if !self.copies.is_archive(session, self.context, &root).await? {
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
            && self.match_row_count(&table).await?.is_some()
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
    let Some(row) = session.query(ROOT, &[&quote_table(table)]).await?.pop() else {
        return Ok(table.clone());
    };
    let schema: &str = row.try_get("nspname")?;
    let name: &str = row.try_get("relname")?;
    Ok(TableName::new(schema, name))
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

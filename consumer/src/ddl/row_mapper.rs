//! Maps the rows between the schema changes of a transaction to the tables as they are then.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use walbraid_apply::mapping::{Mapped, Target, ValueType};
use walbraid_apply::park_changes;
use walbraid_apply::transaction::unit::{Piece, Transaction};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Change, StopKind, Table};
use walbraid_subscriber::conflicts::set_handling;
use walbraid_subscriber::database::catalog::{self, Session};
use walbraid_subscriber::database::target;
use walbraid_subscriber::marks::old_shape::OldShapeDetector;

use super::context::DdlContext;
use super::describe::{find_table, has_rows, quote_table};
use super::other_streams::lock_names;
use super::schema_map::{create_missing_schema, translate_type_name};
use super::table_sync::CopyLedger;
use crate::table_sync::gate::{map_parked, read_parked};
use crate::table_sync::loader::mark_narrowed;

/// A type that the subscriber lacks until the table is described is replaced by text.
const COLUMN_TYPES: &str = "
SELECT coalesce((
    SELECT format_type(t.oid, modifier) FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
    WHERE nspname || '.' || typname = name AND nspname NOT IN ('walbraid', 'walbraid_ddl')
    LIMIT 1), 'text')
FROM unnest($1::text[], $2::int4[]) WITH ORDINALITY u (name, modifier, place) ORDER BY place";

/// The mappings that hold until the transaction's next schema change.
#[derive(Default)]
pub(super) struct RowMapper {
    mappings: HashMap<Arc<Table>, Target>,
    /// The number of batches so far, which orders parked changes.
    batches: u32,
    /// The tables that were created before their description came.
    pub(super) provisional: BTreeSet<TableName>,
    /// Those of them that did not exist before, so that no other session can have written to them.
    pub(super) private: BTreeSet<TableName>,
    /// The tables whose rows were parked.
    pub(super) parked: BTreeSet<TableName>,
    /// The tables that got rows, under every name that they had.
    pub(super) written: BTreeSet<TableName>,
}

/// The rows of one part that lie between two schema changes.
pub(super) struct RowBatch<'a> {
    pub(super) changes: &'a [Change],
    pub(super) tables: &'a [Arc<Table>],
    pub(super) transaction: &'a Transaction,
    /// The memory that the changes keep alive.
    pub(super) size_bytes: usize,
    /// CREATE TABLE AS is running, so a table may not exist yet.
    pub(super) creates_tables: bool,
}

impl RowMapper {
    /// Whether the transaction has had any rows so far.
    pub(super) fn has_rows(&self) -> bool {
        self.batches > 0
    }

    pub(super) fn forget_mappings(&mut self) {
        self.mappings.clear();
    }

    /// Returns the batch as a worker takes it, and marks the tables that its rows will not fit.
    pub(super) async fn map_batch(
        &mut self,
        session: &Session,
        context: &DdlContext,
        copies: &mut CopyLedger,
        batch: RowBatch<'_>,
    ) -> Result<Piece, Failure> {
        let mut changes = batch.changes.to_vec();
        let (mut used, mut truncated) = (BTreeSet::new(), BTreeSet::new());
        for change in &mut changes {
            match change {
                Change::Truncate {
                    tables,
                    restart_identity,
                    ..
                } => {
                    truncated.extend(tables.iter().copied());
                    // Replicated sequences only move forward.
                    *restart_identity &= !context.config.replication.replicates_sequences;
                }
                _ => used.extend(row_table(change)),
            }
        }
        // The part's other tables may not exist at this point.
        let unused = (batch.tables.first()).map(|table| Ok(Arc::new(Mapped::excluded(table))));
        let mut targets = Vec::from_iter(batch.tables.iter().filter_map(|_| unused.clone()));
        for &index in used.union(&truncated) {
            let table = batch.tables.get(index as usize).ok_or_else(|| {
                let message = "a change names a table that its record lacks".to_owned();
                Failure::definite(StopKind::Undecodable, message)
            })?;
            // The next snapshot holds the rows of such a table. A TRUNCATE must still name it,
            // because it may refer to the other tables.
            if copies.skips_rows(&TableName::new(&*table.schema, &*table.name)) {
                changes.retain(|change| row_table(change) != Some(index));
                if !truncated.contains(&index) {
                    continue;
                }
            }
            if !self.mappings.contains_key(table) {
                let target = self.map_table(session, context, copies, &batch, table);
                let target = target.await?;
                self.mappings.insert(Arc::clone(table), target);
            }
            targets[index as usize] = self.mappings[table].clone();
            if let Ok(mapped) = &targets[index as usize]
                && truncated.contains(&index)
                && !mapped.is_excluded()
            {
                let (replication, cascades) = (
                    &context.config.replication,
                    context.config.apply.truncate_cascade,
                );
                let writers = copies.read_writers(session).await?;
                (writers.guard_truncate(session, replication, (table, mapped), cascades)).await?;
            }
        }
        mark_tables(session, context, copies, &changes, &targets).await?;
        let place = (batch.transaction.commit_lsn, self.batches);
        let source = (batch.transaction.xid, batch.transaction.commit_time_us);
        self.batches += 1;
        let changes = park_changes(changes, &targets, place, source);
        Ok(Piece::new(changes, targets, batch.size_bytes))
    }

    async fn map_table(
        &mut self,
        session: &Session,
        context: &DdlContext,
        copies: &CopyLedger,
        batch: &RowBatch<'_>,
        table: &Arc<Table>,
    ) -> Result<Target, Failure> {
        let (config, replication) = (&context.config, &context.config.replication);
        let name = TableName::new(&*table.schema, &*table.name);
        if replication.excludes(&name.schema, &name.name) {
            return Ok(Ok(Arc::new(Mapped::excluded(table))));
        }
        let mut id = copies.find_automatic(&name);
        if id.is_none() && copies.is_unready(&name) {
            id = (read_parked(session, &config.stream, replication).await?).id(table);
        }
        if let Some(id) = id {
            self.parked.insert(name);
            return Ok(Ok(Arc::new(map_parked(session, id, table).await?)));
        }
        let map = &replication.schema_map;
        if batch.creates_tables
            && !replication.skips_work_table(&name.schema, &name.name)
            && map.find_displaced(&name.schema).is_none()
        {
            self.create_table(session, map, table, &name).await?;
        }
        let relation = catalog::read(session, &table.schema, &table.name).await?;
        let types = Vec::from_iter(table.columns.iter().map(ValueType::published));
        let target =
            target::map(session, replication, table, &types, relation.map(Arc::new)).await?;
        if let Some(mapped) = target.as_ref().ok().filter(|one| !one.is_excluded()) {
            set_handling(session, config, replication, mapped).await?;
            self.written.insert(name);
        }
        Ok(target)
    }

    /// Creates the table from the shape of its first row. An empty one that exists stands for it.
    async fn create_table(
        &mut self,
        session: &Session,
        map: &SchemaMap,
        table: &Table,
        name: &TableName,
    ) -> Result<(), Failure> {
        lock_names(session, std::slice::from_ref(name)).await?;
        if find_table(session, name).await?.is_none() {
            if map.find_target("public") == Some(name.schema.as_str()) {
                create_missing_schema(session, &name.schema).await?;
            }
            let columns = table.columns.iter();
            let (types, modifiers): (Vec<_>, Vec<_>) = columns
                .map(|one| (translate_type_name(map, &one.type_name), one.type_modifier))
                .unzip();
            let types = session.query(COLUMN_TYPES, &[&types, &modifiers]).await?;
            let mut columns = Vec::new();
            for (column, row) in table.columns.iter().zip(types) {
                let sql: &str = row.try_get(0)?;
                columns.push(format!("{} {sql}", quote::identifier(&column.name)));
            }
            let create = format!(
                "CREATE TABLE {} ({})",
                quote_table(name),
                columns.join(", ")
            );
            session.batch_execute(&create).await?;
            self.private.insert(name.clone());
        } else if has_rows(session, name).await? {
            return Ok(());
        }
        self.provisional.insert(name.clone());
        Ok(())
    }
}

fn row_table(change: &Change) -> Option<u32> {
    match change {
        Change::Insert { table, .. }
        | Change::Update { table, .. }
        | Change::Delete { table, .. } => Some(*table),
        Change::Truncate { .. } | Change::Message { .. } => None,
    }
}

/// Marks the tables that change a value of these rows, or have a column that they lack.
async fn mark_tables(
    session: &Session,
    context: &DdlContext,
    copies: &mut CopyLedger,
    changes: &[Change],
    targets: &[Target],
) -> Result<(), Failure> {
    if context.config.replication.is_two_way() {
        for mark in OldShapeDetector::default().check_changes(changes, targets) {
            copies.mark(mark);
        }
    }
    let mapped = (0..).zip(targets);
    let mapped = mapped.filter_map(|(index, target)| Some((index, target.as_ref().ok()?)));
    let narrowing = Vec::from_iter(mapped.filter(|(_, one)| !one.narrowings().is_empty()));
    for (index, mapped) in narrowing {
        let mut places = BTreeSet::new();
        for change in changes {
            if let Change::Insert { table, new } | Change::Update { table, new, .. } = change
                && *table == index
            {
                places.extend(mapped.narrowed(new));
            }
        }
        mark_narrowed(session, &context.config.stream, mapped, places).await?;
    }
    Ok(())
}

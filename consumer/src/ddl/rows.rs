//! Applies the rows between the schema changes of a transaction.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use walbraid_apply::binding::Builder;
use walbraid_apply::mapping::{Mapped, ValueType};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Change, Lsn, StopKind, Table, quote};

use super::context::DdlContext;
use super::copies::CopyLedger;
use super::describe::{find_table, has_rows, quote_table};
use super::row_statements::ChangePipeline;
use crate::config::{OnMissing, is_work_table};
use crate::conflicts::set_handling;
use crate::error::Failure;
use crate::subscriber::catalog::{self, Session};
use crate::subscriber::target;
use crate::table_sync::loader::mark_narrowed;
use crate::table_sync::writers::has_conflict_rules;

/// A type that the subscriber lacks until the table is described is replaced by text.
const COLUMN_TYPES: &str = "
SELECT coalesce((
    SELECT format_type(t.oid, modifier) FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
    WHERE nspname || '.' || typname = name AND nspname NOT IN ('walbraid', 'walbraid_ddl')
    LIMIT 1), 'text')
FROM unnest($1::text[], $2::int4[]) WITH ORDINALITY u (name, modifier, place) ORDER BY place";

/// The mappings that hold until the transaction's next schema change.
#[derive(Default)]
pub(super) struct RowWriter {
    /// `None` for a table whose rows are left out.
    mappings: HashMap<Arc<Table>, Option<Arc<Mapped>>>,
    /// The tables that were created before their description came.
    pub(super) provisional: BTreeSet<TableName>,
    /// The tables that got rows, under every name that they had.
    pub(super) written: BTreeSet<TableName>,
}

/// The rows of one part that lie between two schema changes.
pub(super) struct RowBatch<'a> {
    pub(super) changes: &'a [Change],
    pub(super) tables: &'a [Arc<Table>],
    /// The transaction's xid, commit LSN and commit time.
    pub(super) source: (u32, Lsn, i64),
    /// CREATE TABLE AS is running, so a table may not exist yet.
    pub(super) creates_tables: bool,
}

impl RowWriter {
    pub(super) fn forget_mappings(&mut self) {
        self.mappings.clear();
    }

    pub(super) async fn write(
        &mut self,
        session: &Session,
        context: &DdlContext,
        copies: &mut CopyLedger,
        batch: RowBatch<'_>,
    ) -> Result<(), Failure> {
        let mut builder = Builder::new(false).for_version(session.server_version().major);
        // Each table has its own, which counts its missing rows.
        let mut open: HashMap<u32, (Arc<Mapped>, ChangePipeline<'_>, BTreeSet<usize>)> =
            HashMap::new();
        let (mut current, mut skipped) = (None, BTreeSet::new());
        for change in batch.changes {
            for &index in changed_tables(change) {
                if skipped.contains(&index) {
                    continue;
                }
                if let Some(previous) = current.replace(index).filter(|one| *one != index)
                    && let Some((_, pipeline, _)) = open.get_mut(&previous)
                {
                    pipeline.finish().await?;
                }
                if let Entry::Vacant(vacant) = open.entry(index) {
                    match self.map(session, context, copies, &batch, index).await? {
                        Some(mapped) => {
                            let pipeline = ChangePipeline::new(session);
                            vacant.insert((mapped, pipeline, BTreeSet::new()));
                        }
                        None => drop(skipped.insert(index)),
                    }
                }
                let Some((mapped, pipeline, narrowed)) = open.get_mut(&index) else {
                    continue;
                };
                if let Change::Insert { new, .. } | Change::Update { new, .. } = change {
                    narrowed.extend(mapped.narrowed(new));
                }
                let change = for_first_table(change, context);
                pipeline
                    .change(&mut builder, &change, mapped, batch.source)
                    .await?;
            }
        }
        if let Some((_, pipeline, _)) = current.and_then(|index| open.get_mut(&index)) {
            pipeline.finish().await?;
        }
        let stream = &context.config.stream;
        for (mapped, mut pipeline, narrowed) in open.into_values() {
            pipeline
                .report_missing(stream, mapped.table(), batch.source.1)
                .await?;
            mark_narrowed(session, stream, &mapped, narrowed).await?;
        }
        Ok(())
    }

    async fn map(
        &mut self,
        session: &Session,
        context: &DdlContext,
        copies: &mut CopyLedger,
        batch: &RowBatch<'_>,
        index: u32,
    ) -> Result<Option<Arc<Mapped>>, Failure> {
        let table = batch.tables.get(index as usize).ok_or_else(|| {
            let message = "a change names a table that its record lacks".to_owned();
            Failure::definite(StopKind::Undecodable, message)
        })?;
        if let Some(known) = self.mappings.get(table) {
            return Ok(known.clone());
        }
        let (config, options) = (&context.config, &context.options);
        let name = TableName::new(&*table.schema, &*table.name);
        // The next snapshot of a table that is being copied holds these rows.
        if copies.restart(&name) || options.excludes(&name.schema, &name.name) {
            self.mappings.insert(Arc::clone(table), None);
            return Ok(None);
        }
        if batch.creates_tables && !is_work_table(&name.schema, &name.name) {
            self.create_table(session, table, &name).await?;
        }
        let relation = catalog::read(session, &table.schema, &table.name).await?;
        let types = Vec::from_iter(table.columns.iter().map(ValueType::published));
        let mapped = target::map(session, options, table, &types, relation.map(Arc::new)).await?;
        let mapped = mapped.map_err(|error| Failure::Definite(error.stop()))?;
        let mapped = Some(mapped).filter(|mapped| !mapped.is_excluded());
        if let Some(mapped) = &mapped {
            if has_conflict_rules(options, &table.schema, &table.name)
                || matches!(config.apply.on_missing, OnMissing::Error)
            {
                set_handling(session, config, options, mapped).await?;
            }
            if mapped.relation().hindrances.many_partitions {
                let prune = "SET LOCAL plan_cache_mode = force_custom_plan";
                session.batch_execute(prune).await?;
            }
            self.written.insert(name);
        }
        self.mappings.insert(Arc::clone(table), mapped.clone());
        Ok(mapped)
    }

    /// Creates the table from the shape of its first row. An empty one that exists stands for it.
    async fn create_table(
        &mut self,
        session: &Session,
        table: &Table,
        name: &TableName,
    ) -> Result<(), Failure> {
        if find_table(session, name).await?.is_none() {
            let columns = table.columns.iter();
            let (types, modifiers): (Vec<_>, Vec<_>) = columns
                .map(|one| (&one.type_name, one.type_modifier))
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
        } else if has_rows(session, name).await? {
            return Ok(());
        }
        self.provisional.insert(name.clone());
        Ok(())
    }
}

fn changed_tables(change: &Change) -> &[u32] {
    match change {
        Change::Insert { table, .. }
        | Change::Update { table, .. }
        | Change::Delete { table, .. } => std::slice::from_ref(table),
        Change::Truncate { tables, .. } => tables,
        Change::Message { .. } => &[],
    }
}

/// The change as one of table 0, which is how the pipeline takes it.
fn for_first_table(change: &Change, context: &DdlContext) -> Change {
    let mut change = change.clone();
    match &mut change {
        Change::Insert { table, .. }
        | Change::Update { table, .. }
        | Change::Delete { table, .. } => *table = 0,
        // Replicated sequences only move forward.
        Change::Truncate {
            restart_identity, ..
        } => *restart_identity &= !context.options.replicates_sequences,
        Change::Message { .. } => {}
    }
    change
}

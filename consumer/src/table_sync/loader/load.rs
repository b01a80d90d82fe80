//! The transactions that start a copy, load its chunks and complete it.
//!
//! Each ends by updating the table's row in `walbraid.table_sync`, and fails with
//! [`Failure::Fenced`] if a newer request has superseded the copy. The caller then rolls back.

use std::collections::{BTreeSet, HashSet};
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_schemas::process::shell::shell_word;
use walbraid_schemas::sql::quote;
use walbraid_schemas::table_sync::{Chunk, Id, TableCopy};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::statistics::{self, ANALYZE_LOCK_TIMEOUT_MS};
use walbraid_subscriber::marks::{self, Mark};
use walbraid_subscriber::store::table_sync::cause::{self, CopyCause};
use walbraid_subscriber::store::table_sync::horizon::CopyHorizon;
use walbraid_subscriber::store::table_sync::{filled, steps};
use walbraid_subscriber::store::{copy_chunks, parked, schema_maps};

use super::job::{LoadOutcome, StepContext};
use super::kept_rows::{self, RowVerdict};
use super::merge::{self, CopyMerge};
use super::own_columns::SavedColumns;
use super::plan::{LoadPlan, refuse_binary};
use super::sessions::redact;
use crate::table_sync::writers::{ColumnChoice, find_outside_filter, find_own_column};
use crate::table_sync::{OtherWriter, Reason, mark_withheld};

/// A foreign key whose ON DELETE action would change another table even in replica mode.
const ACTING_KEY: &str = "
SELECT k.conname, k.conrelid::regclass::text
FROM pg_trigger t JOIN pg_constraint k ON k.oid = t.tgconstraint
WHERE t.tgrelid IN (SELECT relid FROM pg_partition_tree($1::text::regclass)
                    UNION SELECT $1::text::regclass)
  AND t.tgenabled IN ('A', 'R') AND t.tgtype & 8 <> 0
  AND k.confdeltype IN ('c', 'n', 'd') AND k.conrelid <> $1::text::regclass
LIMIT 1";

/// A row for each parent of a table.
const PARENTS: &str = "
SELECT FROM pg_inherits WHERE inhrelid = (
    SELECT oid FROM pg_class
    WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1) AND relname = $2)";

/// A copy that accepts chunks.
#[derive(Debug)]
pub(super) struct TableLoad {
    pub(super) copy: Id,
    pub(super) offered: Arc<TableCopy>,
    pub(super) plan: Arc<LoadPlan>,
    /// Whether chunks go into the table instead of being staged.
    pub(super) is_direct: bool,
    /// The chunks that are stored or being stored, and the XOR of their checksums.
    pub(super) chunks: HashSet<u64>,
    pub(super) checksum: u64,
}

/// Resumes `copy`, or starts it after removing what an earlier copy left.
pub(super) async fn begin(
    step: StepContext<'_>,
    copy: &Arc<TableCopy>,
) -> Result<LoadOutcome, Failure> {
    let (session, row) = (step.session, step.row);
    refuse_foreign_target(step).await?;
    let mut load = TableLoad {
        copy: copy.id,
        offered: Arc::clone(copy),
        plan: Arc::new(LoadPlan::read(session, step.loader, copy).await?),
        is_direct: row.is_partial,
        chunks: HashSet::new(),
        checksum: 0,
    };
    if row.copy == Some(Uuid::from_bytes(copy.id.0)) {
        for chunk in copy_chunks::list(session, row.id).await? {
            load.chunks.insert(chunk.number);
            load.checksum ^= chunk.checksum;
        }
        return Ok(LoadOutcome::Begun(load, copy.lsn));
    }
    // Only staged rows can be filtered. An earlier release loaded extensions' tables directly.
    load.is_direct = row.loads_directly() && (load.plan.membership.is_none() || row.is_partial);
    let replaced = if row.is_partial {
        "true"
    } else {
        load.plan.select_replaced(row.reason)
    };
    // Staged chunks are read as text.
    if copy.is_binary && !load.is_direct {
        return Err(refuse_binary());
    }
    session.batch_execute("BEGIN").await?;
    // A staged first copy only adds rows, unless an earlier one has left its own.
    if (row.reason != Reason::Initial || row.is_partial)
        && let Some(writer) = find_endangered_writer(step).await?
        && has_rows(session, &load.plan, replaced).await?
    {
        return withhold(step, &writer).await;
    }
    if row.loads_directly() && has_rows(session, &load.plan, replaced).await? {
        if !row.is_partial {
            let stop = Stop::new(
                StopKind::SubscriberShape,
                "the subscriber's table already has rows",
            );
            return Err(Failure::Definite(stop.hint(format!(
                "To keep them, list it in consumer.exclude_tables. `walbraid resync {}` \
                 replaces them.",
                shell_word(&row.name.to_string())
            ))));
        }
        refuse_acting_keys(session, &load.plan).await?;
        delete_rows(session, &load.plan, replaced).await?;
    }
    steps::begin_load(session, row, copy, load.is_direct).await?;
    commit(session).await?;
    Ok(LoadOutcome::Begun(load, copy.lsn))
}

/// Loads or stages a chunk, and records its number.
pub(super) async fn chunk(
    step: StepContext<'_>,
    plan: &LoadPlan,
    chunk: Chunk,
) -> Result<(), Failure> {
    let (session, row) = (step.session, step.row);
    let (header, data) = (chunk.header, Bytes::from(chunk.data));
    let size_bytes = data.len();
    let staged = row.is_staged().then_some(&data[..]);
    session.batch_execute("BEGIN").await?;
    copy_chunks::insert(session, row.id, &header, staged).await?;
    if !row.is_staged() {
        let mut narrowed = BTreeSet::new();
        plan.write(session, data, None, &mut narrowed).await?;
        plan.mark(session, step.loader, narrowed).await?;
    }
    steps::count_chunk(session, row, header.rows, size_bytes).await?;
    commit(session).await
}

/// Completes a copy that has all its chunks. Staged rows replace the table's rows, except in a
/// first copy.
pub(super) async fn complete(
    step: StepContext<'_>,
    load: &TableLoad,
) -> Result<LoadOutcome, Failure> {
    let (session, row) = (step.session, step.row);
    let mut horizon = row.horizon;
    let is_automatic = row.reason == Reason::OutOfSync && horizon.is_none();
    if row.is_staged() && (is_automatic || step.loader.config.replication.may_be_two_way()) {
        merge::begin_locked(session, load).await?;
    } else {
        session.batch_execute("BEGIN").await?;
    }
    if row.is_staged() {
        let replaced = load.plan.select_replaced(row.reason);
        let may_replace = row.reason != Reason::Initial || horizon.is_some();
        let replaces = may_replace && has_rows(session, &load.plan, replaced).await?;
        if replaces {
            let mut writer = find_endangered_writer(step).await?;
            // The lanes have passed the snapshot, so the table has the publisher's migrations.
            if writer.is_none() && is_automatic {
                let unpublished = ColumnChoice::Except(&load.plan.column_names);
                writer = find_own_column(session, &row.name, unpublished).await?;
            }
            if let Some(writer) = &writer {
                return withhold(step, writer).await;
            }
            refuse_acting_keys(session, &load.plan).await?;
        }
        if replaces && is_automatic {
            return Box::pin(complete_automatic(step, load)).await;
        }
        let mut saved = None;
        let condition;
        if let Some(horizon) = &mut horizon {
            let merge = CopyMerge::plan(step, load, *horizon).await?;
            (condition, *horizon) = merge.make_room(step, load).await?;
        } else {
            if step.loader.config.replication.may_be_two_way() {
                merge::mark_untracked(step, load).await?;
            }
            if replaces {
                if row.reason == Reason::Resync {
                    saved = SavedColumns::save(session, &load.plan).await?;
                }
                delete_rows(session, &load.plan, replaced).await?;
            }
            condition = select_loaded(step, &load.plan).await?;
        }
        write_staged(step, load, condition.as_deref()).await?;
        if let Some(saved) = saved {
            saved.restore(session).await?;
        }
        if horizon.is_none() {
            settle_cause(step, load, 0).await?;
        }
    }
    steps::finish_load(session, row).await?;
    commit(session).await?;
    Ok(LoadOutcome::Completed(horizon))
}

/// Replaces only the publisher's rows, or loads nothing. The table must be locked.
async fn complete_automatic(
    step: StepContext<'_>,
    load: &TableLoad,
) -> Result<LoadOutcome, Failure> {
    let (session, row) = (step.session, step.row);
    session.batch_execute("SAVEPOINT old_rows").await?;
    let why = match kept_rows::make_room(step, load).await {
        Ok(RowVerdict::Load(kept)) => {
            let condition = select_loaded(step, &load.plan).await?;
            match write_staged(step, load, condition.as_deref()).await {
                Ok(()) => {
                    settle_cause(step, load, kept.count).await?;
                    kept_rows::report(step, kept).await?;
                    steps::finish_load(session, row).await?;
                    commit(session).await?;
                    return Ok(LoadOutcome::Completed(None));
                }
                Err(Failure::Definite(stop)) if kept.count > 0 => format!(
                    "the copy does not fit beside the rows that only the subscriber has ({})",
                    stop.message
                ),
                Err(failure) => return Err(failure),
            }
        }
        Ok(RowVerdict::Withhold) => {
            "it may have rows of its own, which cannot be told from the publisher's".to_owned()
        }
        Err(Failure::Definite(stop)) => {
            format!(
                "its rows could not be compared with the copy ({})",
                stop.message
            )
        }
        Err(failure) => return Err(failure),
    };
    session.batch_execute("ROLLBACK TO old_rows").await?;
    // This fails if a migration has superseded the copy, which can also be why it does not fit.
    steps::count_chunk(session, row, 0, 0).await?;
    let cause = CopyCause::read(session, row.id).await?;
    if cause.unknown_columns.is_empty() && cause.cast_columns.is_empty() {
        return withhold(step, &why).await;
    }
    // The changes must stay parked, because their new values could select the wrong rows.
    let reason = format!("it needs a copy after a migration, but {why}");
    let mark = Mark::with_cause(row.name.clone(), MarkCause::Withheld, reason)
        .about(kept_rows::MIGRATED_COLUMNS)
        .seen_at(load.offered.lsn);
    marks::insert(session, &step.loader.stream.name, &mark).await?;
    commit(session).await?;
    Err(Failure::Definite(
        Stop::new(StopKind::SubscriberShape, why).hint(mark.hint()),
    ))
}

/// The condition for the staged rows. A table that lacks its extension's rows gets the publisher's.
async fn select_loaded(step: StepContext<'_>, plan: &LoadPlan) -> Result<Option<String>, Failure> {
    let is_filtered = plan.membership.is_some() && has_rows(step.session, plan, "true").await?;
    Ok(is_filtered.then(|| plan.select_replaced(step.row.reason).to_owned()))
}

/// If the copy starts again, only what has happened since this snapshot may count.
async fn settle_cause(
    step: StepContext<'_>,
    load: &TableLoad,
    kept_rows: i64,
) -> Result<(), Failure> {
    cause::record_load(step.session, step.row.id, kept_rows).await?;
    parked::delete_below(step.session, step.row.id, load.offered.lsn).await
}

/// Moves the staged rows that meet `condition` to the table.
async fn write_staged(
    step: StepContext<'_>,
    load: &TableLoad,
    condition: Option<&str>,
) -> Result<(), Failure> {
    let session = step.session;
    let (mut rows, mut narrowed) = (Vec::new(), BTreeSet::new());
    let count = load.chunks.len() as i64;
    for number in 0..count {
        copy_chunks::append_staged(session, step.row.id, number, &mut rows).await?;
        // Each statement repeats the condition, so it gets at least as many bytes of rows.
        if number + 1 == count || rows.len() >= condition.map_or(0, str::len) {
            let rows = std::mem::take(&mut rows).into();
            load.plan
                .write(session, rows, condition, &mut narrowed)
                .await?;
        }
    }
    load.plan.mark(session, step.loader, narrowed).await
}

/// Collects the planner's statistics, if the role may. A failure does not fail the copy.
///
/// ANALYZE's lock does not conflict with the lanes' row changes.
pub(super) async fn analyze(step: StepContext<'_>) {
    let row = step.row;
    let name = quote::qualified(&row.name.schema, &row.name.name);
    let analyze = format!(
        "SET LOCAL client_min_messages = error; \
         SET LOCAL lock_timeout = {ANALYZE_LOCK_TIMEOUT_MS}; ANALYZE {name}"
    );
    if let Err(error) = step.session.batch_execute(&analyze).await {
        log_unanalyzed(&row.name, error.code().map(|state| state.code()));
    }
    if analyze_parents(step).await.is_err() {
        tracing::info!(
            event = "table_not_analyzed",
            "could not analyze the parents of table {}",
            row.name
        );
    }
}

/// Autovacuum never analyzes a parent. This does so once, after the last of the partitions.
async fn analyze_parents(step: StepContext<'_>) -> Result<(), Failure> {
    let (session, row) = (step.session, step.row);
    let parents = session
        .query(PARENTS, &[&row.name.schema, &row.name.name])
        .await?;
    if parents.is_empty() {
        return Ok(());
    }
    let children = filled::list_loaded_children(session, &step.loader.stream.name, row.id).await?;
    if children.is_empty() {
        return Ok(());
    }
    for table in statistics::find_unanalyzed(session, &children).await? {
        if table.is_permitted
            && let Some(state) = statistics::analyze(session, &table).await?
        {
            log_unanalyzed(&table.name, Some(&state));
        }
    }
    Ok(())
}

fn log_unanalyzed(table: &impl Display, sqlstate: Option<&str>) {
    tracing::info!(
        event = "table_not_analyzed",
        sqlstate,
        "could not analyze table {table}"
    );
}

/// Fails if the table is in a schema to which another stream maps one of its own. A stream without
/// a map asks only about a table that has another writer.
async fn refuse_foreign_target(step: StepContext<'_>) -> Result<(), Failure> {
    let schema = &step.row.name.schema;
    let map = &step.loader.config.replication.schema_map;
    if map.find_source(schema).is_some() || map.is_empty() && step.row.other_writers.is_none() {
        return Ok(());
    }
    let foreign = schema_maps::read_foreign_targets(step.session, &step.loader.stream.name).await?;
    let describe = |owner: &String| schema_maps::describe_foreign_target(schema, owner);
    let stop = foreign.get(schema).map(describe);
    stop.map_or(Ok(()), |stop| Err(Failure::Definite(stop)))
}

/// The writer whose rows the copy must not replace.
async fn find_endangered_writer(step: StepContext<'_>) -> Result<Option<OtherWriter>, Failure> {
    let row = step.row;
    // A merge keeps the rows that the copy is not known to replace.
    let is_merged =
        |one: CopyHorizon| one.is_drained == Some(true) || row.reason == Reason::Initial;
    if row.horizon.is_some_and(is_merged) {
        return Ok(None);
    }
    let writer = row.other_writers.clone();
    // The command that requests a resync compares the rows with the present row filter.
    if row.reason == Reason::Resync {
        return Ok(writer.filter(OtherWriter::is_replicated));
    }
    if writer.is_some() {
        return Ok(writer);
    }
    find_outside_filter(step.session, &row.name, row.row_filter.as_deref()).await
}

/// Gives the copy up and marks the table, which keeps its rows and is replicated again.
async fn withhold(step: StepContext<'_>, why: &impl Display) -> Result<LoadOutcome, Failure> {
    let (session, row) = (step.session, step.row);
    mark_withheld(session, &step.loader.stream.name, &row.name, why).await?;
    steps::withhold(session, row).await?;
    let cause = CopyCause::read(session, row.id).await?;
    commit(session).await?;
    Ok(LoadOutcome::Withheld(cause.outdated_lsn))
}

pub(super) async fn has_rows(
    session: &Session,
    plan: &LoadPlan,
    condition: &str,
) -> Result<bool, Failure> {
    let select = format!("SELECT FROM {} WHERE {condition} LIMIT 1", plan.own_rows);
    Ok(!session.query_typed(&select, &[]).await?.is_empty())
}

/// TRUNCATE would fail on a referenced table, and would show older snapshots an empty table.
pub(super) async fn delete_rows(
    session: &Session,
    plan: &LoadPlan,
    condition: &str,
) -> Result<(), Failure> {
    let delete = format!("DELETE FROM {} WHERE {condition}", plan.own_rows);
    session.batch_execute(&delete).await.map_err(redact)
}

async fn refuse_acting_keys(session: &Session, plan: &LoadPlan) -> Result<(), Failure> {
    if let Some(key) = session.query(ACTING_KEY, &[&plan.name]).await?.first() {
        let (name, table): (&str, &str) = (key.try_get(0)?, key.try_get(1)?);
        let message = format!("replacing its rows would change {table} through key \"{name}\"");
        let hint = "Let the foreign key's triggers fire in origin mode only until the copy ends.";
        return Err(Failure::Definite(
            Stop::new(StopKind::SubscriberShape, message).hint(hint),
        ));
    }
    Ok(())
}

async fn commit(session: &Session) -> Result<(), Failure> {
    session.batch_execute("COMMIT").await.map_err(redact)
}

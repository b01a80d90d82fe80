//! Reads a table's parked changes in commit order, and maps them for the engine.
//!
//! The snapshot holds every transaction that commits below its LSN. After a merge, some of those
//! are applied nevertheless (see `merge`). The others reach the engine without their changes.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::SystemTime;

use walbraid_apply::engine::ParkedRecord;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::unpack_parked;
use walbraid_reader::error::Failure;
use walbraid_schemas::{Change, Lsn, StopKind, Table};
use walbraid_subscriber::conflicts::set_handling;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::lanes::state::time_of;
use walbraid_subscriber::store::parked;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::plan;
use crate::table_sync::writers::{OtherWriters, list_truncated};

/// The sessions and settings with which parked changes are read.
#[derive(Clone, Copy)]
pub(super) struct ReplayContext<'a> {
    pub(super) loader: &'a LoaderContext,
    pub(super) session: &'a Session,
    /// Writes marks and conflict records. It is not in a transaction, which could roll them back
    /// after their changes have committed.
    pub(super) marks: &'a Sql,
}

/// A place in the parked changes.
pub(super) struct ParkedCursor {
    after: (Lsn, i64),
    end: Lsn,
    /// The last row that was read. Only the next one shows whether it ends its transaction.
    held: Option<ParkedRecord>,
    pub(super) is_at_end: bool,
}

impl ParkedCursor {
    /// Covers the transactions that commit from `start` on and below `end`.
    pub(super) fn new(start: Lsn, end: Lsn) -> Self {
        Self {
            after: (start, -1),
            end,
            held: None,
            is_at_end: false,
        }
    }
}

/// The parked changes of one table.
#[derive(Debug)]
pub(super) struct ParkedChanges {
    pub(super) table_id: i32,
    pub(super) snapshot_lsn: Lsn,
    /// Changes from this commit time on are applied even if the snapshot holds them.
    replay_from: Option<SystemTime>,
    mappings: HashMap<i64, Arc<Mapped>>,
}

impl ParkedChanges {
    pub(super) fn new(table_id: i32, snapshot_lsn: Lsn, replay_from: Option<SystemTime>) -> Self {
        Self {
            table_id,
            snapshot_lsn,
            replay_from,
            mappings: HashMap::new(),
        }
    }

    /// Makes the next page read the subscriber's table again.
    pub(super) fn forget_mappings(&mut self) {
        self.mappings.clear();
    }

    /// Deletes the changes that the snapshot holds, unless some of them are to be applied. Returns
    /// the LSN from which changes are read. The lanes must be past the snapshot.
    pub(super) async fn discard_copied(&self, session: &Session) -> Result<Lsn, Failure> {
        if self.replay_from.is_some() {
            return Ok(Lsn(0));
        }
        parked::delete_below(session, self.table_id, self.snapshot_lsn).await?;
        Ok(self.snapshot_lsn)
    }

    /// The next rows. Marks the table first if their values would lose precision.
    pub(super) async fn read_page(
        &mut self,
        context: ReplayContext<'_>,
        cursor: &mut ParkedCursor,
    ) -> Result<Vec<ParkedRecord>, Failure> {
        let page =
            parked::read_page(context.session, self.table_id, cursor.after, cursor.end).await?;
        cursor.is_at_end = page.is_empty();
        let mut records = Vec::from_iter(cursor.held.take());
        let mut truncated = BTreeSet::new();
        let mut narrowed: HashMap<i64, BTreeSet<usize>> = HashMap::new();
        for row in page {
            cursor.after = (row.commit_lsn, row.position);
            let (commit_lsn, definition) = (row.commit_lsn, row.definition);
            let size_bytes = row.changes.len();
            let mut parked = unpack_parked(row.changes.into()).ok_or_else(damaged)?;
            let time = time_of(parked.commit_time_us);
            if commit_lsn < self.snapshot_lsn && Some(time) < self.replay_from {
                parked.changes.clear();
            }
            let mapped = match self.mappings.entry(definition) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(map(context, self.table_id, definition).await?),
            };
            if !list_truncated(&parked.changes).is_empty() {
                truncated.insert(definition);
            }
            for change in &parked.changes {
                if let Change::Insert { new, .. } | Change::Update { new, .. } = change {
                    narrowed
                        .entry(definition)
                        .or_default()
                        .extend(mapped.narrowed(new));
                }
            }
            if let Some(previous) = records.last_mut() {
                previous.is_last = previous.commit_lsn != commit_lsn;
            }
            records.push(ParkedRecord::new(
                commit_lsn,
                parked,
                Arc::clone(mapped),
                size_bytes,
            ));
        }
        if !cursor.is_at_end {
            cursor.held = records.pop();
        } else if let Some(last) = records.last_mut() {
            last.is_last = true;
        }
        let stream = &context.loader.stream.name;
        let replication = &context.loader.config.replication;
        for definition in truncated {
            let (sql, mapped) = (context.session, &self.mappings[&definition]);
            let writers = OtherWriters::read(sql, stream, replication).await?;
            (writers.guard_truncate(sql, replication, (mapped.table(), mapped), false)).await?;
        }
        for (definition, places) in narrowed {
            plan::mark_narrowed(context.marks, stream, &self.mappings[&definition], places).await?;
        }
        Ok(records)
    }
}

async fn map(
    context: ReplayContext<'_>,
    table_id: i32,
    definition: i64,
) -> Result<Arc<Mapped>, Failure> {
    let (loader, session) = (context.loader, context.session);
    let table = read_table(session, table_id, definition).await?;
    let mapped = plan::map(session, loader, Arc::new(table)).await?;
    set_handling(session, &loader.config, &loader.config.replication, &mapped).await?;
    Ok(mapped)
}

/// The published table as it was for the changes with this definition.
pub(super) async fn read_table(
    session: &Session,
    table_id: i32,
    definition: i64,
) -> Result<Table, Failure> {
    let avro = parked::read_definition(session, table_id, definition).await?;
    Table::from_avro(&avro.ok_or_else(damaged)?).map_err(|_| damaged())
}

pub(super) fn damaged() -> Failure {
    Failure::definite(
        StopKind::Undecodable,
        "a parked change is damaged".to_owned(),
    )
}

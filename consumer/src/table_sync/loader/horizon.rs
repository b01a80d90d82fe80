//! Gives each copy in two-way replication a *horizon*: a time before which the copy holds the
//! writes of all nodes, and this node has received them too.
//!
//! The horizon is set once the table's changes are parked, and the producer is asked for the copy
//! after the streams have drained. In a mesh, they drain once more before the rows are replaced, so
//! that no third node still has to deliver a change that the snapshot holds.
//!
//! A stream that stands still delays a copy only for [`PATIENCE`]. `merge` then marks the table.

use std::time::{Duration, Instant, SystemTime};

use walbraid_reader::error::Failure;
use walbraid_schemas::table_sync::Id;
use walbraid_subscriber::store::table_sync::horizon;
use walbraid_subscriber::store::tracking;
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::table::{SyncTable, SyncTables};
use crate::table_sync::{PeerBarrier, Reason, State};

/// How long a copy waits for streams that make no progress.
const PATIENCE: Duration = Duration::from_secs(30);

/// One wait for the streams, shared by the tables that needed one when it began.
struct DrainRound {
    barrier: PeerBarrier,
    time: SystemTime,
    has_peers: bool,
    /// The first poll. A peer's clock may be behind, and must have passed `time` by then.
    starts_at: Instant,
    /// The requests that get `time` as their horizon.
    pending: Vec<Id>,
    /// The requests that have a snapshot, each with its copy.
    copied: Vec<(Id, Id)>,
}

/// Reads the horizon of a request that is new to this loader, or notes that it needs one.
pub(super) async fn admit(
    sql: &Sql,
    context: &LoaderContext,
    table: &mut SyncTable,
) -> Result<(), Failure> {
    let (row, conflicts) = (&mut table.row, &context.config.replication.conflicts);
    let rules = conflicts.rules_for(&row.name.schema, &row.name.name);
    if !context.config.replication.may_be_two_way() || !rules.tracks_deletes() {
        return Ok(());
    }
    row.horizon = horizon::read(sql, row).await?;
    table.awaits_horizon = row.horizon.is_none() && row.state == State::Pending;
    Ok(())
}

/// Sets the horizons of a loader's tables.
#[derive(Default)]
pub(super) struct HorizonKeeper {
    round: Option<DrainRound>,
}

impl HorizonKeeper {
    /// Begins, continues or ends a wait for the streams.
    pub(super) async fn step(
        &mut self,
        sql: &Sql,
        context: &LoaderContext,
        tables: &mut SyncTables,
    ) -> Result<(), Failure> {
        let Some(round) = &mut self.round else {
            self.round = begin_round(sql, context, tables).await?;
            return Ok(());
        };
        if Instant::now() < round.starts_at {
            return Ok(());
        }
        let is_drained = round.barrier.poll(sql).await?;
        if !is_drained {
            if round.barrier.stalled_for() < PATIENCE {
                return Ok(());
            }
            let reason = round.barrier.awaited();
            tracing::info!(
                event = "horizon_not_awaited",
                reason,
                "copying without waiting longer for the other streams"
            );
        }
        end_round(sql, round, is_drained, tables).await?;
        self.round = None;
        Ok(())
    }
}

async fn begin_round(
    sql: &Sql,
    context: &LoaderContext,
    tables: &mut SyncTables,
) -> Result<Option<DrainRound>, Failure> {
    let (mut pending, mut copied) = (Vec::new(), Vec::new());
    for (&request, table) in tables.iter().filter(|(_, table)| !table.is_obsolete) {
        if table.awaits_horizon && table.row.is_parked && table.row.state == State::Pending {
            pending.push(request);
        } else if let (Some(horizon), Some(copy)) = (&table.row.horizon, &table.offered)
            && horizon.awaits_peers(copy.id)
        {
            copied.push((request, copy.id));
        }
    }
    if pending.is_empty() && copied.is_empty() {
        return Ok(None);
    }
    let found = tracking::read_topology(sql, &context.stream.name).await?;
    let (has_slot, has_peers) = (found.has_slot, found.has_peers);
    let skew = Some(context.config.replication.conflicts.max_clock_skew);
    let skew = skew.filter(|_| has_peers && !pending.is_empty());
    let mut round = DrainRound {
        barrier: PeerBarrier::new(&context.stream.name),
        time: found.time,
        has_peers,
        starts_at: Instant::now() + skew.unwrap_or_default(),
        pending: Vec::new(),
        copied,
    };
    for request in pending {
        let table = tables.get_mut(&request).expect("it was just listed");
        if !has_peers && table.row.reason == Reason::Initial && table.row.failures == 0 {
            store(sql, &round, table, None).await?;
        }
        round
            .pending
            .extend(table.awaits_horizon.then_some(request));
    }
    if !has_slot {
        end_round(sql, &round, false, tables).await?;
    }
    let is_needed = has_slot && !(round.pending.is_empty() && round.copied.is_empty());
    Ok(is_needed.then_some(round))
}

async fn end_round(
    sql: &Sql,
    round: &DrainRound,
    is_drained: bool,
    tables: &mut SyncTables,
) -> Result<(), Failure> {
    for request in &round.pending {
        if let Some(table) = tables.get_mut(request) {
            let is_copying = round
                .barrier
                .is_publisher_copying(sql, &table.row.name)
                .await?;
            let is_drained = is_drained && !is_copying;
            store(sql, round, table, Some(is_drained)).await?;
        }
    }
    for (request, copy) in &round.copied {
        if let Some(table) = tables.get_mut(request)
            && let Some(horizon) = &mut table.row.horizon
        {
            horizon.settled = Some((*copy, is_drained));
        }
    }
    Ok(())
}

/// Without `is_drained`, does nothing if an earlier attempt has discarded parked changes.
async fn store(
    sql: &Sql,
    round: &DrainRound,
    table: &mut SyncTable,
    is_drained: Option<bool>,
) -> Result<(), Failure> {
    table.row.horizon =
        horizon::set(sql, &table.row, round.time, is_drained, round.has_peers).await?;
    table.awaits_horizon = table.row.horizon.is_none();
    Ok(())
}

//! Dependency analysis: finds each unit's conflict keys, and the units that it must wait for.
//!
//! Units are analyzed in commit order. `dependency::footprint` computes the keys of a transaction,
//! with old values that the resolver has read from the subscriber. `ConflictHash` then maps each
//! key to the uncommitted units that use it.

use std::sync::Arc;

use walbraid_schemas::lsn::Lsn;

use super::Config;
use super::coordinator::{CommitCoordinator, CommittedUnit};
use super::counters::Tally;
use super::entry::UnitEntry;
use super::touches::{OpenUnitTables, UnitTouches};
use crate::dependency::analyzer::{ConflictHash, Dependence, Edge, LANE};
use crate::dependency::dag::Dag;
use crate::dependency::footprint::{self, Footprint, Scope};
use crate::old_values::resolver::Resolver;
use crate::protocol::action::Action;
use crate::schedule::scheduler::Scheduler;
use crate::transaction::prepared;
use crate::transaction::unit::{Piece, Unit};
use crate::transaction::window::Window;

#[derive(Debug)]
pub(super) struct AnalyzedUnit {
    pub(super) entry: UnitEntry,
    pub(super) predecessors: Vec<Edge>,
    /// False if no keys were computed, and the unit simply follows all earlier ones.
    pub(super) has_keys: bool,
}

#[derive(Debug)]
pub(super) struct DependencyAnalyzer {
    hash: ConflictHash,
    /// The keys of the unit that is being analyzed. The allocation is reused.
    footprint: Footprint,
    /// A unit above this size gets one conflict key for each table, instead of keys for its rows.
    unit_bytes_max: usize,
    pub(super) resolver: Resolver,
    pub(super) tally: Tally,
}

impl DependencyAnalyzer {
    pub(super) fn new(config: &Config, applied: Lsn) -> Self {
        let unit_bytes_max = config.in_flight.bytes_max;
        let mut resolver = Resolver::new(config.resolver, config.conflict_keys_max, unit_bytes_max);
        resolver.restart(applied);
        Self {
            hash: ConflictHash::new(config.conflict_keys_max),
            footprint: Footprint::default(),
            unit_bytes_max,
            resolver,
            tally: Tally::default(),
        }
    }

    /// Requests the old values that the window's transactions need, and returns how many of the
    /// oldest ones wait for no answer. `usize::MAX` means all, as with one worker or transaction.
    pub(super) fn count_ready(
        &mut self,
        now_ms: u64,
        window: &Window,
        units: &CommitCoordinator,
        workers: usize,
        actions: &mut Vec<Action>,
    ) -> usize {
        if !self.resolver.is_enabled() {
            return usize::MAX;
        }
        if workers == 1 {
            self.resolver.rest();
            return usize::MAX;
        }
        if units.is_empty() && window.len() == 1 {
            return usize::MAX;
        }
        self.resolver.ready(now_ms, window, actions)
    }

    /// Analyzes the next unit, which follows the uncommitted units in `earlier`.
    pub(super) fn analyze(
        &mut self,
        unit: Unit,
        earlier: &CommitCoordinator,
        scheduler: &Scheduler,
    ) -> AnalyzedUnit {
        let is_large = unit.is_open() || unit.size_bytes() > self.unit_bytes_max;
        // A single worker needs no keys, because its connection keeps the order. But if a unit is
        // large, a second worker may join to run others beside it.
        let needs_keys = scheduler.effective() > 1
            || scheduler.most() > 1 && (is_large || earlier.iter().any(|entry| entry.is_large));
        let open_tables = self.find_keys(&unit, is_large, needs_keys);
        let footprint = &self.footprint;
        let analysis = self
            .hash
            .analyze(unit.id, &footprint.scope, &footprint.touches);
        if needs_keys {
            self.tally
                .count_analyzed(&unit, footprint, &analysis, earlier.is_empty());
        } else {
            self.tally.count_in_order(&unit);
        }
        self.resolver.taken(unit.transactions.len());
        let touches = match analysis.dependence {
            Dependence::Unknown | Dependence::Barrier => UnitTouches::everything(),
            Dependence::NoConflict | Dependence::Conflict => UnitTouches {
                scope: footprint.scope.clone(),
                keys: footprint.touches.clone(),
            },
        };
        let mut entry = UnitEntry::new(Arc::new(unit), touches, analysis.dependence);
        entry.open_tables = open_tables;
        entry.is_large = is_large;
        AnalyzedUnit {
            entry,
            predecessors: analysis.predecessors,
            has_keys: needs_keys,
        }
    }

    /// Puts the unit's keys into `footprint`. An open unit that changes rows conflicts with every
    /// unit for now. If `needs_keys` is true, the tables that it has changed so far are returned.
    fn find_keys(
        &mut self,
        unit: &Unit,
        is_large: bool,
        needs_keys: bool,
    ) -> Option<OpenUnitTables> {
        let footprint = &mut self.footprint;
        footprint.clear();
        let mut open_tables = None;
        if !needs_keys {
            footprint.touches.push(LANE);
        } else if unit.is_only_kept() || !is_large {
            for transaction in &unit.transactions {
                footprint::add(transaction, self.resolver.at(transaction), footprint);
            }
            return None;
        } else if unit.is_open() {
            open_tables = Some(OpenUnitTables::collect(unit, footprint));
            footprint.clear();
            footprint.scope = Scope::Barrier;
        } else {
            for transaction in &unit.transactions {
                let gid = transaction.gid.as_deref();
                footprint.touches.extend(gid.map(prepared::touch_gid));
                for piece in &transaction.pieces {
                    footprint::add_tables(piece, footprint);
                }
            }
            footprint.serial_transactions = unit.transactions.len() as u64;
        }
        self.resolver.pass(unit, is_large);
        open_tables
    }

    /// Adds the tables of an open unit's next piece.
    pub(super) fn add_piece(&mut self, entry: &mut UnitEntry, piece: &Piece) {
        if let Some(tables) = &mut entry.open_tables {
            tables.add(piece, &mut self.footprint);
        }
    }

    /// Rebuilds the DAG, after the head was split, or an open unit was dropped or fully read.
    pub(super) fn rebuild_dag(&mut self, units: &CommitCoordinator, dag: &mut Dag) {
        self.hash.clear();
        dag.clear();
        for UnitEntry { unit, touches, .. } in units.iter() {
            let analysis = self.hash.analyze(unit.id, &touches.scope, &touches.keys);
            dag.add(unit.id, &analysis.predecessors);
        }
    }

    pub(super) fn remove_unit(&mut self, committed: &CommittedUnit) {
        self.hash.committed(committed.unit.id);
        self.resolver.applied(committed.ending.end_lsn);
        self.tally.busy_us += committed.busy_us;
    }

    pub(super) fn count_touches(&self) -> usize {
        self.hash.touches()
    }

    /// Forgets the uncommitted units, whose transactions will be read again.
    pub(super) fn clear(&mut self) {
        self.hash.clear();
        self.tally.expect_rereading();
    }
}

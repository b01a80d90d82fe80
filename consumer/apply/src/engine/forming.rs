//! Units are formed of what waits in the window, and looked at: what they touch, and whom they
//! depend on.
//!
//! Units are numbered in the order of the log with room between two numbers, so that a unit that is
//! split keeps its place.

use std::sync::Arc;

use super::entry::UnitEntry;
use super::pending::PendingUnits;
use super::wide::{OpenUnitTables, UnitTouches};
use crate::dependency::analyzer::{Analysis, Dependence, Edge, LANE};
use crate::dependency::footprint::{self, Scope};
use crate::protocol::action::Action;
use crate::transaction::prepared;
use crate::transaction::unit::{Unit, UnitId};
use crate::transaction::window::{GroupLimits, Window};

/// Numbers left free behind each unit, for what it is split into.
const ID_STRIDE: u64 = 1 << 20;

impl PendingUnits {
    /// How many of the transactions that wait may be analysed: with several workers those whose old
    /// values are known, as far as they are going to be.
    fn ready(&mut self, now_ms: u64, window: &Window, actions: &mut Vec<Action>) -> usize {
        if !self.resolver.is_enabled() {
            return usize::MAX;
        }
        if self.scheduler.effective() == 1 {
            self.resolver.rest();
            return usize::MAX;
        }
        if self.units.is_empty() && window.len() == 1 {
            return usize::MAX;
        }
        self.resolver.ready(now_ms, window, actions)
    }

    /// Makes one unit of what waits, if there is room for one.
    pub(super) fn form(
        &mut self,
        now_ms: u64,
        window: &mut Window,
        limits: GroupLimits,
        actions: &mut Vec<Action>,
    ) -> bool {
        if window.is_empty() || self.units.back().is_some_and(UnitEntry::is_open) {
            return false;
        }
        let released = self.lanes.held_from();
        let released = released.map_or(usize::MAX, |held| window.count_before(held));
        self.resolver.look_ahead(released);
        let ready = self.ready(now_ms, window, actions).min(released);
        let room = self.scheduler.room(self.units.len());
        // With several workers, one that depends on nothing is looked for among those ahead.
        let ahead = match self.scheduler.effective() {
            1 => 1,
            _ => usize::MAX,
        };
        let waiting = self.units.len() - self.in_flight();
        if room == 0 || released == 0 || waiting >= ahead {
            return false;
        }
        if ready == 0 {
            return self.resolver.hold(now_ms);
        }
        let transactions = window.take(limits, room, ready);
        let taken = transactions.len();
        self.next_id += ID_STRIDE;
        let unit = Unit {
            id: UnitId(self.next_id),
            transactions,
        };
        let entry = self.analyze(Arc::new(unit));
        self.resolver.taken(taken);
        self.units.push_back(entry);
        true
    }

    fn analyze(&mut self, unit: Arc<Unit>) -> UnitEntry {
        let is_large = self.is_large(&unit);
        let looked_at = self.looks_at(is_large);
        let (touches, wide) = self.touches(&unit, is_large, looked_at);
        let (mut entry, predecessors) = self.entry(unit, touches);
        (entry.wide, entry.is_large) = (wide, is_large);
        let (unit, dependence) = (&entry.unit, entry.dependence);
        if looked_at {
            let footprint = &self.footprint;
            let finds_nothing = self.units.is_empty();
            self.tally
                .analyzed(unit, footprint, dependence, &predecessors, finds_nothing);
        } else {
            self.tally.in_order(unit);
        }
        self.recorder
            .formed(unit, looked_at.then_some(dependence), &predecessors);
        self.recorder.crosses_lanes(unit, &self.lanes);
        entry
    }

    fn entry(&mut self, unit: Arc<Unit>, mut touches: UnitTouches) -> (UnitEntry, Vec<Edge>) {
        let Analysis {
            dependence,
            predecessors,
        } = self.hash.analyze(unit.id, &touches.scope, &touches.keys);
        self.dag.add(unit.id, &predecessors);
        if matches!(dependence, Dependence::Unknown | Dependence::Barrier) {
            touches = UnitTouches::everything();
        }
        (UnitEntry::new(unit, touches, dependence), predecessors)
    }

    /// With one worker the connection keeps the order, and nobody need know what a unit touches;
    /// but another worker joins where others could run beside a large one.
    fn looks_at(&self, is_large: bool) -> bool {
        let large = || is_large || self.units.iter().any(|entry| entry.is_large);
        self.scheduler.effective() > 1 || self.scheduler.most() > 1 && large()
    }

    /// What the unit touches, if that is `looked_at`.
    fn touches(
        &mut self,
        unit: &Unit,
        is_large: bool,
        looked_at: bool,
    ) -> (UnitTouches, Option<OpenUnitTables>) {
        let (footprint, resolver) = (&mut self.footprint, &mut self.resolver);
        footprint.clear();
        let mut wide = None;
        if !looked_at {
            footprint.touches.push(LANE);
            resolver.pass(unit, is_large);
        } else if unit.is_only_kept() || !is_large {
            for transaction in &unit.transactions {
                footprint::add(transaction, resolver.at(transaction), footprint);
            }
        } else if unit.is_open() {
            wide = Some(OpenUnitTables::of(unit, footprint));
            footprint.clear();
            footprint.scope = Scope::Barrier;
            resolver.pass(unit, is_large);
        } else {
            for transaction in &unit.transactions {
                let gid = transaction.gid.as_deref();
                footprint.touches.extend(gid.map(prepared::touch));
                for piece in &transaction.pieces {
                    footprint::add_tables(piece, footprint);
                }
            }
            footprint.serial_transactions = unit.transactions.len() as u64;
            resolver.pass(unit, is_large);
        }
        let touches = UnitTouches {
            scope: footprint.scope.clone(),
            keys: footprint.touches.clone(),
        };
        (touches, wide)
    }

    /// The open unit has arrived: where its tables are all that it touches, others need not wait.
    pub(super) fn arrived(&mut self) {
        let Some(entry) = self.units.back_mut() else {
            return;
        };
        if let Some(touches) = entry.wide.take().and_then(OpenUnitTables::finish) {
            entry.touches = touches;
            if entry.dependence == Dependence::Barrier && !entry.is_serial {
                entry.dependence = Dependence::Conflict;
            }
            self.analyze_again();
        }
    }

    /// Makes the graph anew from the units as they are now.
    pub(super) fn analyze_again(&mut self) {
        self.hash.clear();
        self.dag.clear();
        for UnitEntry { unit, touches, .. } in &self.units {
            let analysis = self.hash.analyze(unit.id, &touches.scope, &touches.keys);
            self.dag.add(unit.id, &analysis.predecessors);
        }
    }
}

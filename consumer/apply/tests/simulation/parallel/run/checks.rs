//! What must hold: after each commit, at each step, and at the end of a run.

use std::collections::BTreeSet;

use walbraid_apply::change::failure::Failure;
use walbraid_apply::engine::failure_verdict;
use walbraid_apply::schedule::retry_rule::{Cause, Verdict};
use walbraid_apply::transaction::unit::UnitId;

use super::super::schema::{Lie, MAIL, STAMPED, TABLES};
use super::super::server::UNIQUE_VIOLATION;
use super::Run;

impl Run {
    /// What is committed must be what it was after as many transactions in a row.
    pub(super) fn check(&mut self) {
        let applied = self.subscriber.applied;
        if applied <= self.checked {
            return;
        }
        self.checked = applied;
        let held = self.subscriber.server.heap.hashes;
        let Some(expected) = self.oracle.states.get(&applied) else {
            let refusal = self.oracle.refusal;
            panic!("{applied} transactions are applied, to be refused is {refusal:?}");
        };
        let wrong = (0..TABLES).filter(|table| held[*table] != expected[*table]);
        let wrong: BTreeSet<usize> = wrong.collect();
        if wrong.is_empty() {
            return;
        }
        let only = |table: usize| wrong.iter().all(|one| *one == table);
        self.outcome.unsaved = Some(match self.lie {
            Some(Lie::SafeTrigger) if only(STAMPED) => "a trigger that reads another table",
            lie => panic!("tables {wrong:?} are wrong after {applied} transactions; {lie:?}"),
        });
    }

    /// With a true catalog and valid rows, only a unique value that was freed unseen can collide.
    pub(super) fn check_failure(&mut self, failure: &Failure) {
        let is_transient = matches!(failure_verdict(failure), Verdict::Transient(_));
        if self.lie.is_some() || self.profile.poisoned || is_transient {
            return;
        }
        let relation = match failure {
            Failure::Server { relation, .. } => relation.clone(),
            Failure::Batch { relation, .. } => Some(relation.clone()),
            Failure::Missing { .. } | Failure::Build { .. } => None,
        };
        let mut tables = self.schema.tables.iter().zip(&self.targets[0]);
        let hides_old_values = tables.any(|(spec, target)| {
            let name = target.as_ref().unwrap().relation().sql();
            Some(name) == relation && !spec.full && spec.uniques.len() > 1
        });
        let is_collision = failure.sqlstate() == Some(UNIQUE_VIOLATION);
        assert!(hides_old_values && is_collision, "{failure:?}");
        self.saw("a unique value taken too early");
    }

    /// With a true catalog, no unit waits for a later one. A deferred index is the exception: a
    /// later unit may hold a value twice for a moment, while an earlier one moves the other row.
    pub(super) fn check_waits(&self) {
        let is_deferred = self.schema.tables[MAIL].uniques[1].deferred;
        if self.lie.is_some() || self.profile.poisoned || is_deferred {
            return;
        }
        for (waiter, holder) in self.subscriber.server.waits() {
            let [waiter, holder] = [waiter, holder].map(|one| self.workers[one].session.unit());
            let is_abandoned = |unit: Option<UnitId>| self.called_back.contains(&unit.unwrap());
            assert!(
                waiter > holder || is_abandoned(waiter) || is_abandoned(holder),
                "{waiter:?} waits for {holder:?}"
            );
        }
    }

    pub(super) fn check_limits(&self) {
        let in_flight = self.config.in_flight;
        // Each unit that runs alone holds one, and the head may be in as many as it has parts.
        let units = in_flight.units_max * self.config.workers.most();
        let alone = units + self.config.group.transactions_max;
        let touches = self.engine.conflict_touches();
        let most = self.config.conflict_keys_max + alone;
        assert!(touches <= most, "{touches} touches are held of {most}");
        for worker in &self.workers {
            let held = worker.units();
            let most = in_flight.units_max;
            assert!(held <= most, "{held} units with a worker, of {most}");
        }
    }

    pub(super) fn check_the_end(&self) {
        let heap = &self.subscriber.server.heap;
        assert_eq!(heap.count_hashes(), heap.hashes);
        if self.lie.is_none() && !self.profile.poisoned {
            let world = self.history.after(&self.schema, self.history.links.len());
            assert_eq!(heap.hashes, world.hashes());
        }
        let last = self.history.links.last().unwrap();
        let status = self.engine.status();
        assert_eq!(status.flushed_lsn, last.end_lsn);
        assert_eq!(self.engine.conflict_touches(), 0);
    }

    pub(super) fn count_retries(&mut self) {
        let retries = self.engine.status().retries;
        if self.lie.is_none() && !self.profile.poisoned {
            assert_eq!(retries[Cause::NotFound as usize], 0, "a row was missed");
        }
        for (cause, times) in Cause::ALL.iter().zip(retries) {
            if times > 0 {
                *self.outcome.seen.entry(cause.name()).or_default() += times;
            }
        }
    }
}

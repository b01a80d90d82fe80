//! What must hold: after each commit, at each step, and at the end of a run.

use std::collections::BTreeSet;

use walbraid_apply::schedule::retry_rule::Cause;

use super::super::schema::{Lie, MAIL, STAMPED, TABLES};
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
            // Who is told the truth never lets two run at once that get in each other's way. But
            // for one case: a later unit holds a value twice for a moment, as an index allows whose
            // checks are left to the commit, and a row that keeps the value is moved before it.
            let deferred = self.schema.tables[MAIL].uniques[1].deferred;
            let causes = [Cause::NotHead, Cause::NotFound, Cause::Blocked];
            for cause in &causes[..if deferred { 2 } else { 3 }] {
                assert_eq!(retries[*cause as usize], 0, "{}", cause.name());
            }
        }
        for (cause, times) in Cause::ALL.iter().zip(retries) {
            if times > 0 {
                *self.outcome.seen.entry(cause.name()).or_default() += times;
            }
        }
    }
}

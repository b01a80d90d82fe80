//! What the answers of a unit come to: its counts, its COMMIT, what is said of rows not found.
//!
//! Metrics and the log hear of a unit when it has committed, never before.

use std::time::Instant;

use walbraid_apply::coordinator::OnMissing;
use walbraid_apply::event::{CommitTag, Event};
use walbraid_apply::failure::Failure as UnitFailure;
use walbraid_wire::{Command, CommandTag};

use crate::control::state::unix_us;
use crate::worker::driver::{Worker, Writing};
use crate::worker::flight::{Flight, SourceCommit};
use crate::worker::rollback::Mend;

impl Worker {
    /// Reports the counts of a unit whose COMMIT is held, once all its answers are there.
    pub(crate) fn count_held(&mut self) {
        let Writing::Held { unit, run, .. } = self.writing else {
            return;
        };
        if !self.due.is_empty() || self.mending.is_some() {
            return;
        }
        let Some(flight) = self.flights.front_mut().filter(|one| one.unit == unit) else {
            return;
        };
        if flight.busy_us.is_some() {
            return;
        }
        flight.through(&mut self.free_since, Instant::now());
        let missing = flight.missing.first();
        let any_missing = flight.missing_count() > 0 || flight.kept;
        match (self.config.on_missing, missing) {
            (OnMissing::Error, Some((missing, place))) => {
                let (missing, place) = (missing.clone(), *place);
                self.mending = Some(Mend::Unit(Box::new(UnitFailure::Missing {
                    missing,
                    place,
                })));
            }
            _ => self.tell(Event::Counted {
                worker: self.config.id,
                run,
                unit,
                missing: any_missing,
            }),
        }
    }

    pub(crate) fn committed(&mut self, tag: &CommandTag) {
        let Some(mut flight) = self.flights.pop_front() else {
            return;
        };
        let now = Instant::now();
        let busy_us = flight.through(&mut self.free_since, now);
        self.free_since = now;
        let tag = match tag.command {
            Command::Commit => CommitTag::Commit,
            _ => CommitTag::RollBack,
        };
        if tag == CommitTag::Commit {
            self.waited_enough();
            self.count(&flight);
        }
        let (worker, Flight { run, unit, .. }) = (self.config.id, flight);
        self.tell(Event::Committed {
            worker,
            run,
            unit,
            tag,
            busy_us,
        });
    }

    fn count(&self, flight: &Flight) {
        let (metrics, counts) = (&self.config.metrics, &flight.counts);
        metrics.units.inc();
        metrics
            .transactions
            .inc_by(flight.transactions.len() as u64);
        metrics.group_size.observe(flight.transactions.len() as f64);
        let now_us = unix_us();
        for commit_time_us in flight
            .transactions
            .iter()
            .filter_map(|one| one.commit_time_us)
        {
            metrics.took(now_us.saturating_sub(commit_time_us));
        }
        metrics.inserts.inc_by(counts.inserts);
        metrics.updates.inc_by(counts.updates);
        metrics.deletes.inc_by(counts.deletes);
        metrics.truncates.inc_by(counts.truncates);
        metrics.batched_rows.inc_by(counts.batched);
        metrics.missing_updates.inc_by(counts.missing_updates);
        metrics.missing_deletes.inc_by(counts.missing_deletes);
        let version = self.session.version.number();
        for (missing, place) in &flight.missing {
            let SourceCommit {
                xid, commit_lsn, ..
            } = flight
                .transactions
                .get(place.transaction)
                .copied()
                .unwrap_or_default();
            let (message, detail) = (missing.message(version), missing.detail());
            let stream = self.config.stream.as_str();
            tracing::warn!(stream, xid, %commit_lsn, detail, "{message}");
        }
        if let (Some(gid), Some(again)) = (&flight.former, flight.transactions.first()) {
            let SourceCommit {
                xid, commit_lsn, ..
            } = *again;
            let stream = self.config.stream.as_str();
            tracing::warn!(
                stream, ?gid, xid, %commit_lsn,
                "what was prepared before under this gid is dropped from the store: the publisher \
                 has ended it, since the gid is used again, and its slot did not tell of that end"
            );
        }
        let more = flight
            .missing_count()
            .saturating_sub(flight.missing.len() as u64);
        if more > 0 {
            let stream = self.config.stream.as_str();
            tracing::warn!(
                stream,
                "{more} more rows were not found in the same target transaction"
            );
        }
    }
}

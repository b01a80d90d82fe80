//! Keeps a lane's row from saying `running` while an attempt has yet to get past an error.
//!
//! Every epoch starts out running, although it may be about to fail like the one before. The writer
//! of the rows therefore asks here what to show:
//!
//! - A stop that the bundle retries stays, until something after it is applied or
//!   `lane::stop_retry` releases it. A new bundle takes such stops from the rows.
//! - Any stop that recurs at the same position keeps its `since`, also after a restart.
//! - After several epochs in a row ended with a temporary error, the next one is `retrying`.
//! - So is a lane that waits for another session's lock, however often its attempts time out.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::database::encoding::legible;
use walbraid_subscriber::store::lanes::state::{LaneRow, LaneState};
use walbraid_subscriber::store::lanes::stops::StoppedLane;

use crate::lane::blockers::LockWait;

/// Interrupted epochs in a row after which the next one is not expected to work.
const INTERRUPTIONS_MIN: u32 = 2;

/// The stop of one lane.
struct HeldStop {
    lane: u32,
    stop: Stop,
    since: SystemTime,
    /// Anything that is applied beyond this is past the error.
    position: Lsn,
    /// Whether the row shows it during an attempt.
    is_retried: bool,
}

/// Consecutive epochs that ended with a temporary error at one position.
struct InterruptedEpochs {
    count: u32,
    reason: String,
    since: SystemTime,
    position: Lsn,
}

#[derive(Default)]
struct HeldEntries {
    stops: Vec<HeldStop>,
    interruptions: Option<InterruptedEpochs>,
    lock_wait: Option<LockWait>,
    /// The subscriber's encoding, in which the rows hold their messages.
    encoding: String,
}

/// The unresolved errors of a bundle's lanes. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct HeldStates {
    entries: Arc<Mutex<HeldEntries>>,
}

impl HeldStates {
    fn lock(&self) -> MutexGuard<'_, HeldEntries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes over the stops that earlier owners left in these rows.
    pub(super) fn adopt(
        &self,
        rows: Vec<StoppedLane>,
        encoding: &str,
        is_retried: impl Fn(StopKind) -> bool,
    ) {
        let stops = rows.into_iter().filter_map(|stopped| {
            let row = &stopped.row;
            let (lane, since) = (row.lane, row.since);
            let position = row.reached_lsn().max(row.applied_lsn);
            let stop = stopped.into_consumer_stop()?;
            let kind = stop.kind;
            Some(HeldStop {
                lane,
                stop,
                since,
                position,
                is_retried: is_retried(kind),
            })
        });
        let entries = &mut *self.lock();
        entries.stops = stops.collect();
        encoding.clone_into(&mut entries.encoding);
    }

    /// Notes that `lanes` stopped with everything up to `applied` committed.
    pub(super) fn stop(&self, lanes: &[u32], stop: &Stop, applied: Lsn, is_retried: bool) {
        self.pass(applied);
        let entries = &mut *self.lock();
        let stored = |stop: &Stop| {
            let mut identity = stop.identify();
            identity.cause = legible(&entries.encoding, identity.cause);
            identity
        };
        let now = SystemTime::now();
        let stops = lanes.iter().map(|&lane| {
            let earlier = entries.stops.iter().find(|held| held.lane == lane);
            let same = earlier.filter(|held| stored(&held.stop) == stored(stop));
            HeldStop {
                lane,
                stop: stop.clone(),
                since: same.map_or(now, |held| held.since),
                position: earlier.map_or(applied, |held| held.position),
                is_retried,
            }
        });
        entries.stops = stops.collect();
        entries.interruptions = None;
    }

    /// Notes that an epoch ended with a temporary error.
    pub(super) fn interrupt(&self, reason: &str, applied: Lsn) {
        self.pass(applied);
        let entries = &mut *self.lock();
        let interruptions = entries
            .interruptions
            .get_or_insert_with(|| InterruptedEpochs {
                count: 0,
                reason: String::new(),
                since: SystemTime::now(),
                position: applied,
            });
        interruptions.count = interruptions.count.saturating_add(1);
        reason.clone_into(&mut interruptions.reason);
    }

    /// Forgets the errors that `applied` is past. Returns true if there were any.
    pub(super) fn pass(&self, applied: Lsn) -> bool {
        let entries = &mut *self.lock();
        let before = entries.stops.len();
        entries.stops.retain(|held| held.position >= applied);
        let passed = entries.interruptions.take_if(|one| one.position < applied);
        let waited = entries.lock_wait.take_if(|one| one.position < applied);
        passed.is_some() || waited.is_some() || entries.stops.len() < before
    }

    pub(super) fn lock_wait(&self) -> Option<LockWait> {
        self.lock().lock_wait.clone()
    }

    pub(super) fn set_lock_wait(&self, wait: Option<LockWait>) {
        self.lock().lock_wait = wait;
    }

    /// Forgets the stops, because an attempt has shown that their cause is gone.
    pub(super) fn release_stops(&self) {
        self.lock().stops.clear();
    }

    /// Forgets the temporary errors, because an epoch works.
    pub(super) fn release_interruptions(&self) {
        self.lock().interruptions = None;
    }

    /// For how long a lane of the bundle has been shown as stopped; `None` if none is.
    pub(super) fn stopped_for(&self) -> Option<Duration> {
        let entries = self.lock();
        let shown = entries.stops.iter().filter(|held| held.is_retried);
        Some(
            shown
                .map(|held| held.since)
                .min()?
                .elapsed()
                .unwrap_or_default(),
        )
    }

    /// The state to show for `lane` and its start, if the epoch's own is that of `row`.
    pub(super) fn resolve(&self, lane: u32, row: &LaneRow) -> (LaneState, SystemTime) {
        let entries = self.lock();
        let held = entries.stops.iter().find(|held| held.lane == lane);
        let interruptions = entries.interruptions.as_ref();
        let interruptions = interruptions.filter(|one| one.count >= INTERRUPTIONS_MIN);
        if let Some(wait) = &entries.lock_wait
            && let Some(mut reason) = wait.explain()
            && matches!(row.state, LaneState::Running | LaneState::Retrying { .. })
            && held.is_none_or(|held| !held.is_retried)
        {
            if let LaneState::Retrying { reason: last } = &row.state {
                reason.message = format!("{}: {last}", reason.message);
            }
            let reason = reason.text();
            return (LaneState::Retrying { reason }, wait.since);
        }
        match (&row.state, held, interruptions) {
            (LaneState::Stopped(_), Some(held), _) => (row.state.clone(), held.since),
            (_, Some(held), _) if held.is_retried => {
                (LaneState::Stopped(held.stop.clone()), held.since)
            }
            (LaneState::Running, _, Some(InterruptedEpochs { reason, since, .. })) => {
                let reason = reason.clone();
                (LaneState::Retrying { reason }, *since)
            }
            (LaneState::Retrying { .. }, _, Some(earlier)) => (row.state.clone(), earlier.since),
            _ => (row.state.clone(), row.since),
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::error::{FailedTransaction, Remedy, StopFacts};
    use walbraid_subscriber::store::lanes::status::LaneStatus;

    use super::*;

    const LONG_AGO: SystemTime = SystemTime::UNIX_EPOCH;

    fn shown(held: &HeldStates, lane: u32, state: LaneState) -> (&'static str, SystemTime) {
        let row = LaneRow {
            state,
            since: SystemTime::now(),
            applied_lsn: Lsn::INVALID,
            applied_commit_time_us: None,
            quiet_until_lsn: None,
            transactions_applied: 0,
            member: String::new(),
            large: None,
        };
        let (state, since) = held.resolve(lane, &row);
        (state.name(), since)
    }

    /// Lane 1 has long been stopped at LSN 10.
    fn adopted(is_retried: bool) -> (HeldStates, Stop) {
        adopted_with(Remedy::Other.into(), is_retried)
    }

    fn adopted_with(facts: StopFacts, is_retried: bool) -> (HeldStates, Stop) {
        let stop = Stop::new(StopKind::RowRefused, "table \"é\" refuses it");
        let row = LaneStatus {
            lane: 1,
            state: "stopped".to_owned(),
            since: LONG_AGO,
            reason: Some(walbraid_schemas::error::Reason::of(
                "table \"?\" refuses it",
            )),
            stop_kind: Some(stop.kind.name().to_owned()),
            applied_lsn: Lsn(5),
            flushed_lsn: Lsn(5),
            quiet_until_lsn: Lsn(10),
            applied_commit_time: None,
            transactions_applied: 0,
            member: None,
            age: Duration::ZERO,
        };
        let held = HeldStates::default();
        held.adopt(vec![StoppedLane { row, facts }], "LATIN2", |_| is_retried);
        (held, stop)
    }

    #[test]
    fn a_retried_stop_is_shown_for_its_own_lane_until_it_is_passed() {
        let (held, _) = adopted(true);
        assert_eq!(shown(&held, 0, LaneState::Running).0, "running");
        assert!(!held.pass(Lsn(10)));
        assert_eq!(shown(&held, 1, LaneState::Running), ("stopped", LONG_AGO));
        assert_eq!(shown(&held, 1, LaneState::Idle), ("stopped", LONG_AGO));
        assert!(held.pass(Lsn(11)));
        assert_eq!(shown(&held, 1, LaneState::Running).0, "running");
    }

    #[test]
    fn only_the_same_error_at_the_same_position_keeps_its_start() {
        for (applied, message, is_kept) in [
            (5, None, true),
            (11, None, false),
            (5, Some("other"), false),
        ] {
            let (held, mut stop) = adopted(false);
            assert_eq!(shown(&held, 1, LaneState::Running).0, "running");
            stop.message = message.map_or(stop.message, str::to_owned);
            held.stop(&[1], &stop, Lsn(applied), false);
            let (_, since) = shown(&held, 1, LaneState::Stopped(stop));
            assert_eq!(since == LONG_AGO, is_kept, "{applied} {message:?}");
        }
    }

    #[test]
    fn a_stop_at_a_transaction_keeps_its_start_and_its_facts_under_another_message() {
        let locate = |xid, end_lsn, cause: &str| {
            let failed = FailedTransaction {
                xid,
                commit_lsn: Lsn(16),
                end_lsn,
                is_skippable: true,
                cause: cause.to_owned(),
            };
            Stop::new(StopKind::RowRefused, "reworded").at_transaction(failed)
        };
        let stored = locate(7, Some(Lsn(32)), "a").facts;
        for (located, is_kept) in [
            (locate(7, None, "a"), true),
            (locate(8, None, "a"), false),
            (locate(7, None, "b"), false),
        ] {
            let (held, _) = adopted_with(stored.clone(), true);
            assert_eq!(held.lock().stops[0].stop.facts, stored);
            let stop = located.clone();
            held.stop(&[1], &stop, Lsn(5), true);
            let (_, since) = shown(&held, 1, LaneState::Stopped(stop));
            assert_eq!(since == LONG_AGO, is_kept, "{located:?}");
        }
    }

    #[test]
    fn repeated_interruptions_without_progress_are_shown_as_retrying() {
        let held = HeldStates::default();
        for (applied, state) in [(1, "running"), (2, "running"), (2, "retrying")] {
            held.interrupt("lost", Lsn(applied));
            assert_eq!(shown(&held, 0, LaneState::Running).0, state);
        }
        assert!(held.pass(Lsn(3)));
        assert_eq!(shown(&held, 0, LaneState::Running).0, "running");
    }
}

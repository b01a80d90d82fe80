//! Measures how long the server works on a unit.

use crate::protocol::event::UnitTime;

/// Time spent waiting for earlier units, or for the next piece from Kafka, does not count.
#[derive(Debug, Default)]
pub(super) struct BusyTimer {
    started_us: u64,
    paused_since_us: Option<u64>,
    paused_us: u64,
    busy_us: Option<u64>,
    /// When the server began the late changes of a split unit.
    late_since_us: Option<u64>,
    late_us: u64,
    /// When the COMMIT of an overlapping unit was written.
    commit_since_us: Option<u64>,
}

impl BusyTimer {
    pub(super) fn start(now_us: u64) -> Self {
        Self {
            started_us: now_us,
            ..Self::default()
        }
    }

    pub(super) fn age_ms(&self, now_us: u64) -> u64 {
        now_us.saturating_sub(self.started_us) / 1_000
    }

    pub(super) fn pause(&mut self, now_us: u64) {
        self.paused_since_us.get_or_insert(now_us);
    }

    pub(super) fn resume(&mut self, now_us: u64) {
        if let Some(since_us) = self.paused_since_us.take() {
            self.paused_us += now_us.saturating_sub(since_us);
        }
    }

    pub(super) fn start_late_changes(&mut self, now_us: u64) {
        self.resume(now_us);
        self.late_since_us = Some(now_us);
    }

    pub(super) fn start_commit(&mut self, now_us: u64) {
        self.commit_since_us = Some(now_us);
    }

    /// Call when the COMMIT has returned.
    pub(super) fn finish(&mut self, last_commit_us: u64, now_us: u64) -> UnitTime {
        let busy_us = self.stop(last_commit_us, now_us);
        let commit_us = now_us.saturating_sub(self.commit_since_us.unwrap_or(now_us));
        UnitTime {
            busy_us: busy_us + commit_us,
            late_us: self.late_us + commit_us,
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.busy_us.is_some()
    }

    /// Returns the busy time since the start or `last_commit_us`. The first call fixes the result.
    pub(super) fn stop(&mut self, last_commit_us: u64, now_us: u64) -> u64 {
        self.resume(now_us);
        if let Some(since_us) = self.late_since_us.take() {
            self.late_us = now_us.saturating_sub(since_us);
        }
        let from_us = self.started_us.max(last_commit_us) + self.paused_us;
        *self.busy_us.get_or_insert(now_us.saturating_sub(from_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In microseconds: the unit's start, the end of the previous unit, the pauses, the unit's end,
    /// and the expected busy time.
    type Case = (u64, u64, &'static [(u64, u64)], u64, u64);

    #[test]
    fn a_session_is_busy_while_the_server_is_waited_for() {
        const CASES: &[Case] = &[
            (10, 0, &[], 15, 5),
            (10, 12, &[], 15, 3),
            (10, 0, &[(12, 112)], 115, 5),
            (10, 12, &[(13, 113), (114, 214)], 216, 4),
            (10, 0, &[(12, 112)], 112, 2),
        ];
        for &(begun, free, pauses, ended, busy) in CASES {
            let mut timer = BusyTimer::start(begun);
            for &(from, to) in pauses {
                timer.pause(from);
                timer.pause(to);
                // The last piece may end the unit without a `resume`.
                if to < ended {
                    timer.resume(to);
                }
            }
            assert_eq!(timer.stop(free, ended), busy, "{begun} {free} {pauses:?}");
            assert_eq!(timer.stop(ended, 1_000), busy);
        }
    }

    #[test]
    fn late_time_is_that_of_the_late_changes_and_the_commit() {
        let mut timer = BusyTimer::start(0);
        timer.pause(50);
        timer.start_late_changes(100);
        timer.stop(0, 107);
        timer.start_commit(200);
        let time = timer.finish(0, 202);
        assert_eq!([time.busy_us, time.late_us], [59, 9]);
    }
}

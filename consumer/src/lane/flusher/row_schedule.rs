//! Decides when a lane's row is written: every second, and at once after a heartbeat.
//!
//! Commands request a heartbeat and wait for the row to show it. A write for a heartbeat replaces
//! the next regular one, so regular heartbeats cause no further writes.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);

/// After a write for a heartbeat, the next regular heartbeat may be this late.
const HEARTBEAT_SLACK: Duration = Duration::from_millis(100);

/// Both exceed the producer's pause between the heartbeats that align lanes.
const SETTLE_MIN: Duration = Duration::from_millis(120);
const SETTLE_PER_LANE: Duration = Duration::from_millis(10);

/// The times at which one flusher writes its rows.
pub(crate) struct RowSchedule {
    /// How long no further heartbeat must come before one is written.
    settle: Duration,
    /// When the row is written at the latest.
    deadline: Instant,
    has_heartbeat: bool,
}

impl RowSchedule {
    /// `split_lanes` is the stream's number of lanes, if other engines apply some of them. This
    /// engine then also sees the frequent heartbeats that align its lanes with busy ones.
    pub(crate) fn new(split_lanes: Option<u32>) -> Self {
        let settle = split_lanes.map(|lanes| SETTLE_MIN.max(SETTLE_PER_LANE * lanes));
        Self {
            settle: settle.unwrap_or_default(),
            deadline: Instant::now(),
            has_heartbeat: false,
        }
    }

    /// Returns when the row is due.
    pub(super) fn note_heartbeat(&mut self, now: Instant) -> Instant {
        self.has_heartbeat = true;
        self.deadline.min(now + self.settle)
    }

    /// Whether a flush precedes the write. Somebody may wait for a heartbeat, and a flush that is
    /// due before the next write anyway is best made now.
    pub(super) fn needs_flush(&self, flush_interval: Duration) -> bool {
        self.has_heartbeat || flush_interval <= INTERVAL
    }

    /// Returns when the row is due again.
    pub(super) fn note_write(&mut self, now: Instant) -> Instant {
        self.deadline = now + INTERVAL;
        if std::mem::take(&mut self.has_heartbeat) {
            self.deadline += HEARTBEAT_SLACK;
        }
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_gets_a_flush_however_long_the_interval_is() {
        let long = Duration::from_secs(10);
        let mut schedule = RowSchedule::new(None);
        assert!(schedule.needs_flush(INTERVAL));
        assert!(!schedule.needs_flush(long));
        schedule.note_heartbeat(Instant::now());
        assert!(schedule.needs_flush(long));
        schedule.note_write(Instant::now());
        assert!(!schedule.needs_flush(long));
    }

    #[test]
    fn a_heartbeat_is_written_promptly_and_frequent_ones_add_no_writes() {
        let list_writes = |split_lanes, is_heartbeat: fn(u64) -> bool| {
            let mut schedule = RowSchedule::new(split_lanes);
            let start = Instant::now();
            let (mut due, mut writes) = (start, Vec::new());
            for ms in 0..3_000 {
                let now = start + Duration::from_millis(ms);
                if is_heartbeat(ms) {
                    due = schedule.note_heartbeat(now);
                }
                if now >= due {
                    due = schedule.note_write(now);
                    writes.push(ms);
                }
            }
            writes
        };
        assert_eq!(list_writes(None, |_| false), [0, 1_000, 2_000]);
        assert_eq!(list_writes(None, |ms| ms == 900), [0, 900, 2_000]);
        assert_eq!(list_writes(None, |ms| ms % 1_010 == 0), [0, 1_010, 2_020]);
        assert_eq!(list_writes(Some(4), |ms| ms == 800), [0, 920, 2_020]);
        assert_eq!(list_writes(Some(4), |ms| ms % 100 == 0), [0, 1_100, 2_200]);
    }
}

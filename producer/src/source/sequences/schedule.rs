//! Decides which polled values are sent.
//!
//! The first poll of a claim starts a round, which has all values. Later polls send what has
//! changed. Rounds are repeated for consumers that joined or restarted since, but only if the
//! stream was active, so an idle one stays quiet even on a busy server.
//!
//! The *active LSN* is that of the last link, or of the last request for a heartbeat.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use walbraid_schemas::envelope::sequences::{SequenceBatch, SequenceName, SequenceValue};

/// The time between rounds grows with the sequences, which limits rounds to about 1 kB/s.
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(10);
const ROUND_INTERVAL_PER_SEQUENCE: Duration = Duration::from_millis(100);

/// What has been sent under one claim.
#[derive(Default)]
pub(super) struct SendSchedule {
    sent: BTreeMap<SequenceName, i64>,
    /// When the last round was sent, and the active LSN then.
    round: Option<(Instant, u64)>,
    has_changed_since_round: bool,
}

impl SendSchedule {
    /// Whether the poll at `now` is to send all values.
    pub(super) fn is_round_due(&self, now: Instant, active_lsn: u64) -> bool {
        let interval = ROUND_INTERVAL_MIN.max(ROUND_INTERVAL_PER_SEQUENCE * self.sent.len() as u32);
        self.round.is_none_or(|(sent_at, lsn)| {
            now >= sent_at + interval && (self.has_changed_since_round || lsn != active_lsn)
        })
    }

    /// What to send of the `values` that were polled at `now`.
    pub(super) fn select(
        &mut self,
        mut values: Vec<SequenceValue>,
        now: Instant,
        active_lsn: u64,
    ) -> Option<SequenceBatch> {
        let is_round = self.is_round_due(now, active_lsn);
        // An empty round tells the consumers that the last sequences are gone.
        let had_values = !self.sent.is_empty();
        if is_round {
            self.sent.clear();
            self.round = Some((now, active_lsn));
            self.has_changed_since_round = false;
        }
        // Only a round tells the consumers that a sequence has left the stream.
        self.has_changed_since_round |= values.len() < self.sent.len();
        values.retain(|one| self.sent.get(&one.sequence) != Some(&one.value));
        for one in &values {
            self.sent.insert(one.sequence.clone(), one.value);
            self.has_changed_since_round = !is_round;
        }
        (!values.is_empty() || is_round && had_values).then(|| SequenceBatch::new(is_round, values))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_sent_at_once_and_rounds_only_after_activity() {
        let (mut schedule, start) = (SendSchedule::default(), Instant::now());
        let mut poll = |seconds, lsn, values: &[i64]| {
            let value = |(place, value): (usize, &i64)| {
                let name = SequenceName::new("public".to_owned(), format!("s{place}"), None);
                SequenceValue::new(name, *value, false)
            };
            let values = values.iter().enumerate().map(value).collect();
            let batch = schedule.select(values, start + Duration::from_secs(seconds), lsn)?;
            Some((batch.starts_round, batch.values.len()))
        };
        assert_eq!(poll(0, 100, &[1, 1]), Some((true, 2)));
        assert_eq!(poll(1, 100, &[1, 1]), None);
        assert_eq!(poll(2, 100, &[1, 2]), Some((false, 1)));
        assert_eq!(poll(10, 100, &[1, 2]), Some((true, 2)));
        assert_eq!(poll(500, 100, &[1, 2]), None, "the publisher is idle");
        assert_eq!(poll(501, 200, &[1, 2]), Some((true, 2)));
        assert_eq!(poll(505, 200, &[1]), None);
        assert_eq!(poll(511, 200, &[1]), Some((true, 1)), "one has left");
        assert_eq!(poll(530, 300, &[]), Some((true, 0)));
        assert_eq!(poll(540, 400, &[]), None);
    }
}

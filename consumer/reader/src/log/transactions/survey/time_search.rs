//! Finds out whether any transaction of an LSN range has a commit time at or after a given one.
//!
//! Commit times need not ascend: a forwarded transaction keeps its origin's, and clocks are set
//! back. So the records are read, newest first, until they are far older than that time both by
//! their commit times and by Kafka's timestamps.

use std::ops::Range;

use walbraid_schemas::{Body, Lsn};

use super::{DISORDER_MAX_US, TopicSurvey};
use crate::error::Failure;
use crate::log::transactions::partition::PartitionReader;

/// The search ends this long before its time. A clock in a wrong time zone is off by less.
const CLOCK_ERROR_MAX_US: i64 = 24 * 3_600_000_000;

/// The size of the first window. Each further one is twice as large, up to the limit.
const WINDOW_RECORDS_MIN: i64 = 10_000;
const WINDOW_RECORDS_MAX: i64 = 1_000_000;

/// The result of a search.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TimeSearchOutcome {
    /// Every transaction of the range is older.
    AllOlder,
    /// This transaction is not.
    Found {
        /// Its commit LSN.
        commit_lsn: Lsn,
        /// Its commit time, in microseconds since 1970.
        time_us: i64,
    },
    /// Records that may hold such a transaction are no longer in the topic.
    Expired,
}

/// The search of one lane, without its reading.
struct TimeSearch {
    time_us: i64,
    commits: Range<Lsn>,
    /// The first match of the present window, and its time.
    found: Option<(Lsn, i64)>,
    /// The latest time in the present window, by either clock.
    latest_us: Option<i64>,
    /// How far a commit time was seen to be ahead of its record's timestamp.
    lead_us: i64,
    /// Whether a transaction below the range was seen.
    has_left_range: bool,
}

impl TimeSearch {
    fn new(time_us: i64, commits: Range<Lsn>) -> Self {
        Self {
            time_us,
            commits,
            found: None,
            latest_us: None,
            lead_us: 0,
            has_left_range: false,
        }
    }

    /// Takes a record's commit LSN and time, if it has them, and its timestamp.
    fn note_record(&mut self, commit: Option<(Lsn, i64)>, written_us: i64) {
        self.latest_us = self.latest_us.max(Some(written_us));
        let Some((lsn, time_us)) = commit else {
            return;
        };
        self.latest_us = self.latest_us.max(Some(time_us));
        self.lead_us = self.lead_us.max(time_us.saturating_sub(written_us));
        self.has_left_range |= lsn < self.commits.start;
        if time_us >= self.time_us && self.commits.contains(&lsn) {
            self.found = self.found.or(commit);
        }
    }

    /// The outcome, if no earlier window is needed.
    fn end_window(&mut self) -> Option<TimeSearchOutcome> {
        if let Some((commit_lsn, time_us)) = self.found {
            return Some(TimeSearchOutcome::Found {
                commit_lsn,
                time_us,
            });
        }
        let far_us = self.time_us.saturating_sub(CLOCK_ERROR_MAX_US);
        let is_far = self.latest_us.take().is_some_and(|us| us < far_us);
        (is_far || self.has_left_range).then_some(TimeSearchOutcome::AllOlder)
    }

    /// The outcome for the expired records, given the timestamp of the oldest one that is left.
    fn judge_expired(&self, oldest_us: i64) -> TimeSearchOutcome {
        let margin_us = self.lead_us.saturating_add(DISORDER_MAX_US);
        if oldest_us.saturating_add(margin_us) < self.time_us {
            TimeSearchOutcome::AllOlder
        } else {
            TimeSearchOutcome::Expired
        }
    }
}

impl TopicSurvey<'_> {
    /// Looks in all lanes for a transaction whose commit LSN is in `commits`, and whose commit time
    /// is at or after `time_us`. Records up to `start_lsn` need not be in the topic.
    pub async fn search_time(
        &self,
        time_us: i64,
        commits: Range<Lsn>,
        start_lsn: Lsn,
    ) -> Result<TimeSearchOutcome, Failure> {
        let mut outcome = TimeSearchOutcome::AllOlder;
        if commits.is_empty() {
            return Ok(outcome);
        }
        for number in 0..self.lane_count {
            let mut lane = self.open_lane(number).await?;
            let search = TimeSearch::new(time_us, commits.clone());
            match self.search_lane(&mut lane, search, start_lsn).await? {
                TimeSearchOutcome::AllOlder => {}
                TimeSearchOutcome::Expired => outcome = TimeSearchOutcome::Expired,
                found @ TimeSearchOutcome::Found { .. } => return Ok(found),
            }
        }
        Ok(outcome)
    }

    async fn search_lane(
        &self,
        lane: &mut PartitionReader,
        mut search: TimeSearch,
        start_lsn: Lsn,
    ) -> Result<TimeSearchOutcome, Failure> {
        let after = Lsn(search.commits.end.0.saturating_add(1));
        let mut end = lane.search_lsn(self.incarnation, after).await?;
        let mut window = WINDOW_RECORDS_MIN;
        while end > lane.offsets.start {
            let from = lane.offsets.start.max(end - window);
            lane.seek(from, false)?;
            while let Some(record) = lane.read().await?
                && record.offset < end
            {
                let is_ours = record.envelope.incarnation == self.incarnation;
                let commit = match &record.envelope.body {
                    Body::Part(part) if is_ours => Some((part.commit_lsn, part.commit_time_us)),
                    _ => None,
                };
                search.note_record(commit, record.written_ms.saturating_mul(1_000));
            }
            if let Some(outcome) = search.end_window() {
                return Ok(outcome);
            }
            (end, window) = (from, WINDOW_RECORDS_MAX.min(window * 2));
        }
        let needed_lsn = start_lsn.max(search.commits.start);
        if lane.offsets.start == 0 || search.commits.end <= needed_lsn {
            return Ok(TimeSearchOutcome::AllOlder);
        }
        lane.seek(lane.offsets.start, false)?;
        while let Some(record) = lane.read().await? {
            let envelope = &record.envelope;
            if envelope.incarnation == self.incarnation
                && matches!(envelope.body, Body::Heartbeat(_) | Body::Part(_))
            {
                return Ok(if envelope.previous_end_lsn <= needed_lsn {
                    TimeSearchOutcome::AllOlder
                } else {
                    search.judge_expired(record.written_ms.saturating_mul(1_000))
                });
            }
        }
        Ok(TimeSearchOutcome::Expired)
    }
}

#[cfg(test)]
mod tests {
    use super::TimeSearchOutcome::{AllOlder, Expired, Found};
    use super::*;

    const HOUR_US: i64 = 3_600_000_000;

    /// Searches LSNs 10 to 39 for hour 100. A record has an LSN, a commit time and a timestamp.
    fn search(records: &[(u64, i64, i64)]) -> TimeSearch {
        let mut search = TimeSearch::new(100 * HOUR_US, Lsn(10)..Lsn(40));
        for (lsn, committed, written) in records {
            search.note_record(Some((Lsn(*lsn), committed * HOUR_US)), written * HOUR_US);
        }
        search
    }

    #[test]
    fn an_older_last_commit_does_not_hide_a_later_one_before_it() {
        let found = |lsn, hour: i64| {
            Some(Found {
                commit_lsn: Lsn(lsn),
                time_us: hour * HOUR_US,
            })
        };
        for (records, expected) in [
            // A forwarded transaction follows the mistake.
            (vec![(20, 100, 100), (30, 5, 101)], found(20, 100)),
            // The clock was ahead, and then set back.
            (vec![(20, 110, 90), (30, 91, 91)], found(20, 110)),
            // The later commit is not in the range.
            (vec![(30, 99, 99), (40, 101, 101)], None),
            (vec![(9, 101, 101), (30, 99, 99)], Some(AllOlder)),
            // Earlier records are needed until both clocks are a day before the time.
            (vec![(30, 5, 101)], None),
            (vec![(30, 99, 5)], None),
            (vec![], None),
            (vec![(20, 5, 75), (30, 75, 75)], Some(AllOlder)),
        ] {
            assert_eq!(search(&records).end_window(), expected, "{records:?}");
        }
    }

    #[test]
    fn expired_records_are_older_only_if_they_were_written_well_before_the_time() {
        // A record that is left, the oldest timestamp, and the outcome.
        for (record, oldest, expected) in [
            ((30, 99, 99), 99, AllOlder),
            ((30, 5, 101), 100, Expired),
            // The publisher's clock is three hours ahead.
            ((30, 99, 96), 96, AllOlder),
            ((30, 99, 96), 97, Expired),
        ] {
            let outcome = search(&[record]).judge_expired(oldest * HOUR_US);
            assert_eq!(outcome, expected, "{record:?} {oldest}");
        }
    }
}

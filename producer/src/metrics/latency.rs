//! How long transactions take on their way into the log, for the metrics.
//!
//! Owns the times of what was handed to Kafka and is not acknowledged. Times are arguments; nothing
//! is decided by them. The commit's time is the publisher's: with clocks that differ, so do the
//! figures.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use walbraid_schemas::Lsn;

/// Times of the links that are under way, in the order of the log.
#[derive(Debug, Default)]
pub(crate) struct LatencyTracker {
    written: VecDeque<WrittenLink>,
}

#[derive(Debug)]
struct WrittenLink {
    end_lsn: Lsn,
    /// µs since 1970-01-01 UTC; 0 where there is none.
    commit_time_us: i64,
    at: Instant,
}

/// What a link took until Kafka acknowledged it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LinkLatency {
    /// Since its commit on the publisher, where that is known.
    pub(crate) since_commit: Option<Duration>,
    /// Since its last record was handed to the client.
    pub(crate) since_written: Duration,
}

impl LatencyTracker {
    /// A link was handed to Kafka whole.
    pub(crate) fn wrote(&mut self, end_lsn: Lsn, commit_time_us: i64, at: Instant) {
        self.written.push_back(WrittenLink {
            end_lsn,
            commit_time_us,
            at,
        });
    }

    /// The next link that is acknowledged, when all up to `confirmed` are. It is `now`, and
    /// `now_us` by the clock.
    pub(crate) fn next(
        &mut self,
        confirmed: Lsn,
        now: Instant,
        now_us: i64,
    ) -> Option<LinkLatency> {
        let WrittenLink {
            commit_time_us, at, ..
        } = self.written.pop_front_if(|one| one.end_lsn <= confirmed)?;
        let since_commit = (commit_time_us != 0)
            .then(|| Duration::from_micros(now_us.saturating_sub(commit_time_us).max(0) as u64));
        Some(LinkLatency {
            since_commit,
            since_written: now.duration_since(at),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_takes_until_all_up_to_it_is_acknowledged() {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        let mut latency = LatencyTracker::default();
        latency.wrote(Lsn(110), 1_000, at(5));
        latency.wrote(Lsn(120), 0, at(6));
        latency.wrote(Lsn(130), 99_000, at(7));
        assert_eq!(latency.next(Lsn(109), at(8), 8_000), None);
        let took = |since_commit: Option<u64>, since_written| {
            Some(LinkLatency {
                since_commit: since_commit.map(Duration::from_millis),
                since_written: Duration::from_millis(since_written),
            })
        };
        assert_eq!(latency.next(Lsn(120), at(9), 9_000), took(Some(8), 4));
        assert_eq!(latency.next(Lsn(120), at(9), 9_000), took(None, 3));
        assert_eq!(latency.next(Lsn(120), at(9), 9_000), None);
        // The publisher's clock is ahead.
        assert_eq!(latency.next(Lsn(130), at(9), 9_000), took(Some(0), 2));
    }
}

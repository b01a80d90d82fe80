//! Limits the time of a background task's polls, and decides when their failures need a warning.
//!
//! A series of failures needs one warning, once it has lasted for a grace period. A poll that
//! succeeds ends the series. The task logs the warning, because it has its own event and message.

use std::time::{Duration, Instant};

use walbraid_wire::Error;

/// A poll that failed or timed out.
pub(super) struct PollFailure {
    pub(super) error: String,
    pub(super) needs_warning: bool,
}

/// Runs the polls of one task.
pub(super) struct PollMonitor {
    time_limit: Duration,
    grace: Duration,
    counts_first_poll: bool,
    failing_since: Option<Instant>,
    has_warned: bool,
}

impl PollMonitor {
    /// The grace period begins when the first poll of a series has failed.
    pub(super) fn new(time_limit: Duration, grace: Duration) -> Self {
        Self {
            time_limit,
            grace,
            counts_first_poll: false,
            failing_since: None,
            has_warned: false,
        }
    }

    /// Makes the grace period begin when that poll starts.
    pub(super) fn counting_first_poll(mut self) -> Self {
        self.counts_first_poll = true;
        self
    }

    /// Runs `poll`, and cancels it at the time limit.
    pub(super) async fn run<T>(
        &mut self,
        poll: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, PollFailure> {
        let started_at = Instant::now();
        let error = match tokio::time::timeout(self.time_limit, poll).await {
            Ok(Ok(value)) => {
                self.note_success();
                return Ok(value);
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the publisher did not respond".to_owned(),
        };
        Err(PollFailure {
            error,
            needs_warning: self.note_failure(started_at, Instant::now()),
        })
    }

    fn note_success(&mut self) {
        (self.failing_since, self.has_warned) = (None, false);
    }

    /// Returns whether this failure needs the warning.
    fn note_failure(&mut self, started_at: Instant, failed_at: Instant) -> bool {
        let first = if self.counts_first_poll {
            started_at
        } else {
            failed_at
        };
        let since = *self.failing_since.get_or_insert(first);
        failed_at - since >= self.grace && !std::mem::replace(&mut self.has_warned, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_series_of_failures_needs_one_warning_after_the_grace_period() {
        let zero = Instant::now();
        let at = |seconds| zero + Duration::from_secs(seconds);
        let create = || PollMonitor::new(Duration::from_secs(30), Duration::from_secs(15));
        for (mut monitor, expected) in [
            (create(), [false, false, true, false]),
            (create().counting_first_poll(), [true, false, false, false]),
        ] {
            for base in [0, 100] {
                let polls = [(0, 30), (31, 44), (44, 45), (46, 76)];
                let warnings = polls
                    .map(|(start, end)| monitor.note_failure(at(base + start), at(base + end)));
                assert_eq!(warnings, expected);
                monitor.note_success();
            }
        }
    }
}

//! Times a sample of a session's statements.
//!
//! The server buffers its replies, so a timed statement has a Flush before and after it. Its time
//! is the interval between the previous reply and its own, which includes no round trip.

use std::collections::VecDeque;

/// One statement is timed per interval, which costs the server two more packets. Unused intervals
/// accumulate, up to `SAVED_MAX_US`.
const INTERVAL_US: u64 = 200_000;
const SAVED_MAX_US: u64 = 200 * INTERVAL_US;
/// Sampling by time favors the first statements after a pause, so one in this many is timed too.
/// It is a prime, so that it does not keep hitting the same statement of a transaction.
const STRIDE_STATEMENTS: u64 = 251;

/// Chooses and times statements. A statement's number is the count of statements before it.
#[derive(Debug, Default)]
pub(super) struct StatementTimer {
    pub(super) is_enabled: bool,
    now_us: u64,
    /// The intervals that timed statements have used up, less the time that has passed since.
    owed_us: u64,
    replied_us: u64,
    timed: VecDeque<u64>,
}

impl StatementTimer {
    pub(super) fn set_time(&mut self, now_us: u64) {
        let passed_us = now_us.saturating_sub(self.now_us);
        self.owed_us = self.owed_us.saturating_sub(passed_us);
        self.now_us = now_us;
    }

    /// Decides whether to time the next statement. Returns whether a Flush must precede it.
    pub(super) fn add_statement(&mut self, number: u64, is_candidate: bool) -> bool {
        let follows_timed = self.timed.back().is_some_and(|last| last + 1 == number);
        let has_interval = self.owed_us + INTERVAL_US <= SAVED_MAX_US;
        let is_due = has_interval || number.is_multiple_of(STRIDE_STATEMENTS);
        let is_timed = self.is_enabled && is_candidate && is_due;
        if is_timed {
            self.owed_us = (self.owed_us + INTERVAL_US).min(SAVED_MAX_US);
            self.timed.push_back(number);
        }
        is_timed || follows_timed
    }

    pub(super) fn complete_statement(&mut self, number: u64, now_us: u64) -> Option<u64> {
        let began_us = std::mem::replace(&mut self.replied_us, now_us);
        if self.timed.front() != Some(&number) {
            return None;
        }
        self.timed.pop_front();
        Some(now_us.saturating_sub(began_us))
    }

    pub(super) fn clear(&mut self) {
        self.timed.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_stream_has_few_timed_statements() {
        let mut timer = StatementTimer {
            is_enabled: true,
            ..StatementTimer::default()
        };
        let mut timed = 0;
        // 250 statements a second, of which the last 100 seconds count.
        for number in 0..50_000 {
            let now_us = number * 4_000;
            timer.set_time(now_us);
            timer.add_statement(number, true);
            let is_timed = timer.complete_statement(number, now_us).is_some();
            timed += u32::from(is_timed && number >= 25_000);
        }
        assert!((400..=600).contains(&timed), "{timed}");
    }
}

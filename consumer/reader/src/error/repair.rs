//! Paces the attempts of a consumer or an exporter that waits for a person to fix an error.

use std::time::Duration;

use walbraid_schemas::error::Stop;
use walbraid_schemas::process::backoff::BackOff;

/// The pauses between attempts. `walbraid wait` allows 10 s for one that follows a repair.
const BACK_OFF: BackOff = BackOff {
    first_ms: 1_000,
    max_ms: 3_000,
};

/// An attempt that is slow to fail is followed by a pause of its own length, up to this.
const SLOW_PAUSE_MAX: Duration = Duration::from_secs(60);

/// How long an attempt must have nothing to do before the error counts as fixed.
pub const FIXED_AFTER_IDLE: Duration = Duration::from_secs(5);

/// Whether two attempts met the same error.
pub fn is_same_error(one: &Stop, other: &Stop) -> bool {
    one.detail == other.detail && one.hint == other.hint && one.identify() == other.identify()
}

/// The consecutive attempts that failed with one error.
#[derive(Clone, Debug)]
pub struct RepairAttempts {
    pub stop: Stop,
    count: u32,
}

impl RepairAttempts {
    /// Counts an attempt that failed with `stop`. Another error starts a new count.
    pub fn count_failure(earlier: Option<&Self>, stop: Stop) -> Self {
        let repeated = earlier.filter(|earlier| is_same_error(&earlier.stop, &stop));
        let count = repeated.map_or(1, |earlier| earlier.count.saturating_add(1));
        Self { stop, count }
    }

    /// Whether the error is new, and so has to be logged.
    pub fn is_new(&self) -> bool {
        self.count == 1
    }

    /// The pause before the next attempt. `took` is the length of the failed one.
    pub fn choose_pause(&self, took: Duration) -> Duration {
        let pause = BACK_OFF.pause(self.count);
        if self.is_new() {
            pause
        } else {
            pause.max(took.min(SLOW_PAUSE_MAX))
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::error::FailedTransaction;
    use walbraid_schemas::{Lsn, StopKind};

    use super::*;

    #[test]
    fn errors_at_transactions_are_compared_by_their_facts_and_not_by_their_messages() {
        let stop = |message: &str, xid, end_lsn, cause: &str| {
            let failed = FailedTransaction {
                xid,
                commit_lsn: Lsn(16),
                end_lsn,
                is_skippable: true,
                cause: cause.to_owned(),
            };
            Stop::new(StopKind::RowRefused, message).at_transaction(failed)
        };
        let first = stop("one", 7, Some(Lsn(32)), "a");
        for (other, is_same) in [
            (stop("reworded", 7, None, "a"), true),
            (stop("one", 8, Some(Lsn(32)), "a"), false),
            (stop("one", 7, Some(Lsn(32)), "b"), false),
        ] {
            assert_eq!(is_same_error(&first, &other), is_same, "{other:?}");
        }
    }

    #[test]
    fn pauses_grow_with_a_repeated_error_and_with_slow_attempts() {
        let mut last = None;
        for (message, took_s, is_new, pause_s) in [
            ("a", 9, true, 1),
            ("a", 0, false, 2),
            ("a", 0, false, 3),
            ("a", 9, false, 9),
            ("a", 900, false, 60),
            ("b", 9, true, 1),
        ] {
            let stop = Stop::new(StopKind::RowRefused, message);
            let attempts = RepairAttempts::count_failure(last.as_ref(), stop);
            let pause = attempts.choose_pause(Duration::from_secs(took_s));
            assert_eq!((attempts.is_new(), pause.as_secs()), (is_new, pause_s));
            last = Some(attempts);
        }
    }
}

//! Chooses how long the main reader and the replay each have the writer.
//!
//! Every turn ends with a commit. With fixed turns, slow commits would take most of the time, and
//! a reader's backlog could keep growing.

use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

/// How long each reader has the writer while both have work, if commits are quick.
pub(crate) const TURN_TIME: Duration = Duration::from_millis(250);
/// The length of the replay's turns while the main reader pauses.
const SOLE_TURN_TIME: Duration = Duration::from_secs(1);
/// A reader with a backlog also works this many times as long as the last commit took.
const WORK_PER_COMMIT: u32 = 4;
const EXTRA_WORK_MAX: Duration = Duration::from_secs(5);

/// The end of a part of the replay's turn. A shutdown ends it early, to leave time for the commits.
#[derive(Clone, Copy)]
pub(crate) struct TurnDeadline<'a> {
    at: Instant,
    shutdown: &'a CancellationToken,
}

impl<'a> TurnDeadline<'a> {
    pub(crate) fn new(at: Instant, shutdown: &'a CancellationToken) -> Self {
        Self { at, shutdown }
    }

    pub(crate) fn is_reached(self) -> bool {
        Instant::now() >= self.at || self.shutdown.is_cancelled()
    }

    pub(crate) fn measure_remaining_time(self) -> Duration {
        self.at.saturating_duration_since(Instant::now())
    }

    /// The deadline of a step that begins now and has this much time.
    pub(crate) fn begin_step(self, time: Duration) -> Self {
        Self::new(Instant::now() + time, self.shutdown)
    }
}

/// How much longer a reader keeps the writer, after a commit that took `commit`.
pub(crate) fn choose_extra_work(
    is_idle: bool,
    commit: Duration,
    transaction_timeout: Duration,
) -> Duration {
    if is_idle {
        return Duration::ZERO;
    }
    (commit * WORK_PER_COMMIT).min(EXTRA_WORK_MAX.min(transaction_timeout / 8))
}

/// The longest time for the replay's next turn. With `comes_first`, the main reader pauses.
pub(crate) fn choose_replay_time(
    comes_first: bool,
    commit: Duration,
    transaction_timeout: Duration,
) -> Duration {
    let time = if comes_first {
        SOLE_TURN_TIME
    } else {
        TURN_TIME
    };
    (time + choose_extra_work(false, commit, transaction_timeout)).min(transaction_timeout / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_ends_at_its_deadline_or_at_a_shutdown() {
        let shutdown = CancellationToken::new();
        let due = TurnDeadline::new(Instant::now(), &shutdown);
        let later = due.begin_step(Duration::from_secs(3_600));
        assert!(due.is_reached());
        assert!(!later.is_reached());
        shutdown.cancel();
        assert!(later.is_reached());
    }

    #[test]
    fn slow_commits_are_rarer_only_during_a_backlog() {
        let ms = Duration::from_millis;
        for (is_idle, commit_ms, timeout_ms, expected_ms) in [
            (true, 800, 900_000, 0),
            (false, 10, 900_000, 40),
            (false, 800, 900_000, 3_200),
            (false, 20_000, 900_000, 5_000),
            (false, 800, 4_000, 500),
        ] {
            let extra = choose_extra_work(is_idle, ms(commit_ms), ms(timeout_ms));
            assert_eq!(extra, ms(expected_ms), "{commit_ms} ms of {timeout_ms}");
        }
    }

    #[test]
    fn slow_commits_lengthen_the_replays_turn_within_the_transaction_timeout() {
        let ms = Duration::from_millis;
        for (comes_first, commit_ms, timeout_ms, expected_ms) in [
            (false, 0, 900_000, 250),
            (false, 800, 900_000, 3_450),
            (false, 20_000, 900_000, 5_250),
            (true, 800, 900_000, 4_200),
            (false, 800, 4_000, 750),
            (true, 800, 4_000, 1_000),
        ] {
            let time = choose_replay_time(comes_first, ms(commit_ms), ms(timeout_ms));
            assert_eq!(time, ms(expected_ms), "{commit_ms} ms of {timeout_ms}");
        }
    }
}

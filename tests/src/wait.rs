//! Waiting for conditions, with deadlines: the only place of the harness where time passes.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, timeout};

const PAUSE_MIN_MS: u64 = 20;
/// The longest pause early in a wait, and later.
const EARLY_PAUSE_MAX_MS: u64 = 100;
const LATE_PAUSE_MAX_MS: u64 = 1_000;

/// How long a test waits for something that takes moments when nothing is wrong: long enough for
/// a machine that is busy with other things.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Asks `condition` again and again until it gives a value; panics naming `what` at the deadline.
pub async fn until<T>(
    what: &str,
    deadline: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let start = Instant::now();
    loop {
        let began = Instant::now();
        if let Some(value) = condition().await {
            return value;
        }
        let waited = start.elapsed();
        assert!(waited < deadline, "not within {deadline:?}: {what}");
        moment(choose_pause(began.elapsed(), waited)).await;
    }
}

/// Waits until `condition` is true, for at most [`PATIENCE`].
pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    until(what, PATIENCE, async || condition().await.then_some(())).await;
}

/// A check that starts a process or reads a topic must not take a core from the processes under
/// test, so the pause is three times as long as the check. It prolongs a wait by at most a quarter.
fn choose_pause(last_check: Duration, waited: Duration) -> Duration {
    let [shortest, early, late] =
        [PAUSE_MIN_MS, EARLY_PAUSE_MAX_MS, LATE_PAUSE_MAX_MS].map(Duration::from_millis);
    (last_check * 3).clamp(shortest, (waited / 4).clamp(early, late))
}

/// Lets a moment of that length pass, for faults at moments that nobody chose.
pub async fn moment(length: Duration) {
    drop(timeout(length, pending::<()>()).await);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_check_in_a_long_wait_gets_a_long_pause() {
        for (check_ms, waited_ms, pause_ms) in [
            (1, 1, 20),
            (1, 30_000, 20),
            (200, 200, 100),
            (200, 2_000, 500),
            (200, 30_000, 600),
            (900, 30_000, 1_000),
        ] {
            let [check, waited, pause] = [check_ms, waited_ms, pause_ms].map(Duration::from_millis);
            assert_eq!(choose_pause(check, waited), pause, "{check:?}, {waited:?}");
        }
    }
}

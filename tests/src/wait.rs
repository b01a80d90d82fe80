//! Waiting for conditions, with deadlines: the only place of the harness where time passes.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, timeout};

/// Bounds of the pause between two checks. Within them it is as long as the last check took, so a
/// check that starts a process or reads a topic does not take a core from the processes under test.
const PAUSE_MIN_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 100;

/// How long a test waits for something that takes moments when nothing is wrong: long enough for
/// a machine that is busy with other things.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Asks `condition` again and again until it gives a value; panics naming `what` at the deadline.
pub async fn until<T>(
    what: &str,
    deadline: Duration,
    mut condition: impl AsyncFnMut() -> Option<T>,
) -> T {
    let end = Instant::now() + deadline;
    let [shortest, longest] = [PAUSE_MIN_MS, PAUSE_MAX_MS].map(Duration::from_millis);
    loop {
        let began = Instant::now();
        if let Some(value) = condition().await {
            return value;
        }
        assert!(Instant::now() < end, "not within {deadline:?}: {what}");
        moment(began.elapsed().clamp(shortest, longest)).await;
    }
}

/// Lets a moment of that length pass, for faults at moments that nobody chose.
pub async fn moment(length: Duration) {
    drop(timeout(length, pending::<()>()).await);
}

//! How long to wait before the next try, and how often to speak of it.
//!
//! Owns the rule of one warning when a trouble starts and one word when it is over.
//! What is tried again and what not is `policy`'s.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use walbraid_schemas::backoff::Attempts;

use crate::error::Failure;
use crate::metrics::Metrics;

/// Tries until it works, until it never will, or until the shutdown.
pub(crate) async fn until_done<T, F: Future<Output = Result<T, Failure>>>(
    shutdown: &CancellationToken,
    metrics: &Metrics,
    backoff_max_ms: u64,
    mut attempt: impl FnMut() -> F,
) -> Result<T, Failure> {
    let mut backoff = Attempts::new(backoff_max_ms);
    let mut trouble: Option<String> = None;
    loop {
        let result = tokio::select! {
            () = shutdown.cancelled() => return Err(Failure::Shutdown),
            result = attempt() => result,
        };
        let (cause, stop) = match result {
            Err(Failure::Transient { cause, stop }) => (cause, stop),
            Ok(done) => {
                if let Some(trouble) = trouble {
                    tracing::info!("recovered from: {trouble}");
                }
                return Ok(done);
            }
            Err(failure) => return Err(failure),
        };
        metrics.retry(cause);
        if trouble.is_none() {
            tracing::warn!("{}; trying again until it works", stop.message);
            trouble = Some(stop.message);
        }
        pause(shutdown, backoff.pause(rand::random())).await?;
    }
}

/// Waits, unless the shutdown comes first.
pub(crate) async fn pause(shutdown: &CancellationToken, time: Duration) -> Result<(), Failure> {
    tokio::select! {
        () = shutdown.cancelled() => Err(Failure::Shutdown),
        () = tokio::time::sleep(time) => Ok(()),
    }
}

//! Retries with back-off.
//!
//! A problem is logged once as a warning when it starts, and once more when it ends. The `error`
//! module decides which errors are retried.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use walbraid_schemas::backoff::Attempts;

use crate::error::ProducerFailure;
use crate::metrics::ProducerMetrics;

/// Tries until it works, until it never will, or until the shutdown.
pub(crate) async fn until_done<T, F: Future<Output = Result<T, ProducerFailure>>>(
    shutdown: &CancellationToken,
    metrics: &ProducerMetrics,
    backoff_max_ms: u64,
    mut attempt: impl FnMut() -> F,
) -> Result<T, ProducerFailure> {
    let mut backoff = Attempts::new(backoff_max_ms);
    let mut trouble: Option<String> = None;
    loop {
        let result = tokio::select! {
            () = shutdown.cancelled() => return Err(ProducerFailure::Shutdown),
            result = attempt() => result,
        };
        let (cause, stop) = match result {
            Err(ProducerFailure::Transient { cause, stop }) => (cause, stop),
            Ok(done) => {
                if let Some(trouble) = trouble {
                    tracing::info!(
                        event = "retry_succeeded",
                        activity = "producing",
                        "recovered from: {trouble}"
                    );
                }
                return Ok(done);
            }
            Err(failure) => return Err(failure),
        };
        metrics.retry(cause);
        if trouble.is_none() {
            tracing::warn!(
                event = "retry_started",
                activity = "producing",
                "{}; trying again until it works",
                stop.message
            );
            trouble = Some(stop.message);
        }
        pause(shutdown, backoff.pause(rand::random())).await?;
    }
}

/// Waits, unless the shutdown comes first.
pub(crate) async fn pause(
    shutdown: &CancellationToken,
    time: Duration,
) -> Result<(), ProducerFailure> {
    tokio::select! {
        () = shutdown.cancelled() => Err(ProducerFailure::Shutdown),
        () = tokio::time::sleep(time) => Ok(()),
    }
}

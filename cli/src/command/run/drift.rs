//! Runs the drift monitor beside the consumer.

use std::future::Future;

use prometheus_client::metrics::gauge::Gauge;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use walbraid_admin::config::Config;
use walbraid_admin::schema::drift::{self, monitor};

/// Watches for drift while `pipeline` runs. The monitor has its own thread, because comparing large
/// schemas computes for seconds.
pub(super) async fn watch_beside<T>(
    config: Config,
    drifted: Gauge,
    pipeline: impl Future<Output = T>,
) -> T {
    let (stop, runtime) = (CancellationToken::new(), Handle::current());
    let stops_monitor = stop.clone().drop_guard();
    let monitor = drift::is_watched(&config).then(|| {
        tokio::task::spawn_blocking(move || {
            let watching = monitor::watch(&config, |count| {
                drifted.set(i64::try_from(count).unwrap_or(i64::MAX));
            });
            runtime.block_on(stop.run_until_cancelled(Box::pin(watching)));
        })
    });
    let ended = Box::pin(pipeline).await;
    drop(stops_monitor);
    if let Some(monitor) = monitor
        && let Err(error) = monitor.await
    {
        tracing::error!(event = "drift_monitor_failed", %error, "the drift monitor failed");
    }
    ended
}

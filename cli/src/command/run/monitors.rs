//! Runs the drift monitor and the scrub beside the consumer.

use std::future::Future;

use prometheus_client::metrics::gauge::Gauge;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use walbraid_admin::command::verify::scrub::scrub_rows;
use walbraid_admin::config::Config;
use walbraid_admin::schema::drift::{self, monitor};

use crate::report::scrub::ScrubMetrics;

/// Compares the schemas while `pipeline` runs, and with `scrub_metrics` also the rows.
pub(super) async fn watch_beside<T>(
    config: Config,
    drifted: Gauge,
    scrub_metrics: Option<ScrubMetrics>,
    pipeline: impl Future<Output = T>,
) -> T {
    let stop = CancellationToken::new();
    let stops_monitors = stop.clone().drop_guard();
    let scrub = scrub_metrics.map(|metrics| {
        let config = config.clone();
        spawn_monitor(stop.clone(), async move || {
            scrub_rows(&config, |report, marks| metrics.update(report, marks)).await
        })
    });
    let monitor = drift::is_watched(&config).then(|| {
        let show_count = move |count: usize| {
            drifted.set(i64::try_from(count).unwrap_or(i64::MAX));
        };
        spawn_monitor(stop, async move || {
            monitor::watch(&config, show_count).await
        })
    });
    let ended = Box::pin(pipeline).await;
    drop(stops_monitors);
    if let Some(monitor) = monitor
        && let Err(error) = monitor.await
    {
        tracing::error!(event = "drift_monitor_failed", %error, "the drift monitor failed");
    }
    if let Some(scrub) = scrub
        && let Err(error) = scrub.await
    {
        tracing::error!(event = "scrub_failed", %error, "the scrub failed");
    }
    ended
}

/// A monitor has its own thread, because it can compute for seconds.
fn spawn_monitor(
    stop: CancellationToken,
    watch: impl AsyncFnOnce() -> ! + Send + 'static,
) -> JoinHandle<()> {
    let runtime = Handle::current();
    tokio::task::spawn_blocking(move || {
        runtime.block_on(stop.run_until_cancelled(Box::pin(watch())));
    })
}

//! `status --listen`: keeps the status page of the whole stream up to date.
//!
//! Invariant: the load on the servers does not depend on the number of visitors. One loop reads
//! the state at an interval. Another compares the schemas, which reads both catalogs completely:
//! it runs only after a visit, and pauses for several times as long as it took.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use walbraid_admin::command::status::read_report;
use walbraid_admin::config::Config;
use walbraid_admin::operator::signals::Interrupts;
use walbraid_admin::schema::ddl::pending::watch_differences;
use walbraid_admin::schema::drift::DriftFallback;
use walbraid_admin::schema::schema_diff::DifferenceWatcher;
use walbraid_schemas::{Stop, StopKind};

use super::metrics::StreamMetrics;
use super::view;
use crate::args::StatusArgs;
use crate::report::listener::HttpListener;
use crate::report::page::{StatusPage, StreamBoard};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A report takes less than this, even if every server lets its time limit pass.
const REPORT_TIME_MAX: Duration = Duration::from_secs(45);

const COMPARISON_TIME_MAX: Duration = Duration::from_secs(60);
/// The pause after a comparison is this multiple of the interval, or of its duration if longer.
/// Only the shorter of two durations counts: one comparison can be slow because it is the first,
/// or because it waits for the stream.
const COMPARISON_PAUSE_FACTOR: u32 = 12;

/// Serves the page until a signal arrives.
pub(super) async fn run(
    config: &Config,
    address: SocketAddr,
    options: &StatusArgs,
) -> Result<(), Stop> {
    let interval = options.watch.unwrap_or(DEFAULT_INTERVAL).max(INTERVAL_MIN);
    let mut interrupts = Interrupts::listen()?;
    let board = Arc::new(StreamBoard::new(interval.saturating_add(REPORT_TIME_MAX)));
    let mut registry = Registry::default();
    let metrics = StreamMetrics::register(&mut registry, &config.stream);
    let page = StatusPage::of_stream(&config.stream, registry, Arc::clone(&board));
    let page = Arc::new(page);
    let listener = HttpListener::bind(address, Arc::clone(&page)).await?;
    let shutdown = CancellationToken::new();
    // It has its own task, because creating a Kafka client blocks this one.
    let serving = tokio::spawn(listener.serve(shutdown.clone()));
    let state = follow_state(config, &page, &board, &metrics, interval, options.max_lag);
    tokio::select! {
        () = interrupts.next() => {}
        never = Box::pin(state) => match never {},
        never = Box::pin(follow_schemas(config, &board, interval)) => match never {},
    }
    shutdown.cancel();
    let failed = |error| Stop::new(StopKind::Internal, format!("the listener failed: {error}"));
    serving.await.map_err(failed)
}

async fn follow_state(
    config: &Config,
    page: &StatusPage,
    board: &StreamBoard,
    metrics: &StreamMetrics,
    interval: Duration,
    max_lag: Option<Duration>,
) -> ! {
    let fallback = DriftFallback::default();
    loop {
        let mut report = read_report(config, true).await;
        if let Ok(report) = &mut report {
            report.lag_limit = max_lag.unwrap_or(report.lag_limit);
            report.complete_drift(&fallback).await;
        }
        metrics.update(report.as_ref().ok());
        page.record(view::measure(report.as_ref().ok()));
        board.publish_state(match &report {
            Ok(report) => view::of_report(report),
            // Such as a stream that is not set up yet.
            Err(stop) => view::of_failure(stop),
        });
        sleep(interval).await;
    }
}

async fn follow_schemas(config: &Config, board: &StreamBoard, interval: Duration) -> ! {
    if !(config.sides.publisher && config.sides.subscriber) {
        board.publish_schemas(view::of_schemas(Err("this needs the URLs of both servers")));
        std::future::pending::<!>().await;
    }
    let mut watcher = DifferenceWatcher::default();
    let mut earlier = Duration::ZERO;
    loop {
        board.wait_for_visit().await;
        let began = Instant::now();
        let comparing = Box::pin(watch_differences(config, &mut watcher, "walbraid status"));
        let compared = timeout(COMPARISON_TIME_MAX, comparing).await;
        board.publish_schemas(view::of_schemas(match &compared {
            Ok(Ok((differences, pending))) => Ok((differences.as_slice(), pending.as_deref())),
            Ok(Err(stop)) => Err(&stop.message),
            Err(_) => Err("the servers did not respond in time"),
        }));
        let duration = began.elapsed();
        let pause = duration.min(earlier).max(interval);
        earlier = duration;
        sleep(pause.saturating_mul(COMPARISON_PAUSE_FACTOR)).await;
    }
}

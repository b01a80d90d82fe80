//! The status page: its embedded files, and the history that it plots.
//!
//! The page shows either this process's metrics, or the whole stream as `status --listen` last read
//! it. A request is answered from memory, and never waits for another server.

mod parts;
mod stream;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use prometheus_client::registry::Registry;
use serde::Serialize;
use serde_json::json;
use tokio_util::sync::CancellationToken;

pub(crate) use self::parts::ProcessParts;
pub(crate) use self::stream::{PagePanel, PageProblem, StreamBoard, StreamView};
use crate::report::last_error;

pub(super) const HTML: &str = include_str!("page/index.html");
pub(super) const SCRIPT: &str = include_str!("page/page.js");
pub(super) const STYLE: &str = include_str!("page/page.css");

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(3);
/// Thirty minutes of a process.
const SAMPLES_MAX: usize = 600;

/// What the listener serves.
#[derive(Default)]
pub(crate) struct StatusPage {
    stream: String,
    role: String,
    pub(super) registry: Registry,
    history: Mutex<VecDeque<MetricTotals>>,
    /// Present if the page shows the whole stream.
    board: Option<Arc<StreamBoard>>,
    /// A process that was asked to end is not ready.
    pub(crate) shutdown: CancellationToken,
    pub(crate) parts: ProcessParts,
}

/// Totals over all lanes. A value is absent if it is unknown, or the process lacks that metric.
#[derive(Default, Serialize)]
pub(crate) struct MetricTotals {
    time_s: f64,
    produced: Option<f64>,
    pub(crate) applied: Option<f64>,
    producer_lag_bytes: Option<f64>,
    pub(crate) lag_ms: Option<f64>,
    exported: Option<f64>,
    export_lag_ms: Option<f64>,
    pub(crate) retained_bytes: Option<f64>,
}

impl MetricTotals {
    /// A sample at the current time, with no values.
    pub(crate) fn now() -> Self {
        let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self {
            time_s: time.as_secs_f64(),
            ..Self::default()
        }
    }
}

impl StatusPage {
    /// The page of one process.
    pub(crate) fn new(stream: &str, role: &str, registry: Registry) -> Self {
        Self {
            stream: stream.to_owned(),
            role: role.to_owned(),
            registry,
            ..Self::default()
        }
    }

    /// The page of a whole stream. The caller fills the board and records the history.
    pub(crate) fn of_stream(stream: &str, registry: Registry, board: Arc<StreamBoard>) -> Self {
        Self {
            board: Some(board),
            ..Self::new(stream, "status", registry)
        }
    }

    /// Whether it is the page of a process.
    pub(super) fn is_of_process(&self) -> bool {
        self.board.is_none()
    }

    /// Why the process is not ready, if it is not.
    pub(super) fn explain_unreadiness(&self) -> Option<&'static str> {
        if self.shutdown.is_cancelled() {
            Some("the process is shutting down")
        } else if let Some(board) = &self.board {
            (!board.has_state()).then_some("the first report is being made")
        } else {
            self.parts.find_unready_part()
        }
    }

    /// Adds the current metrics to the history.
    pub(super) fn sample(&self) {
        if !self.is_of_process() {
            return;
        }
        let producer = self.parts.producer.as_ref().map(|probe| probe());
        let consumer = self.parts.consumer.as_ref().map(|probe| probe());
        let exporter = self.parts.exporter.as_ref().map(|probe| probe());
        self.record(MetricTotals {
            produced: producer.map(|one| one.transactions as f64),
            applied: consumer.map(|one| one.transactions as f64),
            producer_lag_bytes: producer.map(|one| one.lag_bytes as f64),
            lag_ms: consumer.map(|one| one.lag_ms),
            exported: exporter.map(|one| one.transactions as f64),
            export_lag_ms: exporter.map(|one| one.lag_ms),
            ..MetricTotals::now()
        });
    }

    /// Adds a sample to the history, and forgets the oldest if it is full.
    pub(crate) fn record(&self, sample: MetricTotals) {
        let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        if history.len() == SAMPLES_MAX {
            history.pop_front();
        }
        history.push_back(sample);
    }

    /// What the script needs in addition to `/metrics`.
    pub(super) fn json(&self) -> String {
        let history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
        json!({
            "stream": self.stream,
            "role": self.role,
            "version": env!("CARGO_PKG_VERSION"),
            "history": *history,
            "last_error": last_error::get(),
            "view": self.board.as_ref().map(|board| board.visit()),
        })
        .to_string()
    }
}

#[cfg(test)]
mod tests {
    use walbraid_subscriber::metrics::Metrics;

    use super::*;

    #[test]
    fn the_history_sums_the_lanes_and_keeps_the_newest_samples() {
        let mut registry = Registry::default();
        let metrics = Metrics::new("shop", &mut registry);
        let lanes = [metrics.lane(0), metrics.lane(1)];
        let mut page = StatusPage::new("shop", "consumer", registry);
        page.parts.consumer = Some(Box::new(move || metrics.sample()));
        for _ in 0..=SAMPLES_MAX {
            lanes[0].transactions.inc();
            lanes[1].transactions.inc_by(2);
            page.sample();
        }
        let history = page.history.lock().unwrap();
        assert_eq!(history.len(), SAMPLES_MAX);
        assert_eq!((history[0].applied, history[0].produced), (Some(6.0), None));
    }
}

//! The metrics of `status --listen`, named `walbraid_stream_…`.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use walbraid_admin::command::status::health::StreamHealth;
use walbraid_admin::command::status::report::StreamReport;
use walbraid_admin::command::status::retention::RetentionReport;
use walbraid_admin::command::status::verdict::StreamVerdict;

use crate::report::scrub::ScrubMetrics;

type StageLabels = [(&'static str, &'static str); 1];
type ReaderLabels = [(&'static str, Arc<str>); 1];

/// The verdict and the lags of the last report.
#[derive(Default)]
pub(super) struct StreamMetrics {
    healthy: Gauge,
    scrub: ScrubMetrics,
    switch_interrupted: Gauge,
    lag_seconds: Family<StageLabels, Gauge<f64, AtomicU64>>,
    retention_used_ratio: Family<ReaderLabels, Gauge<f64, AtomicU64>>,
}

impl StreamMetrics {
    pub(super) fn register(registry: &mut Registry, stream: &str) -> Self {
        let metrics = Self {
            scrub: ScrubMetrics::register(registry, stream),
            ..Self::default()
        };
        let registry = registry
            .sub_registry_with_prefix("walbraid_stream")
            .sub_registry_with_label(("stream".into(), stream.to_owned().into()));
        let help = "1 if the verdict of status is healthy, otherwise 0";
        registry.register("healthy", help, metrics.healthy.clone());
        let help = "1 if a switch was interrupted and must be finished, otherwise 0";
        registry.register(
            "switch_interrupted",
            help,
            metrics.switch_interrupted.clone(),
        );
        let help = "Time for which committed work has waited for the stage; absent if unknown";
        registry.register("lag_seconds", help, metrics.lag_seconds.clone());
        let help = "Share of the topic's retention that the reader uses; absent if unknown";
        let ratios = metrics.retention_used_ratio.clone();
        registry.register("retention_used_ratio", help, ratios);
        metrics
    }

    fn update_retention(&self, retention: Option<&RetentionReport>) {
        self.retention_used_ratio.clear();
        for (name, ratio) in retention.map_or_else(Vec::new, RetentionReport::list_ratios) {
            let labels = [("reader", Arc::<str>::from(name))];
            if let Some(ratio) = ratio {
                self.retention_used_ratio.get_or_create(&labels).set(ratio);
            }
        }
    }

    /// Without a report, nothing is known.
    pub(super) fn update(&self, report: Option<&StreamReport<'_>>) {
        let health = report.map(|report| StreamVerdict::judge(report).health());
        (self.healthy).set(i64::from(health == Some(StreamHealth::Healthy)));
        // An unreachable subscriber has not finished the switch, so the last value stays.
        if report.is_none_or(|report| report.subscriber.is_some()) {
            let switch = report.and_then(StreamReport::switch);
            let is_interrupted = switch.is_some_and(|one| one.needs_repetition());
            self.switch_interrupted.set(i64::from(is_interrupted));
        }
        self.update_retention(report.and_then(|report| report.retention.as_ref()));
        let Some(report) = report else {
            return self.lag_seconds.clear();
        };
        if let Some(subscriber) = &report.subscriber {
            self.scrub.update(&subscriber.scrub, &subscriber.marks);
        }
        for (stage, lag) in report.list_stage_lags() {
            let labels = [("stage", stage)];
            if let Some(lag) = lag {
                (self.lag_seconds.get_or_create(&labels)).set(lag.as_secs_f64());
            } else {
                self.lag_seconds.remove(&labels);
            }
        }
    }
}

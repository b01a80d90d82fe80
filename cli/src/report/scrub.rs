//! The metrics of the comparison of rows, for the consumer and for `status --listen`.

use std::sync::atomic::AtomicU64;
use std::time::UNIX_EPOCH;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use walbraid_admin::servers::subscriber::scrub::ScrubReport;
use walbraid_schemas::inventory::mark_cause::MarkCause;
use walbraid_subscriber::marks::Mark;

type TableLabels = [(&'static str, String); 1];

#[derive(Clone, Default)]
pub(crate) struct ScrubMetrics {
    compared_at: Gauge<f64, AtomicU64>,
    pass_share: Gauge<f64, AtomicU64>,
    stalled_seconds: Gauge<f64, AtomicU64>,
    waiting_table: Family<TableLabels, Gauge>,
    different_tables: Gauge<f64, AtomicU64>,
    omitted_tables: Gauge<f64, AtomicU64>,
}

impl ScrubMetrics {
    pub(crate) fn register(registry: &mut Registry, stream: &str) -> Self {
        let metrics = Self::default();
        let registry = registry
            .sub_registry_with_prefix("walbraid_scrub")
            .sub_registry_with_label(("stream".into(), stream.to_owned().into()));
        let help = "Time since which every row has been compared; 0 for never";
        registry.register(
            "compared_timestamp_seconds",
            help,
            metrics.compared_at.clone(),
        );
        let help = "Finished share of the current pass";
        registry.register("pass_ratio", help, metrics.pass_share.clone());
        let help = "Longest time for which a table has waited for the scrub; 0 if the scrub is off";
        registry.register("stalled_seconds", help, metrics.stalled_seconds.clone());
        let help = "Always 1; the label names the table that has waited longest";
        registry.register("waiting_table", help, metrics.waiting_table.clone());
        let help = "Tables that a comparison has marked out of sync";
        registry.register("tables_different", help, metrics.different_tables.clone());
        let help = "Tables that were not compared, or not completely";
        registry.register("tables_not_compared", help, metrics.omitted_tables.clone());
        metrics
    }

    pub(crate) fn update(&self, report: &ScrubReport, marks: &[Mark]) {
        let record = &report.record;
        let time = record
            .compared_at
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        self.compared_at.set(time.unwrap_or_default().as_secs_f64());
        self.pass_share.set(record.pass_share);
        self.stalled_seconds
            .set(record.stalled_seconds.unwrap_or_default());
        self.waiting_table.clear();
        if let Some(table) = record.waiting_table.clone() {
            self.waiting_table.get_or_create(&[("table", table)]).set(1);
        }
        let different = marks
            .iter()
            .filter(|one| one.kind() == MarkCause::Different);
        self.different_tables.set(different.count() as f64);
        self.omitted_tables.set(record.omitted.len() as f64);
    }
}

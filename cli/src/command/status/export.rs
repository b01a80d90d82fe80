//! The export's part of `walbraid status`.

use serde_json::{Value, json};
use walbraid_export::{ExportConfig, ExportStatus, ExportWatch, MARK_HINT};
use walbraid_schemas::{Lsn, Stop};

use crate::report::output::line;
use crate::report::time::rfc3339;
use crate::servers::copy_targets::count;
use crate::servers::export::describe_marks;

/// The export's state and liveness, as Kafka has them.
pub(super) struct ExportReport {
    prefix: String,
    status: ExportStatus,
    has_exporter: bool,
}

impl ExportReport {
    pub(super) async fn read(export: &ExportConfig) -> Result<Self, Stop> {
        let (mut status, mut has_exporter) = (ExportStatus::default(), false);
        if let Some(mut watch) = ExportWatch::open(export).await? {
            has_exporter = watch.has_exporter().await?;
            status = watch.read_status()?;
        }
        Ok(Self {
            prefix: export.events.topic_prefix.clone(),
            status,
            has_exporter,
        })
    }

    pub(super) fn state(&self) -> &'static str {
        match &self.status.stop {
            Some(stop) if !stop.is_retrying => "stopped",
            _ if !self.has_exporter => "down",
            Some(_) => "retrying",
            None if self.status.exported_lsn.is_none() => "starting",
            None if self.count_pending() > 0 => "copying",
            None => "running",
        }
    }

    fn count_pending(&self) -> usize {
        let tables = self.status.tables.iter();
        tables.filter(|table| table.copied_rows.is_some()).count()
    }

    /// The WAL between the export and the last transaction in the topic.
    fn measure_lag(&self, link_lsn: Option<Lsn>) -> Option<u64> {
        Some(link_lsn?.0.saturating_sub(self.status.exported_lsn?.0))
    }

    pub(super) fn to_json(&self, link_lsn: Option<Lsn>) -> Value {
        let status = &self.status;
        let tables = status.tables.iter().map(|table| {
            json!({
                "schema": table.name.schema,
                "table": table.name.name,
                "copied_rows": table.copied_rows,
                "mark": table.mark,
            })
        });
        json!({
            "topic_prefix": self.prefix,
            "state": self.state(),
            "exported_lsn": status.exported_lsn,
            "lag_bytes": self.measure_lag(link_lsn),
            "last_commit_time": status.commit_time.map(rfc3339),
            "stop": status.stop,
            "tables": Vec::from_iter(tables),
        })
    }

    pub(super) fn print(&self, link_lsn: Option<Lsn>) {
        let status = &self.status;
        let mut facts = vec![self.state().to_owned(), count(status.tables.len())];
        facts.extend(
            status
                .exported_lsn
                .map(|lsn| format!("exported up to {lsn}")),
        );
        facts.extend(
            self.measure_lag(link_lsn)
                .map(|lag| format!("{lag} bytes behind the topic")),
        );
        line(format_args!(
            "export \"{}\": {}",
            self.prefix,
            facts.join(", ")
        ));
        if let pending @ 1.. = self.count_pending() {
            let rows: u64 = status
                .tables
                .iter()
                .filter_map(|table| table.copied_rows)
                .sum();
            let tables = count(pending);
            line(format_args!(
                "  changes wait for the existing rows of {tables} ({rows} written)"
            ));
        }
        if let Some(stop) = &status.stop {
            line(format_args!("  {}: {}", stop.kind, stop.message));
            stop.detail
                .iter()
                .for_each(|text| line(format_args!("  DETAIL:  {text}")));
            stop.hint
                .iter()
                .for_each(|text| line(format_args!("  HINT:  {text}")));
        } else if !self.has_exporter {
            line("  HINT:  Start \"walbraid export\" or \"walbraid run\".");
        }
        let marks =
            describe_marks(status).inspect(|(_, mark)| line(format_args!("  {}", mark.message)));
        if marks.count() > 0 {
            line(format_args!("  HINT:  {MARK_HINT}"));
        }
    }
}

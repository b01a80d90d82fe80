//! The export's part of `walbraid status`.

use indicatif::HumanBytes;
use serde_json::{Value, json};
use walbraid_export::{ExportConfig, ExportStatus, ExportWatch, MARK_HINT};
use walbraid_schemas::{Lsn, Stop};
use walbraid_subscriber::control::reason::Reason;

use crate::servers::copy_targets::count;
use crate::servers::export::{describe_marks, describe_stop};
use crate::text::time::rfc3339;

/// The number of marked tables in the text form.
const MARKS_MAX: usize = 50;

/// The export's state and liveness, as Kafka has them.
pub struct ExportReport {
    prefix: String,
    status: ExportStatus,
    has_exporter: bool,
}

impl ExportReport {
    pub async fn read(export: &ExportConfig) -> Result<Self, Stop> {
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

    pub fn state(&self) -> &'static str {
        match &self.status.stop {
            Some(stop) if !stop.is_retrying => "stopped",
            _ if !self.has_exporter => "down",
            Some(_) => "retrying",
            None if self.status.exported_lsn.is_none() => "starting",
            None if self.count_pending() > 0 => "copying",
            None => "running",
        }
    }

    pub(super) fn count_pending(&self) -> usize {
        let tables = self.status.tables.iter();
        tables.filter(|table| table.copied_rows.is_some()).count()
    }

    /// The WAL between the export and the last transaction in the topic.
    pub(super) fn measure_lag(&self, link_lsn: Option<Lsn>) -> Option<u64> {
        Some(link_lsn?.0.saturating_sub(self.status.exported_lsn?.0))
    }

    pub fn to_json(&self, link_lsn: Option<Lsn>) -> Value {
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

    pub(super) fn count_marked(&self) -> usize {
        describe_marks(&self.status).count()
    }

    /// Why the export is stopped, retrying or down.
    pub fn explain(&self) -> Option<Reason> {
        let absent = || Reason {
            hint: Some("Start \"walbraid export\" or \"walbraid run\".".to_owned()),
            ..Reason::of("no exporter is running")
        };
        let stop = describe_stop(&self.status);
        let reason = stop.as_ref().map(Reason::from);
        reason.or_else(|| (!self.has_exporter).then(absent))
    }

    /// The lines of the text form, without what [`Self::explain`] returns.
    pub fn describe(&self, link_lsn: Option<Lsn>, is_verbose: bool) -> Vec<String> {
        let status = &self.status;
        let mut facts = vec![self.state().to_owned(), count(status.tables.len())];
        let position = status.exported_lsn.filter(|_| is_verbose);
        facts.extend(position.map(|lsn| format!("exported up to {lsn}")));
        let lag = self.measure_lag(link_lsn).map(HumanBytes);
        facts.extend(lag.map(|lag| format!("{lag} behind the topic")));
        let mut lines = vec![format!("export \"{}\": {}", self.prefix, facts.join(", "))];
        if let pending @ 1.. = self.count_pending() {
            let rows: u64 = status.tables.iter().filter_map(|one| one.copied_rows).sum();
            let tables = count(pending);
            lines.push(format!(
                "  changes wait for the existing rows of {tables} ({rows} written)"
            ));
        }
        let marks = describe_marks(status).take(MARKS_MAX);
        lines.extend(marks.map(|(_, mark)| format!("  {}", mark.message)));
        let marked = self.count_marked();
        if let more @ 1.. = marked.saturating_sub(MARKS_MAX) {
            lines.push(format!(
                "  and {more} more; `walbraid status --json` lists all"
            ));
        }
        if marked > 0 {
            lines.push(format!("  HINT:  {MARK_HINT}"));
        }
        lines
    }
}

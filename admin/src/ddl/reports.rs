//! Reads and shows the publisher's commands that were not replicated.

use serde_json::{Value, json};
use walbraid_consumer::ddl::{DdlReport, read_reports};
use walbraid_schemas::{Stop, StopKind};

use crate::config::Config;
use crate::session::Session;
use crate::text::time::rfc3339;

/// The number of reports in the text form.
const LINES_MAX: usize = 20;

/// The remedy for a report that no comparison settles.
pub const MANUAL_REMEDY: &str = "Repeat the command on the subscriber if it matters there, \
    and then run `walbraid schema apply --forget-reports`.";

/// The stream's reports. Only `ddl.mode = "replicate"` demands the privilege to read them.
pub async fn read(config: &Config, subscriber: &Session) -> Result<Vec<DdlReport>, Stop> {
    let reports = read_reports(subscriber, &config.stream).await;
    let is_needed = config.consumer_options.replicates_ddl;
    match reports.map_err(Stop::from) {
        Err(stop) if stop.kind == StopKind::MissingRight && !is_needed => Ok(Vec::new()),
        reports => reports,
    }
}

/// Whether a comparison that began after the report was read has made it obsolete.
pub fn is_settled(report: &DdlReport, are_schemas_equal: bool) -> bool {
    report.is_compared && are_schemas_equal
}

pub fn to_json(reports: &[DdlReport]) -> Value {
    let object = |report: &DdlReport| {
        json!({
            "command": report.command,
            "object": report.object,
            "reason": report.reason,
            "compared": report.is_compared,
            "commit_lsn": report.commit_lsn,
            "reported_at": rfc3339(report.reported_at),
        })
    };
    reports.iter().map(object).collect()
}

/// The lines that describe the reports, each after `prefix`.
/// Those that need a person come first.
pub fn describe(reports: &[DdlReport], prefix: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut sorted = Vec::from_iter(reports);
    sorted.sort_by_key(|report| report.is_compared);
    for report in sorted.iter().take(LINES_MAX) {
        let note = if report.is_compared {
            ""
        } else {
            " (not compared)"
        };
        lines.push(format!("{prefix}{report}{note}"));
    }
    if let more @ 1.. = reports.len().saturating_sub(LINES_MAX) {
        lines.push(format!(
            "{prefix}and {more} more; `walbraid status --json` lists all"
        ));
    }
    if reports.iter().any(|report| !report.is_compared) {
        lines.push(format!(
            "{prefix}HINT:  `walbraid schema diff` cannot see what is \"not compared\". \
             {MANUAL_REMEDY}"
        ));
    }
    lines
}

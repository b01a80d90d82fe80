//! Says when the rows were last compared, for `status`, `cutover` and the metrics.

use std::time::Duration;

use indicatif::HumanDuration;
use serde_json::{Value, json};
use walbraid_schemas::Stop;
use walbraid_subscriber::store::scrubs::{self, ScrubRecord};

use crate::config::Config;
use crate::servers::session::Session;
use crate::text::time::rfc3339;
use crate::text::{count_of, printable};

/// A scrub in which a table has waited for this long is described as stalled.
const STALL_SECONDS: f64 = 3600.0;
const OMITTED_LINES_MAX: usize = 10;

/// The state of a stream's comparisons.
pub struct ScrubReport {
    pub record: ScrubRecord,
    percent: u32,
}

impl ScrubReport {
    pub(crate) async fn read(config: &Config, subscriber: &Session) -> Result<Self, Stop> {
        let mut record = scrubs::read(subscriber, &config.stream).await?;
        if config.scrub_percent == 0 {
            (record.stalled_seconds, record.waiting_table) = (None, None);
        }
        Ok(Self {
            record,
            percent: config.scrub_percent,
        })
    }

    /// Such as "last compared at 2026-05-01T10:00:00Z, except for 2 tables".
    pub fn describe_comparison(&self) -> String {
        let Some(time) = self.record.compared_at.map(rfc3339) else {
            return "never compared as a whole".to_owned();
        };
        match self.record.omitted.len() {
            0 => format!("last compared at {time}"),
            count => format!(
                "last compared at {time}, except for {}",
                count_of(count, "table")
            ),
        }
    }

    pub fn describe_activity(&self) -> String {
        if self.percent == 0 {
            return "off (consumer.scrub_percent)".to_owned();
        }
        let mut text = format!(
            "{:.0}% of the current pass",
            (self.record.pass_share * 100.0).floor()
        );
        if let Some(seconds) = self
            .record
            .stalled_seconds
            .filter(|one| *one > STALL_SECONDS)
        {
            text += &format!(
                ", stalled for {}",
                HumanDuration(Duration::from_secs_f64(seconds))
            );
            if let Some(table) = &self.record.waiting_table {
                text += &format!(" at table {}", printable(table));
            }
        }
        if let Some(reason) = &self.record.rest_reason {
            text += &format!("; resting: {reason}");
        }
        text
    }

    /// One line for each of the first omitted tables.
    pub fn describe_omitted(&self) -> Vec<String> {
        let omitted = &self.record.omitted;
        let first = omitted.iter().take(OMITTED_LINES_MAX);
        let mut lines = Vec::from_iter(first.map(|one| format!("{}: {}", one.table, one.reason)));
        if let more @ 1.. = omitted.len() - lines.len() {
            lines.push(format!("and {more} more; `status --json` lists all"));
        }
        lines
    }

    /// The names are stable.
    pub(crate) fn to_json(&self) -> Value {
        let record = &self.record;
        let omitted = record
            .omitted
            .iter()
            .map(|one| json!({"table": one.table, "reason": one.reason}));
        json!({
            "compared_at": record.compared_at.map(rfc3339),
            "not_compared": Value::from_iter(omitted),
            "percent": self.percent,
            "pass_share": record.pass_share,
            "stalled_seconds": record.stalled_seconds,
            "waiting_table": record.waiting_table,
            "resting": record.rest_reason,
        })
    }
}

//! The export's part of `walbraid status`.

use std::time::{Duration, Instant, SystemTime};

use indicatif::HumanBytes;
use serde_json::{Value, json};
use walbraid_export::{ExportConfig, ExportStatus, ExportWatch, advise_on_mark};
use walbraid_schemas::error::Reason;
use walbraid_schemas::{Lsn, Stop};

use super::stage_state::StageState;
use crate::servers::table_sync::copy_targets::count;
use crate::stream::export::{describe_end, describe_marks, describe_stop};
use crate::text::time::rfc3339;

/// An export that has work and shows no progress for this long is stalled.
const STALL_TIME: Duration = Duration::from_secs(30);
/// An export that was idle has shown no progress either. It gets this long to start on new work.
const STALL_CONFIRMATION: Duration = Duration::from_secs(3);
const STALL_POLL: Duration = Duration::from_millis(50);

const COPY_HINT: &str = "It waits for existing rows. Their copy needs a running producer, and the \
    end of the publisher's open transactions. Also check the exporter's log.";

/// The export's state and liveness, as Kafka has them.
pub struct ExportReport {
    prefix: String,
    status: ExportStatus,
    has_exporter: bool,
    /// Open until the stall has been judged.
    watch: Option<ExportWatch>,
    /// How long a stalled export has shown no progress.
    stalled_for: Option<Duration>,
}

impl ExportReport {
    pub async fn read(export: &ExportConfig) -> Result<Self, Stop> {
        let (mut status, mut has_exporter) = (ExportStatus::default(), false);
        let mut watch = ExportWatch::open(export).await?;
        if let Some(watch) = &mut watch {
            has_exporter = watch.has_exporter().await?;
            status = watch.read_status()?;
        }
        Ok(Self {
            prefix: export.events.topic_prefix.clone(),
            status,
            has_exporter,
            watch,
            stalled_for: None,
        })
    }

    /// Finds out whether the export is stalled, given the topic's last transaction. A member of
    /// the group may be frozen, or no exporter at all, so only the state topic counts.
    pub(super) async fn judge_stall(&mut self, link_lsn: Option<Lsn>) -> Result<(), Stop> {
        let Some(mut watch) = self.watch.take() else {
            return Ok(());
        };
        let began = Instant::now();
        loop {
            let has_work = self.measure_lag(link_lsn) > Some(0) || self.count_pending() > 0;
            let quiet = watch.measure_quiet_time();
            if !has_work || quiet < Some(STALL_TIME) || self.state().needs_operator() {
                return Ok(());
            } else if began.elapsed() >= STALL_CONFIRMATION {
                self.stalled_for = quiet;
                return Ok(());
            }
            tokio::time::sleep(STALL_POLL).await;
            self.status = watch.read_status()?;
        }
    }

    pub fn state(&self) -> StageState {
        match &self.status.stop {
            _ if self.has_ended() => StageState::Stopped,
            Some(stop) if !stop.is_retrying => StageState::Stopped,
            _ if !self.has_exporter => StageState::Down,
            Some(_) => StageState::Retrying,
            None if self.stalled_for.is_some() => StageState::Stalled,
            None if self.status.exported_lsn.is_none() => StageState::Starting,
            None if self.count_pending() > 0 => StageState::Copying,
            None => StageState::Running,
        }
    }

    pub(super) fn status(&self) -> &ExportStatus {
        &self.status
    }

    /// Whether a cutover has moved the export, or left it behind.
    pub(super) fn has_ended(&self) -> bool {
        self.status.end.is_some()
    }

    pub(super) fn count_pending(&self) -> usize {
        let tables = self.status.tables.iter();
        tables.filter(|table| table.copied_rows.is_some()).count()
    }

    /// The LSN from which the lag counts, and the time of a commit before it. A copy is lag only
    /// once a change of its table waits for it.
    pub(super) fn position(&self) -> Option<(Lsn, Option<SystemTime>)> {
        let lsn = self.status.held_lsn.or(self.status.unheld_lsn);
        Some((lsn?, self.status.commit_time))
    }

    /// The WAL between the export and the last transaction in the topic.
    pub(super) fn measure_lag(&self, link_lsn: Option<Lsn>) -> Option<u64> {
        Some(link_lsn?.0.saturating_sub(self.status.exported_lsn?.0))
    }

    pub(super) fn describe_end(&self) -> Option<Stop> {
        describe_end(&self.status)
    }

    pub fn to_json(&self, link_lsn: Option<Lsn>) -> Value {
        let status = &self.status;
        let tables = status.tables.iter().map(|table| {
            let rewind = table.rewind.as_ref();
            json!({
                "schema": table.name.schema,
                "table": table.name.name,
                "copied_rows": table.copied_rows,
                "mark": table.mark,
                "rewind": rewind.map(|one| json!({"topic": one.topic, "offsets": one.offsets})),
            })
        });
        let former = status.former_tables.iter().map(|table| {
            json!({
                "schema": table.name.schema,
                "table": table.name.name,
                "topic": table.topic,
            })
        });
        json!({
            "topic_prefix": self.prefix,
            "state": self.state().name(),
            "exported_lsn": status.exported_lsn,
            "lag_bytes": self.measure_lag(link_lsn),
            "last_commit_time": status.commit_time.map(rfc3339),
            "stop": status.stop,
            "throttle_ms": status.throttle_ms,
            "tables": Vec::from_iter(tables),
            "former_tables": Vec::from_iter(former),
        })
    }

    pub(super) fn count_marked(&self) -> usize {
        describe_marks(&self.status).count()
    }

    /// Why the export is stopped, retrying, down or stalled.
    pub fn explain(&self) -> Option<Reason> {
        if let Some(end) = self.describe_end() {
            return Some(Reason::from(&end));
        }
        let absent = || Reason {
            hint: Some("Start \"walbraid export\" or \"walbraid run\".".to_owned()),
            ..Reason::of("no exporter is running")
        };
        let stop = describe_stop(&self.status);
        let reason = stop.as_ref().map(Reason::from);
        let reason = reason.or_else(|| (!self.has_exporter).then(absent));
        reason.or_else(|| self.explain_stall())
    }

    /// The cause of the export's lag, if changes wait for their table's copy.
    pub(super) fn explain_held_changes(&self) -> Option<Reason> {
        self.status.held_lsn.map(|_| Reason {
            hint: Some(COPY_HINT.to_owned()),
            ..Reason::of("a table's changes wait for its existing rows")
        })
    }

    fn explain_stall(&self) -> Option<Reason> {
        let seconds = self.stalled_for?.as_secs();
        let hint = if self.status.throttle_ms.is_some() {
            "Kafka throttles it. Ask the Kafka administrator to raise the user's quota."
        } else if self.count_pending() > 0 {
            COPY_HINT
        } else {
            "Check the exporter's log, and that only exporters use its consumer group. If it does \
             not respond, restart it."
        };
        Some(Reason {
            hint: Some(hint.to_owned()),
            ..Reason::of(format!("it has made no progress for {seconds} s"))
        })
    }

    /// The lines of the text form, without what [`Self::explain`] returns.
    pub fn describe(
        &self,
        link_lsn: Option<Lsn>,
        is_verbose: bool,
        marks_max: usize,
    ) -> Vec<String> {
        let status = &self.status;
        let mut facts = vec![self.state().to_string(), count(status.tables.len())];
        let position = status.exported_lsn.filter(|_| is_verbose);
        facts.extend(position.map(|lsn| format!("exported up to {lsn}")));
        let lag = self.measure_lag(link_lsn).map(HumanBytes);
        facts.extend(lag.map(|lag| format!("{lag} behind the topic")));
        let mut lines = vec![format!("export \"{}\": {}", self.prefix, facts.join(", "))];
        if let Some(delay_ms) = status.throttle_ms {
            lines.push(format!(
                "  Kafka throttles it, because it exceeds a quota (last delay: {delay_ms} ms)"
            ));
        }
        if let pending @ 1.. = self.count_pending() {
            let rows: u64 = status.tables.iter().filter_map(|one| one.copied_rows).sum();
            let tables = count(pending);
            lines.push(format!(
                "  the changes of {tables} wait for existing rows ({rows} written), and are not \
                 atomic with other tables' changes until they have caught up"
            ));
        }
        let (mut usual, mut messages) = (Vec::new(), Vec::new());
        for (name, mark) in describe_marks(status).take(marks_max) {
            let hint = mark.hint.unwrap_or_default();
            let mut tables = status.tables.iter().filter(|one| one.name == *name);
            if tables.any(|one| one.rewind.is_some() || one.is_in_repair) {
                lines.extend([format!("  {}", mark.message), format!("  HINT:  {hint}")]);
            } else {
                usual.push(name);
                messages.push(format!("  {}", mark.message));
            }
        }
        lines.extend(messages);
        match usual[..] {
            [] => {}
            [only] => lines.push(format!("  HINT:  {}", advise_on_mark(only))),
            [first, ..] => lines.push(format!(
                "  HINT:  {} Do the same for the other tables.",
                advise_on_mark(first)
            )),
        }
        let marked = self.count_marked();
        if let more @ 1.. = marked.saturating_sub(marks_max) {
            lines.push(format!(
                "  and {more} more; `walbraid status --json` lists all"
            ));
        }
        lines
    }
}

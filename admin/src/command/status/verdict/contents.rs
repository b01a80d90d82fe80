//! Judges whether the subscriber's tables and schema give a reader the publisher's answers.

use std::time::SystemTime;

use walbraid_schemas::error::Reason;

use super::{ProblemKind, StreamProblem, StreamVerdict};
use crate::command::status::report::StreamReport;
use crate::schema::drift::DRIFT_HINT;
use crate::servers::table_sync::copy_targets::count;
use crate::text::count_of;

const REPORT_HINT: &str = "Fix the cause, and run \"walbraid schema apply\".";

impl StreamVerdict {
    pub(super) fn judge_tables(&mut self, report: &StreamReport<'_>) {
        let Some(subscriber) = &report.subscriber else {
            return;
        };
        let mut marked = Vec::from_iter(subscriber.marks.iter().map(|mark| &mark.table));
        marked.sort();
        marked.dedup();
        let unfinished = subscriber.copies.unfinished();
        let failing = unfinished.iter().filter(|one| one.error.is_some()).count();
        // A copy that waits for a standby's replay has an error too.
        let state = match report.standby {
            Some(_) => "waiting or failing",
            None => "failing",
        };
        let awaited = unfinished.len() - failing;
        let failed = subscriber.copies.failed_statements().count();
        for (number, title) in [
            (marked.len(), format!("{} out of sync", count(marked.len()))),
            (failing, format!("{state} copy of {}", count(failing))),
            (failed, count_of(failed, "failed schema statement")),
            (awaited, format!("{} still to copy", count(awaited))),
        ] {
            if number > 0 {
                self.add(ProblemKind::Incomplete, title, None);
            }
        }
        let left = subscriber.copies.statements_left();
        let (mut refreshes, mut views, mut changes) = (0, 0, 0);
        let reports = subscriber.reports.iter().filter(|one| !one.is_drift());
        for one in reports.filter(|one| !one.is_harmful()) {
            match one {
                _ if one.is_refresh() => refreshes += 1,
                _ if one.is_set_aside() => views += 1,
                _ => changes += 1,
            }
        }
        for (number, noun, rest) in [
            (refreshes, "materialized view", "to refresh"),
            (left, "index or constraint statement", "left"),
            (changes, "schema change", "not replicated"),
            (views, "report", "on local objects"),
            (subscriber.schema_notes.len(), "note", "on the schema"),
        ] {
            if number > 0 {
                self.remarks
                    .push(format!("{} {rest}", count_of(number, noun)));
            }
        }
    }

    /// A refresh may lag like a row. Any other report that changes an answer counts at once.
    pub(super) fn judge_reports(&mut self, report: &StreamReport<'_>) {
        let reports = Vec::from_iter(report.subscriber.iter().flat_map(|one| &one.reports));
        let harmful = Vec::from_iter(reports.iter().filter(|one| one.is_harmful()));
        if let Some(first) = harmful.first() {
            let mut reason = Reason::of(first.to_string());
            reason.hint = Some(REPORT_HINT.to_owned());
            self.problems.push(StreamProblem {
                kind: ProblemKind::Incomplete,
                title: format!(
                    "{} not replicated",
                    count_of(harmful.len(), "schema change")
                ),
                reason: Some(reason),
                cause: None,
                is_listed: true,
            });
        }
        let limit = report.lag_limit;
        let is_late = |since: SystemTime| since.elapsed().is_ok_and(|age| age > limit);
        let late = (reports.iter()).find(|one| one.is_refresh() && is_late(one.reported_at));
        if let Some(late) = late.filter(|_| !limit.is_zero()) {
            let reason = Some(Reason::of(late.to_string()));
            self.add(
                ProblemKind::Delayed,
                "a materialized view is behind",
                reason,
            );
        }
    }

    pub(super) fn judge_drift(&mut self, report: &StreamReport<'_>) {
        let drift = report.list_drift();
        if let Some(first) = drift.first() {
            let predicate = if first.is_unseen() {
                "changed on the publisher without an event trigger"
            } else {
                &first.reason
            };
            let reason = Reason {
                message: format!("{} {predicate}", first.object),
                detail: None,
                hint: Some(DRIFT_HINT.to_owned()),
            };
            let title = format!("schema drift in {}", count_of(drift.len(), "object"));
            self.problems.push(StreamProblem {
                kind: ProblemKind::Incomplete,
                title,
                reason: Some(reason),
                cause: None,
                is_listed: true,
            });
        }
        let failure = (report.subscriber.as_ref()).and_then(|one| one.drift_failure.as_ref());
        // A publisher that has not answered is a problem of its own.
        if let Some(failure) = failure.filter(|_| report.publisher.is_some()) {
            let reason = Some(Reason::of(failure.as_str()));
            self.add(
                ProblemKind::Unknown,
                "the schemas were not compared",
                reason,
            );
        }
    }
}

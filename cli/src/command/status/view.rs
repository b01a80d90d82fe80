//! Turns a report into what the status page shows.
//!
//! The page has no login, so it omits values: those of a schema difference, the SQL of deferred
//! statements, and the ids of prepared transactions. A function's body or a default can contain a
//! secret.

use indicatif::{DecimalBytes, HumanBytes, HumanCount, HumanDuration};
use walbraid_admin::command::status::health::StreamHealth;
use walbraid_admin::command::status::lane::{LANE_HEADINGS, LaneReport};
use walbraid_admin::command::status::report::StreamReport;
use walbraid_admin::command::status::verdict::{StreamVerdict, describe_activity};
use walbraid_admin::command::status::{SubscriberStatus, marks, table_sync};
use walbraid_admin::schema::ddl::reports::MANUAL_REMEDY;
use walbraid_admin::servers::table_sync::copy_progress::CopyProgress;
use walbraid_catalog::{DifferenceKind, SchemaDifference};
use walbraid_consumer::table_sync::{Progress, State};
use walbraid_schemas::Stop;
use walbraid_schemas::error::Reason;
use walbraid_subscriber::marks::Mark;

use super::sections::{StatusFact, StatusSection, list_sections};
use super::text::LONG_LIST_LINES_MAX;
use crate::report::hint::qualify_commands;
use crate::report::page::{MetricTotals, PagePanel, PageProblem, StreamView};

/// The point that a report adds to the charts. Without a report, nothing is known.
pub(super) fn measure(report: Option<&StreamReport<'_>>) -> MetricTotals {
    let mut totals = MetricTotals::now();
    if let Some(report) = report {
        let applied = report
            .lanes
            .iter()
            .map(|lane| lane.row.transactions_applied);
        totals.applied = report
            .subscriber
            .as_ref()
            .map(|_| applied.sum::<i64>() as f64);
        totals.lag_ms = report.lag_ms().map(|ms| ms as f64);
        totals.retained_bytes = report.retained_bytes().map(|bytes| bytes as f64);
    }
    totals
}

pub(super) fn of_report(report: &StreamReport<'_>) -> StreamView {
    let verdict = StreamVerdict::judge(report);
    let problems = (verdict.problems.iter()).map(|one| explain(&one.title, one.reason.clone()));
    let mut view = StreamView {
        health: verdict.health(),
        reason: verdict.explain(),
        problems: problems.collect(),
        ..StreamView::default()
    };
    let retained = (report.retained_bytes()).map(|bytes| HumanBytes(bytes).to_string());
    view.add_fact("lag", Some(report.describe_lag()));
    view.add_fact(
        "WAL retained on the publisher",
        retained.or_else(|| Some("unknown".to_owned())),
    );
    for section in list_sections(report) {
        add_section(&mut view, report, section);
    }
    view
}

fn add_section(view: &mut StreamView, report: &StreamReport<'_>, section: StatusSection<'_>) {
    let (id, panel) = match section {
        StatusSection::Servers(servers) => {
            view.add_fact("publisher", servers.publisher);
            return view.add_fact("subscriber", servers.subscriber);
        }
        StatusSection::Fact(fact) => return add_fact(view, fact),
        StatusSection::Lanes => ("lanes", Some(describe_lanes(report))),
        StatusSection::Copies(one) => ("copies", one.map(|one| describe_copies(&one.copies))),
        StatusSection::Marks(one) => (
            "marks",
            one.map(|one| describe_marks(&one.marks, &one.copies)),
        ),
        StatusSection::Reports(one) => ("reports", one.map(describe_reports)),
        StatusSection::Export(export) => {
            let notes = export.describe(report.topic_lsn(), false, LONG_LIST_LINES_MAX);
            ("export", Some(PagePanel::with_notes(notes)))
        }
    };
    let unknown = || PagePanel::with_note("Unknown: the subscriber was not reached.");
    view.panels.insert(id, panel.unwrap_or_else(unknown));
}

fn add_fact(view: &mut StreamView, fact: StatusFact) {
    view.add_fact(fact.label, Some(fact.summary));
    let exceptions = (!fact.exceptions.is_empty()).then(|| fact.exceptions.join("; "));
    view.add_fact(&format!("{}, except", fact.label), exceptions);
    for warning in fact.warnings {
        view.problems.push(explain(fact.label, Some(warning)));
    }
}

/// The view when no report could be made.
pub(super) fn of_failure(stop: &Stop) -> StreamView {
    StreamView {
        health: StreamHealth::Unhealthy,
        reason: Some(stop.message.clone()),
        problems: vec![explain("the state cannot be read", Some(stop.into()))],
        ..StreamView::default()
    }
}

/// The differences and the pending work, or why there was no comparison.
pub(super) fn of_schemas(compared: Result<(&[SchemaDifference], Option<&str>), &str>) -> PagePanel {
    let describe = |one: &SchemaDifference| {
        let facts = Vec::from_iter(one.facts.iter().map(|(fact, ..)| fact.as_str()));
        let difference = match one.kind {
            DifferenceKind::Missing => "missing on the subscriber".to_owned(),
            DifferenceKind::Extra => "only on the subscriber".to_owned(),
            _ => format!("differs in {}", facts.join(", ")),
        };
        [one.object.to_string(), difference]
    };
    let (differences, pending) = match compared {
        Err(why) => return PagePanel::with_note(format!("Not compared: {why}.")),
        Ok(([], None)) => return PagePanel::with_note("None."),
        Ok(compared) => compared,
    };
    let panel = PagePanel::with_notes(pending.map(|text| format!("Pending: {text}.")));
    if differences.is_empty() {
        return panel;
    }
    panel
        .table(["Object", "Difference"], differences.iter().map(describe))
        .hint(
            "`walbraid schema diff` shows the details, and `walbraid schema apply` changes the \
             subscriber.",
        )
}

fn explain(title: &str, reason: Option<Reason>) -> PageProblem {
    let mut reason = reason.unwrap_or_default();
    reason.hint = reason.hint.as_deref().map(qualify_commands);
    PageProblem {
        title: title.to_owned(),
        reason,
    }
}

fn describe_lanes(report: &StreamReport<'_>) -> PagePanel {
    let mut notes = Vec::from_iter(report.summarize_lanes());
    notes.extend(describe_activity(&report.lanes));
    let schema_change = report.subscriber.iter().flat_map(|one| &one.schema_change);
    notes.extend(schema_change.map(ToString::to_string));
    let indexes = report.subscriber.iter().flat_map(|one| &one.copies.indexes);
    notes.extend(indexes.map(ToString::to_string));
    let prepared = (report.lanes.iter()).filter_map(|one| one.prepared.lines().into_iter().next());
    notes.extend(prepared.map(|total| format!("prepared: {total}")));
    PagePanel::with_notes(notes).table(LANE_HEADINGS, report.lanes.iter().map(LaneReport::cells))
}

fn describe_copies(progress: &CopyProgress) -> PagePanel {
    if progress.tables.is_empty() {
        return PagePanel::with_note("No table was copied.");
    }
    let describe = |one: &Progress| {
        let mut facts = vec![one.state.name().to_owned()];
        if one.state != State::Pending {
            let total = one.rows_total.filter(|total| *total > one.rows);
            let total = total.map(|total| format!(" of about {}", HumanCount(total)));
            let rows = HumanCount(one.rows);
            facts.push(format!("{rows}{} rows", total.unwrap_or_default()));
            facts.push(DecimalBytes(one.bytes).to_string());
        }
        let left = one.time_left.filter(|_| one.state == State::Copying);
        facts.extend(left.map(|left| format!("{} left", HumanDuration(left))));
        facts.extend(one.error.iter().map(|error| format!("last error: {error}")));
        [one.table.to_string(), facts.join(", ")]
    };
    let errors = progress
        .statements
        .iter()
        .filter_map(|one| one.error.as_ref());
    let failures = errors.map(|error| format!("a deferred schema statement failed: {error}"));
    let notes = std::iter::once(table_sync::summarize(progress)).chain(failures);
    let rows = progress.unfinished().into_iter().map(describe);
    PagePanel::with_notes(notes).table(["Table", "Progress"], rows)
}

fn describe_marks(marks: &[Mark], copies: &CopyProgress) -> PagePanel {
    if marks.is_empty() {
        return PagePanel::with_note("None.");
    }
    let describe = |mark: &Mark| {
        let withheld = mark.withheld.as_ref();
        let withheld =
            withheld.map(|why| format!("; it is not copied automatically, because {why}"));
        let reason = format!("{}{}", mark.reason, withheld.unwrap_or_default());
        [mark.table.to_string(), reason]
    };
    let (marks, pending) = marks::split_pending(marks, copies);
    let panel = PagePanel::with_notes(pending);
    match Mark::choose_hint(marks.iter().copied()) {
        Some(hint) => panel
            .table(["Table", "Reason"], marks.into_iter().map(describe))
            .hint(&hint),
        None => panel,
    }
}

fn describe_reports(subscriber: &SubscriberStatus) -> PagePanel {
    let reports = &subscriber.reports;
    let notes = Vec::from_iter(subscriber.schema_notes.iter().map(ToString::to_string));
    if reports.is_empty() && notes.is_empty() {
        return PagePanel::with_note("None.");
    } else if reports.is_empty() {
        return PagePanel::with_notes(notes);
    }
    let rows = reports.iter().map(|one| {
        let command = format!("{} ({})", one.command, one.object);
        [command, one.reason.clone()]
    });
    let hint = if reports.iter().all(|one| one.is_compared) {
        "`walbraid schema apply` makes the schemas equal, and clears these reports."
    } else {
        MANUAL_REMEDY
    };
    PagePanel::with_notes(notes)
        .table(["Command", "Reason"], rows)
        .hint(hint)
}

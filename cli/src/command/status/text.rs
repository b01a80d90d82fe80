//! The text form of a report: the verdict, one row per lane, and then the details.

use walbraid_admin::command::status::lane::{LANE_HEADINGS, LaneReport, POSITION_HEADINGS};
use walbraid_admin::command::status::report::StreamReport;
use walbraid_admin::command::status::verdict::{StreamVerdict, describe_activity};
use walbraid_admin::command::status::{SubscriberStatus, marks, table_sync};
use walbraid_admin::schema::ddl::reports;
use walbraid_admin::schema::drift::DRIFT_HINT;
use walbraid_admin::servers::table_sync::copy_progress::{CopyProgress, describe};
use walbraid_admin::text::printable;
use walbraid_admin::text::time::rfc3339;
use walbraid_consumer::ddl::DdlReport;
use walbraid_subscriber::marks::Mark;

use super::sections::{StatusFact, StatusSection, list_sections};
use crate::report::hint::{advice, qualify_commands};
use crate::report::output::{self, block, line};

/// The length of each list, such as those of copies and of marks.
const LIST_LINES_MAX: usize = 4;

/// The same in the unabridged form.
pub(super) const LONG_LIST_LINES_MAX: usize = 50;

pub(super) fn print(report: &StreamReport<'_>, is_verbose: bool) {
    let verdict = StreamVerdict::judge(report);
    advice(verdict.headline(report));
    line("");
    // Without a subscriber, a lane has nothing to show but the trouble of its producer.
    if report.config.lone_export().is_none() {
        print_table(LANE_HEADINGS, report.lanes.iter().map(LaneReport::cells));
    }
    if is_verbose {
        let rows = report.lanes.iter().map(LaneReport::position_cells);
        print_table(POSITION_HEADINGS, rows);
    }
    let problems = verdict.problems.iter().filter(|one| !one.is_listed);
    let errors = problems.filter_map(|one| Some((&one.title, one.reason.as_ref()?.text())));
    let errors = errors.map(|(title, text)| format!("{title}: {text}"));
    for paragraph in errors.chain(describe_activity(&report.lanes)) {
        print_paragraph(&paragraph);
    }
    let lines_max = if output::is_unabridged(is_verbose) {
        LONG_LIST_LINES_MAX
    } else {
        LIST_LINES_MAX
    };
    for section in list_sections(report) {
        match section {
            StatusSection::Servers(servers) => {
                line(format_args!("servers: {}", servers.describe()));
            }
            StatusSection::Fact(fact) => print_fact(&fact, is_verbose),
            StatusSection::Lanes => print_lane_notes(report, lines_max),
            StatusSection::Copies(Some(one)) => print_copies(&one.copies, lines_max),
            StatusSection::Marks(Some(one)) => print_marks(&one.marks, &one.copies, lines_max),
            StatusSection::Reports(Some(one)) => print_reports(one, is_verbose, lines_max),
            // The verdict says that the subscriber was not reached.
            StatusSection::Copies(None)
            | StatusSection::Marks(None)
            | StatusSection::Reports(None) => {}
            StatusSection::Export(export) => {
                let lines = export.describe(report.topic_lsn(), is_verbose, lines_max);
                lines.iter().for_each(advice);
            }
        }
    }
}

fn print_fact(fact: &StatusFact, is_verbose: bool) {
    if is_verbose || !fact.is_routine {
        line(format_args!("{}: {}", fact.label, fact.summary));
    }
    for text in &fact.exceptions {
        line(format_args!("  {text}"));
    }
    for warning in &fact.warnings {
        print_indented(&warning.text());
    }
}

fn print_lane_notes(report: &StreamReport<'_>, lines_max: usize) {
    report.summarize_lanes().iter().for_each(line);
    for lane in &report.lanes {
        for (number, text) in lane.prepared.lines().iter().enumerate() {
            let start = if number == 0 { "prepared: " } else { "  " };
            line(format_args!("{start}{text}"));
        }
    }
    if let Some(subscriber) = &report.subscriber {
        subscriber.schema_change.iter().for_each(line);
        (subscriber.copies.indexes.iter().take(lines_max)).for_each(line);
    }
}

fn print_indented(text: &str) {
    for text in qualify_commands(text).lines() {
        line(format_args!("  {text}"));
    }
}

/// Indents all lines but the first, and adds an empty one.
fn print_paragraph(text: &str) {
    for (number, text) in qualify_commands(text).lines().enumerate() {
        line(format_args!(
            "{}{text}",
            if number == 0 { "" } else { "  " }
        ));
    }
    line("");
}

/// Prints aligned columns and an empty line.
fn print_table<const N: usize>(headings: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    let mut table = vec![headings.map(str::to_uppercase)];
    table.extend(rows.map(|row| row.map(|cell| printable(&cell))));
    let widths: [usize; N] = std::array::from_fn(|column| {
        let lengths = table.iter().map(|row| row[column].chars().count());
        lengths.max().unwrap_or_default()
    });
    for row in &table {
        let pad = |(cell, width): (&String, usize)| format!("{cell:width$}  ");
        line(String::from_iter(row.iter().zip(widths).map(pad)).trim_end());
    }
    line("");
}

fn print_reports(subscriber: &SubscriberStatus, is_verbose: bool, lines_max: usize) {
    let reports = &subscriber.reports;
    let lines = reports::describe_first(reports, "", lines_max);
    lines.iter().for_each(advice);
    if reports.iter().any(DdlReport::is_drift) {
        advice(format_args!("HINT:  {DRIFT_HINT}"));
    } else if reports
        .iter()
        .any(|one| one.is_compared && !one.is_refresh())
    {
        advice("HINT:  `walbraid schema apply` makes the schemas equal, and clears those reports.");
    }
    let notes = reports::describe_first(&subscriber.schema_notes, "", lines_max);
    notes.iter().for_each(advice);
    for report in reports.iter().filter(|_| is_verbose) {
        if let Some(sql) = report.find_statements() {
            line(format_args!("-- For {}:", report.object));
            block(sql);
        }
    }
}

/// Lists the tables that are not ready.
fn print_copies(progress: &CopyProgress, lines_max: usize) {
    if progress.tables.is_empty() {
        return;
    }
    let tables = progress.unfinished();
    line(format_args!(
        "table copies: {}",
        table_sync::summarize(progress)
    ));
    for table in tables.iter().take(lines_max) {
        line(format_args!("  {}", describe(table)));
    }
    if let more @ 1.. = tables.len().saturating_sub(lines_max) {
        line(format_args!("  and {more} more; --json lists all"));
    }
    progress.failed_statements().take(lines_max).for_each(line);
}

fn print_marks(marks: &[Mark], copies: &CopyProgress, lines_max: usize) {
    let (marks, pending) = marks::split_pending(marks, copies);
    pending.iter().for_each(line);
    for mark in marks.iter().take(lines_max) {
        advice(format_args!("{mark} (since {})", rfc3339(mark.since)));
    }
    if let more @ 1.. = marks.len().saturating_sub(lines_max) {
        line(format_args!("and {more} more; --json lists all"));
    }
    if let Some(hint) = Mark::choose_hint(marks.iter().copied()) {
        advice(format_args!("HINT:  {hint}"));
    }
}

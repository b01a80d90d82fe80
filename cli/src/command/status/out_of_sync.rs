//! Shows the tables that are marked out of sync.

use serde_json::{Value, json};
use walbraid_consumer::marks::{Mark, REPAIR_HINT};

use crate::report::hint::advice;
use crate::report::output::line;
use crate::report::time::rfc3339;
use crate::servers::copy_progress::CopyProgress;

/// The number of marks in the text form.
const LINES_MAX: usize = 50;

pub(super) fn json(marks: &[Mark]) -> Value {
    let object = |mark: &Mark| {
        json!({
            "table": mark.table.to_string(),
            "schema": mark.table.schema,
            "name": mark.table.name,
            "cause": mark.cause,
            "subject": (!mark.subject.is_empty()).then_some(&mark.subject),
            "reason": mark.reason,
            "withheld": mark.withheld,
            "since": rfc3339(mark.since),
        })
    };
    marks.iter().map(object).collect()
}

pub(super) fn print(marks: &[Mark], copies: &CopyProgress) {
    for mark in marks.iter().take(LINES_MAX) {
        line(format_args!("{mark} (since {})", rfc3339(mark.since)));
    }
    if let more @ 1.. = marks.len().saturating_sub(LINES_MAX) {
        line(format_args!("and {more} more; --json lists all"));
    }
    if !marks.is_empty() {
        advice(format_args!("HINT:  {}", advise(marks, copies)));
    }
}

/// The hint for these marks.
pub(super) fn advise(marks: &[Mark], copies: &CopyProgress) -> &'static str {
    let unfinished = copies.unfinished();
    let is_copied = |mark: &Mark| unfinished.iter().any(|copy| copy.table == mark.table);
    if marks.iter().all(is_copied) {
        "Each marked table has a copy under way. `walbraid wait` returns when they have finished."
    } else {
        REPAIR_HINT
    }
}

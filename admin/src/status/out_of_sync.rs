//! Shows the tables that are marked out of sync.

use serde_json::{Value, json};
use walbraid_subscriber::out_of_sync::Mark;

use crate::copies::copy_progress::CopyProgress;
use crate::text::time::rfc3339;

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

/// The hint for these marks.
pub fn advise(marks: &[Mark], copies: &CopyProgress) -> &'static str {
    let unfinished = copies.unfinished();
    let is_copied = |mark: &Mark| unfinished.iter().any(|copy| copy.table == mark.table);
    Mark::choose_hint(marks.iter().filter(|mark| !is_copied(mark))).unwrap_or(
        "Each marked table has a copy under way. `walbraid wait` returns when they have finished.",
    )
}

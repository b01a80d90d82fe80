//! Shows the tables that are marked out of sync.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use walbraid_subscriber::marks::Mark;

use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::servers::table_sync::copy_targets::list;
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

/// The marks that need a person, and one line for those whose tables are being copied.
pub fn split_pending<'a>(
    marks: &'a [Mark],
    copies: &CopyProgress,
) -> (Vec<&'a Mark>, Option<String>) {
    let mut running = copies.unfinished();
    running.retain(|copy| copy.error.is_none());
    let copied = BTreeSet::from_iter(running.iter().map(|copy| &copy.table));
    let (pending, others): (Vec<&Mark>, Vec<&Mark>) =
        marks.iter().partition(|mark| copied.contains(&mark.table));
    let tables = BTreeSet::from_iter(pending.iter().map(|mark| &mark.table));
    let tables = Vec::from_iter(tables);
    let line = format!("pending: a copy will clear the marks of {}", list(&tables));
    (others, (!tables.is_empty()).then_some(line))
}

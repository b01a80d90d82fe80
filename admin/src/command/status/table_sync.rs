//! Shows the state and progress of table copies.

use indicatif::{DecimalBytes, HumanCount};
use serde_json::{Value, json};
use walbraid_consumer::table_sync::{Deferred, Progress, State};

use super::durations::count_millis;
use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::text::time::rfc3339;

pub(super) fn tables_json(progress: &CopyProgress) -> Value {
    let object = |one: &Progress| {
        json!({
            "table": one.table.to_string(),
            "schema": one.table.schema,
            "name": one.table.name,
            "state": one.state.name(),
            "reason": one.reason.name(),
            "rows": one.rows,
            "rows_total": one.rows_total,
            "bytes": one.bytes,
            "time_left_ms": one.time_left.map(count_millis),
            "snapshot_lsn": one.snapshot_lsn.map(|lsn| lsn.to_string()),
            "requested_at": rfc3339(one.requested_at),
            "finished_at": one.finished_at.map(rfc3339),
            "error": one.error,
        })
    };
    progress.tables.iter().map(object).collect()
}

pub(super) fn statements_json(progress: &CopyProgress) -> Value {
    let object = |one: &Deferred| json!({ "statement": one.statement, "error": one.error });
    progress.statements.iter().map(object).collect()
}

/// Counts the finished copies, with their rows and bytes.
pub fn summarize(progress: &CopyProgress) -> String {
    let ready = (progress.tables.iter()).filter(|one| one.state == State::Ready);
    let rows = HumanCount(ready.clone().map(|one| one.rows).sum());
    let bytes = DecimalBytes(ready.map(|one| one.bytes).sum());
    match rows.0 {
        0 => progress.summary(),
        _ => format!(
            "{}; {rows} rows, {bytes} in finished copies",
            progress.summary()
        ),
    }
}

pub(super) fn indexes_json(progress: &CopyProgress) -> Value {
    progress.indexes.iter().map(|one| one.to_json()).collect()
}

//! Sets and clears the marks of tables.
//!
//! A mark stays during its repair. The repair clears it only if no further cause has appeared, and
//! if readers can hold no key that the sweep has missed.

use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::process::shell::shell_word;

use crate::state::{
    CopyState, ExportState, MarkDamage, MarkKind, ReaderRewind, RewindCause, TableListing,
    TableMark, TableState,
};

/// The hint for a marked table.
pub fn advise_on_mark(table: &TableName) -> String {
    let table = shell_word(&table.to_string());
    format!(
        "Run \"walbraid export --again {table}\". It deletes the keys that the table no longer \
         has, and writes its rows. If that cannot repair the readers, \"walbraid status\" then has \
         the steps. If they need no repair, run only \"walbraid export --clear-mark {table}\". For \
         an outbox or messages, run that once the application has sent the missing events again."
    )
}

const SURPLUS_ROWS: &str = "its rows were exported again, and do not replace all earlier ones";

const PLACEHOLDERS: &str = "an event has a placeholder for a large value, because the table lacks \
    REPLICA IDENTITY FULL; \"walbraid check\" has the remedy for that";

/// Records why a table's topic may not add up to the table. An earlier reason stays.
pub(crate) fn mark_table(state: &mut ExportState, table: &TableName, reason: &str) {
    add_mark(state, table, MarkDamage::StaleKeys, reason);
}

/// Marks a table whose topic may no longer show all keys that readers hold.
pub(crate) fn mark_lost_keys(state: &mut ExportState, table: &TableName, reason: &str) {
    add_mark(state, table, MarkDamage::LostKeys, reason);
}

/// Marks a table whose reader has got a placeholder instead of a value. A copy whose snapshot is
/// still to come replaces that.
pub(crate) fn mark_placeholders(state: &mut ExportState, table: &TableName) {
    let is_known = |entry: &TableState| {
        entry.mark.as_ref().is_some_and(is_open) || entry.has_key() && entry.awaits_all_rows()
    };
    if !state.tables().get(table).is_some_and(is_known) {
        add_mark(state, table, MarkDamage::Values, PLACEHOLDERS);
    }
}

/// Records why logical messages may be incomplete.
pub(crate) fn mark_messages(state: &mut ExportState, reason: &str) {
    mark_pseudo_table(state, "messages", reason);
}

/// Records why the BEGIN and END events may be incomplete.
pub(crate) fn mark_transactions(state: &mut ExportState, reason: &str) {
    mark_pseudo_table(state, "transactions", reason);
}

fn mark_pseudo_table(state: &mut ExportState, name: &str, reason: &str) {
    // No table can have this name, because PostgreSQL reserves the schema's prefix. A table that
    // has gone is shown only while it is marked, and is never copied.
    let table = TableName::new("pg_logical", name);
    state.change_table(&table).listing = TableListing::Gone;
    mark_table(state, &table, reason);
}

/// Marks a table whose rows get other keys than in their earlier events. A migration can pass
/// through several keys, so a mark that names an earlier one is replaced.
pub(crate) fn mark_changed_keys(
    state: &mut ExportState,
    table: &TableName,
    kind: MarkKind,
    reason: &str,
) {
    let entry = state.change_table(table);
    let open_kind = entry
        .mark
        .as_ref()
        .filter(|one| is_open(one))
        .map(|one| one.kind);
    // The rows of a repair that has not begun will have the new keys.
    let awaits_sweep = entry.copy.as_ref().is_some_and(CopyState::awaits_sweep);
    let mark = add_mark(state, table, MarkDamage::LostKeys, reason);
    if open_kind.is_none() {
        mark.kind = kind;
        mark.is_in_repair = awaits_sweep;
    } else if kind == MarkKind::NewKey && open_kind == Some(kind) {
        mark.reason = format!("after another change of key, {reason}");
    }
}

/// Whether nobody has asked for the mark's repair yet.
fn is_open(mark: &TableMark) -> bool {
    !mark.is_in_repair && mark.rewind.is_none()
}

pub(super) fn add_mark<'s>(
    state: &'s mut ExportState,
    table: &TableName,
    damage: MarkDamage,
    reason: &str,
) -> &'s mut TableMark {
    let stored = &mut state.change_table(table).mark;
    let damage = stored.as_ref().map_or(damage, |one| one.damage.max(damage));
    stored.take_if(|one| !is_open(one));
    let mark = stored.get_or_insert_with(|| {
        tracing::warn!(
            event = "export_incomplete",
            hint = advise_on_mark(table),
            "the events of table {table} may be incomplete: {reason}"
        );
        TableMark {
            reason: reason.to_owned(),
            ..TableMark::default()
        }
    });
    mark.damage = damage;
    mark
}

/// Carries out `export --again`.
pub(super) fn begin_repair(state: &mut ExportState, table: &TableName) {
    let entry = state.change_table(table);
    entry.request_rows();
    turn_copy_into_repair(entry);
}

fn turn_copy_into_repair(entry: &mut TableState) {
    entry.has_kept_keys = false;
    if let Some(copy) = &mut entry.copy {
        copy.is_repair = true;
    }
    if let Some(mark) = &mut entry.mark {
        mark.is_in_repair = true;
        mark.rewind = None;
    }
}

/// Starts a repair that nobody has asked for, after a change at `lsn`. The mark only says why, and
/// ends with the repair.
pub(super) fn repair_unasked(state: &mut ExportState, table: &TableName, reason: &str, lsn: Lsn) {
    tracing::info!(
        event = "export_again_started",
        "exporting table {table} again: {reason}"
    );
    let entry = state.change_table(table);
    let mark = entry.mark.get_or_insert_with(|| TableMark {
        reason: reason.to_owned(),
        ..TableMark::default()
    });
    mark.damage = mark.damage.max(MarkDamage::StaleKeys);
    entry.request_rows_after(lsn);
    turn_copy_into_repair(entry);
}

/// Carries out `export --clear-mark`, which also confirms a rewind.
pub(super) fn clear_mark(state: &mut ExportState, table: &TableName) {
    let entry = state.change_table(table);
    entry.has_kept_keys |= entry.has_marked_keys();
    if let Some(rewind) = entry.mark.take().and_then(|mark| mark.rewind) {
        entry.repaired_from = Some(rewind.start);
    }
}

/// Ends a copy whose last row has been written. A repair clears the mark, or asks for a rewind.
pub(crate) fn finish_copy(state: &mut ExportState, table: &TableName) {
    let entry = state.change_table(table);
    let copy = entry.copy.take().unwrap_or_default();
    if !copy.is_repair || entry.mark.as_ref().is_some_and(|one| !one.is_in_repair) {
        return;
    }
    let mark = entry.mark.take();
    let Some(sweep) = copy.sweep else { return };
    let damage = mark.as_ref().map_or(MarkDamage::Values, |one| one.damage);
    let cause = match damage {
        MarkDamage::Values => sweep.obstacle.filter(|cause| cause.shows_surplus()),
        MarkDamage::StaleKeys => sweep.obstacle,
        MarkDamage::LostKeys => sweep.obstacle.or(Some(RewindCause::LostKeys)),
    };
    let start = sweep.start;
    let Some(cause) = cause.filter(|_| !sweep.has_truncate) else {
        entry.repaired_from = Some(start);
        return;
    };
    let rewind = ReaderRewind { start, cause };
    let reason = mark.map_or_else(|| SURPLUS_ROWS.to_owned(), |one| one.reason);
    tracing::warn!(
        event = "export_incomplete",
        hint = describe_rewind(table, &rewind),
        "the events of table {table} may be incomplete: {reason}"
    );
    entry.mark = Some(TableMark {
        reason,
        damage: damage.max(MarkDamage::StaleKeys),
        rewind: Some(rewind),
        ..TableMark::default()
    });
}

/// The hint for a table whose repair a person must finish.
pub(crate) fn describe_rewind(table: &TableName, rewind: &ReaderRewind) -> String {
    let table = shell_word(&table.to_string());
    if rewind.cause == RewindCause::OtherWriter {
        return format!(
            "Its rows have been written, but {}, and those were kept. If they are another \
             database's, run only \"walbraid export --clear-mark {table}\". Otherwise first delete \
             the stale rows in the readers.",
            rewind.cause.describe()
        );
    }
    let offsets = rewind.start.offsets.iter().enumerate();
    let places = offsets.map(|(number, offset)| format!("offset {offset} of partition {number}"));
    format!(
        "Its rows have been written, but stale ones may remain, because {}. Stop the readers of \
         its topic, empty the table in them, and restart them at {}. Then run \"walbraid export \
         --clear-mark {table}\". See `walbraid help export-guide rewind-the-readers`.",
        rewind.cause.describe(),
        Vec::from_iter(places).join(", ")
    )
}

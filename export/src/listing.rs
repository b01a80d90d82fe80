//! Decides from inventories and requests which tables need their rows exported, or a mark.
//!
//! A table that is new to the export gets its existing rows. If rows of a table that is already
//! being exported change without events, the table is marked: only its readers can remove rows.

use std::collections::{BTreeMap, BTreeSet};

use walbraid_debezium::topic_name;
use walbraid_schemas::inventory::{
    ColumnHistory, Inventory, Member, Storage, TableName, differences,
};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::config::ExportConfig;
use crate::state::{CopyState, ExportRequest, ExportState, TableListing};

/// The hint for a marked table.
pub const MARK_HINT: &str = "Empty the table in the systems that read its topic, then run \
    \"walbraid export --again TABLE\". If they need no repair, run \"walbraid export --clear-mark \
    TABLE\".";

/// The names under which an inventory's tables are published.
pub(crate) fn list_targets(inventory: &Inventory) -> BTreeSet<&TableName> {
    let published = inventory
        .members
        .iter()
        .filter(|one| !one.routes.is_empty());
    published.map(|member| member.target()).collect()
}

/// Brings the tables in line with the filters, and with `new` if that is later than the last one.
pub(crate) fn follow_inventory(state: &mut ExportState, config: &ExportConfig, new: Inventory) {
    let old = state.inventory().cloned();
    let new = match &old {
        Some(old) if old.taken >= new.taken => old.clone(),
        _ => new,
    };
    let mut targets = list_targets(&new);
    targets.retain(|table| config.includes(table));
    let before = old.as_ref().map(list_targets);
    let events = old.as_ref().map(|old| describe_differences(old, &new));
    for &table in &targets {
        let event = events.as_ref().and_then(|events| events.get(table));
        let listing = state.tables().get(table).map(|one| one.listing);
        if listing == Some(TableListing::Listed) {
            if let Some(event) = event {
                mark_table(state, table, event);
            }
            continue;
        }
        let may_have_rows =
            event.is_some() || before.as_ref().is_none_or(|all| all.contains(table));
        let entry = state.change_table(table);
        entry.listing = TableListing::Listed;
        if may_have_rows && config.exports_existing_rows {
            entry.copy = Some(CopyState::request(!entry.has_events || old.is_none()));
        }
        if listing == Some(TableListing::Gone) {
            mark_table(
                state,
                table,
                "it was dropped, unpublished or excluded for a time",
            );
        }
    }
    let is_gone = |table: &&TableName| !targets.contains(*table);
    let listed = state
        .tables()
        .iter()
        .filter(|(_, one)| one.listing == TableListing::Listed);
    for table in Vec::from_iter(listed.map(|(table, _)| table).filter(is_gone).cloned()) {
        // An inventory can be ahead of the table's last changes, which still need `copied_lsn`.
        let entry = state.change_table(&table);
        (entry.listing, entry.copy, entry.mark) = (TableListing::Gone, None, None);
        if !entry.has_events {
            state.remove_table(&table);
        }
    }
    drop((targets, before));
    state.set_inventory(new);
    settle_renames(state);
}

/// Notes that the table with this OID committed changes at `lsn` under `name`. Returns false if
/// that is its name in the inventory.
pub(crate) fn note_alias(
    state: &mut ExportState,
    (oid, name): (u32, &TableName),
    lsn: Lsn,
) -> bool {
    let members = state.inventory().map_or(&[][..], |one| &one.members);
    let member = members.binary_search_by_key(&oid, |one| one.oid).ok();
    let listed = member.map(|index| members[index].target());
    let Some(listed) = listed.filter(|listed| *listed != name).cloned() else {
        return false;
    };
    let entry = state.tables().get(&listed);
    if entry.is_some_and(|one| one.copied_lsn <= lsn && one.renamed_lsn != Some(lsn)) {
        state.change_table(&listed).renamed_lsn = Some(lsn);
    }
    true
}

/// Marks the tables that are listed under their own name after they had changes under another.
/// Returns whether one still needs a later inventory.
pub(crate) fn settle_renames(state: &mut ExportState) -> bool {
    let taken_lsn = Lsn(state.inventory().map_or(0, |one| one.taken.1));
    let tables = state.tables().iter();
    let renamed = tables.filter_map(|(table, one)| Some((table.clone(), one.renamed_lsn?)));
    let (settled, open): (Vec<_>, Vec<_>) = renamed.partition(|(_, lsn)| *lsn < taken_lsn);
    for (table, _) in settled {
        let entry = state.change_table(&table);
        entry.renamed_lsn = None;
        if entry.listing == TableListing::Listed {
            mark_table(
                state,
                &table,
                "some changes were published under another name",
            );
        }
    }
    !open.is_empty()
}

/// Records the key of a table's events. Events under an earlier key are never deleted.
pub(crate) fn compare_key(state: &mut ExportState, table: &TableName, key: Vec<String>) {
    if state
        .tables()
        .get(table)
        .is_some_and(|one| one.key.as_ref() == Some(&key))
    {
        return;
    }
    let entry = state.change_table(table);
    let now = key.join(", ");
    if let Some(before) = entry.key.replace(key).filter(|_| !entry.awaits_all_rows()) {
        let reason = format!("its key changed from ({}) to ({now})", before.join(", "));
        mark_table(state, table, &reason);
    }
}

/// For each affected table, one change that was not replicated as rows.
fn describe_differences(old: &Inventory, new: &Inventory) -> BTreeMap<TableName, String> {
    let mut found = differences(old, new);
    found.extend(ColumnHistory::default().differences(old, new));
    let mut events = BTreeMap::new();
    for difference in found {
        let (member, event) = (difference.member, difference.event);
        let text = match member.root {
            Some(_) => format!("partition {} {event}", member.table),
            None => format!("it {event}"),
        };
        events.entry(member.target().clone()).or_insert(text);
    }
    for now in new
        .members
        .iter()
        .filter(|now| has_computed_column(old, now))
    {
        let text = "it got a column whose values were computed for its existing rows";
        events
            .entry(now.target().clone())
            .or_insert_with(|| text.to_owned());
    }
    events
}

/// Whether the table was rewritten for a new column, as a volatile default or an identity causes.
fn has_computed_column(old: &Inventory, now: &Member) -> bool {
    let Ok(index) = old.members.binary_search_by_key(&now.oid, |was| was.oid) else {
        return false;
    };
    let was = &old.members[index];
    let find = |number| was.columns.iter().find(|one| one.number == number);
    let mut columns = now.columns.iter();
    was.file != now.file
        && !matches!(now.storage, Storage::Emptied | Storage::Refilled)
        && columns.clone().any(|one| find(one.number).is_none())
        && columns.all(|one| find(one.number).is_none_or(|before| before.kind == one.kind))
}

/// Records why a table's topic may not add up to the table. An earlier reason stays.
pub(crate) fn mark_table(state: &mut ExportState, table: &TableName, reason: &str) {
    let entry = state.change_table(table);
    if entry.mark.is_none() {
        entry.mark = Some(reason.to_owned());
        tracing::warn!(
            event = "export_incomplete",
            hint = MARK_HINT,
            "the events of table {table} may be incomplete: {reason}"
        );
    }
}

/// Carries out the requests. After a reset, the state has no progress.
pub(crate) fn follow_requests(state: &mut ExportState) {
    for request in state.take_requests() {
        let is_current = |table| {
            let entry = state.tables().get(table);
            entry.is_some_and(|entry| entry.listing != TableListing::Gone)
        };
        match &request {
            ExportRequest::Again { table } if is_current(table) => {
                let entry = state.change_table(table);
                let is_first = entry.copy.as_ref().is_some_and(|copy| copy.is_first);
                let is_first = is_first && entry.copied_lsn.is_invalid();
                (entry.copy, entry.mark) = (Some(CopyState::request(is_first)), None);
            }
            ExportRequest::ClearMark { table } if state.tables().contains_key(table) => {
                state.change_table(table).mark = None;
            }
            ExportRequest::Again { .. } | ExportRequest::ClearMark { .. } => {}
            ExportRequest::Reset => reset_state(state),
        }
    }
}

/// Makes the export start again, and marks the tables that have events.
pub(crate) fn reset_state(state: &mut ExportState) {
    state.progress = None;
    state.forget_inventory();
    for table in Vec::from_iter(state.tables().keys().cloned()) {
        let entry = state.change_table(&table);
        (entry.copy, entry.copied_lsn) = (None, Lsn::INVALID);
        if !entry.has_events {
            state.remove_table(&table);
        } else if entry.listing != TableListing::Gone {
            entry.listing = TableListing::Unlisted;
            mark_table(
                state,
                &table,
                "the export was reset, so changes may be missing",
            );
        }
    }
}

/// Fails if two tables would share a topic, or a table would use one of the stream's own. Kafka
/// also refuses two names that differ only in `.` and `_`.
pub fn check_topic_names<'a>(
    config: &ExportConfig,
    tables: impl IntoIterator<Item = &'a TableName>,
) -> Result<(), Stop> {
    const NAME_BYTES_MAX: usize = 249;
    let main = &config.source.kafka.topic;
    let own = ["", ".control", ".snapshot", ".subscribers"].map(|suffix| format!("{main}{suffix}"));
    let own = own.into_iter().chain([config.state_topic()]);
    let mut owners: BTreeMap<String, Option<&TableName>> =
        own.map(|name| (name.replace('.', "_"), None)).collect();
    for table in tables {
        let topic = topic_name(&config.events, &table.schema, &table.name);
        let problem = match owners.insert(topic.replace('.', "_"), Some(table)) {
            Some(Some(other)) if other != table => format!("collides with that of table {other}"),
            Some(None) => "is one of the stream's own".to_owned(),
            _ if topic.len() > NAME_BYTES_MAX => "has a name of over 249 characters".to_owned(),
            _ => continue,
        };
        let message = format!("cannot export table {table}: its topic \"{topic}\" {problem}");
        return Err(Stop::new(StopKind::TopicMismatch, message).hint(
            "List the table in \"export.exclude_tables\". To export it, rename it afterwards, or \
             give it a second export with another \"export.topic_prefix\".",
        ));
    }
    Ok(())
}

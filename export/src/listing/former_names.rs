//! Keeps a table from leaving its masks or the outbox when it is renamed, or detached as a
//! partition.

use walbraid_schemas::inventory::{Inventory, Member, TableName};
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Column, Stop, StopKind, Table};

use crate::config::ExportConfig;
use crate::state::ExportState;
use crate::unmasked::require_masks;

const RENAME_HINT: &str =
    "Add a pattern for the new name, exclude the table, or remove the old pattern.";

/// The earlier name of a member's rows, if its settings must not be lost.
fn find_guarded_name(
    state: &ExportState,
    config: &ExportConfig,
    member: &Member,
) -> Option<TableName> {
    let (name, mut masks) = (member.target(), config.events.masks.columns.iter());
    // A partition that leaves an outbox gets no further events.
    let is_guarded = config.is_outbox(name) && member.root.is_none()
        || masks.any(|mask| mask.columns.matches_table(&name.schema, &name.name));
    let earlier = || state.tables().get(name)?.former_name.clone();
    is_guarded.then(|| name.clone()).or_else(earlier)
}

/// Records the former names of the tables that `new` publishes under other names than `old`.
pub(super) fn note_former_names(
    state: &mut ExportState,
    config: &ExportConfig,
    old: &Inventory,
    new: &Inventory,
) {
    for member in new
        .members
        .iter()
        .filter(|one| config.includes(one.target()))
    {
        let before = old
            .find_member(member.oid)
            .filter(|one| one.target() != member.target());
        if let Some(name) = before.and_then(|one| find_guarded_name(state, config, one)) {
            state.change_table(member.target()).former_name = Some(name);
        }
    }
}

/// Fails if a setting that matches the table's former name does not match its present one.
pub(crate) fn check_former_name(
    state: &ExportState,
    config: &ExportConfig,
    (table, facts): (&Table, &TableFacts),
) -> Result<(), Stop> {
    let (oid, name) = (facts.oid, TableName::new(&table.schema, &table.name));
    // Changes under a new name can precede the inventory that shows it.
    let member = state.inventory().and_then(|one| one.find_member(oid));
    let listed = member.filter(|one| *one.target() != name);
    let former = listed.and_then(|one| find_guarded_name(state, config, one));
    let Some(former) = former.or_else(|| state.tables().get(&name)?.former_name.clone()) else {
        return Ok(());
    };
    let detail = format!("Its rows were published as table {former} before.");
    let explain_need = |one: &Column| config.is_masked(&former, &one.name).then(|| detail.clone());
    require_masks(config, (table, facts), explain_need, RENAME_HINT)?;
    if config.is_outbox(&former) && !config.is_outbox(&name) {
        let message =
            format!("cannot export table {name}, which \"export.outbox_tables\" no longer matches");
        let stop = Stop::new(StopKind::SubscriberShape, message);
        return Err(stop.detail(detail).hint(RENAME_HINT));
    }
    Ok(())
}

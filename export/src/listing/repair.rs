//! Decides between new rows and a mark, once a table has changed without events.
//!
//! A table that no inventory has listed yet may be a migration's scratch table. Its divergence is
//! stored, and takes effect only if the table is listed.

use walbraid_debezium::FlatDeletes;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;

use super::marks::{add_mark, repair_unasked};
use crate::config::ExportConfig;
use crate::state::{ExportState, TableDivergence, TableListing, TableState};

/// A change of a column that gives no events.
#[derive(Clone, Copy)]
pub(super) enum ColumnChange<'a> {
    /// It was added, and existing rows have NULL.
    Added,
    /// It was added, and existing rows have one constant.
    Defaulted,
    /// It was added, and a rewrite gave each row a value.
    Computed,
    Dropped,
    /// It had this name before.
    Renamed(&'a str),
    /// It may be another column than the one that had its name.
    Replaced,
    /// Its type was changed, which may have changed its values.
    Rewritten,
    /// A label of its enum was renamed, or its composite type has other attributes.
    Relabeled,
    /// Its mask or filter was removed.
    Uncovered,
}

/// Applies what happened to tables up to `lsn` to the state.
pub(super) struct TableRepair<'a> {
    pub(super) state: &'a mut ExportState,
    pub(super) config: &'a ExportConfig,
    pub(super) lsn: Lsn,
}

impl TableRepair<'_> {
    /// The state of a table, unless it has gone or its existing rows are later than `lsn`.
    pub(super) fn find_table(&self, table: &TableName) -> Option<&TableState> {
        let entry = self.state.tables().get(table)?;
        (entry.listing != TableListing::Gone && entry.copied_lsn <= self.lsn).then_some(entry)
    }

    /// Whether readers may have rows of the table. If the export leaves out the existing rows,
    /// readers have those from elsewhere.
    fn has_read_rows(&self, entry: &TableState) -> bool {
        entry.has_events
            || entry.identity.is_some()
            || entry.listing == TableListing::Listed && !self.config.exports_existing_rows
    }

    /// Exports the table again if that repairs it and is allowed, and otherwise marks it.
    pub(super) fn repair_table(&mut self, table: &TableName, divergence: TableDivergence) {
        let Some(entry) = self.find_table(table) else {
            return;
        };
        if entry.listing == TableListing::Unlisted {
            return self.defer_repair(table, divergence);
        }
        if self.config.is_outbox(table) {
            // Only its inserts are events, and exporting its rows would repeat them.
            if divergence.may_add_rows && entry.has_events {
                add_mark(
                    self.state,
                    table,
                    divergence.judge_damage(),
                    &divergence.reason,
                );
            }
        } else if !self.has_read_rows(entry) {
            // The snapshot of a requested copy can precede the change.
            if divergence.may_add_rows || entry.copy.is_some() {
                self.state.change_table(table).request_rows();
            }
        } else if divergence.needs_deletes || !entry.has_key() {
            // Rows without a key cannot replace earlier ones.
            add_mark(
                self.state,
                table,
                divergence.judge_damage(),
                &divergence.reason,
            );
        } else if entry.awaits_all_rows() {
            self.state.change_table(table).request_rows_after(self.lsn);
        } else if self.config.exports_again_on_rewrite
            && (self.config.exports_existing_rows || entry.has_exported_rows())
        {
            let reason = divergence.reason;
            tracing::info!(
                event = "export_again_started",
                "exporting table {table} again: {reason}"
            );
            self.state.change_table(table).request_rows();
        } else {
            add_mark(
                self.state,
                table,
                divergence.judge_damage(),
                &divergence.reason,
            );
        }
    }

    /// Like [`Self::repair_table`], but also deletes the stale keys without a person. That must not
    /// delete keys that a user has kept, or may want to keep.
    pub(super) fn repair_keys(&mut self, table: &TableName, divergence: TableDivergence) {
        let (config, events) = (self.config, &self.config.events);
        let is_repairable = |entry: &TableState| {
            entry.listing == TableListing::Listed
                && entry.has_key()
                && self.has_read_rows(entry)
                && (config.exports_existing_rows || entry.has_exported_rows())
                && !entry.has_kept_keys
                && entry.mark.as_ref().is_none_or(|mark| mark.is_in_repair)
        };
        let writes_deletes = !(events.is_flattened && events.flatten.deletes == FlatDeletes::Drop);
        if config.exports_again_on_rewrite
            && writes_deletes
            && !config.is_outbox(table)
            && self.find_table(table).is_some_and(is_repairable)
        {
            repair_unasked(self.state, table, &divergence.reason, self.lsn);
        } else {
            self.repair_table(table, divergence);
        }
    }

    /// Stores a divergence that matters only if a later inventory lists the table.
    pub(super) fn defer_repair(&mut self, table: &TableName, divergence: TableDivergence) {
        let is_news = |entry: &TableState| match &entry.deferred {
            Some((_, earlier)) => divergence.needs_deletes && !earlier.needs_deletes,
            None => self.has_read_rows(entry) || entry.copy.is_some(),
        };
        if self.find_table(table).is_some_and(is_news) {
            self.state.change_table(table).deferred = Some((self.lsn, divergence));
        }
    }

    /// Marks a table that got a new key constraint, if rows may have shared a key without it.
    pub(super) fn follow_new_key(&mut self, table: &TableName) {
        if self
            .find_table(table)
            .is_some_and(|one| one.has_assumed_key)
        {
            let reason = "rows may have shared a key before its constraint was added";
            self.repair_table(table, TableDivergence::of_stale_rows(reason));
        }
    }

    /// Follows a table or partition that may have gained and lost rows while it was unlogged.
    pub(super) fn follow_unlogged(&mut self, table: &TableName, reason: &str) {
        self.follow_gap(table, reason, Self::repair_table);
    }

    /// Follows changes of any kind that gave no events.
    pub(super) fn follow_gap(
        &mut self,
        table: &TableName,
        reason: &str,
        repair: fn(&mut Self, &TableName, TableDivergence),
    ) {
        // A new table can have a record that holds only the origins of its columns.
        let is_known = |entry: &TableState| {
            entry.origins.is_none()
                || entry.listing != TableListing::Unlisted
                || self.has_read_rows(entry)
        };
        if self.state.tables().get(table).is_some_and(is_known) {
            let mut divergence = TableDivergence::of_stale_rows(reason);
            divergence.may_add_rows = true;
            repair(self, table, divergence);
        } else if self.config.includes(table) {
            let divergence = TableDivergence::of_new_rows(reason.to_owned());
            self.state.change_table(table).deferred = Some((self.lsn, divergence));
        }
    }

    /// Repairs the table if the change makes the column differ from its events.
    pub(super) fn follow_column(
        &mut self,
        table: &TableName,
        name: &str,
        change: ColumnChange<'_>,
    ) {
        let entry = self.find_table(table);
        let Some(entry) = entry.filter(|one| self.has_read_rows(one) || one.copy.is_some()) else {
            return;
        };
        let former_name = match change {
            ColumnChange::Renamed(former_name) => former_name,
            _ => name,
        };
        let mut key = entry
            .find_key()
            .into_iter()
            .flatten()
            .chain(&entry.renamed_key);
        let is_key = key.any(|column| column == name || column == former_name);
        if !is_key && !self.exports_column(table, name) && !self.exports_column(table, former_name)
        {
            return;
        }
        let reason = match change {
            ColumnChange::Dropped => {
                let entry = self.state.change_table(table);
                entry.dropped_columns.insert(name.to_owned());
                return;
            }
            ColumnChange::Added | ColumnChange::Defaulted
                if entry.dropped_columns.contains(name) =>
            {
                format!("its column \"{name}\" was dropped and added again")
            }
            ColumnChange::Added => return,
            ColumnChange::Defaulted => {
                format!("its existing rows got the default of the new column \"{name}\"")
            }
            ColumnChange::Computed => {
                "it got a column whose values were computed for its existing rows".to_owned()
            }
            ColumnChange::Renamed(_) => {
                format!("its column \"{former_name}\" was renamed to \"{name}\"")
            }
            ColumnChange::Replaced => {
                format!("its column \"{name}\" may have been replaced or renamed")
            }
            ColumnChange::Rewritten => {
                format!("a migration may have changed the values of its column \"{name}\"")
            }
            ColumnChange::Uncovered => {
                format!("its column \"{name}\" is no longer masked or excluded")
            }
            ColumnChange::Relabeled => {
                format!("the enum or composite type of its column \"{name}\" was changed")
            }
        };
        let mut divergence = TableDivergence::of_values(reason);
        if is_key && former_name != name {
            // A key keeps its bytes when its column is renamed.
            let entry = self.state.change_table(table);
            entry.renamed_key.insert(name.to_owned());
        } else {
            // A person must decide whether an excluded column is exported under its new name.
            divergence.needs_deletes = is_key || !self.exports_column(table, former_name);
        }
        self.repair_table(table, divergence);
    }

    fn exports_column(&self, table: &TableName, column: &str) -> bool {
        (self.config.events).includes_column(&table.schema, &table.name, column)
    }
}

//! Counts the placeholders that stand for unchanged TOAST values.

use std::collections::HashSet;

use walbraid_schemas::Table;
use walbraid_schemas::inventory::TableName;

use crate::config::ExportConfig;

/// The placeholders in the events that were sent.
#[derive(Default)]
pub(crate) struct PlaceholderTally {
    pub(crate) uncommitted: u64,
    /// The tables that the log has named.
    reported: HashSet<TableName>,
}

impl PlaceholderTally {
    /// Adds those of one change. An export with whole rows expects none, and so warns.
    pub(super) fn add(&mut self, config: &ExportConfig, table: &Table, placeholders: u64) {
        self.uncommitted += placeholders;
        if placeholders == 0 || config.wants_whole_rows != Some(true) {
            return;
        }
        let name = TableName::new(&table.schema, &table.name);
        if self.reported.insert(name.clone()) {
            tracing::warn!(
                event = "export_placeholder_written",
                hint = "Run `walbraid check` for the remedy, and then `walbraid export --again` \
                        for the table.",
                "an event of table {name} has a placeholder for a large value, because the table \
                 lacked REPLICA IDENTITY FULL"
            );
        }
    }
}

//! Logs, once for each table, that its changes are not applied.

use std::collections::HashSet;

use walbraid_reader::config::Options;
use walbraid_schemas::{Table, quote};

/// Maintenance tools keep creating new names. Beyond this many, tables are logged again.
const NAMES_MAX: usize = 10_000;

/// The tables that have been logged.
#[derive(Default)]
pub(crate) struct SkippedTableLog(HashSet<String>);

impl SkippedTableLog {
    pub(crate) fn report(&mut self, table: &Table, options: &Options) {
        if self.0.len() >= NAMES_MAX {
            self.0.clear();
        }
        let name = quote::readable(&table.schema, &table.name);
        if !self.0.insert(name.clone()) {
            return;
        }
        match options.excludes(&table.schema, &table.name) {
            true => tracing::info!(
                event = "table_skipped",
                "skipping table {name}: it matches consumer.exclude_tables"
            ),
            false => tracing::warn!(
                event = "table_skipped",
                "skipping table {name}: it is named like the work table of a maintenance tool and \
                 does not exist on the subscriber; list it in consumer.exclude_tables to silence \
                 this warning"
            ),
        }
    }
}

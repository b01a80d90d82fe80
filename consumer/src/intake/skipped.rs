//! Logs, once for each table, that its changes are not applied.

use walbraid_reader::config::Options;
use walbraid_schemas::sql::extensions::is_scheduler_name;
use walbraid_schemas::recent::RecentMap;
use walbraid_schemas::Table;
use walbraid_schemas::sql::quote;

/// The tables that have been logged. Maintenance tools keep creating new names.
#[derive(Default)]
pub(crate) struct SkippedTableLog(RecentMap<String, ()>);

impl SkippedTableLog {
    pub(crate) fn report(&mut self, table: &Table, options: &Options) {
        self.0.trim();
        let name = quote::readable(&table.schema, &table.name);
        if self.0.insert(name.clone(), ()).is_some() {
            return;
        }
        match options.excludes(&table.schema, &table.name) {
            true => tracing::info!(
                event = "table_skipped",
                "skipping table {name}: it matches consumer.exclude_tables"
            ),
            false if is_scheduler_name(&table.schema, &table.name) => tracing::info!(
                event = "table_skipped",
                "skipping table {name}: pg_cron's jobs move at the cutover"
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

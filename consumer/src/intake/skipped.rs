//! Logs, once for each table, that its changes are not applied.

use lru::LruCache;
use walbraid_schemas::Table;
use walbraid_schemas::process::CACHED_TABLES_MAX;
use walbraid_schemas::sql::extensions::is_scheduler_name;
use walbraid_schemas::sql::quote;
use walbraid_subscriber::config::ReplicationSettings;

/// The tables that have been logged. Maintenance tools keep creating new names.
pub(crate) struct SkippedTableLog(LruCache<String, ()>);

impl Default for SkippedTableLog {
    fn default() -> Self {
        Self(LruCache::sparse(CACHED_TABLES_MAX))
    }
}

impl SkippedTableLog {
    pub(crate) fn report(&mut self, table: &Table, replication: &ReplicationSettings) {
        let name = quote::readable(&table.schema, &table.name);
        if self.0.put(name.clone(), ()).is_some() {
            return;
        }
        match replication.excludes(&table.schema, &table.name) {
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

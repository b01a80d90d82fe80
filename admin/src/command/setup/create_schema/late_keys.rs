//! Chooses the new tables that get their primary key after the load, which saves a third of it.

use std::collections::BTreeSet;

use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::OnPublisher;

use crate::config::Config;
use crate::schema::schema_diff::SchemaComparer;

/// For a small table, a separate statement costs more than it saves. A view that groups by a key
/// needs that key at once.
const LARGE_TABLES: &str = "
SELECT n.nspname::text, c.relname::text
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
JOIN pg_constraint k ON k.conrelid = c.oid AND k.contype = 'p'
WHERE c.relkind = 'r' AND NOT c.relispartition AND c.relreplident <> 'i'
  AND (c.relpages >= 1000 OR pg_stat_get_live_tuples(c.oid) >= 100000)
  AND NOT EXISTS (SELECT FROM pg_depend
                  WHERE (refclassid, refobjid) = (k.tableoid, k.oid) AND deptype = 'n')";

/// None of the `missing` tables is chosen if the subscriber publishes or may track deletes, because
/// both need the key during the load.
pub(super) async fn choose_tables(
    config: &Config,
    servers: &SchemaComparer,
    missing: &[TableName],
) -> Result<BTreeSet<TableName>, Stop> {
    let publication = servers
        .subscriber
        .fetch_optional("SELECT FROM pg_publication LIMIT 1", &[])
        .await?;
    if publication.is_some() || config.consumer.replication.may_be_two_way() {
        return Ok(BTreeSet::new());
    }
    let rows = servers.publisher.fetch_all(LARGE_TABLES, &[]).await?;
    let large = rows
        .iter()
        .map(|row| TableName::new(row.get::<_, &str>(0), row.get::<_, &str>(1)))
        .map(|table| OnPublisher::new(table).rename(config.schema_map()));
    let missing = BTreeSet::from_iter(missing);
    Ok(large.filter(|table| missing.contains(table)).collect())
}

//! Names the tables whose REPLICA IDENTITY FULL sends large values that this stream does not need.

use std::collections::HashMap;

use walbraid_schemas::Stop;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::config::Rules;

use super::export::HAS_TOASTED_VALUES;
use super::unchecked;
use crate::config::Config;
use crate::servers::publisher::identity_changes::select_published;
use crate::servers::publisher::whole_rows::WholeRowRule;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::{count, list};

const SUBJECT: &str = "publisher: old rows";

/// The sorted columns of table `t`'s primary key, if that can be its replica identity.
const KEY_COLUMNS: &str = "(
    SELECT array_agg(attname::text ORDER BY attname::text COLLATE \"C\")
    FROM pg_index JOIN pg_attribute ON attrelid = indrelid
        AND attnum = ANY (indkey[0:indnkeyatts - 1])
    WHERE indrelid = t.oid AND indisprimary AND indimmediate AND indisvalid
    HAVING bool_and(attgenerated = ''))";

/// A table with FULL, a primary key and TOASTed values.
struct CostlyTable {
    name: TableName,
    sql_name: String,
    key_columns: Vec<String>,
}

/// Routing by a column and conflict resolution can use any old value.
pub(super) async fn check_old_rows(
    config: &Config,
    publisher: &Session,
    subscriber: &Session,
) -> Option<Finding> {
    let routing = &config.producer.routing;
    let routes_by_column = !routing.key.is_empty() || !routing.table_keys.is_empty();
    let conflicts = &config.consumer.replication.conflicts;
    if routes_by_column || conflicts.any(|rules| *rules != Rules::default()) {
        return None;
    }
    let found = async {
        let costly = list_costly(config, publisher).await?;
        keep_those_with_same_key(config, subscriber, costly).await
    };
    match found.await {
        Ok(tables) if tables.is_empty() => None,
        Ok(tables) => Some(describe_tables(&tables)),
        Err(cause) => Some(unchecked(SUBJECT, &cause)),
    }
}

/// Leaves out the tables whose old rows an export, a row filter or a partition's root may need.
async fn list_costly(config: &Config, publisher: &Session) -> Result<Vec<CostlyTable>, Stop> {
    let select = format!(
        "WITH published (id, root, publication) AS ({})
SELECT t.oid, nspname::text, relname::text, format('%I.%I', nspname, relname) AS sql_name,
    key_columns
FROM pg_class t JOIN pg_namespace n ON n.oid = relnamespace,
    LATERAL {KEY_COLUMNS} k (key_columns)
WHERE relreplident = 'f' AND t.oid IN (SELECT id FROM published WHERE root IS NULL)
    AND {HAS_TOASTED_VALUES}
    AND (obj_description(reltype, 'pg_type') ~ '(?n)^walbraid set .* for exports ') IS NOT TRUE
    AND NOT EXISTS (SELECT FROM pg_publication_rel r WHERE to_jsonb(r) ->> 'prqual' IS NOT NULL
        AND (prrelid = t.oid OR prrelid IN (SELECT pg_partition_ancestors(t.oid))))
ORDER BY 1, 2",
        select_published(&config.producer.publisher.publications)
    );
    let rows = publisher.fetch_listing(&select, &[]).await?;
    let mut tables = Vec::new();
    if rows.is_empty() {
        return Ok(tables);
    }
    let kept = WholeRowRule::list_kept(publisher).await?;
    for row in rows {
        let name = TableName::new(row.get::<_, &str>("nspname"), row.get::<_, &str>("relname"));
        let is_exported = config.export.iter().any(|export| export.includes(&name));
        if !is_exported && !kept.contains(&row.get("oid")) {
            tables.push(CostlyTable {
                name,
                sql_name: row.get("sql_name"),
                key_columns: row.get("key_columns"),
            });
        }
    }
    Ok(tables)
}

/// A subscriber with another key, or with none, finds its rows by the other old values.
async fn keep_those_with_same_key(
    config: &Config,
    subscriber: &Session,
    mut tables: Vec<CostlyTable>,
) -> Result<Vec<CostlyTable>, Stop> {
    let map = config.schema_map();
    let schemas = Vec::from_iter(tables.iter().map(|one| map.rename_schema(&one.name.schema)));
    let names = Vec::from_iter(tables.iter().map(|table| table.name.name.as_str()));
    let select = format!(
        "SELECT sql_name, key_columns
FROM unnest($1::name[], $2::name[], $3::text[]) asked (space, name, sql_name)
JOIN pg_namespace n ON nspname = space JOIN pg_class t ON (relnamespace, relname) = (n.oid, name),
    LATERAL {KEY_COLUMNS} k (key_columns)"
    );
    let sql_names = Vec::from_iter(tables.iter().map(|table| table.sql_name.as_str()));
    let mut keys: HashMap<String, Vec<String>> = HashMap::new();
    for row in subscriber
        .fetch_all(&select, &[&schemas, &names, &sql_names])
        .await?
    {
        keys.insert(row.get("sql_name"), row.get("key_columns"));
    }
    tables.retain(|table| keys.get(&table.sql_name) == Some(&table.key_columns));
    Ok(tables)
}

fn describe_tables(tables: &[CostlyTable]) -> Finding {
    let names = Vec::from_iter(tables.iter().map(|table| &table.sql_name));
    let message = format!(
        "REPLICA IDENTITY FULL is costly and needless for {}: {}",
        count(tables.len()),
        list(&names)
    );
    let hint = "Unless another reader of the publisher needs their old rows, give them the \
                default identity there.";
    let mut finding = Finding::warning(SUBJECT, message, hint).detail(
        "Each UPDATE and DELETE sends the old row with all its large values, although the \
         subscriber finds the row by its primary key.",
    );
    for name in names {
        finding = finding.sql(format!("ALTER TABLE {name} REPLICA IDENTITY DEFAULT"));
    }
    finding
}

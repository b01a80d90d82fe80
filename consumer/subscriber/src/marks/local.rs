//! The subscriber's tables by OID, to recognize DDL that was run on both servers.

use std::collections::HashMap;
use std::iter::successors;

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Row};
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::{COLUMN_KIND, TableName};
use walbraid_schemas::sql::extensions::SCHEDULER_RELATIONS;

use crate::store::marks::Mark;

/// pg_cron's relations follow. They get no changes, and therefore no marks.
const TABLES: &str = "
SELECT c.oid, n.nspname, c.relname, i.inhparent
FROM pg_catalog.pg_class c
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_inherits i ON i.inhrelid = c.oid AND c.relispartition
WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid NOT IN ";

/// A further condition for `TABLES`: the tables with these names or OIDs, and their ancestors.
const WANTED: &str = "
AND c.oid = ANY (ARRAY(
    WITH RECURSIVE wanted (id) AS (
        SELECT (SELECT t.oid FROM pg_catalog.pg_class t
                WHERE t.relname = named.relation::name AND t.relnamespace = (
                    SELECT s.oid FROM pg_catalog.pg_namespace s
                    WHERE s.nspname = named.namespace::name))
        FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($2)) named (namespace, relation)
        UNION SELECT pg_catalog.unnest($3)
        UNION SELECT (SELECT inhparent FROM pg_catalog.pg_inherits WHERE inhrelid = id LIMIT 1)
        FROM wanted)
    SELECT id FROM wanted))";

/// A value that changes whenever the server may have lost commits. A promoted standby has another
/// start time, and crash recovery resets the statistics.
pub(super) async fn identify_server_run(client: &Client) -> Result<String, Failure> {
    let select = "SELECT pg_catalog.concat(pg_catalog.pg_postmaster_start_time(), ' ', stats_reset)
                  FROM pg_catalog.pg_stat_bgwriter";
    Ok(client.query_typed_one(select, &[]).await?.try_get(0)?)
}

/// Names and partition trees of the subscriber's tables.
#[derive(Default)]
pub(super) struct LocalTables {
    oids: HashMap<TableName, u32>,
    parents: HashMap<u32, u32>,
}

impl LocalTables {
    pub(super) async fn read(client: &Client) -> Result<Self, Failure> {
        let select = format!("{TABLES}{SCHEDULER_RELATIONS}");
        Self::from_rows(client.query_typed(&select, &[]).await?)
    }

    /// Reads only enough to answer for these names and relations.
    pub(super) async fn read_some(
        client: &Client,
        names: &[&TableName],
        relations: &[u32],
    ) -> Result<Self, Failure> {
        let schemas = Vec::from_iter(names.iter().map(|one| one.schema.as_str()));
        let tables = Vec::from_iter(names.iter().map(|one| one.name.as_str()));
        // The subscriber's encoding may lack a character of a table that it does not have.
        let is_plain = |name: &&str| name.is_ascii() && !name.contains('\0');
        if !schemas.iter().chain(&tables).all(is_plain) {
            return Self::read(client).await;
        }
        let rows = client
            .query_typed(
                &format!("{TABLES}{SCHEDULER_RELATIONS}{WANTED}"),
                &[
                    (&schemas, Type::TEXT_ARRAY),
                    (&tables, Type::TEXT_ARRAY),
                    (&relations, Type::OID_ARRAY),
                ],
            )
            .await?;
        Self::from_rows(rows)
    }

    fn from_rows(rows: Vec<Row>) -> Result<Self, Failure> {
        let mut tables = Self::default();
        for row in rows {
            let (oid, schema, name): (u32, &str, &str) =
                (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
            tables.oids.insert(TableName::new(schema, name), oid);
            if let Some(parent) = row.try_get(3)? {
                tables.parents.insert(oid, parent);
            }
        }
        Ok(tables)
    }

    pub(super) fn oid(&self, table: &TableName) -> Option<u32> {
        self.oids.get(table).copied()
    }

    /// Whether `relation` is `table` or one of its partitions.
    pub(super) fn belongs(&self, relation: u32, table: &TableName) -> bool {
        let table = self.oid(table);
        successors(Some(&relation), |oid| self.parents.get(*oid)).any(|oid| Some(*oid) == table)
    }

    /// Whether the subscriber has repeated the DDL that caused `mark`.
    pub(super) fn resolves(&self, mark: &Mark) -> bool {
        mark.until
            .is_some_and(|until| self.belongs(until.relation, &mark.table) == until.belongs)
    }
}

/// The kind of each column of these relations, by relation and name.
pub(super) async fn read_column_kinds(
    client: &Client,
    relations: &[u32],
) -> Result<HashMap<(u32, String), String>, Failure> {
    let select = format!(
        "SELECT a.attrelid, a.attname, {COLUMN_KIND}
         FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
         WHERE a.attrelid = ANY ($1) AND a.attnum > 0"
    );
    let mut kinds = HashMap::new();
    for row in client.query(&select, &[&relations]).await? {
        kinds.insert((row.try_get(0)?, row.try_get(1)?), row.try_get(2)?);
    }
    Ok(kinds)
}

//! Finds the tables that may hold rows which the stream did not write.
//!
//! A copy deletes such rows only if a user asked for it. Two things suggest them: the table has
//! other writers, or it had rows before the stream first wrote to it.

use std::collections::HashSet;

use tokio_postgres::types::{ToSql, Type};
use walbraid_apply::resolution::Rules;
use walbraid_reader::config::Options;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::quote;
use walbraid_subscriber::database::encoding::escaped;
use walbraid_subscriber::out_of_sync;
use walbraid_wire::Sql;

use super::progress::table_name;

/// Whether any conflict setting applies to the table.
pub(crate) fn has_conflict_rules(options: &Options, schema: &str, table: &str) -> bool {
    options.conflicts.rules_for(schema, table) != Rules::default()
}

/// The tables that other streams and native subscriptions write to.
pub(crate) struct OtherWriters {
    tables: HashSet<TableName>,
    /// Another stream has not reported its tables yet.
    is_incomplete: bool,
}

impl OtherWriters {
    pub(crate) async fn read(sql: &Sql, stream: &str) -> Result<Self, Failure> {
        let others = "SELECT stream FROM walbraid.streams WHERE stream <> $1 AND state = 'ready'";
        let (mut schemas, mut names, mut is_incomplete) = (Vec::new(), Vec::new(), false);
        for row in sql.query(others, &[&stream]).await? {
            let published = out_of_sync::published_tables(sql, row.try_get(0)?).await?;
            is_incomplete |= published.is_none();
            for table in published.unwrap_or_default() {
                schemas.push(escaped(sql.server_encoding(), &table.schema).into_owned());
                names.push(escaped(sql.server_encoding(), &table.name).into_owned());
            }
        }
        let seeds = "SELECT oid FROM unnest($1::text[], $2::text[]) u (s, n)
                     JOIN tables ON (nspname, relname) = (s::name, n::name)
                     UNION SELECT srrelid FROM pg_subscription_rel";
        let tables = overlapping(sql, seeds, &[&schemas, &names]).await?;
        Ok(Self {
            tables,
            is_incomplete,
        })
    }

    /// Why the table may have other writers.
    pub(crate) fn of(&self, table: &TableName, options: &Options) -> Option<&'static str> {
        if options.may_be_two_way() {
            Some("it is replicated both ways")
        } else if has_conflict_rules(options, &table.schema, &table.name) {
            Some("conflict settings apply to it")
        } else if self.is_incomplete || self.tables.contains(table) {
            Some("another stream or subscription may write to it")
        } else {
            None
        }
    }
}

/// The tables that the stream has copied, or found empty before it wrote to them.
pub async fn filled_by(sql: &Sql, stream: &str) -> Result<HashSet<TableName>, Failure> {
    let seeds = "SELECT relation FROM walbraid.found_empty_writer WHERE stream = $1
                 UNION SELECT relation FROM walbraid.table_sync_writer WHERE stream = $1
                 UNION SELECT oid FROM walbraid.table_sync_writer
                 JOIN tables ON (nspname, relname) = (table_schema::name, table_name::name)
                 WHERE stream = $1";
    overlapping(sql, seeds, &[&stream]).await
}

/// The tables whose OIDs `seeds` selects, with their partitions and ancestors. Takes no locks.
async fn overlapping(
    sql: &Sql,
    seeds: &str,
    parameters: &[&(dyn ToSql + Sync)],
) -> Result<HashSet<TableName>, Failure> {
    let select = format!(
        "WITH tables AS NOT MATERIALIZED (
             SELECT c.oid, nspname, relname, relispartition
             FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
             WHERE relkind IN ('r', 'p')),
         seeds AS ({seeds}),
         pairs AS (SELECT oid AS part, pg_partition_ancestors(oid)::oid AS whole
                   FROM tables WHERE relispartition)
         SELECT nspname, relname FROM tables
         WHERE oid IN (TABLE seeds)
            OR oid IN (SELECT part FROM pairs WHERE whole IN (TABLE seeds))
            OR oid IN (SELECT whole FROM pairs WHERE part IN (TABLE seeds))"
    );
    let rows = sql.query(&select, parameters).await?;
    rows.iter().map(|row| table_name(sql, row)).collect()
}

/// The result of checking a subscriber table for rows.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TableContent {
    /// The table does not exist.
    Missing,
    Empty {
        relation: u32,
    },
    /// It has rows, or the role may not look.
    Rows,
    Locked,
}

/// Looks for a row in the table. The session must not be in a transaction.
pub(crate) async fn content(sql: &Sql, table: &TableName) -> Result<TableContent, Failure> {
    let probe = async {
        let name = quote::qualified(&table.schema, &table.name);
        let find = "SELECT oid, CASE relkind WHEN 'p' THEN '' ELSE 'ONLY' END,
                           row_security_active(oid) OR NOT has_any_column_privilege(oid, 'SELECT')
                    FROM pg_class WHERE oid = to_regclass($1) AND relkind IN ('r', 'p')";
        let Some(found) = sql.query_typed(find, &[(&name, Type::TEXT)]).await?.pop() else {
            return Ok::<_, Failure>(TableContent::Missing);
        };
        let (only, is_hidden): (&str, bool) = (found.try_get(1)?, found.try_get(2)?);
        let select = format!("SELECT FROM {only} {name} LIMIT 1");
        if is_hidden || !sql.query_typed(&select, &[]).await?.is_empty() {
            return Ok(TableContent::Rows);
        }
        Ok(TableContent::Empty {
            relation: found.try_get(0)?,
        })
    };
    match probe.await {
        Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => Ok(TableContent::Locked),
        Err(Failure::Definite(_)) => Ok(TableContent::Rows),
        other => other,
    }
}

/// Records that a table is empty, if it is. A lane calls this before it writes to a new table,
/// because the table's changes can arrive before its mark does.
pub(super) async fn note_if_empty(
    sql: &Sql,
    stream: &str,
    table: &TableName,
) -> Result<(), Failure> {
    if let TableContent::Empty { relation } = content(sql, table).await? {
        let insert = "INSERT INTO walbraid.found_empty_writer VALUES ($1, $2)
                      ON CONFLICT DO NOTHING";
        sql.query_typed(insert, &[(&stream, Type::TEXT), (&relation, Type::OID)])
            .await?;
    }
    Ok(())
}

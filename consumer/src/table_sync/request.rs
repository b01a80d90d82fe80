//! Requests copies, and decides which out-of-sync marks call for one.

use std::collections::BTreeSet;

use walbraid_reader::config::Options;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::encoding::{escaped, legible};
use walbraid_subscriber::out_of_sync::{self, Mark};
use walbraid_wire::Sql;

use super::writers::OtherWriter;

/// Why a table is copied.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Reason {
    /// The first copy. It is loaded directly into the table, which must be empty.
    Initial,
    /// A user's request. The rows are staged and then replaced in one transaction.
    Resync,
    /// Like [`Reason::Resync`], requested by the consumer for a marked table.
    OutOfSync,
}

impl Reason {
    /// The stable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Initial => "initial",
            Self::Resync => "resync",
            Self::OutOfSync => "out_of_sync",
        }
    }

    pub(crate) fn named(name: &str) -> Self {
        match name {
            "initial" => Self::Initial,
            "out_of_sync" => Self::OutOfSync,
            _ => Self::Resync,
        }
    }
}

/// The copy will repair the marks that exist now, because its snapshot is taken later. No lane
/// runs while a stream is being created, so its tables count as parked at once.
const REQUEST: &str = "
WITH requested AS (
    INSERT INTO walbraid.table_sync_writer AS t
        (stream, table_schema, table_name, reason, parked, relation)
    SELECT DISTINCT $1::text, s, n, $4::text,
        EXISTS (SELECT FROM walbraid.streams WHERE stream = $1 AND state = 'creating'),
        (SELECT c.oid FROM pg_class c JOIN pg_namespace ns ON ns.oid = c.relnamespace
         WHERE ns.nspname = s::name AND c.relname = n::name)
    FROM unnest($2::text[], $3::text[]) AS u (s, n)
    ON CONFLICT (stream, table_schema, table_name) DO UPDATE
    SET reason = excluded.reason, state = 'pending', request = excluded.request, copy = NULL,
        snapshot_lsn = NULL, rows = 0, bytes = 0, rows_total = NULL, requested_at = now(),
        started_at = NULL, finished_at = NULL, error = NULL, failures = 0,
        relation = excluded.relation
    WHERE excluded.reason = 'resync' OR excluded.reason = 'out_of_sync' AND t.state = 'ready'
    RETURNING stream, table_schema, table_name)
UPDATE walbraid.out_of_sync_writer SET repairing = true
WHERE (stream, table_schema, table_name) IN (TABLE requested)";

/// Requests a copy of each table. A resync supersedes a running copy. A first copy is requested
/// only once.
pub async fn request(
    sql: &Sql,
    stream: &str,
    tables: &[TableName],
    reason: Reason,
) -> Result<(), Failure> {
    let stored = |name: &str| escaped(sql.server_encoding(), name).into_owned();
    let schemas: Vec<String> = tables.iter().map(|table| stored(&table.schema)).collect();
    let names: Vec<String> = tables.iter().map(|table| stored(&table.name)).collect();
    sql.execute(REQUEST, &[&stream, &schemas, &names, &reason.name()])
        .await?;
    Ok(())
}

/// Marks a table whose copy would destroy the data of `writer`. Its other marks stay, and call for
/// no further copy.
pub async fn mark_withheld(
    sql: &Sql,
    stream: &str,
    table: &TableName,
    writer: &OtherWriter,
) -> Result<(), Failure> {
    let mark = Mark::new(table.clone(), "withheld", "it needs a new copy");
    out_of_sync::insert(sql, stream, &mark).await?;
    let keep = "UPDATE walbraid.out_of_sync_writer
                SET withheld = $4, repairing = false, seen_lsn = NULL
                WHERE (stream, table_schema, table_name) = ($1, $2, $3)";
    let encoding = sql.server_encoding();
    let [schema, name] = [&table.schema, &table.name].map(|one| escaped(encoding, one));
    let why = legible(encoding, writer.to_string());
    sql.execute(keep, &[&stream, &schema, &name, &why]).await?;
    Ok(())
}

/// Deletes the stream's table states, parked changes and chunks. The lanes must be fenced.
pub async fn reset(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let delete = "DELETE FROM walbraid.table_sync_writer WHERE stream = $1";
    sql.execute(delete, &[&stream]).await?;
    Ok(())
}

/// Whether a consumer with these options copies the marked table without being asked.
pub fn is_copied_automatically(mark: &Mark, options: &Options) -> bool {
    let is_repairable = match mark.cause.as_str() {
        "added" | "replaced" | "moved" | "interrupted" | "redefined" | "truncated" => true,
        // A table that lost a partition is still published.
        "removed" => !mark.subject.is_empty(),
        _ => false,
    };
    is_repairable
        && options.snapshot.initial
        && mark.withheld.is_none()
        && !options.may_be_two_way()
        && !options.excludes(&mark.table.schema, &mark.table.name)
}

/// The marked tables that a consumer with these options is copying or is going to copy.
pub async fn due(sql: &Sql, stream: &str, options: &Options) -> Result<Vec<TableName>, Failure> {
    let tables: BTreeSet<TableName> = out_of_sync::read(sql, stream)
        .await?
        .into_iter()
        .filter(|mark| is_copied_automatically(mark, options))
        .map(|mark| mark.table)
        .collect();
    Ok(tables.into_iter().collect())
}

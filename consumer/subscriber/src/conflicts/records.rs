//! Reads, writes and prunes `walbraid.conflicts`.

use crate::config::{ConflictType, Conflicts};
use serde_json::Value;
use tokio_postgres::Client;
use walbraid_reader::error::Failure;

/// Records deleted by one statement.
const PRUNE_ROWS: i64 = 50_000;

const MATCHES: &str = "stream = $1 AND coalesce(conflict_type = $2, true) \
    AND coalesce($3 IN (table_name, table_schema || '.' || table_name), true)";

/// Selects conflict records. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Only conflicts of this type.
    pub conflict: Option<ConflictType>,
    /// Only conflicts on this table, with or without its schema.
    pub table: Option<String>,
}

/// The newest `limit` records, oldest first, as objects with the table's columns.
pub async fn read(
    client: &Client,
    stream: &str,
    filter: &Filter,
    limit: u32,
) -> Result<Vec<Value>, Failure> {
    let query = format!(
        "SELECT to_json(c)::text FROM {} c WHERE {MATCHES} ORDER BY id DESC LIMIT {limit}",
        readable(client).await?
    );
    let conflict = filter.conflict.map(ConflictType::name);
    let rows = client
        .query(&query, &[&stream, &conflict, &filter.table])
        .await?;
    let records = rows.iter().rev();
    records
        .map(|row| Ok(serde_json::from_str(row.try_get(0)?).unwrap_or_default()))
        .collect()
}

/// The number of records of each type.
pub async fn counts(
    client: &Client,
    stream: &str,
    filter: &Filter,
) -> Result<Vec<(String, i64)>, Failure> {
    let query = format!(
        "SELECT conflict_type, count(*) FROM {} WHERE {MATCHES} GROUP BY 1 ORDER BY 1",
        readable(client).await?
    );
    let conflict = filter.conflict.map(ConflictType::name);
    let rows = client
        .query(&query, &[&stream, &conflict, &filter.table])
        .await?;
    rows.iter()
        .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
        .collect()
}

/// The view would show an unprivileged role no rows, whereas the table gives it an error.
async fn readable(client: &Client) -> Result<&'static str, Failure> {
    let is_consumer = "SELECT has_table_privilege('walbraid.lanes', 'UPDATE')";
    Ok(
        match client.query_one(is_consumer, &[]).await?.try_get(0)? {
            true => "walbraid.conflicts_writer",
            false => "walbraid.conflicts",
        },
    )
}

/// Inserts records, given as JSON objects separated by commas.
pub(super) async fn insert(client: &Client, records: &str, outcome: &str) -> Result<(), Failure> {
    let insert = "
        SELECT walbraid.record_conflict(jsonb_populate_record(NULL::walbraid.conflicts,
            jsonb_build_object('outcome', $2::text, 'remote_commit_time',
                timestamptz 'epoch' + (r ->> 'commit_time_us')::bigint * interval '1 us') || r))
        FROM jsonb_array_elements(('[' || $1::text || ']')::jsonb) r";
    client.execute(insert, &[&records, &outcome]).await?;
    Ok(())
}

/// Deletes the oldest records beyond the limits. Returns false if more remain to be deleted.
pub(super) async fn prune(
    client: &Client,
    stream: &str,
    settings: &Conflicts,
) -> Result<bool, Failure> {
    let delete = "
        DELETE FROM walbraid.conflicts_writer WHERE stream = $1 AND id <= (
            SELECT max(id) FROM (
                SELECT id, detected_at FROM walbraid.conflicts_writer
                WHERE stream = $1 ORDER BY id LIMIT $2) oldest
            WHERE detected_at < now() - $3::float8 * interval '1 s' OR id <= (
                SELECT id FROM walbraid.conflicts_writer
                WHERE stream = $1 ORDER BY id DESC OFFSET $4 LIMIT 1))";
    let (seconds, kept) = (
        settings.log_retention.as_secs_f64(),
        i64::from(settings.log_rows_max),
    );
    let deleted = client
        .execute(delete, &[&stream, &PRUNE_ROWS, &seconds, &kept])
        .await?;
    Ok(deleted < PRUNE_ROWS.unsigned_abs())
}

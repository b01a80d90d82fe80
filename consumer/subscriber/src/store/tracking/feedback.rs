//! Requests and reads the reports of other nodes, for a wait until they have caught up.

use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, Error};
use walbraid_apply::resolution::FEEDBACK_PREFIX;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::Sql;

use crate::database::encoding::escaped;

/// Writes a `Message::Request` of the feedback exchange.
const REQUEST: &str = "
SELECT pg_logical_emit_message(true, $2::text,
    json_build_object('request', json_build_object('token', token))::text)
FROM walbraid.tracking_writer WHERE stream = $1";

/// A report lists at most 501 tables, by a hash of their names.
const IS_COPYING: &str = "
SELECT FROM walbraid.tracking_writer, jsonb_array_elements(feedback) f
WHERE stream = $1 AND (jsonb_array_length(f -> 'copying') > 500 OR f -> 'copying'
    ? encode(substr(sha256(convert_to($2::text || '.' || $3::text, 'UTF8')), 1, 4), 'hex'))";

/// The subscriber's identity and slots, and whether its incoming stream exchanges reports.
const SUBSCRIBER: &str = "
SELECT walbraid.node_of(NULL), coalesce(array_agg(slot_name::text), '{}'),
       coalesce(bool_or(slot_name = ANY (
           SELECT unnest(feedback_slots) FROM walbraid.tracking_writer)), false)
FROM pg_replication_slots WHERE database = current_database()";

/// This database as a node of a two-way setup.
pub struct LocalNode {
    pub name: String,
    pub slots: Vec<String>,
    /// Whether an incoming stream exchanges reports through one of the slots.
    pub exchanges_reports: bool,
}

/// Reads this database's identity and slots.
pub async fn read_local_node(client: &Client) -> Result<LocalNode, Error> {
    let row = client.query_one(SUBSCRIBER, &[]).await?;
    Ok(LocalNode {
        name: row.try_get(0)?,
        slots: row.try_get(1)?,
        exchanges_reports: row.try_get(2)?,
    })
}

/// Asks the other nodes for reports. Returns the request's LSN, if the stream tracks deletes.
pub async fn request_reports(client: &Client, stream: &str) -> Result<Option<PgLsn>, Failure> {
    let rows = client.query(REQUEST, &[&stream, &FEEDBACK_PREFIX]).await?;
    Ok(rows.first().map(|row| row.try_get(0)).transpose()?)
}

/// Whether the stream's publisher last reported that it is receiving a copy of the table.
pub async fn is_publisher_copying(
    sql: &Sql,
    stream: &str,
    table: &TableName,
) -> Result<bool, Failure> {
    let [schema, name] =
        [&table.schema, &table.name].map(|name| escaped(sql.server_encoding(), name));
    let found = sql.query(IS_COPYING, &[&stream, &schema, &name]).await?;
    Ok(!found.is_empty())
}

//! The table `walbraid.ended_streams`, which remembers the streams that a cutover has removed.
//!
//! The clients use such a database, so its stream must not be set up again by accident. A record is
//! written in the transaction that removes the stream, and keeps the schema from being dropped. It
//! counts only while the database has no stream of that name.

use std::collections::BTreeMap;
use std::time::SystemTime;

use tokio_postgres::Client;
use tokio_postgres::types::{PgLsn, Type};
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::sql::quote::literal;

use crate::store::schema;
use crate::store::streams::{self, HAS_NO_STREAM, StreamEnd};

const TABLE: &str = "ended_streams";
const HAS_RECORD: &str = "EXISTS (SELECT FROM walbraid.ended_streams)";

const RECORD: &str = "
INSERT INTO walbraid.ended_streams
    (stream, stream_end, ended_at, last_lsn, successor, target_schemas)
SELECT stream, $2, coalesce(stream_ended_at, switch_since), greatest(
    start_lsn, switch_drained_lsn, (
        SELECT max(p.end_lsn) FROM walbraid.progress p JOIN walbraid.lanes l ON l.id = p.lane_id
        WHERE l.stream = $1)), $3, target_schemas
FROM walbraid.streams WHERE stream = $1
ON CONFLICT (stream) DO UPDATE SET (stream_end, ended_at, last_lsn, successor, target_schemas)
    = (excluded.stream_end, excluded.ended_at, excluded.last_lsn, excluded.successor,
       excluded.target_schemas)";

/// How and when a stream ended.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EndRecord {
    pub end: StreamEnd,
    /// Releases before schema version 7 did not store the time.
    pub ended_at: Option<SystemTime>,
    /// The publisher's position up to which a removed stream was applied.
    pub last_lsn: Option<Lsn>,
    /// The stream in the other direction that has replaced it, unless only its export remains.
    pub successor: Option<String>,
}

impl EndRecord {
    /// An end of which nothing else is known.
    pub fn new(end: StreamEnd) -> Self {
        Self {
            end,
            ended_at: None,
            last_lsn: None,
            successor: None,
        }
    }
}

/// Whether the table exists, and the role may read it.
pub async fn is_readable(client: &Client) -> Result<bool, Failure> {
    Ok(streams::may_read(client, TABLE).await? == Some(true))
}

/// The record of a removed stream. Fails if the role may not look for it.
pub async fn read(client: &Client, stream: &str) -> Result<Option<EndRecord>, Failure> {
    if streams::may_read(client, TABLE).await?.is_none() {
        return Ok(None);
    }
    let select = "SELECT stream_end, ended_at, last_lsn, successor
                  FROM walbraid.ended_streams WHERE stream = $1";
    let found = client
        .query_typed_opt(select, &[(&stream, Type::TEXT)])
        .await?;
    let Some(row) = found else {
        return Ok(None);
    };
    let last_lsn: Option<PgLsn> = row.try_get("last_lsn")?;
    Ok(Some(EndRecord {
        end: StreamEnd::parse(row.try_get("stream_end")?),
        ended_at: row.try_get("ended_at")?,
        last_lsn: last_lsn.map(|lsn| Lsn(lsn.into())),
        successor: row.try_get("successor")?,
    }))
}

/// The targets of the removed streams' schema maps, each with the name of its stream.
pub(super) async fn read_targets(client: &Client) -> Result<BTreeMap<String, String>, Failure> {
    let mut owners = BTreeMap::new();
    if is_readable(client).await? {
        let select = "SELECT stream, unnest(target_schemas) AS target FROM walbraid.ended_streams";
        for row in client.query_typed(select, &[]).await? {
            owners.insert(row.try_get("target")?, row.try_get("stream")?);
        }
    }
    Ok(owners)
}

/// Like [`streams::remove`], and records the stream's end in the same commit.
pub async fn replace_stream(
    client: &Client,
    stream: &str,
    end: StreamEnd,
    successor: Option<&str>,
) -> Result<bool, Failure> {
    client
        .batch_execute("BEGIN; SET LOCAL synchronous_commit = on")
        .await?;
    let replacement = async {
        client
            .execute(RECORD, &[&stream, &end.name(), &successor])
            .await?;
        streams::remove_in_transaction(client, stream).await
    };
    schema::finish(client, replacement.await).await
}

/// Deletes the stream's record. Returns false if the role sees none.
pub async fn delete(client: &Client, stream: &str) -> Result<bool, Failure> {
    let delete = "DELETE FROM walbraid.ended_streams WHERE stream = $1";
    Ok(is_readable(client).await?
        && read(client, stream).await?.is_some()
        && client.execute(delete, &[&stream]).await? > 0)
}

/// Records that only the export remains of the stream's successor.
pub async fn forget_successor(client: &Client, stream: &str) -> Result<(), Failure> {
    if is_readable(client).await? && read(client, stream).await?.is_some() {
        let update = "UPDATE walbraid.ended_streams SET successor = NULL WHERE stream = $1";
        client.execute(update, &[&stream]).await?;
    }
    Ok(())
}

/// A PL/pgSQL statement that runs `statement` if the stream's record names a successor.
pub fn build_if_replaced(stream: &str, statement: &str) -> String {
    format!(
        "IF to_regclass('walbraid.ended_streams') IS NULL THEN
    NULL;
ELSIF EXISTS (SELECT FROM walbraid.ended_streams WHERE stream = {} AND successor IS NOT NULL) THEN
{statement}
END IF;",
        literal(stream)
    )
}

/// Whether the database remembers any stream.
pub(super) async fn has_any(client: &Client) -> Result<bool, Failure> {
    let select = format!("SELECT WHERE {HAS_RECORD}");
    Ok(
        streams::may_read(client, TABLE).await?.is_some()
            && client.execute(&select, &[]).await? > 0,
    )
}

/// A PL/pgSQL statement that deletes the stream's record, and the schema if it held nothing else.
pub fn build_removal(stream: &str) -> String {
    format!(
        "IF to_regclass('walbraid.ended_streams') IS NULL THEN
    NULL;
ELSIF EXISTS (SELECT FROM walbraid.ended_streams WHERE stream = {0}) THEN
    DELETE FROM walbraid.ended_streams WHERE stream = {0};
    IF {HAS_NO_STREAM}
        AND NOT {HAS_RECORD}
    THEN
        DROP SCHEMA walbraid CASCADE;
    END IF;
END IF;",
        literal(stream)
    )
}

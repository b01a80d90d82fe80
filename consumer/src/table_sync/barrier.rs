//! Waits until the writes of all nodes have reached this node and the stream's publisher.
//!
//! It uses the reports of `conflicts::feedback`, so it needs no session on another node.
//!
//! 1. This node requests reports. A node whose report has passed that request has applied this
//!    node's earlier writes. The report follows that node's own earlier writes, so they are applied
//!    here.
//! 2. This node notes how far it has applied each third node, and waits until the publisher reports
//!    the same positions.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime};

use tokio_postgres::types::PgLsn;
use walbraid_apply::resolution::FEEDBACK_PREFIX;
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::database::encoding::escaped;
use walbraid_wire::Sql;

/// A report answers only one request, and may be too early.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

/// Writes a `Message::Request` of the feedback exchange.
const REQUEST: &str = "
SELECT pg_logical_emit_message(true, $2::text,
    json_build_object('request', json_build_object('token', token))::text)
FROM walbraid.tracking_writer WHERE stream = $1";

/// For each incoming stream: how far this node has applied it, how far its publisher has applied
/// this node, and how far the publisher of stream `$1` has applied its publisher. The last column
/// advances while the stream works off changes from before `$2`. Nodes that were cloned from one
/// backup share a name, so this node is also recognized by its slots.
const POSITIONS: &str = "
WITH reports AS (
    SELECT stream, f.node, f.lsn, f.node = walbraid.node_of(NULL) AND f.slot IN (
        SELECT slot_name::text FROM pg_replication_slots WHERE database = current_database()
    ) AS is_local
    FROM walbraid.tracking_writer,
        jsonb_to_recordset(feedback) f (node text, slot text, lsn pg_lsn))
SELECT s.stream,
    (SELECT min(greatest(flushed_lsn, quiet_until_lsn, s.start_lsn)) FROM walbraid.lanes
     WHERE stream = s.stream),
    (SELECT min(lsn) FROM reports WHERE stream = s.stream AND is_local),
    (SELECT min(lsn) FROM reports
     WHERE stream = $1 AND NOT is_local AND node = walbraid.node_of(s.stream)),
    walbraid.node_of(s.stream) = walbraid.node_of($1),
    (SELECT max(flushed_lsn) FROM walbraid.lanes
     WHERE stream = s.stream AND applied_commit_time < $2)
FROM walbraid.streams s JOIN walbraid.tracking_writer USING (stream) ORDER BY 1";

/// A report lists at most 501 tables, by a hash of their names.
const IS_COPYING: &str = "
SELECT FROM walbraid.tracking_writer, jsonb_array_elements(feedback) f
WHERE stream = $1 AND (jsonb_array_length(f -> 'copying') > 500 OR f -> 'copying'
    ? encode(substr(sha256(convert_to($2::text || '.' || $3::text, 'UTF8')), 1, 4), 'hex'))";

/// One wait. It covers the writes that were committed before its first poll.
#[derive(Debug)]
pub struct PeerBarrier {
    stream: String,
    /// This node's position at the first request.
    start: Option<PgLsn>,
    requested_at: Option<Instant>,
    /// For each incoming stream whose publisher has answered, its position at that moment.
    answered: HashMap<String, Option<PgLsn>>,
    awaited: String,
    began_at: SystemTime,
    /// The positions that the last poll was waiting for to advance, and since when they stand.
    behind: Option<(Vec<Option<PgLsn>>, Instant)>,
}

impl PeerBarrier {
    /// A wait on the subscriber of `stream`, which must track deletes.
    pub fn new(stream: &str) -> Self {
        Self {
            stream: stream.to_owned(),
            start: None,
            requested_at: None,
            answered: HashMap::new(),
            awaited: "no node has answered".to_owned(),
            began_at: SystemTime::now(),
            behind: None,
        }
    }

    /// Returns true once the writes have arrived. The session must not be in a transaction.
    pub async fn poll(&mut self, sql: &Sql) -> Result<bool, Failure> {
        if self
            .requested_at
            .is_none_or(|at| at.elapsed() >= REQUEST_INTERVAL)
        {
            let request = sql
                .query(REQUEST, &[&self.stream, &FEEDBACK_PREFIX])
                .await?;
            if let Some(row) = request.first() {
                self.start.get_or_insert(row.try_get(0)?);
            }
            self.requested_at = Some(Instant::now());
        }
        let (previous, since) = self.behind.get_or_insert((Vec::new(), Instant::now()));
        if self.start.is_none() {
            return Ok(false);
        }
        let (mut awaited, mut behind) = (None, Vec::new());
        for row in sql
            .query(POSITIONS, &[&self.stream, &self.began_at])
            .await?
        {
            let stream: &str = row.try_get(0)?;
            let [here, of_this_node, at_publisher]: [Option<PgLsn>; 3] =
                [row.try_get(1)?, row.try_get(2)?, row.try_get(3)?];
            if of_this_node < self.start {
                behind.extend([of_this_node, row.try_get(5)?]);
                awaited = Some(format!(
                    "stream \"{stream}\" or its opposite stream has not caught up"
                ));
                continue;
            }
            let target = *self.answered.entry(stream.to_owned()).or_insert(here);
            let is_of_publisher = stream == self.stream || at_publisher.is_none() && row.get(4);
            if !is_of_publisher && at_publisher < target {
                behind.push(at_publisher);
                awaited.get_or_insert(format!(
                    "the publisher of stream \"{}\" has not caught up with that of \"{stream}\"",
                    self.stream
                ));
            }
        }
        if behind != *previous {
            (*previous, *since) = (behind, Instant::now());
        }
        Ok(awaited.map(|awaited| self.awaited = awaited).is_none())
    }

    /// For how long the awaited streams have made no visible progress.
    pub(crate) fn stalled_for(&self) -> Duration {
        self.behind
            .as_ref()
            .map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// The condition that the last poll was waiting for, as a clause.
    pub fn awaited(&self) -> &str {
        &self.awaited
    }

    /// Whether the publisher last reported that it is itself receiving a copy of the table. Its
    /// positions then include changes that are only parked.
    pub async fn is_publisher_copying(
        &self,
        sql: &Sql,
        table: &TableName,
    ) -> Result<bool, Failure> {
        let [schema, name] =
            [&table.schema, &table.name].map(|name| escaped(sql.server_encoding(), name));
        let found = sql
            .query(IS_COPYING, &[&self.stream, &schema, &name])
            .await?;
        Ok(!found.is_empty())
    }
}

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
use walbraid_reader::error::Failure;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::store::lanes::peers;
use walbraid_subscriber::store::tracking::feedback;
use walbraid_wire::Sql;

/// A report answers only one request, and may be too early.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);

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
            let requested = feedback::request_reports(sql, &self.stream).await?;
            self.start = self.start.or(requested);
            self.requested_at = Some(Instant::now());
        }
        let (previous, since) = self.behind.get_or_insert((Vec::new(), Instant::now()));
        if self.start.is_none() {
            return Ok(false);
        }
        let (mut awaited, mut behind) = (None, Vec::new());
        for row in peers::read_positions(sql, &self.stream, self.began_at).await? {
            let stream = row.stream.as_str();
            let (here, of_this_node, at_publisher) = (row.here, row.of_this_node, row.at_publisher);
            if of_this_node < self.start {
                behind.extend([of_this_node, row.backlog]);
                awaited = Some(format!(
                    "stream \"{stream}\" or its opposite stream has not caught up"
                ));
                continue;
            }
            let target = *self.answered.entry(stream.to_owned()).or_insert(here);
            let is_of_publisher =
                stream == self.stream || at_publisher.is_none() && row.has_same_publisher;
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
        feedback::is_publisher_copying(sql, &self.stream, table).await
    }
}

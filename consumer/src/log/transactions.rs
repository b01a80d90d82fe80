//! Reads the topic's transactions in commit order, without a subscriber or a consumer group.
//!
//! Unlike a consumer, this reader has no stored position: each lane starts at an arbitrary record,
//! and reading can stop at the end of the topic.

mod lane;
mod partition;

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::try_join_all;
use tokio_util::sync::CancellationToken;
use walbraid_kafka::topic::SchemaScan;
use walbraid_schemas::chain::{self, Position};
use walbraid_schemas::merge::Merge;
use walbraid_schemas::{Body, Incarnation, Lsn, Part, Stop, StopKind, Table, envelope};

use self::lane::LaneReader;
use self::partition::PartitionReader;
use crate::config::{Config, Options};
use crate::error::{Failure, Trouble};
use crate::log::client::Clients;
use crate::log::fetch::Reader;
use crate::log::table_cache::Tables;
use crate::metrics::{LaneMetrics, Metrics};

const QUEUE_BYTES: usize = 2 << 20;
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);
const FOLLOW_POLL: Duration = Duration::from_millis(20);

/// Where reading starts.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Start {
    /// At the first retained transaction that ends at or after this LSN.
    Lsn(Lsn),
    /// About this many records before the end of each lane.
    Recent(u32),
}

/// A transaction or a piece of one. If a piece with number 0 follows an unfinished transaction,
/// the producer was restarted and the unfinished one is void.
#[derive(Debug)]
#[non_exhaustive]
pub struct Piece {
    /// The partition.
    pub lane: u32,
    /// The end LSN, in the last piece.
    pub end_lsn: Lsn,
    /// The changes. A fragmented change is reassembled in the piece that completes it.
    pub part: Part,
    /// The definitions of `part.tables`.
    pub tables: Vec<Arc<Table>>,
}

/// A reader of the newest incarnation in a topic.
pub struct Tail {
    clients: Clients,
    topic: String,
    incarnation: Incarnation,
    start: Start,
    follows: bool,
    lanes: Vec<LaneReader>,
    merge: Merge<()>,
    fragments: BytesMut,
    tables: Tables,
    trouble: Trouble,
    metrics: LaneMetrics,
}

impl Tail {
    /// Returns `None` if the topic has no records of walbraid.
    pub async fn open(
        config: &Config,
        options: &Options,
        start: Start,
        follows: bool,
    ) -> Result<Option<Self>, Failure> {
        let topic = config.kafka.topic.clone();
        let clients = Clients {
            properties: config.kafka.properties.clone(),
            group_id: config.group_id(),
            queue_bytes: QUEUE_BYTES,
        };
        let partitions = Reader::open(&clients, &topic, 0)?.partitions().await?;
        if partitions == 0 {
            let stop = Stop::new(
                StopKind::TopicMissing,
                format!("topic \"{topic}\" does not exist"),
            );
            return Err(Failure::Definite(
                stop.hint("Check \"kafka.topic\", or run walbraid setup."),
            ));
        }
        let Some(newest) = PartitionReader::open(&clients, &topic, 0)
            .await?
            .newest()
            .await?
        else {
            return Ok(None);
        };
        let copies = Some(SchemaScan::new(clients.reader(), &topic, 0));
        let tables = Tables::with_options(&config.registry, &options.registry, &topic, copies)?;
        let trouble = Trouble::default();
        let mut tail = Self {
            clients,
            topic,
            incarnation: newest.envelope.incarnation,
            start,
            follows,
            lanes: Vec::new(),
            merge: Merge::new([]),
            fragments: BytesMut::new(),
            tables: tables.seen(trouble.clone()),
            trouble,
            metrics: Metrics::new(&config.stream, &mut Default::default()).lane(0),
        };
        tail.widen(newest.lane_count).await?;
        if let Start::Recent(_) = start {
            // Start where every lane is complete, so that the output has no gaps.
            tail.fill().await?;
            let complete = tail.lanes.iter().filter_map(|lane| lane.first).max();
            tail.start = Start::Lsn(Lsn(complete.unwrap_or_default().0 + 1));
            tail.place_empty_lanes();
        }
        Ok(Some(tail))
    }

    /// The next piece, or `None` at the end of a topic that is not followed.
    pub async fn next_piece(&mut self) -> Result<Option<Piece>, Failure> {
        loop {
            self.fill().await?;
            let Some(merged) = self.merge.pop() else {
                if !self.follows {
                    return Ok(None);
                }
                tokio::time::sleep(FOLLOW_POLL).await;
                continue;
            };
            let end_lsn = merged.envelope.end_lsn;
            if let (Some(source), Body::Part(part)) = (merged.source, merged.envelope.body) {
                // A restarted producer can repeat a link from before the start.
                let is_too_old = part.number == 0 && part.last && end_lsn < self.start_lsn();
                if !is_too_old {
                    return self
                        .resolve(source.input as u32, part, end_lsn)
                        .await
                        .map(Some);
                }
            }
        }
    }

    /// Offers the merge the next records of all lanes, including those that the records announce.
    async fn fill(&mut self) -> Result<(), Failure> {
        let (start, mut input) = (self.start_lsn(), 0);
        while let Some(lane) = self.lanes.get_mut(input) {
            lane.fill(&mut self.merge, input, start).await?;
            let count = lane.lane_count;
            if count as usize > self.lanes.len() {
                self.widen(count).await?;
            }
            input += 1;
        }
        Ok(())
    }

    /// Opens the lanes below `count` that are not open yet.
    async fn widen(&mut self, count: u32) -> Result<(), Failure> {
        let open = async |number| {
            let partition = PartitionReader::open(&self.clients, &self.topic, number).await?;
            LaneReader::open(partition, self.incarnation, self.start, self.follows).await
        };
        let added = try_join_all((0..count).skip(self.lanes.len()).map(open)).await?;
        self.lanes.extend(added);
        self.place_empty_lanes();
        Ok(())
    }

    /// Keeps the merge from waiting for links before the start in lanes that had no record yet.
    fn place_empty_lanes(&mut self) {
        let position = Position::start(self.incarnation, Lsn(self.start_lsn().0.saturating_sub(1)));
        for (input, lane) in self.lanes.iter().enumerate() {
            if lane.first.is_none() {
                self.merge
                    .set_input(input, position, chain::Start::LogStart);
            }
        }
    }

    fn start_lsn(&self) -> Lsn {
        match self.start {
            Start::Lsn(lsn) => lsn,
            Start::Recent(_) => Lsn::INVALID,
        }
    }

    async fn resolve(&mut self, lane: u32, mut part: Part, end_lsn: Lsn) -> Result<Piece, Failure> {
        if part.number == 0 {
            self.fragments.clear();
        }
        if let Some(fragment) = part.fragment.take() {
            self.fragments.extend_from_slice(&fragment.bytes);
            if fragment.last {
                let change = envelope::decode_change(&std::mem::take(&mut self.fragments).freeze());
                part.changes.push(change.map_err(|error| {
                    let message = format!("cannot decode a change at {}: {error}", part.commit_lsn);
                    Failure::definite(StopKind::Undecodable, message)
                })?);
            }
        }
        let (mut tables, never) = (Vec::new(), CancellationToken::new());
        for wanted in &part.tables {
            let table = self.tables.get(wanted, &never, &self.metrics);
            let table = tokio::time::timeout(REGISTRY_TIMEOUT, table).await;
            tables.push(table.map_err(|_| {
                let message = format!("cannot read schema {} from the registry", wanted.schema_id);
                let mut stop = Stop::new(StopKind::RegistryUnreachable, message);
                stop.detail = self.trouble.reason();
                Failure::Definite(stop.hint("Check \"registry.url\"."))
            })??);
        }
        Ok(Piece {
            lane,
            end_lsn,
            part,
            tables,
        })
    }
}

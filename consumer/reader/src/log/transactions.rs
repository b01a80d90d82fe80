//! Reads the topic's whole transactions in commit order, without a subscriber or a consumer group.
//!
//! The reader merges the lanes, drops repeats and the records of replaced producers, and joins
//! fragments. A transaction arrives as one or more [`Piece`]s, so that memory stays bounded.
//!
//! A caller that stores [`TransactionReader::position`] together with its own output, and passes it
//! to [`TransactionReader::resume`], gets every transaction exactly once. If a transaction after
//! that position is no longer in the topic, reading fails.

mod lane;
mod partition;
mod position;
pub mod survey;

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::try_join_all;
use tokio_util::sync::CancellationToken;
use walbraid_kafka::topic::SchemaScan;
use walbraid_schemas::chain::merge::Merge;
use walbraid_schemas::envelope::change_lsns::take_lsns;
use walbraid_schemas::envelope::lanes::Layout;
use walbraid_schemas::envelope::schema_copy::PartPosition;
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::table::facts::TableFacts;
use walbraid_schemas::{Body, Incarnation, Lsn, Part, Stop, StopKind, Table, TableRef, envelope};

use self::lane::LaneReader;
use self::partition::PartitionReader;
use self::position::LanePosition;
pub use self::position::ReadPosition;
use crate::error::{Cause, Failure, Transient, Trouble};
use crate::log::client::Clients;
use crate::log::fetch::Reader;
use crate::log::table_cache::Tables;
use crate::log::topic;
use walbraid_kafka::topic::TopicConfig;

/// The smallest queue of a lane's client. The lanes share `reader_queue_bytes`.
const QUEUE_BYTES: usize = 2 << 20;
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(20);
const FOLLOW_POLL: Duration = Duration::from_millis(20);

/// Where reading starts.
#[derive(Clone, Copy, Debug)]
pub enum Start {
    /// At the first retained transaction that ends at or after this LSN.
    Lsn(Lsn),
    /// About this many records before the end of each lane.
    Recent(u32),
    /// With the first transaction that ends above this LSN. Fails if it is not in the topic.
    After(Lsn),
    /// As [`Start::After`], with an LSN that the topic has recently reached.
    End,
}

/// A transaction or a piece of one. If a piece with number 0 follows an unfinished transaction,
/// the producer was restarted and the unfinished one is void.
#[derive(Debug)]
pub struct Piece {
    /// The partition.
    pub lane: u32,
    /// The end LSN, in the last piece.
    pub end_lsn: Lsn,
    /// The changes. A fragmented change is reassembled in the piece that completes it.
    pub part: Part,
    /// The definitions of `part.tables`, with the publisher's names.
    pub tables: Vec<Arc<Table>>,
    /// The facts of those tables for which the topic has them instead of a registry.
    pub facts: Vec<(TableRef, Arc<TableFacts>)>,
    /// The LSNs of the transaction's next row changes, if the producer serves an export.
    pub change_lsns: Vec<Lsn>,
}

/// A reader of the transactions of the newest incarnation in a topic.
pub struct TransactionReader {
    clients: Clients,
    topic: String,
    incarnation: Incarnation,
    start: Start,
    follows: bool,
    /// Whether a lane that starts after a gap is an error.
    is_resumed: bool,
    /// The LSN at which the first reader was opened. Resuming does not change it.
    first_start_lsn: Lsn,
    /// The end of the last transaction that was returned.
    end_lsn: Lsn,
    /// The end of the last transaction or heartbeat that left the merge.
    covered_lsn: Lsn,
    lanes: Vec<LaneReader>,
    merge: Merge<()>,
    fragments: BytesMut,
    tables: Tables,
    trouble: Trouble,
}

fn build_clients(config: &TopicConfig) -> Clients {
    Clients {
        properties: config.properties.clone(),
        group_id: config.group_id.clone(),
        queue_bytes: QUEUE_BYTES,
    }
}

/// For a topic without transactions and heartbeats. Fails temporarily if retention has removed
/// them, because only the producer's next record shows whether a reader has missed any.
pub async fn refuse_expired_topic(config: &TopicConfig) -> Result<(), Failure> {
    let topic = &config.topic;
    let partition = PartitionReader::open(&build_clients(config), topic, 0).await?;
    if partition.offsets.start == 0 {
        return Ok(());
    }
    let message =
        format!("the records of topic \"{topic}\" have expired; waiting for the producer");
    Err(Failure::Transient(Transient {
        cause: Cause::Kafka,
        stop: Stop::new(StopKind::PipelineStopped, message)
            .hint("Start the producer. After a teardown, run \"walbraid setup\" first."),
    }))
}

impl TransactionReader {
    /// Starts reading without a position. With `follows`, the reader waits for new transactions.
    /// Returns `None` if the topic has no records of walbraid.
    pub async fn open(
        config: &TopicConfig,
        start: Start,
        follows: bool,
    ) -> Result<Option<Self>, Failure> {
        let Some((mut reader, layout)) = Self::connect(config, start, follows).await? else {
            return Ok(None);
        };
        reader.add_lanes(layout).await?;
        // The position depends on the first record of each lane.
        reader.fill().await?;
        if let Start::Recent(_) = start {
            // Start where every lane is complete, so that the output has no gaps.
            let complete = reader.lanes.iter().filter_map(|lane| lane.first).max();
            reader.start = Start::Lsn(Lsn(complete.unwrap_or_default().0 + 1));
            reader.place_empty_lanes();
        }
        reader.first_start_lsn = reader.start_lsn();
        Ok(Some(reader))
    }

    /// Continues with the transaction after `position`. Fails if the stream has been recreated.
    pub async fn resume(
        config: &TopicConfig,
        position: &ReadPosition,
        follows: bool,
    ) -> Result<Self, Failure> {
        let start = Start::After(position.end_lsn);
        let connected = Self::connect(config, start, follows).await?;
        if connected.is_none() {
            refuse_expired_topic(config).await?;
        }
        let emptied = || Failure::Definite(topic::emptied(&config.topic));
        let (mut reader, _) = connected.ok_or_else(emptied)?;
        position.require_incarnation(reader.incarnation)?;
        reader.first_start_lsn = position.start_lsn;
        let lanes = (0..).zip(&position.lanes);
        let opened = lanes.map(|(number, lane)| reader.open_lane(number, *lane));
        reader.lanes = try_join_all(opened).await?;
        let start = reader.start_lsn();
        for (input, lane) in reader.lanes.iter().enumerate() {
            lane.place(&mut reader.merge, input, start);
        }
        Ok(reader)
    }

    /// The position after the last transaction whose last piece was returned. After an error or a
    /// cancelled [`Self::next_piece`], it is still valid, but the reader must be resumed from it.
    pub fn position(&self) -> ReadPosition {
        let before_start = Lsn(self.start_lsn().0.saturating_sub(1));
        ReadPosition {
            incarnation: self.incarnation,
            start_lsn: self.first_start_lsn,
            end_lsn: self.end_lsn.max(before_start),
            lanes: self.lanes.iter().map(|lane| lane.position).collect(),
        }
    }

    /// Every transaction that ends up to this LSN has been returned, or precedes the start.
    pub fn covered_lsn(&self) -> Lsn {
        self.covered_lsn
    }

    /// The incarnation that is being read.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The last inventories, at most two, that were read since the previous call. They can be ahead
    /// of the position, and a resumed reader can repeat them. A delta is returned as the whole
    /// inventory that it leads to, once the reader has read a whole one or been given one.
    pub fn take_inventories(&mut self) -> Vec<Inventory> {
        let first = self.lanes.first_mut();
        first.map_or_else(Vec::new, |lane| std::mem::take(&mut lane.inventories))
    }

    /// Gives a reader that has just been opened the inventory that the next deltas apply to.
    pub fn set_inventory(&mut self, inventory: &Inventory) {
        if let Some(lane) = self.lanes.first_mut() {
            let read = lane.base.take().filter(|one| one.taken >= inventory.taken);
            lane.base = read.or_else(|| Some(inventory.clone()));
        }
    }

    /// Whether the deltas have stopped adding up to inventories since the previous call.
    pub fn take_inventory_gap(&mut self) -> bool {
        let first = self.lanes.first_mut();
        first.is_some_and(|lane| std::mem::take(&mut lane.has_inventory_gap))
    }

    /// A reader without lanes, and the newest layout of the topic.
    async fn connect(
        config: &TopicConfig,
        start: Start,
        follows: bool,
    ) -> Result<Option<(Self, Layout)>, Failure> {
        let topic = config.topic.clone();
        let mut clients = build_clients(config);
        let probe = Reader::open(&clients, &topic, 0)?;
        let request = Box::pin(async move { probe.partitions().await });
        let partitions =
            walbraid_kafka::client::adopt_topic_codec(&mut clients.properties, &topic, request)
                .await?;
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
        let lanes = newest.layout.lanes.max(1) as usize;
        clients.queue_bytes = (config.reader_queue_bytes / lanes).max(QUEUE_BYTES);
        let after = match start {
            Start::After(lsn) => Some(lsn),
            Start::End => Some(
                newest
                    .envelope
                    .end_lsn
                    .max(newest.envelope.previous_end_lsn),
            ),
            Start::Lsn(_) | Start::Recent(_) => None,
        };
        let copies = Some(SchemaScan::new(clients.reader(), &topic, 0));
        let tables = Tables::new(config, copies, SchemaMap::default())?;
        let trouble = Trouble::default();
        let reader = Self {
            clients,
            topic,
            incarnation: newest.envelope.incarnation,
            start: after.map_or(start, |lsn| Start::Lsn(Lsn(lsn.0.saturating_add(1)))),
            follows,
            is_resumed: after.is_some(),
            covered_lsn: Lsn::INVALID,
            first_start_lsn: Lsn::INVALID,
            end_lsn: Lsn::INVALID,
            lanes: Vec::new(),
            merge: Merge::new([]),
            fragments: BytesMut::new(),
            tables: tables.seen(trouble.clone()),
            trouble,
        };
        Ok(Some((reader, newest.layout)))
    }

    /// The next piece, or `None` at the end of a topic that is not followed.
    pub async fn next_piece(&mut self) -> Result<Option<Piece>, Failure> {
        loop {
            match self.poll_piece().await? {
                None if self.follows => tokio::time::sleep(FOLLOW_POLL).await,
                piece => return Ok(piece),
            }
        }
    }

    /// The next piece, or `None` if it has not arrived yet.
    pub async fn poll_piece(&mut self) -> Result<Option<Piece>, Failure> {
        loop {
            self.fill().await?;
            let Some(merged) = self.merge.pop() else {
                return Ok(None);
            };
            let end_lsn = merged.envelope.end_lsn;
            let (Some(source), Body::Part(part)) = (merged.source, merged.envelope.body) else {
                self.covered_lsn = self.covered_lsn.max(end_lsn);
                continue;
            };
            // A restarted producer can repeat a link from before the start.
            if part.number == 0 && part.last && end_lsn < self.first_start_lsn {
                continue;
            }
            self.tables.set_position(Some(PartPosition {
                partition: source.input as i32,
                offset: source.offset,
            }));
            let piece = self.build_piece(source.input as u32, part, end_lsn).await?;
            // The position moves only once nothing can fail or be cancelled any more.
            if let Some(position) = source.position {
                self.lanes[source.input].position = LanePosition::After(position);
                (self.end_lsn, self.covered_lsn) = (end_lsn, end_lsn);
            }
            return Ok(Some(piece));
        }
    }

    /// Offers the merge the next records of all lanes, including those that the records announce.
    async fn fill(&mut self) -> Result<(), Failure> {
        let (start, mut input) = (self.start_lsn(), 0);
        while let Some(lane) = self.lanes.get_mut(input) {
            lane.fill(&mut self.merge, input, start, &mut self.tables)
                .await?;
            let layout = lane.layout;
            if layout.lanes as usize > self.lanes.len() {
                self.add_lanes(layout).await?;
            }
            input += 1;
        }
        Ok(())
    }

    /// Opens the lanes of `layout` that are not open yet.
    async fn add_lanes(&mut self, layout: Layout) -> Result<(), Failure> {
        // Lane 0 is as old as the stream.
        let unread = |number| LanePosition::Unread {
            empty_until: if number == 0 {
                Lsn::INVALID
            } else {
                layout.since_lsn
            },
        };
        let numbers = (0..layout.lanes).skip(self.lanes.len());
        let opened = numbers.map(|number| self.open_lane(number, unread(number)));
        let mut added = try_join_all(opened).await?;
        if layout.follows_a_change() {
            added.iter_mut().for_each(LaneReader::forget_expired_start);
        }
        self.lanes.extend(added);
        self.place_empty_lanes();
        Ok(())
    }

    async fn open_lane(&self, number: u32, position: LanePosition) -> Result<LaneReader, Failure> {
        let partition = PartitionReader::open(&self.clients, &self.topic, number).await?;
        let mut lane = LaneReader::new(partition, self.incarnation, position, self.is_resumed);
        match position {
            LanePosition::Unread { .. } => lane.seek_start(self.start, self.follows).await?,
            LanePosition::After(after) => {
                let reader = Reader::open(&self.clients, &self.topic, number.cast_signed())?;
                lane.seek_after(after, reader.seek(after, None).await?, self.follows)?;
                reader.close().await;
            }
        }
        Ok(lane)
    }

    /// Keeps the merge from waiting for links before the start in lanes that had no record yet.
    fn place_empty_lanes(&mut self) {
        let start = self.start_lsn();
        for (input, lane) in self.lanes.iter().enumerate() {
            if lane.first.is_none() {
                lane.place(&mut self.merge, input, start);
            }
        }
    }

    fn start_lsn(&self) -> Lsn {
        match self.start {
            Start::Lsn(lsn) => lsn,
            _ => Lsn::INVALID,
        }
    }

    async fn build_piece(
        &mut self,
        lane: u32,
        mut part: Part,
        end_lsn: Lsn,
    ) -> Result<Piece, Failure> {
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
        let mut tables = Vec::new();
        let mut facts = Vec::new();
        for wanted in &part.tables {
            if self.tables.uses_registry(wanted) {
                tables.push(self.read_registered(wanted).await?);
            } else {
                tables.push(self.tables.resolve_with_facts(wanted).await?);
                facts.extend(self.tables.find_facts(wanted).map(|one| (*wanted, one)));
            }
        }
        Ok(Piece {
            lane,
            end_lsn,
            change_lsns: take_lsns(&mut part),
            part,
            tables,
            facts,
        })
    }

    async fn read_registered(&mut self, wanted: &TableRef) -> Result<Arc<Table>, Failure> {
        let never = CancellationToken::new();
        let table = self.tables.get(wanted, &never, &());
        let table = tokio::time::timeout(REGISTRY_TIMEOUT, table).await;
        table.map_err(|_| {
            let message = format!("cannot read schema {} from the registry", wanted.schema_id);
            let mut stop = Stop::new(StopKind::RegistryUnreachable, message);
            stop.detail = self.trouble.reason();
            let (cause, stop) = (Cause::Registry, stop.hint("Check \"registry.url\"."));
            Failure::Transient(Transient { cause, stop })
        })?
    }
}

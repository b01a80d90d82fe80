//! The loader's side of the control and snapshot topics: requests go out, chunks come in.
//!
//! Both topics have the publisher's names, which do not leave this module.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use walbraid_kafka::table_sync::{ChunkReader, Control, Fetched, SideTopics};
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::StopKind;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::{OnPublisher, SchemaMap};
use walbraid_schemas::table_sync::{Chunk, ChunkHeader, CopyFailure, Entry, Id, Message};
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::job::LoadJob;
use super::plan::read_binary_types;
use super::table::{SyncTable, SyncTables};

/// Only a single large row makes a chunk exceed this size.
const LARGE_CHUNK_BYTES: usize = 4 << 20;

/// The tables whose column queries share one time limit.
const BATCH_TABLES_MAX: usize = 256;

/// The pause after a request for an inventory that could not be sent.
const INVENTORY_RETRY_PAUSE: Duration = Duration::from_secs(30);

/// Asks the producer for a whole inventory each time that lane 0 has missed a part of one.
pub(super) async fn request_inventories(context: &LoaderContext) -> ! {
    loop {
        context.inventory_gap.notified().await;
        while let Err(failure) = Box::pin(request_inventory(context)).await {
            let error = failure.into_stop().message;
            tracing::warn!(
                event = "inventory_not_requested",
                error,
                hint = "Restart the producer to have it list all tables now.",
                "cannot ask the producer for a table inventory; retrying"
            );
            tokio::time::sleep(INVENTORY_RETRY_PAUSE).await;
        }
    }
}

async fn request_inventory(context: &LoaderContext) -> Result<(), Failure> {
    let mut feed = ChunkFeed::open(context).await?;
    let subscriber = feed.subscriber.clone();
    feed.control.send(&[Message::List { subscriber }]).await?;
    Ok(())
}

/// A copy that has not been requested yet.
struct DueCopy<'a> {
    request: Id,
    table: &'a SyncTable,
    name: OnPublisher<TableName>,
}

/// The Kafka clients of a loader.
pub(super) struct ChunkFeed {
    pub(super) topics: SideTopics,
    properties: BTreeMap<String, String>,
    control: Control,
    subscriber: String,
    schema_map: SchemaMap,
    /// Open while any table has a copy to load. Later copies start at later offsets.
    reader: Option<ChunkReader>,
    /// The chunk that waits for a session.
    held: Option<Chunk>,
    /// Bounds memory: no chunk is read while a large one is being stored.
    large: Arc<Semaphore>,
}

impl ChunkFeed {
    pub(super) async fn open(context: &LoaderContext) -> Result<Self, Failure> {
        let kafka = &context.config.kafka;
        let topics = SideTopics::new(&kafka.topic, &kafka.properties);
        let incarnation = context.stream.incarnation;
        let control = match Control::open_for_subscriber(&topics, incarnation).await {
            Err(error) if error.stop.kind == StopKind::TopicMissing => {
                topics.create(&context.config.replication.snapshot).await?;
                Control::open_for_subscriber(&topics, incarnation).await?
            }
            opened => opened?,
        };
        Ok(Self {
            topics,
            properties: kafka.properties.clone(),
            control,
            subscriber: context.config.kafka.group_id.clone(),
            schema_map: context.config.replication.schema_map.clone(),
            reader: None,
            held: None,
            large: Arc::new(Semaphore::new(1)),
        })
    }

    fn find_entry(&self, request: Id, table: &SyncTable) -> Option<&Entry> {
        let name = self.schema_map.restore_table(&table.row.name)?;
        self.control.ledger().get(request, name.publisher_names())
    }

    /// Requests the copies that `tables` need, and releases this subscriber's other copies.
    pub(super) async fn reconcile(
        &mut self,
        sql: &Sql,
        context: &LoaderContext,
        tables: &SyncTables,
    ) -> Result<(), Failure> {
        let ledger = self.control.ledger();
        let mut messages = Vec::new();
        for entry in ledger.entries() {
            if entry.subscriber == self.subscriber
                && !tables
                    .get(&entry.request)
                    .is_some_and(SyncTable::needs_copy)
            {
                messages.push(Message::Release {
                    request: entry.request,
                    table: entry.table.clone(),
                });
            }
        }
        let mut due = Vec::new();
        for (&request, table) in tables {
            if table.needs_copy()
                && let Some(name) = self.schema_map.restore_table(&table.row.name)
                && ledger.get(request, name.publisher_names()).is_none()
            {
                due.push(DueCopy {
                    request,
                    table,
                    name,
                });
            }
        }
        let (mut requests, mut outcome) = (Vec::new(), Ok(()));
        for batch in due.chunks(BATCH_TABLES_MAX) {
            match in_time(context.answer_limit(), accept_binary(sql, batch)).await {
                Ok(accepted) => messages.extend(accepted),
                // The earlier batches are requested all the same, and need not be read again.
                Err(failure) => {
                    outcome = Err(failure);
                    break;
                }
            }
            for copy in batch {
                requests.push(Message::Request {
                    request: copy.request,
                    subscriber: self.subscriber.clone(),
                    table: copy.name.publisher_names().clone(),
                });
            }
        }
        // The producer can start a copy as soon as it has read the request, so that comes last.
        messages.extend(requests);
        if !messages.is_empty() {
            self.control.send(&messages).await?;
        }
        outcome
    }

    /// Tells each table what the producer offers, and opens or closes the chunk reader.
    pub(super) async fn update(&mut self, tables: &mut SyncTables) -> Result<(), Failure> {
        let mut start: Option<Vec<i64>> = None;
        for (&request, table) in tables.iter_mut() {
            let entry = self
                .find_entry(request, table)
                .filter(|_| table.needs_copy());
            let copy = entry.and_then(|entry| entry.copy.as_ref());
            if table.offered.as_ref().map(|copy| copy.id) != copy.map(|copy| copy.id) {
                table.offered = copy.cloned().map(|mut copy| {
                    copy.definition = OnPublisher::new(copy.definition).rename(&self.schema_map);
                    Arc::new(copy)
                });
            }
            let manifest = entry.and_then(|entry| entry.manifest.as_ref());
            table.expected = manifest.map(|manifest| (manifest.chunks, manifest.checksum));
            if let Some(copy) = copy {
                table.offered_lsn = Some(copy.lsn);
                let start = start.get_or_insert_with(|| copy.offsets.clone());
                for (lowest, offset) in start.iter_mut().zip(&copy.offsets) {
                    *lowest = (*lowest).min(*offset);
                }
            }
        }
        match start {
            Some(start) if self.reader.is_none() => {
                let opened = ChunkReader::open_with(&self.topics, &start, &self.properties);
                self.reader = Some(opened.await?);
            }
            Some(_) => {}
            None => (self.reader, self.held) = (None, None),
        }
        Ok(())
    }

    /// Whether no copy was on offer at the last [`Self::update`].
    pub(super) fn is_awaiting_start(&self) -> bool {
        self.reader.is_none()
    }

    /// Waits for a chunk, and reads the control topic meanwhile. Until the first copy is announced,
    /// it also returns after control messages. Cancel-safe.
    pub(super) async fn receive(&mut self, tables: &SyncTables) -> Result<(), Failure> {
        let is_wanted = |header: &ChunkHeader| {
            tables.get(&header.request).is_some_and(|table| {
                let load = table.load.as_ref().filter(|load| load.copy == header.copy);
                table.needs_copy() && load.is_none_or(|load| !load.chunks.contains(&header.number))
            })
        };
        let has_room = self.held.is_none() && self.large.available_permits() > 0;
        loop {
            let Some(reader) = self.reader.as_mut().filter(|_| has_room) else {
                self.control.changed().await?;
                if self.is_awaiting_start() {
                    return Ok(());
                }
                continue;
            };
            tokio::select! {
                changed = self.control.changed() => changed?,
                fetched = reader.next(is_wanted) => if let Fetched::Chunk(chunk) = fetched? {
                    self.held = Some(chunk);
                    return Ok(());
                },
            }
        }
    }

    /// The step that stores the held chunk, or that begins its copy.
    pub(super) async fn next_job(
        &mut self,
        tables: &mut SyncTables,
    ) -> Result<Option<(Id, LoadJob)>, Failure> {
        let Some(chunk) = self.held.take() else {
            return Ok(None);
        };
        let ChunkHeader {
            request,
            copy,
            number,
            checksum,
            ..
        } = chunk.header;
        let is_offered = |table: &SyncTable| {
            table
                .offered
                .as_ref()
                .is_some_and(|offered| offered.id == copy)
        };
        if !tables.get(&request).is_some_and(is_offered) {
            // A copy is announced before its first chunk. If it is still unknown, it is obsolete.
            self.control.catch_up().await?;
            self.update(tables).await?;
        }
        let Some(table) = tables
            .get_mut(&request)
            .filter(|table| table.needs_copy() && is_offered(table))
        else {
            return Ok(None);
        };
        let Some(load) = table.load.as_mut().filter(|load| load.copy == copy) else {
            self.held = Some(chunk);
            return Ok(table.begin().map(|job| (request, job)));
        };
        let is_large = chunk.data.len() > LARGE_CHUNK_BYTES;
        let permit = is_large.then(|| Arc::clone(&self.large).try_acquire_owned());
        let Ok(permit) = permit.transpose() else {
            self.held = Some(chunk);
            return Ok(None);
        };
        if !load.chunks.insert(number) {
            return Ok(None);
        }
        load.checksum ^= checksum;
        Ok(Some((
            request,
            LoadJob::Chunk(Arc::clone(&load.plan), chunk, permit),
        )))
    }

    /// Why the producer cannot copy the table.
    pub(super) fn failure(&self, request: Id, table: &SyncTable) -> Option<&CopyFailure> {
        self.find_entry(request, table)?.failure.as_ref()
    }

    /// Whether chunks of the table's copy can no longer arrive. Call [`Self::update`] first.
    pub(super) fn has_lost_chunks(&self, request: Id, table: &SyncTable) -> bool {
        let entry = self.find_entry(request, table);
        let manifest = entry.and_then(|entry| entry.manifest.as_ref());
        table.current_load().is_some()
            && !table.has_all_chunks()
            && self.held.is_none()
            && Option::zip(self.reader.as_ref(), manifest)
                .is_some_and(|(reader, manifest)| reader.has_passed(manifest))
    }
}

/// The messages that offer binary chunks for those of `copies` that can take them.
async fn accept_binary(sql: &Sql, copies: &[DueCopy<'_>]) -> Result<Vec<Message>, Failure> {
    let (mut accepting, mut names) = (Vec::new(), Vec::new());
    for copy in copies {
        let row = &copy.table.row;
        if row.loads_directly() && row.failures == 0 {
            accepting.push(copy);
            names.push(&row.name);
        }
    }
    let types = read_binary_types(sql, &names).await?;
    let mut messages = Vec::new();
    for (copy, types) in accepting.into_iter().zip(types) {
        messages.push(Message::AcceptBinary {
            request: copy.request,
            table: copy.name.publisher_names().clone(),
            types,
        });
    }
    Ok(messages)
}

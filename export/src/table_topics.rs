//! Keeps each table's topic in step with the table's state, and marks the table where it is not.
//!
//! The state holds the topic's id. Another id, or none, means that exported events are gone. Events
//! in a topic to which the export has not written are of another table or an earlier export, whose
//! rows may no longer exist. `ends` covers mirrors, and brokers without topic ids. `losses` covers
//! the records that Kafka loses in a topic that stays.

mod digest;
mod ends;
mod gaps;
mod losses;
mod names;
mod repeats;
pub(crate) mod routed;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use tokio_util::sync::CancellationToken;
use walbraid_debezium::topic_name;
use walbraid_kafka::Error;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::{RECHECK_DELAY, RangeReader, WHOLE_PARTITION, watermarks};
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use crate::config::{ExportConfig, fold_name};
use crate::listing::{is_in_shared_topic, mark_lost_keys, mark_table};
use crate::state::{ExportState, TableListing};
use crate::topics::{REQUEST_TIMEOUT, TopicAdmin, with_privileges};

use gaps::GapQueue;
use losses::LossWatch;
pub use names::check_topic_names;
use names::{check_routed_topics, name_claimed_topic};

const DELETED_TOPIC: &str = "its topic was deleted, or its route has changed";

/// The tables that are no longer exported, each with its topic, if no exported table shares that.
pub(crate) fn list_former_tables(
    config: &ExportConfig,
    state: &ExportState,
) -> Vec<(TableName, String)> {
    let tables = state.tables().iter();
    let (gone, current): (Vec<_>, Vec<_>) =
        tables.partition(|(_, one)| one.listing == TableListing::Gone);
    if gone.is_empty() {
        return Vec::new();
    }
    let used = current.iter().map(|(table, _)| name_topic(config, table));
    let used: HashSet<String> = used.chain(state.routes().keys().cloned()).collect();
    let written = gone.into_iter().filter(|(table, one)| {
        one.has_events && !config.is_outbox(table) && !is_in_shared_topic(config, table)
    });
    let named = written.map(|(table, _)| (table.clone(), name_topic(config, table)));
    named.filter(|(_, topic)| !used.contains(topic)).collect()
}

/// The topics of one session.
pub(crate) struct TableTopics<'a> {
    config: &'a ExportConfig,
    pub(crate) admin: TopicAdmin,
    /// The table that has each topic's name as its own. The key has `_` for `.`, which Kafka takes
    /// as equal.
    owners: HashMap<String, TableName>,
    /// Opened for the first topic that must be looked into.
    reader: Option<Client<Probe>>,
    /// False once the state topic's settings have turned out to be hidden.
    may_read_settings: bool,
    losses: LossWatch,
    gaps: GapQueue,
}

impl<'a> TableTopics<'a> {
    pub(crate) fn new(config: &'a ExportConfig, state: &ExportState) -> Result<Self, Failure> {
        let written = state.tables().iter().filter(|(_, one)| one.has_events);
        let current = written.filter(|(_, one)| one.listing != TableListing::Gone);
        let owner = |(table, _): (&TableName, _)| (fold_topic(config, table), table.clone());
        Ok(Self {
            config,
            admin: TopicAdmin::new(config)?,
            owners: current.map(owner).collect(),
            reader: None,
            may_read_settings: true,
            losses: LossWatch::default(),
            gaps: GapQueue::new(state),
        })
    }

    /// Makes a table's topic ready for its events.
    pub(crate) async fn prepare_topic(
        &mut self,
        state: &mut ExportState,
        table: &TableName,
    ) -> Result<(), Failure> {
        self.prepare_topics(state, std::slice::from_ref(table))
            .await?;
        if !state.tables().get(table).is_some_and(|one| one.has_events) {
            state.change_table(table).has_events = true;
        }
        Ok(())
    }

    /// Creates the topics of several tables with few requests. [`Self::prepare_topic`] must still
    /// precede each table's events, but then sends none.
    pub(crate) async fn prepare_topics(
        &mut self,
        state: &mut ExportState,
        tables: &[TableName],
    ) -> Result<(), Failure> {
        let mut unknown = Vec::new();
        for table in tables {
            self.claim_topic(state, table).map_err(Failure::Definite)?;
            // The topic of a table that has gone is not watched.
            let entry = state.tables().get(table);
            if entry.is_none_or(|one| one.topic_id.is_none() || one.listing == TableListing::Gone) {
                unknown.push(table.clone());
            }
        }
        let names = name_topics(self.config, &unknown);
        let created = self.admin.create_event_topics(self.config, &names).await?;
        self.compare_topics(state, &unknown, &created).await?;
        Ok(())
    }

    fn claim_topic(&mut self, state: &ExportState, table: &TableName) -> Result<(), Stop> {
        let before = self
            .owners
            .insert(fold_topic(self.config, table), table.clone());
        let is_current = |other: &TableName| {
            let listing = state.tables().get(other).map(|one| one.listing);
            listing.is_some_and(|one| one != TableListing::Gone) && self.config.includes(other)
        };
        check_topic_names(self.config, before.filter(is_current).iter().chain([table]))?;
        check_routed_topics(self.config, table, state.routes())
    }

    /// Compares all current tables' topics with their state. Returns whether one has gone or grown.
    /// Fails if the state topic has been reconfigured to lose records.
    pub(crate) async fn compare_all(&mut self, state: &mut ExportState) -> Result<bool, Failure> {
        if self.may_read_settings {
            self.may_read_settings = self.admin.check_state_settings(self.config).await?;
        }
        let mut has_loss = Box::pin(self.compare_ends(state)).await?;
        self.forget_deleted(state).await?;
        let routed = Vec::from_iter(state.routes().keys().cloned());
        self.compare_routed_topics(state, &routed).await?;
        let current = state.tables().iter().filter(|(table, one)| {
            one.listing != TableListing::Gone && !self.config.is_outbox(table)
        });
        let tables = Vec::from_iter(current.map(|(table, _)| table.clone()));
        has_loss |= self.compare_topics(state, &tables, &HashSet::new()).await?;
        Box::pin(self.compare_offsets(state)).await;
        Ok(has_loss)
    }

    /// Forgets the former tables whose topic has been deleted. A broker that has just started may
    /// not know a topic yet, so it must be missing twice.
    async fn forget_deleted(&mut self, state: &mut ExportState) -> Result<(), Failure> {
        let mut former = list_former_tables(self.config, state);
        former.retain(|(table, _)| {
            (state.tables().get(table)).is_some_and(|one| one.mark.is_none() && !one.is_pending())
        });
        for delay in [Duration::ZERO, RECHECK_DELAY] {
            if former.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(delay).await;
            let names = Vec::from_iter(former.iter().map(|(_, topic)| topic.clone()));
            let topics = self.admin.describe(&names).await?;
            former.retain(|(_, topic)| !topics.contains_key(topic));
        }
        for (table, _) in former {
            state.remove_table(&table);
        }
        Ok(())
    }

    /// `created` has the topics that this exporter has just created.
    async fn compare_topics(
        &mut self,
        state: &mut ExportState,
        tables: &[TableName],
        created: &HashSet<String>,
    ) -> Result<bool, Failure> {
        let (config, names) = (self.config, name_topics(self.config, tables));
        let mut topics = self.admin.describe(&names).await?;
        let stored = |state: &ExportState, table| state.tables().get(table)?.topic_id.clone();
        let is_missing = |table| !topics.contains_key(&name_topic(config, table));
        // A broker that has just started may not know the topic yet.
        if tables
            .iter()
            .any(|table| stored(state, table).is_some() && is_missing(table))
        {
            tokio::time::sleep(RECHECK_DELAY).await;
            topics = self.admin.describe(&names).await?;
        }
        let (mut has_loss, mut inherited) = (false, Vec::new());
        // The events of a shared topic are expected once the export has compared it for one table.
        let sharing = state
            .tables()
            .iter()
            .filter(|(table, _)| is_in_shared_topic(config, table));
        let shared_ids =
            HashSet::<_>::from_iter(sharing.filter_map(|(_, one)| one.topic_id.clone()));
        for table in tables {
            let (name, before) = (name_topic(config, table), stored(state, table));
            let topic = topics.get(&name);
            let partitions = topic.map(|one| one.partitions);
            if before.as_ref() == topic.map(|one| &one.id) {
                has_loss |= compare_partitions(state, table, partitions);
                continue;
            }
            if before.is_some() {
                state.forget_offsets(&name);
            }
            let entry = state.change_table(table);
            entry.topic_partitions = partitions;
            entry.topic_id = topic.map(|one| one.id.clone());
            entry.topic_end = None;
            has_loss |= before.is_some();
            let is_refilled = entry.awaits_all_rows() && entry.mark.is_none();
            if before.is_some() && entry.has_events && !is_refilled {
                mark_lost_keys(state, table, DELETED_TOPIC);
            } else if before.is_none()
                && !entry.has_events
                && !state.has_other_writer(config)
                && !created.contains(&name)
            {
                let topic = topic.filter(|one| !shared_ids.contains(&one.id));
                inherited.extend(topic.map(|one| (name, one.partitions, table)));
            }
        }
        let shapes = BTreeSet::from_iter(inherited.iter().map(|one| (one.0.clone(), one.1)));
        for name in self.find_written_topics(Vec::from_iter(shapes)).await? {
            if self.has_committed_record(name.clone()).await? {
                for (.., table) in inherited.iter().filter(|one| one.0 == name) {
                    mark_table(
                        state,
                        table,
                        "its topic has events of an earlier export or table",
                    );
                }
            }
        }
        Ok(has_loss)
    }

    fn open_reader(&mut self) -> Result<Arc<Probe>, Failure> {
        let reader = match &self.reader {
            Some(reader) => reader,
            None => self.reader.insert(create_reader(self.config)?),
        };
        Ok(Arc::clone(reader))
    }

    /// The topics that may have records, of those given with their number of partitions.
    async fn find_written_topics(
        &mut self,
        topics: Vec<(String, usize)>,
    ) -> Result<BTreeSet<String>, Failure> {
        if topics.is_empty() {
            return Ok(BTreeSet::new());
        }
        let client = self.open_reader()?;
        let find = move || {
            // Without the offsets, each topic is read, and that reports any lasting error.
            let written = list_written_topics(&client, &topics);
            written.unwrap_or_else(|_| topics.into_iter().map(|(name, _)| name).collect())
        };
        let found = tokio::task::spawn_blocking(find).await;
        found.map_err(|_| Failure::Shutdown)
    }

    /// Offsets do not tell: an exporter that was killed leaves aborted records.
    async fn has_committed_record(&mut self, topic: String) -> Result<bool, Failure> {
        let reader = RangeReader::new(self.open_reader()?, &topic, 6 * REQUEST_TIMEOUT);
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let read = move || Ok(read_first_record(reader.skipping_unreadable(), &cancel)?);
        tokio::task::spawn_blocking(read)
            .await
            .unwrap_or(Err(Failure::Shutdown))
    }
}

/// A client that fetches little, for reading a few records of the table topics.
pub(crate) fn create_reader(config: &ExportConfig) -> Result<Client<Probe>, Failure> {
    let mut settings = config.configure_reading();
    client::limit_fetch(&mut settings, 64 << 10);
    settings
        .set("queued.max.messages.kbytes", "256")
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.wait.max.ms", "5");
    Ok(client::create::<_, Probe>(&settings, LastError::default())?.into())
}

/// More partitions move most keys, and their earlier events are then never replaced or deleted. A
/// lower number comes from a broker that lags. An earlier release stored none.
///
/// Returns whether keys have moved. The session must then end, because its producer can go on using
/// the former number for minutes, even for a repair.
fn compare_partitions(
    state: &mut ExportState,
    table: &TableName,
    partitions: Option<usize>,
) -> bool {
    let before = (state.tables().get(table)).and_then(|one| one.topic_partitions);
    if partitions > before {
        let entry = state.change_table(table);
        entry.topic_partitions = partitions;
        if before.is_some() && entry.has_events && entry.has_key() {
            let reason = "its topic got more partitions, which moves its keys";
            mark_table(state, table, reason);
            return true;
        }
    }
    false
}

/// Reads the end offsets of all topics with one request to each broker.
fn list_written_topics(
    client: &Probe,
    topics: &[(String, usize)],
) -> KafkaResult<BTreeSet<String>> {
    let mut ends = TopicPartitionList::new();
    for (name, partitions) in topics {
        for partition in (0..).take(*partitions) {
            ends.add_partition(name, partition)
                .set_offset(Offset::End)?;
        }
    }
    let ends = client.offsets_for_times(ends, REQUEST_TIMEOUT)?;
    let mut written = ends.elements();
    written.retain(|one| one.error().is_err() || one.offset() != Offset::Offset(0));
    Ok(written.iter().map(|one| one.topic().to_owned()).collect())
}

/// Whether any partition has a committed record.
fn read_first_record(
    mut reader: RangeReader<Probe>,
    cancel: &CancellationToken,
) -> Result<bool, Error> {
    let topic = reader.topic().to_owned();
    let failed = |error| with_privileges(classify_call(&error, Some(&topic)));
    let ranges = find_used_partitions(reader.client(), &topic).map_err(failed)?;
    reader.assign(ranges, false).map_err(failed)?;
    let found = reader.next_blocking(cancel).map(|first| first.is_some());
    reader.client().unassign().map_err(failed)?;
    found.map_err(|error| {
        // The next session looks at the topic again.
        let mut error = failed(error.into());
        error.is_temporary = true;
        error
    })
}

fn find_used_partitions(client: &Probe, topic: &str) -> KafkaResult<Vec<(i32, Range<i64>)>> {
    let metadata = client.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
    let mut ranges = Vec::new();
    for partition in metadata.topics().iter().flat_map(|one| one.partitions()) {
        let (first, end) = watermarks(client, topic, partition.id(), REQUEST_TIMEOUT)?;
        if first < end {
            ranges.push((partition.id(), WHOLE_PARTITION));
        }
    }
    Ok(ranges)
}

fn name_topic(config: &ExportConfig, table: &TableName) -> String {
    topic_name(&config.events, &table.schema, &table.name)
}

/// The distinct topics of the tables.
fn name_topics(config: &ExportConfig, tables: &[TableName]) -> Vec<String> {
    let names = tables.iter().map(|table| name_topic(config, table));
    Vec::from_iter(BTreeSet::from_iter(names))
}

fn fold_topic(config: &ExportConfig, table: &TableName) -> String {
    fold_name(&name_claimed_topic(config, table))
}

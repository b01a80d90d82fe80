//! Keeps each table's topic in step with the table's state, and marks the table where it is not.
//!
//! The state holds the topic's id. Another id, or none, means that exported events are gone. Events
//! in a topic to which the export has not written are of another table or an earlier export, whose
//! rows may no longer exist.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaResult;
use tokio_util::sync::CancellationToken;
use walbraid_debezium::topic_name;
use walbraid_kafka::Error;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::{RECHECK_DELAY, RangeReader, WHOLE_PARTITION, watermarks};
use walbraid_reader::error::Failure;
use walbraid_schemas::Stop;
use walbraid_schemas::inventory::TableName;

use crate::config::ExportConfig;
use crate::listing::{check_topic_names, mark_table};
use crate::state::{ExportState, TableListing};
use crate::topics::{REQUEST_TIMEOUT, TopicAdmin, with_privileges};

/// The topics of one session.
pub(crate) struct TableTopics<'a> {
    config: &'a ExportConfig,
    pub(crate) admin: TopicAdmin,
    /// The table that writes to each topic. The key has `_` for `.`, which Kafka takes as equal.
    owners: HashMap<String, TableName>,
    /// Opened for the first topic that must be looked into.
    reader: Option<Client<Probe>>,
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
        })
    }

    /// Makes a table's topic ready for its events.
    pub(crate) async fn prepare_topic(
        &mut self,
        state: &mut ExportState,
        table: &TableName,
    ) -> Result<(), Failure> {
        self.claim_topic(state, table).map_err(Failure::Definite)?;
        // The topic of a table that has gone is not watched.
        let entry = state.tables().get(table);
        if entry.is_none_or(|one| one.topic_id.is_none() || one.listing == TableListing::Gone) {
            let topic = name_topic(self.config, table);
            self.admin.create_event_topic(self.config, &topic).await?;
            self.compare_topics(state, std::slice::from_ref(table))
                .await?;
        }
        if !state.tables().get(table).is_some_and(|one| one.has_events) {
            state.change_table(table).has_events = true;
        }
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
        check_topic_names(self.config, before.filter(is_current).iter().chain([table]))
    }

    /// Compares the topics of all current tables with their state. Returns whether one has gone.
    pub(crate) async fn compare_all(&mut self, state: &mut ExportState) -> Result<bool, Failure> {
        let current = state
            .tables()
            .iter()
            .filter(|(_, one)| one.listing != TableListing::Gone);
        let tables = Vec::from_iter(current.map(|(table, _)| table.clone()));
        self.compare_topics(state, &tables).await
    }

    async fn compare_topics(
        &mut self,
        state: &mut ExportState,
        tables: &[TableName],
    ) -> Result<bool, Failure> {
        let config = self.config;
        let names = BTreeSet::from_iter(tables.iter().map(|table| name_topic(config, table)));
        let mut ids = self.admin.find_ids(names.iter().cloned().collect()).await?;
        let stored = |state: &ExportState, table| state.tables().get(table)?.topic_id.clone();
        let is_missing = |table| !ids.contains_key(&name_topic(config, table));
        // A broker that has just started may not know the topic yet.
        if tables
            .iter()
            .any(|table| stored(state, table).is_some() && is_missing(table))
        {
            tokio::time::sleep(RECHECK_DELAY).await;
            ids = self.admin.find_ids(names.into_iter().collect()).await?;
        }
        let mut has_loss = false;
        for table in tables {
            let (topic, before) = (name_topic(config, table), stored(state, table));
            if before.as_ref() == ids.get(&topic) {
                continue;
            }
            let entry = state.change_table(table);
            entry.topic_id = ids.get(&topic).cloned();
            has_loss |= before.is_some();
            if before.is_some() && entry.has_events && !entry.awaits_all_rows() {
                mark_table(state, table, "its topic was deleted");
            } else if before.is_none()
                && !entry.has_events
                // An export with a start LSN continues the topics of another program.
                && config.start_lsn.is_none()
                && self.has_committed_record(topic).await?
            {
                mark_table(
                    state,
                    table,
                    "its topic has events of an earlier export or table",
                );
            }
        }
        Ok(has_loss)
    }

    /// Offsets do not tell: an exporter that was killed leaves aborted records.
    async fn has_committed_record(&mut self, topic: String) -> Result<bool, Failure> {
        let reader = match &self.reader {
            Some(reader) => reader,
            None => {
                let mut settings = self.config.configure_reading();
                client::limit_fetch(&mut settings, 64 << 10);
                settings
                    .set("queued.max.messages.kbytes", "256")
                    .set("fetch.wait.max.ms", "5");
                let reader = client::create::<_, Probe>(&settings, LastError::default())?;
                self.reader.insert(reader.into())
            }
        };
        let reader = RangeReader::new(Arc::clone(reader), &topic, 6 * REQUEST_TIMEOUT);
        let cancel = CancellationToken::new();
        let _guard = cancel.clone().drop_guard();
        let read = move || Ok(read_first_record(reader.skipping_unreadable(), &cancel)?);
        tokio::task::spawn_blocking(read)
            .await
            .unwrap_or(Err(Failure::Shutdown))
    }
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

fn fold_topic(config: &ExportConfig, table: &TableName) -> String {
    name_topic(config, table).replace('.', "_")
}

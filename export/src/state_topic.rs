//! Reads the committed records of the state topic, and writes those that need no transaction.

pub(crate) mod compaction;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};
use walbraid_kafka::Error;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::{RangeReader, WHOLE_PARTITION};
use walbraid_reader::error::Failure;

use crate::config::ExportConfig;
use crate::producer::TransactionalProducer;
use crate::state::{
    ExportState, ExportStop, OWNER_KEY, PROGRESS_KEY, REQUEST_PREFIX, STOP_KEY, StateRecord,
};
use crate::topics::{REQUEST_TIMEOUT, with_privileges};

/// Reading fails after this long without a record.
const SILENCE: Duration = Duration::from_secs(30);

/// The key of the records that show progress while the position stands still.
pub(crate) const ACTIVITY_KEY: &str = "activity";

/// A reader of the state topic, from its first record on.
pub(crate) struct StateReader {
    reader: RangeReader<Probe>,
    topic: String,
    settings: ClientConfig,
    /// The time of the last record that showed progress, in milliseconds since 1970.
    pub(crate) active_at_ms: Option<i64>,
}

impl StateReader {
    pub(crate) fn open(config: &ExportConfig) -> Result<Self, Error> {
        let topic = config.state_topic();
        let mut settings = config.configure_reading();
        settings
            .set("queued.max.messages.kbytes", "4096")
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.wait.max.ms", "100");
        Ok(Self {
            reader: open_range(&settings, &topic, WHOLE_PARTITION, true)?,
            topic,
            settings,
            active_at_ms: None,
        })
    }

    /// Reads to the end of the topic, for a process that only watches the export.
    pub(crate) async fn read_all(&mut self, state: &mut ExportState) -> Result<(), Error> {
        let failed = |error| classify(error, &self.topic);
        let client = Arc::clone(self.reader.client());
        let read_end = || client::cached_end_offset(&*client, &self.topic, 0);
        let mut end = None;
        while let Some(record) = self.reader.next().await.map_err(failed)? {
            apply_watched(state, &record, &mut self.active_at_ms)?;
            // The client reports the end only after an empty fetch, which a busy export prevents.
            end = end.or_else(read_end);
            if end.is_some_and(|end| record.offset() >= end) && read_key(&record) == PROGRESS_KEY {
                return Ok(());
            }
            // Fetched records need no wait, and `status` queries the databases on the same task.
            tokio::task::yield_now().await;
        }
        self.read_held_back(state, end.or_else(read_end).unwrap_or(WHOLE_PARTITION.end))
            .await
    }

    /// Reads the requests and stops behind an open transaction. They are in no transaction, but a
    /// reader of committed records gets them only when that one ends, which a killed exporter's
    /// does at its timeout. The records that remove them are delivered later as usual.
    async fn read_held_back(&self, state: &mut ExportState, end: i64) -> Result<(), Error> {
        let start = self.reader.position(0).unwrap_or(WHOLE_PARTITION.start);
        // One offset is left after a commit, for its marker.
        if end <= start.max(0) + 1 {
            return Ok(());
        }
        let mut settings = self.settings.clone();
        settings.set("isolation.level", "read_uncommitted");
        let mut reader = open_range(&settings, &self.topic, start..end, false)?;
        let failed = |error| classify(error, &self.topic);
        while let Some(record) = reader.next().await.map_err(failed)? {
            let key = read_key(&record);
            if record.payload().is_some() && (key == STOP_KEY || key.starts_with(REQUEST_PREFIX)) {
                state.apply_foreign(&key, record.payload())?;
            }
        }
        Ok(())
    }

    /// Reads the final state of the exporters that `producer` has fenced.
    pub(crate) async fn take_ownership(
        &mut self,
        state: &mut ExportState,
        producer: &TransactionalProducer,
    ) -> Result<(), Failure> {
        let owner = format!("\"{}\"", uuid::Uuid::new_v4()).into_bytes();
        producer
            .commit(&[(OWNER_KEY.to_owned(), Some(owner.clone()))])
            .await?;
        Ok(self.read_to_owner(state, &owner).await?)
    }

    /// Reads up to the owner record with this value. No earlier exporter can write after it.
    async fn read_to_owner(&mut self, state: &mut ExportState, owner: &[u8]) -> Result<(), Error> {
        let failed = |error| classify(error, &self.topic);
        loop {
            // The topic's end can come first: the record is visible only after its commit marker.
            self.reader.set_end(0, WHOLE_PARTITION.end);
            if let Some(record) = self.reader.next().await.map_err(failed)? {
                let key = read_key(&record);
                state.apply(&key, record.payload())?;
                if key == OWNER_KEY && record.payload() == Some(owner) {
                    hide_awaited_stop(state);
                    return Ok(());
                }
            }
        }
    }

    /// Takes the fetched records. It applies all of them, or only those of other processes.
    pub(crate) fn read_fetched(
        &mut self,
        state: &mut ExportState,
        is_owner: bool,
    ) -> Result<(), Error> {
        let failed = |error| classify(error, &self.topic);
        while let Some(record) = self.reader.next_fetched().map_err(failed)? {
            if is_owner {
                state.apply_foreign(&read_key(&record), record.payload())?;
                hide_awaited_stop(state);
            } else {
                apply_watched(state, &record, &mut self.active_at_ms)?;
            }
        }
        Ok(())
    }

    /// Whether the export's consumer group has a member.
    pub(crate) async fn has_member(&self, group: String) -> Result<bool, Error> {
        let consumer = Arc::clone(self.reader.client());
        let request = move || {
            let list = consumer.fetch_group_list(Some(&group), REQUEST_TIMEOUT)?;
            // The state suffices. A group without members is "Empty" or "Dead".
            let is_used = |state: &str| state == "Stable" || state.ends_with("Rebalance");
            Ok(list.groups().iter().any(|one| is_used(one.state())))
        };
        let response = tokio::task::spawn_blocking(request).await;
        let response = response.unwrap_or(Err(KafkaError::Canceled));
        response.map_err(|error| classify(error, &self.topic))
    }
}

fn open_range(
    settings: &ClientConfig,
    topic: &str,
    range: Range<i64>,
    follows: bool,
) -> Result<RangeReader<Probe>, Error> {
    let failed = |error| classify_call(&error, Some(topic));
    let probe = client::create::<_, Probe>(settings, LastError::default()).map_err(failed)?;
    let mut reader = RangeReader::new(probe, topic, SILENCE).skipping_unreadable();
    reader.assign([(0, range)], follows).map_err(failed)?;
    Ok(reader)
}

/// Applies a record for a process that only watches the export.
fn apply_watched(
    state: &mut ExportState,
    record: &impl Message,
    active_at_ms: &mut Option<i64>,
) -> Result<(), Error> {
    let position = |state: &ExportState| Some(state.find_oldest_progress()?.exported_lsn);
    let (key, before) = (read_key(record), position(state));
    state.apply(&key, record.payload())?;
    let after = position(state);
    if after != before || key == ACTIVITY_KEY {
        *active_at_ms = record.timestamp().to_millis();
    }
    // The exporter removes the record of a passed stop only a moment after its commit.
    let is_passed = |stop: &mut ExportStop| stop.commit_lsn.is_some() && after > stop.commit_lsn;
    state.stop.take_if(is_passed);
    Ok(())
}

/// A session removes the stop that it sees with its first commit. That of a waiting exporter must
/// stay until an attempt is past the error.
fn hide_awaited_stop(state: &mut ExportState) {
    state.stop.take_if(|stop| stop.is_waiting);
}

fn read_key(record: &impl Message) -> Cow<'_, str> {
    String::from_utf8_lossy(record.key().unwrap_or_default())
}

fn classify(error: impl Into<KafkaError>, topic: &str) -> Error {
    with_privileges(classify_call(&error.into(), Some(topic)))
}

/// Writes records outside a transaction, and waits for their acknowledgement.
pub(crate) async fn write_records(
    config: &ExportConfig,
    records: &[StateRecord],
) -> Result<(), Error> {
    let topic = config.state_topic();
    let keyed = records.iter().map(|(key, value)| {
        let mut record = FutureRecord::to(&topic).key(key.as_str());
        record.payload = value.as_deref();
        record
    });
    let sent = send_records(config, Vec::from_iter(keyed)).await;
    sent.map_err(|error| classify(error, &topic))
}

/// Whether Kafka stores a record without a key in the state topic. Readers ignore such a record.
async fn accepts_keyless_record(config: &ExportConfig) -> Result<bool, Error> {
    let topic = config.state_topic();
    match send_records(config, vec![FutureRecord::to(&topic)]).await {
        Ok(()) => Ok(true),
        Err(KafkaError::MessageProduction(Code::InvalidRecord | Code::InvalidMessage)) => Ok(false),
        Err(error) => Err(classify(error, &topic)),
    }
}

async fn send_records(
    config: &ExportConfig,
    records: Vec<FutureRecord<'_, str, [u8]>>,
) -> KafkaResult<()> {
    let mut settings = config.configure_writing();
    settings
        .set("enable.idempotence", "false")
        .set("acks", "all")
        .set("max.in.flight", "1")
        .set(
            "message.timeout.ms",
            REQUEST_TIMEOUT.as_millis().to_string(),
        );
    let producer = client::create::<_, FutureProducer<_>>(&settings, LastError::default());
    let producer = Client::from(producer?);
    let mut deliveries = Vec::new();
    for record in records {
        let delivery = producer.send_result(record.partition(0));
        deliveries.push(delivery.map_err(|(error, _)| error)?);
    }
    for delivery in deliveries {
        let delivered = delivery.await.map_err(|_| KafkaError::Canceled)?;
        delivered.map_err(|(error, _)| error)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;

    use rdkafka::mocking::MockCluster;

    use super::*;
    use crate::config::sample::build_config;

    #[tokio::test]
    async fn reading_a_long_state_lets_the_other_work_of_its_task_run() {
        let cluster = MockCluster::new(1).unwrap();
        let mut config = build_config();
        let properties = &mut config.producer_properties;
        properties.insert("bootstrap.servers".to_owned(), cluster.bootstrap_servers());
        config.kafka.properties.clone_from(properties);
        cluster.create_topic(&config.state_topic(), 1, 1).unwrap();
        let records = vec![(ACTIVITY_KEY.to_owned(), Some(b"0".to_vec())); 5_000];
        write_records(&config, &records).await.unwrap();

        let mut reader = StateReader::open(&config).unwrap();
        let mut state = ExportState::default();
        let mut reading = pin!(reader.read_all(&mut state));
        let mut polls = 0;
        let counted = poll_fn(|context| {
            polls += 1;
            reading.as_mut().poll(context)
        });
        counted.await.unwrap();
        assert!(polls >= records.len(), "{polls} polls");
    }
}

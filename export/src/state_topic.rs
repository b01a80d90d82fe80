//! Reads the committed records of the state topic, and writes those that need no transaction.

use std::borrow::Cow;
use std::time::Duration;

use rdkafka::Message;
use rdkafka::consumer::Consumer;
use rdkafka::error::KafkaError;
use rdkafka::producer::{FutureProducer, FutureRecord};
use walbraid_kafka::Error;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::error::classify_call;
use walbraid_kafka::topic::{RangeReader, WHOLE_PARTITION};

use crate::config::ExportConfig;
use crate::state::{ExportState, OWNER_KEY, StateRecord};
use crate::topics::{REQUEST_TIMEOUT, with_privileges};

/// Reading fails after this long without a record.
const SILENCE: Duration = Duration::from_secs(30);

/// A reader of the state topic, from its first record on.
pub(crate) struct StateReader {
    reader: RangeReader<Probe>,
    topic: String,
}

impl StateReader {
    pub(crate) fn open(config: &ExportConfig) -> Result<Self, Error> {
        let topic = config.state_topic();
        let mut settings = config.configure_reading();
        settings
            .set("queued.max.messages.kbytes", "4096")
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.wait.max.ms", "100");
        let failed = |error| classify_call(&error, Some(&topic));
        let probe = client::create::<_, Probe>(&settings, LastError::default()).map_err(failed)?;
        let mut reader = RangeReader::new(probe, &topic, SILENCE).skipping_unreadable();
        reader
            .assign([(0, WHOLE_PARTITION)], true)
            .map_err(failed)?;
        Ok(Self { reader, topic })
    }

    /// Reads to the end of the topic.
    pub(crate) async fn read_all(&mut self, state: &mut ExportState) -> Result<(), Error> {
        let failed = |error| classify(error, &self.topic);
        while let Some(record) = self.reader.next().await.map_err(failed)? {
            state.apply(&read_key(&record), record.payload())?;
        }
        Ok(())
    }

    /// Reads up to the owner record with this value. No earlier exporter can write after it.
    pub(crate) async fn read_to_owner(
        &mut self,
        state: &mut ExportState,
        owner: &[u8],
    ) -> Result<(), Error> {
        let failed = |error| classify(error, &self.topic);
        loop {
            // The topic's end can come first: the record is visible only after its commit marker.
            self.reader.set_end(0, WHOLE_PARTITION.end);
            if let Some(record) = self.reader.next().await.map_err(failed)? {
                let key = read_key(&record);
                state.apply(&key, record.payload())?;
                if key == OWNER_KEY && record.payload() == Some(owner) {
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
            } else {
                state.apply(&read_key(&record), record.payload())?;
            }
        }
        Ok(())
    }

    /// Whether the export's consumer group has a member.
    pub(crate) async fn has_member(&self, group: String) -> Result<bool, Error> {
        let consumer = std::sync::Arc::clone(self.reader.client());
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
    let failed = |error: KafkaError| classify(error, &topic);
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
    let producer = Client::from(producer.map_err(failed)?);
    let mut deliveries = Vec::new();
    for (key, value) in records {
        let mut record = FutureRecord::<str, [u8]>::to(&topic).partition(0).key(key);
        record.payload = value.as_deref();
        deliveries.push(
            producer
                .send_result(record)
                .map_err(|(error, _)| failed(error))?,
        );
    }
    for delivery in deliveries {
        let delivered = delivery.await.map_err(|_| failed(KafkaError::Canceled))?;
        delivered.map_err(|(error, _)| failed(error))?;
    }
    Ok(())
}

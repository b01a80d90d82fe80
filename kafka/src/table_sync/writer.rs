//! Writes records to a side topic.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord, Producer};

use super::clients::{Client, REQUEST_TIMEOUT, classify};
use super::topics::SideTopics;
use crate::client::{LastError, prompt_producer_id};
use crate::error::Error;

/// The largest record value.
pub const VALUE_BYTES_MAX: usize = 900_000;

const FRAMING_BYTES: usize = 1_024;
const QUEUE_KBYTES: &str = "16384";
const QUEUE_FULL_PAUSE: Duration = Duration::from_millis(5);
const LEADER_PAUSE: Duration = Duration::from_millis(50);

/// A Kafka producer for one topic, with a bounded queue.
pub struct Writer {
    client: Client<FutureProducer<LastError>>,
    topic: Arc<str>,
}

/// A record that has been queued.
pub struct Receipt {
    delivery: DeliveryFuture,
    topic: Arc<str>,
}

impl Writer {
    /// A writer for the snapshot topic. It waits out a Kafka outage of several minutes, since a
    /// failed record restarts a copy.
    pub fn for_chunks(topics: &SideTopics, value_bytes_max: usize) -> Result<Self, Error> {
        let mut config = topics.config();
        config
            .set("enable.idempotence", "true")
            .set("message.timeout.ms", "300000");
        let writer = Self::new(config, topics.snapshot(), value_bytes_max)?;
        prompt_producer_id(&*writer.client, topics.snapshot());
        Ok(writer)
    }

    /// Control messages may repeat, so one request at a time is enough to keep them in order.
    pub(super) fn for_control(topics: &SideTopics) -> Result<Self, Error> {
        Self::for_topic(topics, topics.control())
    }

    /// The same for another topic whose records may repeat.
    pub(super) fn for_topic(topics: &SideTopics, topic: &str) -> Result<Self, Error> {
        let mut config = topics.config();
        config
            .set("enable.idempotence", "false")
            .set("max.in.flight", "1")
            .set("message.timeout.ms", "60000");
        Self::new(config, topic, VALUE_BYTES_MAX)
    }

    fn new(mut config: ClientConfig, topic: &str, value_bytes_max: usize) -> Result<Self, Error> {
        let request_bytes = (value_bytes_max + FRAMING_BYTES).to_string();
        config
            .set("acks", "all")
            .set("linger.ms", "5")
            .set("queue.buffering.max.kbytes", QUEUE_KBYTES)
            .set("message.max.bytes", &request_bytes)
            .set("batch.size", &request_bytes);
        Ok(Self {
            client: Client::new(&config)?,
            topic: topic.into(),
        })
    }

    /// The offsets that each partition holds.
    pub async fn offsets(&self) -> Result<Vec<Range<i64>>, Error> {
        self.offsets_of(&self.topic).await
    }

    pub(super) async fn offsets_of(&self, topic: &str) -> Result<Vec<Range<i64>>, Error> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        loop {
            let partitions = self.client.replicas(topic).await?.len().max(1) as i32;
            let offsets = self.client.call(topic, move |producer, topic| {
                (0..partitions)
                    .map(|one| {
                        producer
                            .client()
                            .fetch_watermarks(topic, one, REQUEST_TIMEOUT)
                    })
                    .map(|marks| marks.map(|(first, end)| first..end))
                    .collect()
            });
            match offsets.await {
                Ok(offsets) => return Ok(offsets),
                // The topic exists, so a partition has no leader yet.
                Err(_) if Instant::now() < deadline => tokio::time::sleep(LEADER_PAUSE).await,
                Err(error) => return Err(Error::temporary(error.stop)),
            }
        }
    }

    /// Queues a record, waiting while the queue is full.
    pub async fn send(&self, partition: i32, key: &[u8], value: &[u8]) -> Result<Receipt, Error> {
        self.send_optional(partition, key, Some(value)).await
    }

    /// Like [`Self::send`]. A record without a value is a tombstone.
    pub(super) async fn send_optional(
        &self,
        partition: i32,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Receipt, Error> {
        loop {
            let mut record = FutureRecord::to(&self.topic).partition(partition).key(key);
            record.payload = value;
            let queued = self.client.send_result(record).map_err(|(error, _)| error);
            match queued {
                Ok(delivery) => {
                    return Ok(Receipt {
                        delivery,
                        topic: Arc::clone(&self.topic),
                    });
                }
                Err(KafkaError::MessageProduction(Code::QueueFull)) => {}
                Err(error) => return Err(classify(&error, &self.topic)),
            }
            tokio::time::sleep(QUEUE_FULL_PAUSE).await;
        }
    }
}

impl Receipt {
    /// Waits for the acknowledgement, and returns the record's partition and offset.
    pub async fn acknowledged(self) -> Result<(i32, i64), Error> {
        let error = match self.delivery.await {
            Ok(Ok(record)) if record.offset >= 0 => return Ok((record.partition, record.offset)),
            // A broker can acknowledge a retried record without its offset.
            Ok(Ok(_)) => KafkaError::MessageProduction(Code::DuplicateSequenceNumber),
            Ok(Err((error, _))) => error,
            Err(_) => KafkaError::Canceled,
        };
        Err(classify(&error, &self.topic))
    }
}

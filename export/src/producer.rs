//! The transactional Kafka producer. Opening it fences every earlier exporter.
//!
//! After an error, the outcome of the open transaction is unknown. Open a new producer, and read
//! the state topic to learn it.
//!
//! A request on a closed connection can still reach the broker, after librdkafka has repeated it on
//! another. All transactions of a producer share one epoch, so the broker would apply it to the
//! next one (KAFKA-17754). A producer with such a *stray request* therefore begins no further
//! transaction. Its successor's epoch fences the request.

mod delivery;
#[cfg(test)]
mod tests;
mod transaction_log;
mod window;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer, ThreadedProducer};
use walbraid_debezium::{EventBuffer, OutboxRecord};
use walbraid_kafka::client::{self, Client};
use walbraid_kafka::error::{classify, classify_call};
use walbraid_reader::error::{Cause, Failure, Transient};
use walbraid_schemas::{Stop, StopKind};

use self::delivery::DeliveryWatch;
pub(crate) use self::delivery::{PartitionDelivery, TopicDeliveries};
use self::window::{SendWindow, WINDOW_BYTES_MIN};
use crate::config::ExportConfig;
use crate::state::{StateRecord, THROTTLE_HINT, ThrottleWatch};
use crate::topics::{PRIVILEGES_HINT, REQUEST_TIMEOUT, with_privileges};

const QUEUE_BYTES: usize = 24 << 20;
const QUEUE_POLL: Duration = Duration::from_millis(1);
/// A failure to write is reported after this long, although the transaction may stay open longer.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Requests and deliveries get this many times longer in a session that follows a throttled one.
const THROTTLED_TIMEOUT_FACTOR: u32 = 6;
/// Below the brokers' default `message.max.bytes`, which existing topics may have.
const BATCH_BYTES_MAX: usize = 1_000_000;

type KafkaProducer = ThreadedProducer<DeliveryWatch>;

/// A producer with at most one open transaction.
pub(crate) struct TransactionalProducer {
    client: Client<KafkaProducer>,
    state_topic: String,
    opened_at: Mutex<Option<Instant>>,
    /// The number of closed connections when the transaction began.
    initial_disconnections: AtomicU64,
    may_have_stray_request: AtomicBool,
    records: AtomicU64,
    /// The size of the keys and values of all records that were queued.
    sent_bytes: AtomicU64,
    window: Mutex<SendWindow>,
    delivery_timeout: Duration,
}

impl TransactionalProducer {
    /// Fences earlier exporters, and lets Kafka finish or abort their last transaction.
    pub(crate) async fn open(config: &ExportConfig) -> Result<Self, Failure> {
        Self::open_watched(config, Arc::default()).await
    }

    /// Like [`Self::open`], for a producer that shares `throttle` with its predecessors.
    pub(crate) async fn open_watched(
        config: &ExportConfig,
        throttle: Arc<ThrottleWatch>,
    ) -> Result<Self, Failure> {
        let factor = throttle
            .find_recent()
            .map_or(1, |_| THROTTLED_TIMEOUT_FACTOR);
        let delivery_timeout = DELIVERY_TIMEOUT * factor;
        let (mut settings, state_topic) = (config.configure_writing(), config.state_topic());
        if ["compression.type", "compression.codec"]
            .iter()
            .all(|key| settings.get(key).is_none())
        {
            settings.set("compression.type", "lz4");
        }
        let milliseconds = |time: Duration| time.as_millis().to_string();
        let (timeout, limit) = (config.transaction_timeout, config.message_bytes_max);
        let socket_timeout =
            (REQUEST_TIMEOUT * factor).min(timeout.saturating_sub(Duration::from_millis(100)));
        settings
            .set("transactional.id", &state_topic)
            .set("transaction.timeout.ms", milliseconds(timeout))
            .set(
                "message.timeout.ms",
                milliseconds(timeout.min(delivery_timeout)),
            )
            .set("socket.timeout.ms", milliseconds(socket_timeout))
            .set("enable.idempotence", "true")
            .set("acks", "all")
            // Every timeout closes its connection, and so reveals a stray request.
            .set("socket.max.fails", "1")
            // Java's partitioner, so that a key stays in the partition that Debezium chose.
            .set("partitioner", "murmur2_random")
            .set("topic.metadata.propagation.max.ms", "5000")
            .set("linger.ms", "5")
            .set("retry.backoff.ms", "10")
            .set("message.max.bytes", limit.to_string())
            .set("batch.size", limit.min(BATCH_BYTES_MAX).to_string())
            .set(
                "queue.buffering.max.kbytes",
                (QUEUE_BYTES.max(2 * limit) >> 10).to_string(),
            );
        let context = DeliveryWatch::new(throttle);
        let producer = Self {
            client: client::create_listening_producer(&settings, context)?.into(),
            state_topic,
            opened_at: Mutex::new(None),
            initial_disconnections: AtomicU64::default(),
            may_have_stray_request: AtomicBool::default(),
            records: AtomicU64::default(),
            sent_bytes: AtomicU64::default(),
            window: Mutex::default(),
            delivery_timeout,
        };
        client::prompt_producer_id(&*producer.client, &producer.state_topic);
        producer.init_transactions().await?;
        Ok(producer)
    }

    /// The number of events that have been sent, committed or not.
    pub(crate) fn count_records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    /// How long the current transaction has been open.
    pub(crate) fn open_time(&self) -> Option<Duration> {
        self.lock_opened_at().map(|at| at.elapsed())
    }

    /// Adds events to the transaction, waiting while the queue is full.
    pub(crate) async fn send(&self, topic: &str, events: &EventBuffer) -> Result<(), Failure> {
        self.records
            .fetch_add(events.len() as u64, Ordering::Relaxed);
        for (index, event) in events.iter().enumerate() {
            let mut record = BaseRecord::to(topic);
            (record.key, record.payload) = (event.key, event.value);
            record.headers = event.header.map(|header| {
                OwnedHeaders::new().insert(Header {
                    key: header.name,
                    value: Some(header.value),
                })
            });
            for added in events.list_added_headers(index) {
                let header = Header {
                    key: added.name,
                    value: added.value,
                };
                record.headers = Some(record.headers.unwrap_or_default().insert(header));
            }
            self.send_record(record).await?;
        }
        Ok(())
    }

    /// Adds an outbox record to the transaction.
    pub(crate) async fn send_outbox(
        &self,
        topic: &str,
        event: &OutboxRecord,
    ) -> Result<(), Failure> {
        self.records.fetch_add(1, Ordering::Relaxed);
        let mut record = BaseRecord::to(topic);
        (record.key, record.payload) = (event.key.bytes.as_deref(), event.value.bytes.as_deref());
        let add_header = |all: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
            let value = value.as_deref();
            all.insert(Header { key, value })
        };
        record.headers = Some(event.headers.iter().fold(OwnedHeaders::new(), add_header));
        self.send_record(record).await
    }

    /// Whether this producer must be replaced, although its transactions have ended as reported.
    pub(crate) fn may_have_stray_request(&self) -> bool {
        self.may_have_stray_request.load(Ordering::Relaxed)
    }

    fn begin(&self) -> Result<(), Failure> {
        if self.may_have_stray_request() {
            let message = "a connection to Kafka was lost at the end of a transaction".to_owned();
            return Err(Failure::transient(
                Cause::Kafka,
                StopKind::KafkaUnreachable,
                message,
            ));
        }
        let disconnections = self.client.context().count_disconnections();
        self.initial_disconnections
            .store(disconnections, Ordering::Relaxed);
        self.client
            .begin_transaction()
            .map_err(|error| self.classify(&error))?;
        *self.lock_opened_at() = Some(Instant::now());
        Ok(())
    }

    async fn send_record(&self, mut record: BaseRecord<'_, [u8], [u8]>) -> Result<(), Failure> {
        if self.lock_opened_at().is_none() {
            self.begin()?;
        }
        while !self.has_room() {
            tokio::time::sleep(QUEUE_POLL).await;
        }
        let bytes = record.key.map_or(0, <[u8]>::len) + record.payload.map_or(0, <[u8]>::len);
        loop {
            record = match self.client.send(record) {
                Ok(()) => {
                    self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
                    return Ok(());
                }
                Err((KafkaError::MessageProduction(Code::QueueFull), record)) => record,
                Err((KafkaError::MessageProduction(Code::MessageSizeTooLarge), record)) => {
                    return Err(Failure::Definite(too_large(record.topic)));
                }
                Err((error, _)) => return Err(self.classify(&error)),
            };
            tokio::time::sleep(QUEUE_POLL).await;
        }
    }

    /// Every record is reported by its timeout at the latest, which makes room.
    fn has_room(&self) -> bool {
        let reported = self.client.context().count_reported_bytes();
        let pending = self
            .sent_bytes
            .load(Ordering::Relaxed)
            .saturating_sub(reported);
        if pending < WINDOW_BYTES_MIN {
            return true;
        }
        let mut window = self.window.lock().unwrap_or_else(PoisonError::into_inner);
        pending < window.measure_limit(Instant::now(), reported)
    }

    /// Waits until Kafka has acknowledged the transaction's events, and returns their offsets.
    pub(crate) async fn flush_events(&self) -> Result<TopicDeliveries, Failure> {
        if self.open_time().is_some() {
            let timeout = self.delivery_timeout;
            self.call(move |client| await_deliveries(client, timeout))
                .await?;
        }
        Ok(self.client.context().take_deliveries(&self.state_topic))
    }

    /// Adds records to the state topic, and commits.
    pub(crate) async fn commit(&self, records: &[StateRecord]) -> Result<(), Failure> {
        for (key, value) in records {
            let mut record = BaseRecord::to(&self.state_topic).partition(0);
            (record.key, record.payload) = (Some(key.as_bytes()), value.as_deref());
            self.send_record(record).await?;
        }
        let timeout = self.delivery_timeout;
        let commit = move |client: &KafkaProducer| {
            await_deliveries(client, timeout)?;
            // A late copy of an acknowledged batch is harmless, because of its sequence number.
            let disconnections = client.context().count_disconnections();
            client.commit_transaction(timeout).map(|()| disconnections)
        };
        self.note_disconnections(self.call(commit).await?);
        *self.lock_opened_at() = None;
        Ok(())
    }

    /// Like [`Self::abort`], for a producer that is used again.
    ///
    /// A delivery proves that the coordinator has begun the transaction. Until then, it can refuse
    /// the abort with an error that is fatal for the producer.
    pub(crate) async fn abort_after_delivery(&self) -> Result<(), Failure> {
        self.flush_events().await?;
        self.abort().await
    }

    /// Discards the open transaction, if there is one.
    pub(crate) async fn abort(&self) -> Result<(), Failure> {
        if self.lock_opened_at().take().is_none() {
            return Ok(());
        }
        self.call(|client| client.abort_transaction(REQUEST_TIMEOUT))
            .await?;
        // The purged records were reported as failures.
        self.client.context().take_error();
        self.client.context().take_deliveries(&self.state_topic);
        // A purged batch may have been sent at any time of the transaction.
        self.note_disconnections(self.initial_disconnections.load(Ordering::Relaxed));
        Ok(())
    }

    /// Retires this producer if a connection was closed since their number was `earlier`.
    fn note_disconnections(&self, earlier: u64) {
        if self.client.context().count_disconnections() != earlier {
            self.may_have_stray_request.store(true, Ordering::Relaxed);
        }
    }

    async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&KafkaProducer) -> KafkaResult<T> + Send + 'static,
    ) -> Result<T, Failure> {
        let client = Arc::clone(&self.client);
        let result = tokio::task::spawn_blocking(move || call(&client)).await;
        result
            .map_err(|_| Failure::Shutdown)?
            .map_err(|error| self.classify(&error))
    }

    fn lock_opened_at(&self) -> std::sync::MutexGuard<'_, Option<Instant>> {
        self.opened_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// A fatal error or a failed delivery says more than the call that it made fail.
    fn classify(&self, error: &KafkaError) -> Failure {
        let fatal = self.client.client().fatal_error();
        let delivery = self.client.context().take_error();
        let (code, reason, topic) = match (fatal, delivery, error) {
            (Some((code, reason)), ..) => (code, reason, None),
            (_, Some((code, topic)), _) => (code, code.to_string(), Some(topic)),
            (.., KafkaError::Transaction(error)) => (error.code(), error.string(), None),
            _ if self.client.context().has_unproven_record() => {
                let message = "Kafka acknowledged a record without an offset or below an earlier \
                               one, so its transaction is written again";
                return Failure::transient(
                    Cause::Kafka,
                    StopKind::KafkaUnreachable,
                    message.into(),
                );
            }
            _ => return classify_call(error, None).into(),
        };
        let topic = topic.as_deref().unwrap_or(&self.state_topic);
        let is_throttled = self.client.context().throttle.find_recent().is_some();
        Failure::Definite(match code {
            Code::MessageTimedOut | Code::OperationTimedOut | Code::TimedOutQueue
                if is_throttled =>
            {
                let message = "writing has timed out while Kafka throttles the export";
                return Failure::Transient(Transient {
                    cause: Cause::Kafka,
                    stop: Stop::new(StopKind::KafkaUnreachable, message).hint(THROTTLE_HINT),
                });
            }
            Code::Fenced | Code::ProducerFenced | Code::InvalidProducerEpoch => {
                return Failure::Fenced;
            }
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => too_large(topic),
            Code::TransactionalIdAuthorizationFailed => {
                let message = format!("Kafka refuses transactional id \"{}\"", self.state_topic);
                Stop::new(StopKind::KafkaAuthorization, message).hint(PRIVILEGES_HINT)
            }
            Code::InvalidTransactionTimeout => Stop::new(
                StopKind::Usage,
                "Kafka refuses the export's transaction timeout",
            )
            .hint(
                "Lower \"export.transaction_timeout_ms\" to the brokers' \
                     transaction.max.timeout.ms.",
            ),
            Code::InvalidRecord => {
                let message = format!("Kafka refuses an event for topic \"{topic}\" as invalid");
                Stop::new(StopKind::TopicMismatch, message).hint(
                    "A compacted topic accepts only events with a key. Give the table one with \
                     \"export.key_columns\", turn \"export.truncates\" off, or set the topic's \
                     cleanup.policy to delete.",
                )
            }
            _ => {
                let mut error = with_privileges(classify(code, &reason, Some(topic)));
                // The next attempt creates a missing topic, and marks its table.
                if error.stop.kind == StopKind::TopicMissing {
                    error.is_temporary = true;
                    error.stop =
                        Stop::new(StopKind::TopicMissing, "a topic of the export has gone");
                }
                return error.retrying_login().into();
            }
        })
    }
}

/// Succeeds once the context has seen every record's report, unless an offset is in doubt.
fn await_deliveries(producer: &KafkaProducer, timeout: Duration) -> KafkaResult<()> {
    // A record's timeout normally ends the wait first, and its report names the topic.
    if !client::flush(producer, 2 * timeout) {
        return Err(KafkaError::Flush(Code::OperationTimedOut));
    }
    if producer.context().has_unproven_record() {
        return Err(KafkaError::Flush(Code::OutOfOrderSequenceNumber));
    }
    Ok(())
}

fn too_large(topic: &str) -> Stop {
    let message = format!("an event is too large for topic \"{topic}\"");
    Stop::new(StopKind::RecordTooLarge, message).hint(
        "Raise \"export.message_bytes_max\" and the topic's max.message.bytes, or list the table's \
         large column in \"export.exclude_columns\".",
    )
}

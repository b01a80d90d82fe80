//! Records out to Kafka, delivery reports back.
//!
//! Owns the librdkafka client of one claim and the queue of its reports. Does not own what a report
//! means (`progress`), nor when to send (`pipeline`). A client is used for one claim only: after a
//! failure it is closed, which throws away what it still had queued, and the next claim gets a new
//! one. What the old client had in flight may still arrive; behind the newer claim it is void.
//!
//! The queue of reports is unbounded in type and bounded in fact: one report for each record that
//! is pending, and the pipeline bounds those.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use rdkafka::client::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Message, OwnedHeaders};
use rdkafka::producer::{Producer, ProducerContext, ThreadedProducer};
use tokio::sync::mpsc;
use walbraid_kafka::client::{self, Verbosity};

use crate::log::flight::{FlightConfig, FlightSender, ReportCounts};
use crate::log::properties;

/// How long a fatal error waits for the report of the record that caused it.
const FATAL_REPORTS: Duration = Duration::from_secs(1);

/// How long the end of a client is waited for.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the client has to say.
#[derive(Debug)]
pub(crate) enum ClientReport {
    /// Kafka acknowledged a record.
    Acknowledged {
        /// The record's lane.
        lane: u32,
        /// The record's sequence number.
        sequence: u64,
        /// Its offset, unless the broker had it already.
        offset: Option<i64>,
    },
    /// A record is lost to this client; nothing behind it is appended.
    Failed(RDKafkaErrorCode),
    /// The client can do no more.
    Fatal {
        /// The cause.
        code: RDKafkaErrorCode,
        /// In librdkafka's words.
        reason: String,
    },
    /// The client goes on by itself; worth a word only if records stall.
    Trouble {
        /// The cause.
        code: RDKafkaErrorCode,
        /// In librdkafka's words.
        reason: String,
    },
    /// A request timed out. The client repeats it.
    TimedOut,
}

/// A record ready for the log.
pub(crate) struct OutgoingRecord<'a> {
    /// The lane, counted from the writer's first partition.
    pub lane: u32,
    /// Stream and incarnation.
    pub key: &'a [u8],
    /// The headers.
    pub headers: OwnedHeaders,
    /// The framed envelope.
    pub payload: &'a [u8],
}

/// The writing client of one claim.
pub(crate) struct KafkaWriter {
    flights: FlightSender<ReportForwarder>,
    lane: i32,
    batch_bytes_max: usize,
    reports: mpsc::UnboundedReceiver<ClientReport>,
    closing: Arc<AtomicBool>,
}

impl KafkaWriter {
    /// Makes a client. It connects by itself; nothing is tried here.
    pub(crate) fn new(
        config: &ClientConfig,
        topic: &str,
        lane: i32,
    ) -> Result<KafkaWriter, KafkaError> {
        let (sender, reports) = mpsc::unbounded_channel();
        let closing = Arc::new(AtomicBool::new(false));
        let context = ReportForwarder {
            sender: sender.clone(),
            closing: Arc::clone(&closing),
            counted: AtomicI64::new(-1),
            first_partition: lane,
            counts: Arc::default(),
        };
        let mut config = config.clone();
        if !matches!(config.log_level, RDKafkaLogLevel::Debug) {
            // Only librdkafka's log reports timeouts.
            config.set_log_level(RDKafkaLogLevel::Warning);
        }
        let flight = FlightConfig {
            topic: topic.to_owned(),
            interval: properties::take_linger(&mut config),
            batch_limit: properties::batch_limit(&config),
            reports: Arc::clone(&context.counts),
        };
        let batch_bytes_max = (flight.batch_limit.bytes).saturating_sub(properties::FRAMING_BYTES);
        let producer: Arc<ThreadedProducer<ReportForwarder>> = client::create(&config, context)?;
        client::prompt_producer_id(&producer, topic);
        let refused = move |code: RDKafkaErrorCode| {
            let reason = code.to_string();
            // Nobody listens once the writer is being closed.
            let _ = sender.send(match code {
                RDKafkaErrorCode::Fatal => ClientReport::Fatal { code, reason },
                _ => ClientReport::Failed(code),
            });
        };
        let flights = FlightSender::start(producer, flight, refused)
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        Ok(KafkaWriter {
            flights,
            lane,
            batch_bytes_max,
            reports,
            closing,
        })
    }

    /// Queues a copy of a record. If the client refuses it, a report says so.
    pub(crate) fn send(&self, sequence: u64, record: OutgoingRecord<'_>) {
        let place = (sequence as usize, self.lane + record.lane.cast_signed());
        self.flights
            .push(place, record.headers, (record.key, record.payload));
    }

    /// See [`FlightSender::take_link_delay`].
    pub(crate) fn take_link_delay(&self) -> Duration {
        self.flights.take_link_delay()
    }

    /// The size of the client's largest batch, before compression.
    pub(crate) fn batch_bytes_max(&self) -> usize {
        self.batch_bytes_max
    }

    /// The next report; waits for it. Loses nothing when dropped.
    pub(crate) async fn report(&mut self) -> ClientReport {
        match self.reports.recv().await {
            Some(report) => report,
            // The sender lives in the client, which lives as long as we do.
            None => std::future::pending().await,
        }
    }

    /// The next report if there is one.
    pub(crate) fn try_report(&mut self) -> Option<ClientReport> {
        self.reports.try_recv().ok()
    }

    /// What is behind a fatal error: the record that failed says more than that the client gave up.
    /// Where none did, the client knows what it was refused.
    pub(crate) async fn behind_fatal(
        &mut self,
        code: RDKafkaErrorCode,
        reason: String,
    ) -> (RDKafkaErrorCode, String) {
        let failed = async {
            loop {
                if let ClientReport::Failed(code) = self.report().await {
                    return code;
                }
            }
        };
        match tokio::time::timeout(FATAL_REPORTS, failed).await {
            Ok(failed) => (failed, reason),
            Err(_) => self
                .flights
                .producer()
                .client()
                .fatal_error()
                .unwrap_or((code, reason)),
        }
    }

    /// Ends the client, throwing away what it had queued. Waits for its threads, elsewhere than on
    /// the runtime's own; one that still looks up a broker's name is left to itself.
    pub(crate) async fn close(self) {
        self.closing.store(true, Ordering::Relaxed);
        let ending = tokio::task::spawn_blocking(move || drop(self));
        if let Ok(Err(error)) = tokio::time::timeout(CLOSE_TIMEOUT, ending).await {
            tracing::error!(
                event = "kafka_client_not_closed",
                "Kafka client could not be closed: {error}"
            );
        }
    }
}

/// Hears the client and passes on what it says.
struct ReportForwarder {
    sender: mpsc::UnboundedSender<ClientReport>,
    closing: Arc<AtomicBool>,
    /// What the client would give as the next offset of a batch that has none; -1 in any other.
    counted: AtomicI64,
    first_partition: i32,
    counts: Arc<ReportCounts>,
}

impl ReportForwarder {
    fn pass(&self, report: ClientReport) {
        // Nobody listens once the writer is being closed.
        let _ = self.sender.send(report);
    }

    /// The offset that a record has, by what the client says. Of a batch that the broker had
    /// already it knows none, and counts on from that: -1, 0, 1. All of the batch is in the log, so
    /// no record behind it has an offset that low.
    fn offset(&self, told: i64) -> Option<i64> {
        let has_none = told < 0 || told == self.counted.load(Ordering::Relaxed);
        let counted = if has_none { told + 1 } else { -1 };
        self.counted.store(counted, Ordering::Relaxed);
        (!has_none).then_some(told)
    }
}

impl ClientContext for ReportForwarder {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        client::log_line(Verbosity::Quiet, level, facility, message);
        if client::is_request_timeout(level, facility) {
            self.pass(ClientReport::TimedOut);
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if self.closing.load(Ordering::Relaxed) {
            return;
        }
        let code = client::on_error(&error, reason);
        let reason = reason.to_owned();
        self.pass(match code {
            RDKafkaErrorCode::Fatal => ClientReport::Fatal { code, reason },
            _ => ClientReport::Trouble { code, reason },
        });
    }
}

impl ProducerContext for ReportForwarder {
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, sequence: usize) {
        let (Ok(record) | Err((_, record))) = result;
        self.counts.add_report(record.partition());
        self.pass(match result {
            Ok(message) => ClientReport::Acknowledged {
                lane: message.partition().abs_diff(self.first_partition),
                sequence: sequence as u64,
                offset: self.offset(message.offset()),
            },
            Err((error, _)) => match error.rdkafka_error_code() {
                // The client has given up, and throws away what it had: that is no fault of theirs.
                Some(RDKafkaErrorCode::PurgeQueue | RDKafkaErrorCode::PurgeInflight) => {
                    ClientReport::Fatal {
                        code: RDKafkaErrorCode::Fatal,
                        reason: error.to_string(),
                    }
                }
                code => ClientReport::Failed(code.unwrap_or(RDKafkaErrorCode::Unknown)),
            },
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rdkafka::mocking::MockCluster;
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

    use super::*;

    use crate::log::properties;
    use walbraid_kafka::topic::TopicConfig;

    const RECORDS: u64 = 200;

    /// Sends records to a cluster that answers the first produce requests with `errors`, and
    /// returns the offsets acknowledged, in the order of the records, and the first failure.
    fn sent(errors: &[RDKafkaRespErr]) -> (Vec<Option<i64>>, Option<RDKafkaErrorCode>) {
        sent_to(RDKafkaApiKey::Produce, errors)
    }

    /// The same for requests of another kind.
    fn sent_to(
        request: RDKafkaApiKey,
        errors: &[RDKafkaRespErr],
    ) -> (Vec<Option<i64>>, Option<RDKafkaErrorCode>) {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        cluster.request_errors(request, errors);
        let kafka = TopicConfig {
            properties: BTreeMap::from([(
                "bootstrap.servers".to_owned(),
                cluster.bootstrap_servers(),
            )]),
            topic: "t".to_owned(),
            lane: 0,
            partitions: 1,
            replication_factor: 1,
            retention_ms: -1,
            ..Default::default()
        };
        let config =
            properties::producer(&kafka, &crate::config::sample::build_limits(), 100_000).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .unwrap();
        runtime.block_on(async {
            let mut writer = KafkaWriter::new(&config, "t", 0).unwrap();
            for sequence in 0..RECORDS {
                let headers = OwnedHeaders::new();
                let record = OutgoingRecord {
                    lane: 0,
                    key: b"k",
                    headers,
                    payload: b"payload",
                };
                writer.send(sequence, record);
            }
            let all = tokio::time::timeout(Duration::from_secs(60), reports(&mut writer)).await;
            all.expect("the client reports on every record")
        })
    }

    async fn reports(writer: &mut KafkaWriter) -> (Vec<Option<i64>>, Option<RDKafkaErrorCode>) {
        let mut offsets = BTreeMap::new();
        while (offsets.len() as u64) < RECORDS {
            match writer.report().await {
                ClientReport::Acknowledged {
                    sequence, offset, ..
                } => {
                    assert!(offsets.insert(sequence, offset).is_none());
                }
                ClientReport::Failed(code) => return (offsets.into_values().collect(), Some(code)),
                ClientReport::Fatal { code, reason } => {
                    let (code, _) = writer.behind_fatal(code, reason).await;
                    return (offsets.into_values().collect(), Some(code));
                }
                ClientReport::Trouble { .. } | ClientReport::TimedOut => {}
            }
        }
        (offsets.into_values().collect(), None)
    }

    #[test]
    fn what_passes_leaves_the_records_dense_and_in_order() {
        use RDKafkaRespErr as Error;
        let expected: Vec<_> = (0..RECORDS as i64).map(Some).collect();
        for errors in [
            &[][..],
            &[Error::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION; 3],
            &[Error::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS; 3],
            &[Error::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT; 2],
        ] {
            assert_eq!(sent(errors), (expected.clone(), None), "{errors:?}");
        }
    }

    #[tokio::test]
    async fn a_very_long_linger_does_not_hold_back_a_record() {
        let cluster = MockCluster::new(1).unwrap();
        cluster.create_topic("t", 1, 1).unwrap();
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", cluster.bootstrap_servers())
            .set("linger.ms", "200000");
        let mut writer = KafkaWriter::new(&config, "t", 0).unwrap();
        for sequence in 0..2 {
            let record = OutgoingRecord {
                lane: 0,
                key: b"k",
                headers: OwnedHeaders::new(),
                payload: b"payload",
            };
            writer.send(sequence, record);
            let report = tokio::time::timeout(Duration::from_secs(60), writer.report()).await;
            assert!(matches!(report, Ok(ClientReport::Acknowledged { .. })));
        }
        writer.close().await;
    }

    /// The client counts on from the offset that such a batch does not have.
    #[test]
    fn a_batch_that_the_broker_had_already_has_no_offsets() {
        let known = RDKafkaRespErr::RD_KAFKA_RESP_ERR_DUPLICATE_SEQUENCE_NUMBER;
        // Timing decides how many batches the records form, so every one gets this response.
        let (offsets, code) = sent(&[known; RECORDS as usize]);
        assert_eq!((offsets, code), (vec![None; RECORDS as usize], None));
    }

    #[test]
    fn a_client_that_may_not_write_says_so() {
        let refused = RDKafkaRespErr::RD_KAFKA_RESP_ERR_CLUSTER_AUTHORIZATION_FAILED;
        let (offsets, code) = sent_to(RDKafkaApiKey::InitProducerId, &[refused; 3]);
        assert_eq!(offsets, Vec::new());
        assert_eq!(code, Some(RDKafkaErrorCode::ClusterAuthorizationFailed));
    }

    #[test]
    fn behind_a_record_that_is_refused_nothing_is_appended() {
        use RDKafkaRespErr as Error;
        for (error, code) in [
            (
                Error::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE,
                RDKafkaErrorCode::MessageSizeTooLarge,
            ),
            (
                Error::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
                RDKafkaErrorCode::TopicAuthorizationFailed,
            ),
        ] {
            assert_eq!(sent(&[error]), (Vec::new(), Some(code)));
        }
    }
}

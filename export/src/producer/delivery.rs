//! Examines the delivery report of every record.
//!
//! Only an offset proves that a record is stored. A broker accepts any sequence number from a
//! producer that is new to a partition. It can therefore refuse the first batch, as it does while
//! it creates the partition, and store the second. librdkafka concludes that the first was stored
//! too, and reports it as delivered, without an offset.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{DeliveryResult, ProducerContext};
use rdkafka::{ClientContext, Message};
use walbraid_kafka::client::{self, ThrottleListener, Verbosity};

use crate::state::ThrottleWatch;

/// The producer's context.
#[derive(Default)]
pub(super) struct DeliveryWatch {
    /// The error and the topic of the first record that failed.
    first_error: Mutex<Option<(Code, String)>>,
    has_unproven_record: AtomicBool,
    reported_bytes: AtomicU64,
    pub(super) throttle: Arc<ThrottleWatch>,
}

impl DeliveryWatch {
    pub(super) fn new(throttle: Arc<ThrottleWatch>) -> Self {
        Self {
            throttle,
            ..Self::default()
        }
    }

    /// The size of the keys and values of all records that were delivered, failed or were purged.
    pub(super) fn count_reported_bytes(&self) -> u64 {
        self.reported_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn take_error(&self) -> Option<(Code, String)> {
        self.first_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    /// Whether a record was delivered without an offset. This producer must then never commit.
    pub(super) fn has_unproven_record(&self) -> bool {
        self.has_unproven_record.load(Ordering::Acquire)
    }
}

impl ClientContext for DeliveryWatch {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        client::log_line(Verbosity::Quiet, level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        client::on_error(&error, reason);
    }
}

impl ThrottleListener for DeliveryWatch {
    fn note_throttle(&self, delay: Duration) {
        self.throttle.note_delay(delay);
    }
}

impl ProducerContext for DeliveryWatch {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if result.as_ref().is_ok_and(|record| record.offset() < 0) {
            self.has_unproven_record.store(true, Ordering::Release);
        }
        if let Err((error, record)) = result
            && let Some(code) = error.rdkafka_error_code()
            && !matches!(code, Code::PurgeQueue | Code::PurgeInflight)
        {
            let mut first = self
                .first_error
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            first.get_or_insert_with(|| (code, record.topic().to_owned()));
        }
        let (Ok(record) | Err((_, record))) = result;
        let bytes = record.key_len() + record.payload_len();
        self.reported_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

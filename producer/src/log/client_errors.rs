//! Why brokers cannot be reached, as a client of librdkafka hears it.
//!
//! A call that fails says "transport failure" or "timed out", whatever the reason is: a name that
//! nobody knows, a port where nobody listens, TLS on one side only, a password that is refused. The
//! client knows it and tells whoever polls it, which an admin client never does. So questions are
//! asked by a consumer without a group, and it is polled where one has failed.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rdkafka::client::ClientContext;
use rdkafka::config::{FromClientConfigAndContext, RDKafkaLogLevel};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};

use crate::config::Kafka;
use crate::error::{self, Failure};
use crate::log::properties;
use crate::log::publish::log_line;

/// What is to be heard waits already; lines for the log stand before it.
const POLL: Duration = Duration::from_millis(10);

/// A client that can be asked.
pub(crate) type Client = BaseConsumer<Heard>;

/// What it heard last.
#[derive(Debug, Default)]
pub(crate) struct Heard(Mutex<Option<(RDKafkaErrorCode, String)>>);

/// A client that has not connected yet.
pub(crate) fn client(kafka: &Kafka) -> Result<Client, Failure> {
    let config = properties::reader(kafka)?;
    BaseConsumer::from_config_and_context(&config, Heard::default())
        .map_err(|error| error::kafka_call(&error, &kafka.topic))
}

/// Asks a client that reads nothing, and says why there was no answer.
pub(crate) fn ask<T>(
    client: &Client,
    topic: &str,
    call: impl FnOnce(&Client) -> KafkaResult<T>,
) -> Result<T, Failure> {
    call(client).map_err(|error| match error::kafka_call(&error, topic) {
        failure @ Failure::Transient { .. } => match heard(client) {
            Some((code, reason)) => error::kafka(code, &reason, topic),
            None => failure,
        },
        failure => failure,
    })
}

/// What the client heard last.
fn heard(client: &Client) -> Option<(RDKafkaErrorCode, String)> {
    while client.poll(POLL).is_some() {}
    let mut heard = client
        .context()
        .0
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    heard.take()
}

impl ClientContext for Heard {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        log_line(level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        tracing::debug!(target: "librdkafka", "{error}: {reason}");
        let code = error
            .rdkafka_error_code()
            .unwrap_or(RDKafkaErrorCode::Unknown);
        let mut heard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match code {
            // It follows from the error before it, which says why.
            RDKafkaErrorCode::AllBrokersDown if heard.is_some() => {}
            // It joins no group.
            RDKafkaErrorCode::GroupAuthorizationFailed => {}
            _ => *heard = Some((code, reason.to_owned())),
        }
    }
}

impl ConsumerContext for Heard {}

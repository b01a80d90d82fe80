//! Opens the transactional id, and tells a missing transaction log from an unreachable Kafka.
//!
//! Brokers create that log for the first transactional producer. If they cannot, they only respond
//! that no coordinator is available, and librdkafka asks again until it times out.

use std::sync::Arc;

use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::Producer;
use walbraid_reader::error::{Cause, Failure, Transient};
use walbraid_schemas::{Stop, StopKind};

use super::{KafkaProducer, TransactionalProducer};
use crate::topics::REQUEST_TIMEOUT;

const LOG_TOPIC: &str = "__transaction_state";
/// A coordinator first finishes the previous exporter's transaction, which can take several waits.
const WAITS_MAX: u32 = 3;

impl TransactionalProducer {
    pub(super) async fn init_transactions(&self) -> Result<(), Failure> {
        let client = Arc::clone(&self.client);
        let ended = tokio::task::spawn_blocking(move || await_coordinator(&client)).await;
        match ended.map_err(|_| Failure::Shutdown)? {
            Ok(None) => Ok(()),
            // It is also the state of a cluster whose other brokers are still starting.
            Ok(Some(stop)) => Err(Failure::Transient(Transient {
                cause: Cause::Kafka,
                stop,
            })),
            Err(error) => Err(self.classify(&error)),
        }
    }
}

/// Returns the error of brokers that respond, but coordinate no transactions.
fn await_coordinator(client: &KafkaProducer) -> Result<Option<Stop>, KafkaError> {
    let mut waits = 0;
    loop {
        waits += 1;
        let error = match client.init_transactions(REQUEST_TIMEOUT) {
            Err(KafkaError::Transaction(error)) if error.is_retriable() => error,
            ended => return ended.map(|()| None),
        };
        let lacks_coordinator = matches!(
            error.code(),
            Code::OperationTimedOut | Code::CoordinatorNotAvailable | Code::NotCoordinator
        );
        let metadata = (client.client()).fetch_metadata(Some(LOG_TOPIC), REQUEST_TIMEOUT);
        let Ok(metadata) = metadata else {
            return Err(KafkaError::Transaction(error));
        };
        let code = metadata.topics().first().and_then(|one| one.error());
        let is_missing = code.map(Code::from) == Some(Code::UnknownTopicOrPartition);
        if lacks_coordinator && (is_missing || waits == WAITS_MAX) {
            return Ok(Some(describe_failure(metadata.brokers().len(), is_missing)));
        } else if waits == WAITS_MAX {
            return Err(KafkaError::Transaction(error));
        }
    }
}

/// The ACLs can hide the log, and one that exists can lack replicas. A retry logs only the message,
/// so that names the settings too.
fn describe_failure(brokers: usize, is_missing: bool) -> Stop {
    let action = if is_missing {
        "create"
    } else {
        "create or write"
    };
    let message = format!(
        "Kafka cannot {action} its transaction log; check the brokers' transaction.state.log \
         settings"
    );
    Stop::new(StopKind::Usage, message)
        .detail(format!(
            "The export needs Kafka transactions, which are stored in topic \"{LOG_TOPIC}\". The \
             cluster responds, and has {brokers} broker(s)."
        ))
        .hint(
            "Start all brokers, or set transaction.state.log.replication.factor (default 3) and \
             transaction.state.log.min.isr (default 2) on them to at most their number.",
        )
}

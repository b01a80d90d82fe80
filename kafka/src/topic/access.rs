//! Tests Kafka ACLs without changing anything.
//!
//! A broker authorizes a request before it validates it. Each test therefore sends an invalid
//! request, and the error shows whether the user has the privilege. The calls block.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Offset, TopicPartitionList};

use crate::client::{self, AclOperation, Handle, LastError, Probe, Verbosity};
use crate::error::{Error, classify_call};

pub(super) const CLIENT_ID: &str = "walbraid-check";
const TIMEOUT: Duration = Duration::from_secs(15);
/// The waits for a group's coordinator. A refusal is noticed only between them.
const COORDINATOR_WAITS_MS: [u64; 6] = [500, 1_000, 2_000, 4_000, 8_000, 16_000];

/// Whether the user has READ on the group. Commits an offset for a partition that does not exist.
pub fn may_join(
    properties: &BTreeMap<String, String>,
    group: &str,
    topic: &str,
) -> Result<bool, Error> {
    let mut config = ClientConfig::new();
    client::configure(&mut config, CLIENT_ID, properties);
    client::configure_reading(&mut config, group);
    config.remove("group.instance.id");
    let commit = || {
        let probe: Arc<Probe> = client::create(&config, LastError::default())?;
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, i32::MAX, Offset::Offset(0))?;
        find_coordinator(&probe, &offsets)?;
        probe.commit(&offsets, CommitMode::Sync)
    };
    let Err(error) = commit() else {
        return Ok(true);
    };
    match error.rdkafka_error_code() {
        Some(Code::GroupAuthorizationFailed) => Ok(false),
        Some(
            Code::UnknownTopicOrPartition
            | Code::TopicAuthorizationFailed
            | Code::UnknownMemberId
            | Code::IllegalGeneration
            | Code::RebalanceInProgress,
        ) => Ok(true),
        _ => Err(classify_call(&error, Some(topic))),
    }
}

/// A commit would wait for a whole session timeout if the user may not even describe the group.
fn find_coordinator(probe: &Probe, offsets: &TopicPartitionList) -> KafkaResult<()> {
    let is_refusal =
        |error: &KafkaError| error.rdkafka_error_code() == Some(Code::GroupAuthorizationFailed);
    let mut result = Ok(());
    for wait in COORDINATOR_WAITS_MS.map(Duration::from_millis) {
        result = probe.committed_offsets(offsets.clone(), wait).map(drop);
        if result.as_ref().err().is_none_or(is_refusal) {
            break;
        }
        let events = std::iter::from_fn(|| probe.poll(wait / 4));
        if let Some(refusal) = events.take(16).filter_map(Result::err).find(is_refusal) {
            return Err(refusal);
        }
    }
    result
}

/// Whether the user has WRITE on an existing topic. Sends a record with `acks=2`, which the
/// protocol does not allow. The record has no key, so readers would skip it if a broker stored it.
///
/// Redpanda refuses that value before it looks at ACLs, so the reported operations count first.
pub fn may_write(properties: &BTreeMap<String, String>, topic: &str) -> Result<bool, Error> {
    let mut config = ClientConfig::new();
    client::configure(&mut config, CLIENT_ID, properties);
    config
        .remove("request.required.acks")
        .remove("delivery.timeout.ms")
        .remove("enable.gapless.guarantee")
        .set("enable.idempotence", "false")
        .set("acks", "2")
        .set("message.timeout.ms", TIMEOUT.as_millis().to_string());
    let send = || {
        let (report, reported) = mpsc::channel();
        let producer: Arc<ThreadedProducer<ProbeDelivery>> =
            client::create(&config, ProbeDelivery(report))?;
        if is_write_denied(&*producer, topic) {
            return Err(KafkaError::MessageProduction(
                Code::TopicAuthorizationFailed,
            ));
        }
        let record = BaseRecord::to(topic).partition(0);
        producer
            .send::<(), ()>(record)
            .map_err(|(error, _)| error)?;
        let late = Err(KafkaError::MessageProduction(Code::MessageTimedOut));
        reported.recv_timeout(2 * TIMEOUT).unwrap_or(late)
    };
    let Err(error) = send() else { return Ok(true) };
    match error.rdkafka_error_code() {
        Some(Code::TopicAuthorizationFailed) => Ok(false),
        Some(Code::InvalidRequiredAcks) => Ok(true),
        _ => Err(classify_call(&error, Some(topic))),
    }
}

fn is_write_denied(producer: &impl Handle, topic: &str) -> bool {
    let response = client::describe_topics_with(producer, &[topic.to_owned()], true);
    let granted = response
        .ok()
        .and_then(|mut found| found.remove(topic)?.ok()?.operations);
    granted.is_some_and(|operations| !operations.contains(&AclOperation::Write))
}

struct ProbeDelivery(mpsc::Sender<KafkaResult<()>>);

impl ClientContext for ProbeDelivery {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        client::log_line(Verbosity::Quiet, level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        client::on_error(&error, reason);
    }
}

impl ProducerContext for ProbeDelivery {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let result = result
            .as_ref()
            .map(|_| ())
            .map_err(|(error, _)| error.clone());
        let _ = self.0.send(result);
    }
}

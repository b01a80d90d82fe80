//! Reads the committed records of the state topic, and writes those that need no transaction.

use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{Message, Offset, TopicPartitionList};
use walbraid_kafka::Error;
use walbraid_kafka::client::{self, Client, LastError, Probe};
use walbraid_kafka::error::classify_call;

use crate::config::ExportConfig;
use crate::state::{ExportState, OWNER_KEY, StateRecord};
use crate::topics::{REQUEST_TIMEOUT, with_privileges};

const POLL: Duration = Duration::from_millis(2);
/// Reading fails after this long without a record.
const SILENCE: Duration = Duration::from_secs(30);

/// A reader of the state topic, from its first record on.
pub(crate) struct StateReader {
    consumer: Client<Probe>,
    topic: String,
}

/// The result of one poll.
#[derive(PartialEq)]
enum PollOutcome {
    Nothing,
    End,
    Record,
    /// The value of an owner record.
    Owner(Vec<u8>),
}

impl StateReader {
    pub(crate) fn open(config: &ExportConfig) -> Result<Self, Error> {
        let topic = config.state_topic();
        let mut settings = config.configure_reading();
        settings
            .set("queued.max.messages.kbytes", "4096")
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.wait.max.ms", "100");
        let open = || {
            let consumer =
                Client::from(client::create::<_, Probe>(&settings, LastError::default())?);
            let mut list = TopicPartitionList::new();
            list.add_partition_offset(&topic, 0, Offset::Beginning)?;
            consumer.assign(&list).map(|()| consumer)
        };
        let consumer = open().map_err(|error| classify_call(&error, Some(&topic)))?;
        Ok(Self { consumer, topic })
    }

    /// Reads to the end of the topic.
    pub(crate) async fn read_all(&self, state: &mut ExportState) -> Result<(), Error> {
        self.read_until(state, PollOutcome::End).await
    }

    /// Reads up to the owner record with this value. No earlier exporter can write after it.
    pub(crate) async fn read_to_owner(
        &self,
        state: &mut ExportState,
        owner: &[u8],
    ) -> Result<(), Error> {
        self.read_until(state, PollOutcome::Owner(owner.to_vec()))
            .await
    }

    async fn read_until(&self, state: &mut ExportState, goal: PollOutcome) -> Result<(), Error> {
        let mut heard = Instant::now();
        loop {
            match self.poll(|key, value| Ok(state.apply(key, value)?))? {
                outcome if outcome == goal => return Ok(()),
                PollOutcome::Nothing if heard.elapsed() > SILENCE => {
                    return Err(
                        self.classify(&KafkaError::MessageConsumption(Code::OperationTimedOut))
                    );
                }
                PollOutcome::Nothing => tokio::time::sleep(POLL).await,
                _ => heard = Instant::now(),
            }
        }
    }

    /// Takes the fetched records. It applies all of them, or only those of other processes.
    pub(crate) fn read_fetched(
        &self,
        state: &mut ExportState,
        is_owner: bool,
    ) -> Result<(), Error> {
        let mut apply = |key: &str, value: Option<&[u8]>| {
            if is_owner {
                state.apply_foreign(key, value)?;
            } else {
                state.apply(key, value)?;
            }
            Ok(())
        };
        while self.poll(&mut apply)? != PollOutcome::Nothing {}
        Ok(())
    }

    fn poll(
        &self,
        apply: impl FnOnce(&str, Option<&[u8]>) -> Result<(), Error>,
    ) -> Result<PollOutcome, Error> {
        match self.consumer.poll(Duration::ZERO) {
            None => Ok(PollOutcome::Nothing),
            Some(Err(KafkaError::PartitionEOF(_))) => Ok(PollOutcome::End),
            Some(Err(error)) => match self.classify(&error).retrying_login() {
                // librdkafka reconnects by itself.
                error if error.is_temporary => Ok(PollOutcome::Nothing),
                error => Err(error),
            },
            Some(Ok(record)) => {
                let key = String::from_utf8_lossy(record.key().unwrap_or_default());
                apply(&key, record.payload())?;
                Ok(match record.payload() {
                    Some(owner) if key == OWNER_KEY => PollOutcome::Owner(owner.to_vec()),
                    _ => PollOutcome::Record,
                })
            }
        }
    }

    /// Whether the export's consumer group has a member.
    pub(crate) async fn has_member(&self, group: String) -> Result<bool, Error> {
        let consumer = std::sync::Arc::clone(&self.consumer);
        let request = move || {
            let list = consumer.fetch_group_list(Some(&group), REQUEST_TIMEOUT)?;
            // The state suffices. A group without members is "Empty" or "Dead".
            let is_used = |state: &str| state == "Stable" || state.ends_with("Rebalance");
            Ok(list.groups().iter().any(|one| is_used(one.state())))
        };
        let response = tokio::task::spawn_blocking(request).await;
        let response = response.unwrap_or(Err(KafkaError::Canceled));
        response.map_err(|error| self.classify(&error))
    }

    fn classify(&self, error: &KafkaError) -> Error {
        with_privileges(classify_call(error, Some(&self.topic)))
    }
}

/// Writes records outside a transaction, and waits for their acknowledgement.
pub(crate) async fn write_records(
    config: &ExportConfig,
    records: &[StateRecord],
) -> Result<(), Error> {
    let topic = config.state_topic();
    let failed = |error| with_privileges(classify_call(&error, Some(&topic)));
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

//! Creates the clients of the side topics, and keeps their blocking calls off the runtime.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::config::FromClientConfigAndContext;
use rdkafka::consumer::StreamConsumer;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use walbraid_schemas::{Stop, StopKind};

pub(super) use crate::client::Client;
use crate::client::{self, Handle, LastError};
use crate::error::{Error, classify_call};
use crate::topic::{RangeReader, ReadError, TopicResponse, explain_unreadable_batch, fetch_layout};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(60);

impl<T: Handle + FromClientConfigAndContext<LastError>> Client<T> {
    pub(super) fn new(config: &ClientConfig) -> Result<Self, Error> {
        let client = client::create::<_, T>(config, LastError::default());
        Ok(client.map_err(|error| classify_call(&error, None))?.into())
    }

    /// Runs a blocking request about `topic`.
    pub(super) async fn call<R: Send + 'static>(
        &self,
        topic: &str,
        call: impl FnOnce(&T, &str) -> KafkaResult<R> + Send + 'static,
    ) -> Result<R, Error> {
        let (client, name) = (Arc::clone(self), topic.to_owned());
        let ended = tokio::task::spawn_blocking(move || call(&client, &name)).await;
        if ended.as_ref().is_err_and(|error| error.is_cancelled()) {
            // The runtime is shutting down, and is about to drop the caller. Nothing has failed.
            return std::future::pending().await;
        }
        ended
            .map_err(|error| Stop::new(StopKind::Internal, format!("Kafka request: {error}")))?
            .map_err(|error| classify(&error, topic))
    }

    /// The number of replicas of each partition.
    pub(super) async fn replicas(&self, topic: &str) -> Result<Vec<usize>, Error> {
        self.call(topic, |client, topic| {
            match fetch_layout(client, topic, REQUEST_TIMEOUT)? {
                TopicResponse::Done(layout) => Ok(layout.replicas),
                TopicResponse::Missing(code) | TopicResponse::Refused(code) => {
                    Err(KafkaError::MetadataFetch(code))
                }
            }
        })
        .await
    }
}

pub(super) type SideTopicReader = RangeReader<StreamConsumer<LastError>>;

/// Starts reading one range per partition, and past them if `follows` is set.
pub(super) fn open_reader(
    config: &ClientConfig,
    topic: &str,
    ranges: impl IntoIterator<Item = Range<i64>>,
    follows: bool,
) -> Result<SideTopicReader, Error> {
    let mut reader = SideTopicReader::new(Client::new(config)?, topic, READ_TIMEOUT);
    let assigned = reader.assign((0..).zip(ranges), follows);
    assigned.map_err(|error| classify(&error, topic))?;
    Ok(reader)
}

pub(super) fn partition_list(topic: &str, offsets: &[Offset]) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in (0..).zip(offsets) {
        list.add_partition_offset(topic, partition, *offset)?;
    }
    Ok(list)
}

/// Classifies a failed read of the control topic or the snapshot topic.
pub(super) fn classify_read(error: ReadError, topic: &str) -> Error {
    if let ReadError::Unreadable(error, positions) = &error
        && let Some(cause) = explain_unreadable_batch(error)
    {
        let message = format!("cannot read a record batch of topic \"{topic}\": {cause}");
        let position = |(partition, offset)| format!("offset {offset} of partition {partition}");
        let positions: Vec<String> = positions.iter().map(position).collect();
        return Stop::new(StopKind::Undecodable, message)
            .detail(format!("Reading had reached {}.", positions.join(", ")))
            .hint("Delete that topic, then run \"walbraid setup\" and resync unfinished tables.")
            .into();
    }
    classify(&error.into(), topic)
}

/// Classifies an error, with the hints that apply to a side topic.
pub(super) fn classify(error: &KafkaError, topic: &str) -> Error {
    let mut error = classify_call(error, Some(topic));
    let hint = match error.stop.kind {
        StopKind::KafkaAuthorization => {
            "For table copies, the producer and the consumer need READ and WRITE on the control \
             topic. On the snapshot topic, the producer needs WRITE and the consumer needs READ. \
             Creating the two topics needs CREATE."
        }
        StopKind::TopicMissing => "Run \"walbraid resync\" for the table to create it.",
        _ => return error,
    };
    error.stop.hint = Some(hint.to_owned());
    error
}

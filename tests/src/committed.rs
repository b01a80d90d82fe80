//! Reads a topic as a `read_committed` application does.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedMessage;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::topic::Topic;
use crate::wait::PATIENCE;

/// A reader of the first partition of a topic, from its start.
pub struct CommittedReader {
    consumer: Arc<BaseConsumer>,
    topic: String,
}

impl CommittedReader {
    /// The topic must exist.
    pub fn open(topic: &Topic) -> Self {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", &topic.kafka)
            .set("group.id", "committed-reader")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("isolation.level", "read_committed")
            .set("reconnect.backoff.ms", "20")
            .set("fetch.queue.backoff.ms", "5")
            .set("fetch.wait.max.ms", "20")
            .create()
            .unwrap();
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(&topic.name, 0, Offset::Beginning)
            .unwrap();
        consumer.assign(&list).unwrap();
        Self {
            consumer: Arc::new(consumer),
            topic: topic.name.clone(),
        }
    }

    /// The offset up to which all transactions are decided. Their markers take offsets too.
    pub fn find_stable_offset(&self) -> i64 {
        let marks = self.consumer.fetch_watermarks(&self.topic, 0, PATIENCE);
        marks.map_or(0, |(_, end)| end)
    }

    /// Passes records to `take` until it returns false, or the reader arrives at the topic's end.
    /// A reader that is already there waits for more records.
    pub async fn read<T: Send + 'static>(
        &self,
        mut state: T,
        mut take: impl FnMut(&mut T, OwnedMessage) -> bool + Send + 'static,
    ) -> T {
        let consumer = Arc::clone(&self.consumer);
        let read = move || {
            let mut heard = Instant::now();
            loop {
                match consumer.poll(Duration::from_millis(100)) {
                    Some(Ok(record)) if take(&mut state, record.detach()) => heard = Instant::now(),
                    Some(Ok(_) | Err(KafkaError::PartitionEOF(_))) => return state,
                    _ => assert!(
                        heard.elapsed() < PATIENCE,
                        "the topic has no further record"
                    ),
                }
            }
        };
        tokio::task::spawn_blocking(read).await.unwrap()
    }
}

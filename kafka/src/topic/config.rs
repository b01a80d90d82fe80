//! The settings of a stream's main topic, which the producer, the consumer and the export share.

use std::collections::BTreeMap;

use crate::registry::RegistryConfig;

/// The main topic, and how one process reaches it.
#[derive(Clone, Debug, Default)]
pub struct TopicConfig {
    /// The user's librdkafka properties that apply to this process.
    pub properties: BTreeMap<String, String>,
    pub topic: String,
    /// The partition that the producer's reader of a single lane addresses.
    pub lane: i32,
    /// The number of lanes of a new topic.
    pub partitions: i32,
    /// The replicas of a new topic, or -1 for the brokers' default.
    pub replication_factor: i32,
    /// The retention of a new topic, or -1 to keep everything.
    pub retention_ms: i64,
    /// The consumer group whose offsets follow the reader.
    pub group_id: String,
    /// The memory of librdkafka's queues in a reader of transactions, for all lanes together.
    pub reader_queue_bytes: usize,
    /// Where the schemas of the topic's records are registered.
    pub registry: RegistryConfig,
}

//! The `[snapshot]` settings, which the producer and the consumer share.

/// How tables are copied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotSettings {
    /// Whether new and out-of-sync tables are copied automatically.
    pub initial: bool,
    /// Sessions that read the publisher, or load the subscriber, at the same time.
    pub workers: usize,
    /// The limit on bytes read from the publisher per second, over all sessions. 0 is no limit.
    pub max_bytes_per_second: u64,
    /// Partitions of a new snapshot topic.
    pub partitions: i32,
    /// Retention of a new snapshot topic.
    pub retention_ms: i64,
}

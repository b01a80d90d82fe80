//! Producer configuration, after validation.
//!
//! The settings are plain fields whose names end in their unit. This module also holds the few
//! rules that relate them to each other. The CLI owns their spelling in the file, the documentation
//! of their defaults and the environment variables, and fills in these fields. Connection strings
//! and librdkafka properties pass through; `log::properties` rejects those that would break a
//! guarantee.

mod resume;
mod routing;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use walbraid_decode::Streaming;
pub use walbraid_decode::encoder::RECORD_BYTES_MIN;
pub use walbraid_kafka::registry::RegistryOptions;
pub use walbraid_schemas::process::registry::Registry;
use walbraid_schemas::table_sync::settings::SnapshotSettings;
use walbraid_wire::ConnectOptions;

pub use self::resume::{ResumePoint, ResumeSource};
pub use self::routing::Routing;

/// Everything one producer is told: one stream and one slot.
#[derive(Debug, Clone)]
pub struct Config {
    /// The stream's name.
    pub stream: String,
    /// The publisher and what is read there.
    pub publisher: Publisher,
    /// The log.
    pub kafka: Kafka,
    /// Where schemas are registered.
    pub registry: Registry,
    /// What bounds memory and records.
    pub limits: Limits,
    /// What happens how often.
    pub intervals: Intervals,
}

/// Optional settings for [`run_with_options`](crate::run_with_options). With the defaults it
/// behaves like [`run`](crate::run).
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Further settings for the schema registry.
    pub registry: RegistryOptions,
    /// How tables are copied.
    pub snapshot: SnapshotSettings,
    /// If another producer holds the slot, wait and take over instead of exiting with an error.
    pub standby: bool,
    /// Lets the producer continue after retention has emptied the topic.
    pub resume: Option<Arc<dyn ResumeSource>>,
    /// Writes all of [`Kafka::partitions`] as lanes, instead of only [`Kafka::lane`].
    pub routing: Option<Routing>,
    /// Writes the schema changes that the publisher's event triggers capture.
    pub replicates_ddl: bool,
    /// How often the catalog is searched for changes that no event trigger saw; 0 for never.
    pub drift_interval_ms: u64,
    /// Polls the published sequences, and writes their values with heartbeats.
    pub replicates_sequences: bool,
    /// Adds the facts that an export needs, such as keys and defaults, to schemas and copies.
    pub serves_export: bool,
    /// Stops at a logical message that the publisher cannot send, instead of omitting messages.
    pub needs_messages: bool,
    /// The smallest backlog of WAL that is read through SQL instead of the walsender; 0 for none.
    pub catch_up_bytes: u64,
}

/// The publisher and what is read there.
#[derive(Debug, Clone)]
pub struct Publisher {
    /// How to reach the database that holds the slot.
    pub connect: ConnectOptions,
    /// The publications, at least one.
    pub publications: Vec<String>,
    /// The slot.
    pub slot: String,
    /// Whether large transactions come in blocks before their commit; none: in the best way that
    /// the publisher has.
    pub streaming: Option<Streaming>,
    /// Two-phase transactions are carried at their PREPARE.
    pub two_phase: bool,
    /// The slot is made with `failover`, so that a stand-by of 17 or newer keeps it.
    pub failover: bool,
    /// Leave out what the publisher itself received from elsewhere.
    pub local_origin_only: bool,
    /// How long the creation of a slot waits for open transactions of the publisher.
    pub slot_lock_timeout_ms: u32,
}

impl Publisher {
    /// Whether changes may come before their transaction is known to commit, and have to be kept.
    pub(crate) fn may_come_early(&self) -> bool {
        self.two_phase || self.streaming != Some(Streaming::Off)
    }
}

/// The log.
#[derive(Debug, Clone)]
pub struct Kafka {
    /// librdkafka's properties as the user wrote them.
    pub properties: BTreeMap<String, String>,
    /// The topic.
    pub topic: String,
    /// The lane: the partition this producer writes.
    pub lane: i32,
    /// How many partitions the topic has.
    pub partitions: i32,
    /// How many copies a new topic gets; `-1` leaves it to the broker.
    pub replication_factor: i32,
    /// Retention of a new topic; `-1` keeps everything.
    pub retention_ms: i64,
}

/// What bounds memory and records.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Memory for records handed to Kafka and not yet acknowledged, with what librdkafka adds to
    /// each.
    pub publish_memory_bytes: usize,
    /// The socket's receive buffer towards the walsender.
    pub receive_buffer_bytes: usize,
    /// Longest record; without it the topic's own limit less its framing, at most 900 kB.
    pub record_bytes_max: Option<usize>,
    /// Memory for one transaction that is not complete.
    pub transaction_memory_bytes: usize,
    /// Memory for all transactions that are not complete.
    pub buffer_memory_bytes: usize,
    /// Where what exceeds these two is kept.
    pub spool_directory: PathBuf,
}

/// What happens how often.
#[derive(Debug, Clone)]
pub struct Intervals {
    /// Time between standby status updates; well below the publisher's `wal_sender_timeout`.
    pub status_interval_ms: u64,
    /// Time between heartbeats while nothing is pending and the publisher's WAL moves.
    pub heartbeat_interval_ms: u64,
    /// Time between heartbeats while nothing moves at all; below a quarter of the topic's
    /// retention.
    pub heartbeat_idle_interval_ms: u64,
    /// Silence of the publisher after which the connection counts as lost.
    pub receive_timeout_ms: u64,
    /// How long records may stay unacknowledged before a warning says that Kafka is stalled.
    pub stall_warning_ms: u64,
    /// Longest pause between two tries after a transient failure.
    pub retry_backoff_max_ms: u64,
    /// How long a stop waits for what is in flight.
    pub shutdown_timeout_ms: u64,
}

/// Where spools go unless it is said: `TMPDIR`, or else `/var/tmp`. What is in `/tmp` is in memory
/// on many systems, Debian from 13 on among them.
pub fn spool_directory() -> PathBuf {
    let large = Path::new("/var/tmp");
    match std::env::var_os("TMPDIR") {
        None if large.is_dir() => large.to_owned(),
        _ => std::env::temp_dir(),
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            publish_memory_bytes: 64 << 20,
            receive_buffer_bytes: 4 << 20,
            record_bytes_max: None,
            transaction_memory_bytes: 16 << 20,
            buffer_memory_bytes: 64 << 20,
            spool_directory: spool_directory(),
        }
    }
}

impl Default for Intervals {
    fn default() -> Self {
        Intervals {
            status_interval_ms: 1_000,
            heartbeat_interval_ms: 1_000,
            heartbeat_idle_interval_ms: 300_000,
            receive_timeout_ms: 60_000,
            stall_warning_ms: 5_000,
            retry_backoff_max_ms: 10_000,
            shutdown_timeout_ms: 5_000,
        }
    }
}

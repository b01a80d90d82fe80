//! The consumer's settings. Their defaults are in the key table of `walbraid-admin`.
//!
//! Half of the memory budget is for records that are read and not committed, and a quarter is for
//! librdkafka's queue. A transaction that exceeds half of the first share is applied as it arrives.

mod conflicts;
mod lanes;
mod replication;

pub use self::conflicts::{ConflictType, Conflicts, Resolution, Rules};
pub use self::lanes::{Bundle, LaneOrder};
pub use self::replication::ReplicationSettings;

use std::sync::Arc;
use std::time::Duration;

use walbraid_apply::engine;
pub use walbraid_apply::engine::SPARE_MS;
pub use walbraid_apply::schedule::commit_order::OnMissing;
pub use walbraid_apply::schedule::pace::Workers;
use walbraid_apply::schedule::retry_rule::BackOff;
use walbraid_apply::schedule::scheduler::InFlightLimits;
use walbraid_apply::transaction::window::GroupLimits;
use walbraid_kafka::topic::TopicConfig;
use walbraid_schemas::inventory::TableName;
use walbraid_wire::ConnectOptions;

/// The approximate memory of one entry in the conflict hash, which has a budget of its own.
const CONFLICT_KEY_BYTES: usize = 128;

/// All settings of the consumer of one stream.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    pub stream: String,
    pub subscriber: Subscriber,
    pub kafka: TopicConfig,
    pub apply: Apply,
    pub replication: Arc<ReplicationSettings>,
    /// How long a shutdown waits for the transactions in flight.
    pub shutdown_timeout_ms: u64,
}

/// The subscriber's address, and the time limits of its sessions. A limit of 0 is none.
#[derive(Clone, Debug)]
pub struct Subscriber {
    pub connect: ConnectOptions,
    pub statement_timeout_ms: u64,
    pub lock_timeout_ms: u64,
    /// How long a reader's lock may block the stream before the reader is cancelled.
    pub cancel_readers_after_ms: u64,
    /// How long the subscriber may take for a statement that should return at once.
    pub answer_timeout_ms: u64,
}

impl Subscriber {
    /// The options of a side session, whose statements are short. Only it gets a TCP timeout: a
    /// worker's server reads no further data during a long statement.
    pub fn side(&self) -> ConnectOptions {
        let connect = self.worker();
        match self.answer_limit() {
            Some(limit) => connect.with_default_tcp_user_timeout(limit),
            None => connect,
        }
    }

    /// The options of a worker's session. Connecting has a limit, because a host may be silent.
    pub fn worker(&self) -> ConnectOptions {
        let connect = self.connect.clone();
        match self.answer_limit() {
            Some(limit) => connect.with_connect_limit(limit),
            None => connect,
        }
    }

    pub fn answer_limit(&self) -> Option<Duration> {
        (self.answer_timeout_ms > 0).then(|| Duration::from_millis(self.answer_timeout_ms))
    }

    /// The time limit for opening a worker's session, which includes a wait for the lane's lock.
    pub fn open_limit(&self) -> Option<Duration> {
        let limit = self.answer_limit().filter(|_| self.lock_timeout_ms > 0)?;
        Some(limit + Duration::from_millis(self.lock_timeout_ms))
    }
}

/// How transactions are applied.
#[derive(Clone, Debug)]
pub struct Apply {
    /// The sessions that apply one bundle of lanes.
    pub workers: Workers,
    /// The limit on the workers of all bundles in this process.
    pub workers_total: usize,
    /// Tables, as `schema.table`, whose triggers and functions the user declares free of conflicts.
    pub parallel_safe: Vec<String>,
    /// The most transactions that share one commit during a backlog.
    pub group_transactions_max: usize,
    pub on_missing: OnMissing,
    pub ack: Ack,
    /// Whether TRUNCATE also empties the tables that reference the truncated ones.
    pub truncate_cascade: bool,
    /// How often the subscriber is asked to flush new commits while nobody waits for them.
    pub flush_interval_ms: u64,
    /// The age at which a stored prepared transaction causes a warning; 0 for never.
    pub prepared_age_warning_ms: u64,
    /// The memory budget for records.
    pub memory_bytes: usize,
    /// A large transaction that is being applied is rolled back if no record arrives for so long.
    pub run_idle_timeout_ms: u64,
    /// With automatic workers, the time without a backlog after which surplus ones are closed.
    pub spare_ms: u64,
}

/// What an offset waits for before it is committed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ack {
    /// The target commit is flushed by the subscriber.
    Flushed,
    /// The target commit returned.
    Applied,
    /// The target commit is flushed, and confirmed by the subscriber's synchronous standbys.
    Replicated,
}

impl ConsumerConfig {
    /// Whether the table matches `exclude_tables`.
    pub fn excludes(&self, table: &TableName) -> bool {
        self.replication.excludes(&table.schema, &table.name)
    }

    /// The memory of librdkafka's queue.
    pub fn queue_bytes(&self) -> usize {
        self.apply.memory_bytes / 4
    }

    pub fn shutdown_timeout(&self) -> Duration {
        Duration::from_millis(self.shutdown_timeout_ms)
    }

    pub fn engine(&self) -> engine::Config {
        let apply = &self.apply;
        let in_flight_bytes = (apply.memory_bytes / 8).clamp(256 << 10, 8 << 20);
        engine::Config {
            stream: self.stream.clone(),
            workers: apply.workers,
            conflict_keys_max: apply.memory_bytes / CONFLICT_KEY_BYTES,
            on_missing: apply.on_missing,
            group: GroupLimits {
                transactions_max: apply.group_transactions_max,
                bytes_max: in_flight_bytes / 4,
            },
            in_flight: InFlightLimits {
                units_max: 8,
                bytes_max: in_flight_bytes,
            },
            transaction_memory_bytes: apply.memory_bytes / 4,
            buffer_bytes_max: apply.memory_bytes / 2,
            run_idle_timeout_ms: apply.run_idle_timeout_ms,
            spare_ms: apply.spare_ms,
            back_off: BackOff {
                first_ms: 20,
                max_ms: 10_000,
            },
        }
    }
}

/// The name of a session in `pg_stat_activity`.
pub fn application_name(stream: &str, lane: u32, what: &str) -> String {
    format!("walbraid {stream} {lane} {what}")
}

//! Starts and ends a walsender that reads the slot.

use std::time::Duration;

use walbraid_wire::replication::{ReplicationOptions, ReplicationReceiver, Streaming};
use walbraid_wire::{Connection, Error};

use crate::config::ProducerConfig;
use crate::source::decoding_memory::write_block_size;
use crate::source::facts::Facts;
use crate::source::feedback::{FeedbackSender, FeedbackTask};

/// PostgreSQL's epoch, the year 2000, in microseconds since 1970.
pub(crate) const POSTGRES_EPOCH_US: i64 = 946_684_800_000_000;

/// A slot with at most this backlog counts as caught up.
const LAG_BYTES: u64 = 16 << 20;

/// Small transactions wait while a block is sent, which takes 0.5 s for the default of 64 MB.
const BLOCK_MB: u32 = 1;

/// A walsender that has started replication.
pub(crate) struct WalsenderConnection {
    pub receiver: ReplicationReceiver,
    pub status: FeedbackTask,
    pub pid: i32,
}

impl WalsenderConnection {
    pub(crate) async fn start(
        mut connection: Connection,
        (config, facts): (&ProducerConfig, &Facts),
        options: &ReplicationOptions,
        backlog_bytes: u64,
        feedback: FeedbackSender,
    ) -> Result<Self, Error> {
        let mut settings = format!("SET wal_sender_timeout = {}", facts.wal_sender_timeout_ms);
        let wants_blocks = options.streaming != Streaming::Off;
        if wants_blocks && facts.decoding_memory_is_default && backlog_bytes <= LAG_BYTES {
            settings += "; ";
            // Before PostgreSQL 16, a streamed change can lack its origin, so fewer are better.
            settings += &write_block_size(&options.slot, BLOCK_MB, facts.major() < 16);
        }
        connection.simple_query(&settings).await?;
        let pid = connection.backend_pid();
        let (receiver, sender) = connection.start_replication(options).await?;
        let interval_ms = config.intervals.status_interval_ms;
        let primary = &config.publisher.connect;
        let server = primary.slot_standby().unwrap_or(primary);
        let status = FeedbackTask::spawn(sender, server, interval_ms, feedback);
        Ok(Self {
            receiver,
            status,
            pid,
        })
    }

    /// Sends the confirmed position and ends the session. Returns the error with which it ended,
    /// if that arrives within `limit`.
    pub(crate) async fn close(self, limit: Duration) -> Option<Error> {
        self.status.close().await;
        self.receiver.end(limit).await
    }
}

//! Limits the combined read rate of all copies.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use walbraid_kafka::table_sync::VALUE_BYTES_MAX;

/// How much unused time a reader may make up for.
const BURST: Duration = Duration::from_millis(100);
/// At a low rate, smaller chunks keep the load even and the progress current.
const CHUNKS_PER_SECOND_MIN: u64 = 4;

pub(super) struct CopyThrottle {
    /// 0 is no limit.
    bytes_per_second: u64,
    busy_until: Mutex<Instant>,
}

impl CopyThrottle {
    pub(super) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            busy_until: Mutex::new(Instant::now()),
        }
    }

    pub(super) fn chunk_bytes(&self) -> usize {
        match self.bytes_per_second {
            0 => VALUE_BYTES_MAX,
            rate => (rate / CHUNKS_PER_SECOND_MIN).min(VALUE_BYTES_MAX as u64) as usize,
        }
    }

    /// Waits until `bytes` more are within the limit.
    pub(super) async fn admit(&self, bytes: usize) {
        if self.bytes_per_second == 0 {
            return;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let mut busy_until = self.busy_until.lock().await;
        let due = (*busy_until).max(Instant::now() - BURST) + cost;
        tokio::time::sleep_until(due).await;
        *busy_until = due;
    }
}

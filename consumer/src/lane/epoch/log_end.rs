//! Where the log ends: asked from the side, while a large transaction is applied whose end is not
//! read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use walbraid_reader::log::fetch::Reader;

/// How often Kafka is asked.
const ASK_MS: u64 = 1_000;

/// What is known of the log's end, and who asks.
pub(super) struct LogEnd {
    offset: watch::Sender<Option<i64>>,
    asking: Option<JoinHandle<()>>,
    asked_at: Option<Instant>,
}

impl LogEnd {
    /// Nobody has asked.
    pub(super) fn new() -> Self {
        Self {
            offset: watch::Sender::new(None),
            asking: None,
            asked_at: None,
        }
    }

    /// The offset behind the last record, as Kafka said last; asks again if that is long ago.
    pub(super) fn offset(&mut self, reader: &Arc<Reader>) -> Option<i64> {
        let pause = Duration::from_millis(ASK_MS);
        let is_due = self.asked_at.is_none_or(|at| at.elapsed() >= pause);
        let is_asking = self.asking.as_ref().is_some_and(|task| !task.is_finished());
        if is_due && !is_asking {
            self.asked_at = Some(Instant::now());
            let (reader, offset) = (Arc::clone(reader), self.offset.clone());
            self.asking = Some(tokio::spawn(async move {
                // A Kafka that does not answer is told of by who reads.
                if let Ok((_, end)) = reader.ends().await {
                    offset.send_replace(Some(end));
                }
            }));
        }
        *self.offset.borrow()
    }

    /// Ends and awaits who asks.
    pub(super) async fn end(&mut self) {
        if let Some(asking) = self.asking.take() {
            asking.abort();
            let _ = asking.await;
        }
    }
}

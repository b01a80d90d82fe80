//! Commits the lane's offset to the consumer group, one request at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::lane::context::LaneContext;

/// The interval between offset commits.
const COMMIT_MS: u64 = 1_000;

/// How long to wait for the group's committed offset.
const FETCH_MS: u64 = 5_000;

/// The offset committer of an epoch.
pub(super) struct OffsetCommitter<'a> {
    lane: &'a LaneContext,
    /// The newest offset that may be committed and is not acknowledged.
    pending: Option<i64>,
    acknowledged: watch::Sender<Option<i64>>,
    requested_at: Instant,
    request: Option<JoinHandle<()>>,
}

impl<'a> OffsetCommitter<'a> {
    pub(super) fn new(lane: &'a LaneContext) -> Self {
        Self {
            lane,
            pending: None,
            acknowledged: watch::Sender::new(None),
            requested_at: Instant::now(),
            request: None,
        }
    }

    /// The offset that the group has acknowledged. The prepared store keeps its markers until this
    /// offset has passed them.
    pub(super) fn acknowledged(&self) -> watch::Receiver<Option<i64>> {
        self.acknowledged.subscribe()
    }

    /// Asks the group for its committed offset.
    pub(super) async fn fetch(&self) -> Option<i64> {
        let limit = Duration::from_millis(FETCH_MS);
        let offset = self.lane.group.committed(self.lane.partition(), limit);
        let offset = offset.await.unwrap_or_default();
        self.acknowledged.send_replace(offset);
        offset
    }

    /// Allows `offset` to be committed.
    pub(super) fn advance(&mut self, offset: i64) {
        self.pending = Some(offset);
    }

    /// Starts a commit if one is due, and returns its offset. A failed commit is repeated.
    pub(super) fn commit_if_due(&mut self) -> Option<i64> {
        if self.requested_at.elapsed() < Duration::from_millis(COMMIT_MS) {
            return None;
        }
        self.requested_at = Instant::now();
        if self
            .request
            .as_ref()
            .is_some_and(|task| !task.is_finished())
        {
            return None;
        }
        let acknowledged = *self.acknowledged.borrow();
        self.pending.take_if(|offset| acknowledged == Some(*offset));
        let offset = self.pending?;
        self.request = Some(tokio::spawn(self.commit(offset)));
        Some(offset)
    }

    /// Cancels the commit in progress.
    pub(super) async fn cancel(&mut self) {
        if let Some(request) = self.request.take() {
            request.abort();
            let _ = request.await;
        }
    }

    /// Commits the final offset, unless the group is unreachable and would delay the shutdown.
    pub(super) async fn finish(&mut self, limit: Duration) {
        if let Some(offset) = self.pending.take()
            && !self.lane.group.is_in_trouble()
            && tokio::time::timeout(limit, self.commit(offset))
                .await
                .is_err()
        {
            tracing::debug!(offset, "last offset was not committed in time");
        }
    }

    fn commit(&self, offset: i64) -> impl Future<Output = ()> + use<> {
        let (group, partition) = (Arc::clone(&self.lane.group), self.lane.partition());
        let (acknowledged, metrics) = (self.acknowledged.clone(), self.lane.metrics.clone());
        async move {
            match group.commit_and_ask(partition, offset).await {
                Ok(()) => {
                    metrics.committed_offset.set(offset);
                    acknowledged.send_replace(Some(offset));
                }
                Err(error) => tracing::debug!(%error, offset, "offset commit failed"),
            }
        }
    }
}

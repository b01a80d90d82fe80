//! Commits a bundle's offsets to the consumer group, one request at a time.
//!
//! Offsets are only hints, so a bundle without a group commits none. Nor does one that has started
//! early, until its member has joined: the broker answers nothing else on that connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use walbraid_reader::log::group::Group;
use walbraid_reader::log::lane_progress::LaneProgressMap;

use super::reader::LogReader;
use crate::lane::context::LaneContext;

/// The interval between offset commits.
const COMMIT_MS: u64 = 1_000;

/// How long to wait for the group's committed offset.
const FETCH_MS: u64 = 5_000;

/// Partitions and their offsets.
type PartitionOffsets = Vec<(i32, i64)>;

/// The offset committer of an epoch.
pub(super) struct OffsetCommitter<'a> {
    lane: &'a LaneContext,
    /// Supplies the offsets of a merged bundle, whose engine only sees synthetic ones.
    ledger: Option<LaneProgressMap>,
    /// The newest offset that the engine allows to be committed.
    allowed: Option<i64>,
    committed: watch::Sender<PartitionOffsets>,
    acknowledged: watch::Sender<Option<i64>>,
    requested_at: Instant,
    request: Option<JoinHandle<()>>,
}

impl<'a> OffsetCommitter<'a> {
    pub(super) fn new(lane: &'a LaneContext, ledger: Option<LaneProgressMap>) -> Self {
        Self {
            lane,
            ledger,
            allowed: None,
            committed: watch::Sender::new(Vec::new()),
            acknowledged: watch::Sender::new(None),
            requested_at: Instant::now(),
            request: None,
        }
    }

    /// The offset that the group has acknowledged. The prepared store keeps its markers until this
    /// offset has passed them. With several lanes, it waits for their flushed progress instead.
    pub(super) fn acknowledged(&self) -> watch::Receiver<Option<i64>> {
        match self.ledger {
            Some(_) => watch::channel(Some(i64::MAX)).1,
            None => self.acknowledged.subscribe(),
        }
    }

    /// Asks the group for its committed offsets.
    pub(super) async fn fetch(&self, reader: &mut LogReader) -> PartitionOffsets {
        let (partitions, limit) = (self.lane.partitions(), Duration::from_millis(FETCH_MS));
        let Some(group) = self.lane.group() else {
            return Vec::new();
        };
        let offsets = if self.lane.is_early() {
            let offset = reader.find_committed(limit).await;
            Vec::from_iter(offset.map(|offset| (self.lane.partition(), offset)))
        } else {
            let offsets = group.committed_all(&partitions, limit);
            offsets.await.unwrap_or_default()
        };
        self.acknowledged
            .send_replace(offsets.first().map(|one| one.1));
        self.committed.send_replace(offsets.clone());
        offsets
    }

    /// Allows `offset` to be committed.
    pub(super) fn advance(&mut self, offset: i64) {
        self.allowed = Some(offset);
    }

    /// The offsets that may be committed, unless the group has them already.
    fn pending(&self) -> Option<PartitionOffsets> {
        let offsets = match &self.ledger {
            _ if self.lane.is_early() => return None,
            Some(ledger) => ledger.offsets(),
            None => vec![(self.lane.partition(), self.allowed?)],
        };
        (!offsets.is_empty() && offsets != *self.committed.borrow()).then_some(offsets)
    }

    /// Starts a commit if one is due, and returns the offset of the bundle's first lane. A failed
    /// commit is repeated.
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
        let (group, offsets) = (self.lane.group()?, self.pending()?);
        let (partition, offset) = *offsets.first()?;
        self.request = Some(tokio::spawn(self.commit(group, offsets)));
        (partition == self.lane.partition()).then_some(offset)
    }

    /// Cancels the commit in progress.
    pub(super) async fn cancel(&mut self) {
        if let Some(request) = self.request.take() {
            request.abort();
            let _ = request.await;
        }
    }

    /// Commits the final offsets, unless the group is unreachable and would delay the shutdown.
    pub(super) async fn finish(&mut self, limit: Duration) {
        if let Some(offsets) = self.pending()
            && let Some(group) = self.lane.group().filter(|group| !group.is_in_trouble())
            && tokio::time::timeout(limit, self.commit(group, offsets))
                .await
                .is_err()
        {
            tracing::debug!("last offset was not committed in time");
        }
    }

    fn commit(
        &self,
        group: &Arc<Group>,
        offsets: PartitionOffsets,
    ) -> impl Future<Output = ()> + use<> {
        let (group, lanes) = (Arc::clone(group), self.lane.lane_metrics.clone());
        let (acknowledged, committed) = (self.acknowledged.clone(), self.committed.clone());
        async move {
            if let Err(error) = group.commit_all(&offsets).await {
                return tracing::debug!(%error, ?offsets, "offset commit failed");
            }
            for (lane, metrics) in lanes {
                if let Some((_, offset)) = offsets.iter().find(|one| one.0 == lane.cast_signed()) {
                    metrics.committed_offset.set(*offset);
                }
            }
            acknowledged.send_replace(offsets.first().map(|one| one.1));
            committed.send_replace(offsets);
        }
    }
}

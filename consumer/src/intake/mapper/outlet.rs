//! What the record mapper tells the lane, in the order of the log.
//!
//! Records are gathered, and handed over before anything is waited for that may take long: what is
//! whole is applied meanwhile. Whoever waits here may be interrupted, and nothing is lost by it:
//! something leaves the outlet only once there is room for it.
//!
//! One thing is also told out of turn: that the subscriber's tables have changed. The lane may have
//! enough before it and take nothing more for long, and is not to send that as it was mapped.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use walbraid_apply::transaction::record::Record;
use walbraid_reader::error::Failure;

use super::MapperOutput;

/// The way to the lane.
pub(super) struct MapperOutlet {
    resolved: mpsc::Sender<MapperOutput>,
    changed: Arc<Notify>,
    pub(super) stop: CancellationToken,
    /// What there was no room for yet, oldest first.
    waiting: VecDeque<MapperOutput>,
    /// Records behind that.
    #[allow(clippy::vec_box, reason = "the engine takes each record in its box")]
    ready: Vec<Box<Record>>,
}

impl MapperOutlet {
    /// Nothing was told yet; `changed` is told out of turn.
    pub(super) fn new(
        resolved: mpsc::Sender<MapperOutput>,
        changed: Arc<Notify>,
        stop: CancellationToken,
    ) -> Self {
        Self {
            resolved,
            changed,
            stop,
            waiting: VecDeque::new(),
            ready: Vec::new(),
        }
    }

    /// So many records come next.
    pub(super) fn expect(&mut self, records: usize) {
        self.ready.reserve(records);
    }

    /// The next record.
    pub(super) fn push(&mut self, record: Box<Record>) {
        self.ready.push(record);
    }

    /// What is pushed from here on is mapped to other tables than what was before.
    pub(super) fn tables_changed(&mut self) {
        self.changed.notify_one();
        self.queue(MapperOutput::TablesChanged);
    }

    /// Hands over what is ready. An error is that nobody listens any more.
    pub(super) async fn flush(&mut self) -> Result<(), Failure> {
        self.close();
        while !self.waiting.is_empty() {
            let room = room(&self.resolved, &self.stop).await?;
            if let Some(oldest) = self.waiting.pop_front() {
                room.send(oldest);
            }
        }
        Ok(())
    }

    /// Hands over what is ready, and waits until there is room for more: nobody else takes it.
    pub(super) async fn has_room(&mut self) -> Result<(), Failure> {
        self.flush().await?;
        room(&self.resolved, &self.stop).await.map(drop)
    }

    /// Tells something else, behind what is ready.
    pub(super) async fn tell(&mut self, one: MapperOutput) -> Result<(), Failure> {
        self.queue(one);
        self.flush().await
    }

    pub(super) fn queue(&mut self, one: MapperOutput) {
        self.close();
        self.waiting.push_back(one);
    }

    fn close(&mut self) {
        if !self.ready.is_empty() {
            let records = std::mem::take(&mut self.ready);
            self.waiting.push_back(MapperOutput::Records(records));
        }
    }
}

async fn room<'a>(
    resolved: &'a mpsc::Sender<MapperOutput>,
    stop: &CancellationToken,
) -> Result<mpsc::Permit<'a, MapperOutput>, Failure> {
    tokio::select! {
        room = resolved.reserve() => room.map_err(|_| Failure::Shutdown),
        () = stop.cancelled() => Err(Failure::Shutdown),
    }
}

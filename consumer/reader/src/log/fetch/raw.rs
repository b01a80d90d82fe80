//! The released interface that fetches a partition's records without their envelopes.
//!
//! It adapts [`super::Fetch`] for library users. The consumer does not use it.

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::DropGuard;

use super::{Fetch, Reader};
use crate::error::Failure;
use crate::log::record::{FetchedBatch, FetchedRecord};

/// A record of the lane.
#[derive(Clone, Debug)]
pub struct Record {
    /// Its offset.
    pub offset: i64,
    /// Its value.
    pub payload: Bytes,
}

/// A message from the reader's thread.
#[derive(Debug)]
pub enum Batch {
    /// Records, in the order of their offsets.
    Records(Vec<Record>),
    /// The next offset is not in the topic.
    OutOfRange,
    /// The client has an error. It keeps trying, unless the error is definite.
    Trouble(Failure),
    /// Kafka responds again, although there may be nothing to read.
    Answered,
}

impl From<FetchedBatch> for Batch {
    fn from(batch: FetchedBatch) -> Self {
        let raw = |record: FetchedRecord| Record {
            offset: record.offset,
            payload: record.payload,
        };
        match batch {
            FetchedBatch::Records(records) => Self::Records(records.into_iter().map(raw).collect()),
            FetchedBatch::OutOfRange => Self::OutOfRange,
            FetchedBatch::Trouble(failure) => Self::Trouble(failure),
            FetchedBatch::Answered => Self::Answered,
            FetchedBatch::Remerge(_) | FetchedBatch::End(_) => {
                unreachable!("a fetch of every stream has no merge")
            }
        }
    }
}

/// A running thread of a [`Reader`]. Dropping it stops the thread.
pub struct Run {
    /// The batches that it reads.
    pub batches: mpsc::Receiver<Batch>,
    thread: JoinHandle<()>,
    stop: DropGuard,
}

impl Run {
    /// Stops the thread and waits for it.
    pub async fn stop(self) {
        let fetch = Fetch {
            batches: self.batches,
            thread: self.thread,
            stop: self.stop,
        };
        fetch.stop().await;
    }
}

impl Reader {
    /// Starts the thread at an offset.
    pub fn start(&self, offset: i64) -> Result<Run, Failure> {
        let fetch = self.fetch_partition(None, offset)?;
        Ok(Run {
            batches: fetch.batches,
            thread: fetch.thread,
            stop: fetch.stop,
        })
    }
}

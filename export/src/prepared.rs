//! Finds the changes of a prepared transaction when it commits.
//!
//! The progress lists where each pending PREPARE is in the main topic. Small ones also stay in
//! memory; the others are read from the topic again.

use std::collections::HashMap;

use walbraid_reader::error::Failure;
use walbraid_reader::log::transactions::{Piece, Start, TransactionReader};
use walbraid_schemas::{Change, LinkKind, Lsn, Part, Stop, StopKind};

use crate::config::ExportConfig;
use crate::state::{ExportProgress, PendingPrepare};

/// The size of all prepared transactions in memory.
const CACHE_BYTES_MAX: usize = 16 << 20;

/// Whether a part belongs to a PREPARE.
pub(crate) fn is_prepare(part: &Part) -> bool {
    part.kind == LinkKind::Prepare || part.kind == LinkKind::Ddl && part.gid.is_some()
}

/// The approximate memory of a piece.
pub(crate) fn measure_piece(piece: &Piece) -> usize {
    let row_bytes = |change: &Change| match change {
        Change::Insert { new, .. } => new.len(),
        Change::Update { old, new, .. } => new.len() + old.as_ref().map_or(0, |old| old.row.len()),
        Change::Delete { old, .. } => old.row.len(),
        Change::Message { content, .. } => content.len(),
        Change::Truncate { .. } => 0,
    };
    let changes = piece.part.changes.iter();
    size_of::<Piece>()
        + changes
            .map(|one| size_of::<Change>() + row_bytes(one))
            .sum::<usize>()
}

/// The pieces of pending prepared transactions, by xid.
#[derive(Default)]
pub(crate) struct PreparedCache {
    pieces: HashMap<u32, Vec<Piece>>,
    bytes: usize,
}

impl PreparedCache {
    /// Keeps a whole transaction if there is room.
    pub(crate) fn insert(&mut self, xid: u32, pieces: Vec<Piece>) {
        self.take(xid);
        let bytes: usize = pieces.iter().map(measure_piece).sum();
        if self.bytes + bytes <= CACHE_BYTES_MAX {
            self.bytes += bytes;
            self.pieces.insert(xid, pieces);
        }
    }

    pub(crate) fn take(&mut self, xid: u32) -> Option<Vec<Piece>> {
        let pieces = self.pieces.remove(&xid)?;
        self.bytes -= pieces.iter().map(measure_piece).sum::<usize>();
        Some(pieces)
    }
}

/// The end LSN of the PREPARE that `commit` completes, or `None` if the publisher sent none.
pub(crate) async fn locate_prepare(
    config: &ExportConfig,
    progress: &mut ExportProgress,
    commit: &Part,
) -> Result<Option<Lsn>, Failure> {
    let find = |progress: &ExportProgress| {
        let pending = progress.prepared.iter().find(|one| one.xid == commit.xid);
        let named = Some(commit.prepare_end_lsn).filter(|lsn| !lsn.is_invalid());
        pending.map(|one| one.end_lsn).or(named)
    };
    if find(progress).is_none() && !progress.has_earlier_prepared {
        let earlier = list_earlier_prepares(config, progress.start_lsn).await?;
        progress.prepared.extend(earlier);
        progress.has_earlier_prepared = true;
    }
    Ok(find(progress))
}

/// The transactions that were prepared and not finished at `start_lsn`.
async fn list_earlier_prepares(
    config: &ExportConfig,
    start_lsn: Lsn,
) -> Result<Vec<PendingPrepare>, Failure> {
    let (mut reader, mut found) = (open_reader(config, Lsn::INVALID).await?, Vec::new());
    while let Some(Piece { part, end_lsn, .. }) = reader.next_piece().await?
        && part.commit_lsn < start_lsn
    {
        let xid = part.xid;
        if part.last && part.gid.is_some() {
            found.retain(|one: &PendingPrepare| one.xid != xid);
            found.extend(is_prepare(&part).then_some(PendingPrepare { xid, end_lsn }));
        }
        tokio::task::consume_budget().await;
    }
    Ok(found)
}

async fn open_reader(config: &ExportConfig, lsn: Lsn) -> Result<TransactionReader, Failure> {
    let reader = TransactionReader::open(&config.kafka, Start::Lsn(lsn), false).await?;
    reader.ok_or_else(|| lost_prepare(lsn))
}

/// Reads one PREPARE from the main topic.
pub(crate) struct PrepareReader {
    reader: TransactionReader,
    xid: u32,
    end_lsn: Lsn,
}

impl PrepareReader {
    pub(crate) async fn open(
        config: &ExportConfig,
        xid: u32,
        end_lsn: Lsn,
    ) -> Result<Self, Failure> {
        Ok(Self {
            reader: open_reader(config, end_lsn).await?,
            xid,
            end_lsn,
        })
    }

    /// The next piece. A piece with number 0 voids the earlier ones.
    pub(crate) async fn next_piece(&mut self) -> Result<Piece, Failure> {
        while let Some(piece) = self.reader.next_piece().await?
            && piece.part.commit_lsn < self.end_lsn
        {
            if piece.part.xid == self.xid && is_prepare(&piece.part) {
                return Ok(piece);
            }
        }
        Err(lost_prepare(self.end_lsn))
    }
}

fn lost_prepare(end_lsn: Lsn) -> Failure {
    let message = format!("the topic no longer holds the prepared transaction at {end_lsn}");
    let stop = Stop::new(StopKind::LogTruncated, message);
    Failure::Definite(stop.detail("It has committed, and its changes have not been exported."))
}

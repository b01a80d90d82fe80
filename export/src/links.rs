//! Reads the links of the main topic from one position, and passes them to the writer.
//!
//! A publisher transaction is held in memory until its last piece, so that an unfinished one
//! writes nothing. A larger one gets a Kafka transaction of its own, which is aborted if the
//! producer starts it again.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use walbraid_reader::error::{Cause, Failure};
use walbraid_reader::log::transactions::{Piece, ReadPosition, TransactionReader};
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{LinkKind, Lsn, Part, StopKind};

use crate::context::SessionContext;
use crate::prepared::{PrepareReader, PreparedCache, is_prepare, locate_prepare, measure_piece};
use crate::state::PendingPrepare;
use crate::writer::ExportWriter;

/// A transaction up to this size is held in memory.
const HELD_BYTES_MAX: usize = 4 << 20;
/// The pause of a reader without records. It is longer once the stream has been idle for a while.
pub(crate) const BUSY_POLL: Duration = Duration::from_millis(2);
const IDLE_POLL: Duration = Duration::from_millis(20);
const IDLE_TIME: Duration = Duration::from_secs(2);
/// An LSN that no link reaches.
pub(crate) const NO_LIMIT: Lsn = Lsn(u64::MAX);

/// The result of [`LinkExporter::export_next`].
#[derive(PartialEq)]
pub(crate) enum LinkStep {
    Exported,
    /// The next link has not arrived.
    Idle,
    /// The next link commits at this LSN, which is not below the limit.
    AtLimit(Lsn),
}

/// A reader of the main topic, with its position in the export.
pub(crate) struct LinkExporter<'a> {
    context: &'a SessionContext,
    reader: TransactionReader,
    /// The first piece of the next link, if it has been read.
    next: Option<Piece>,
    prepared: PreparedCache,
    /// The place after the last link that was written.
    position: ReadPosition,
    /// No other link ends between `position` and this LSN.
    pub(crate) exported_lsn: Lsn,
    /// The link at which the previous session ended.
    suspect_lsn: Lsn,
}

impl<'a> LinkExporter<'a> {
    pub(crate) fn new(
        context: &'a SessionContext,
        reader: TransactionReader,
        exported_lsn: Lsn,
        suspect_lsn: Lsn,
    ) -> Self {
        Self {
            context,
            position: reader.position(),
            reader,
            next: None,
            prepared: PreparedCache::default(),
            exported_lsn,
            suspect_lsn,
        }
    }

    /// The end of the last link that was written.
    pub(crate) fn end_lsn(&self) -> Lsn {
        self.position.end_lsn()
    }

    pub(crate) fn take_inventories(&mut self) -> Vec<Inventory> {
        self.reader.take_inventories()
    }

    pub(crate) fn take_inventory_gap(&mut self) -> bool {
        self.reader.take_inventory_gap()
    }

    /// Puts the position into the state. Call it before anything else uses the writer.
    pub(crate) fn store_position(&self, writer: &mut ExportWriter<'_>) {
        if let Some(progress) = writer.change_progress() {
            progress.position = self.position.to_json();
            progress.exported_lsn = self.exported_lsn;
        }
    }

    /// Commits the links that have been written.
    pub(crate) async fn commit(&mut self, writer: &mut ExportWriter<'_>) -> Result<(), Failure> {
        self.store_position(writer);
        writer.commit().await
    }

    /// Writes the next link, if it has begun to arrive and commits below `limit`.
    pub(crate) async fn export_next(
        &mut self,
        writer: &mut ExportWriter<'_>,
        limit: Lsn,
    ) -> Result<LinkStep, Failure> {
        let first = match self.next.take() {
            None => self.reader.poll_piece().await?,
            next => next,
        };
        let step;
        (step, self.next) = match first {
            Some(first) if first.part.commit_lsn >= limit => {
                (LinkStep::AtLimit(first.part.commit_lsn), Some(first))
            }
            Some(first) => (LinkStep::Exported, self.export_link(writer, first).await?),
            None => (LinkStep::Idle, None),
        };
        if self.next.is_none() {
            self.position = self.reader.position();
            self.exported_lsn = self.exported_lsn.max(self.reader.covered_lsn());
        }
        Ok(step)
    }

    /// Exports the link that starts with `first`. Returns the start of a link that replaces it.
    async fn export_link(
        &mut self,
        writer: &mut ExportWriter<'_>,
        first: Piece,
    ) -> Result<Option<Piece>, Failure> {
        let (part, end_lsn) = (&first.part, first.end_lsn);
        let last_link_lsn = &self.context.last_link_lsn;
        last_link_lsn.store(part.commit_lsn.0, Ordering::Relaxed);
        if part.commit_lsn == self.suspect_lsn {
            Box::pin(self.commit(writer)).await?;
        }
        match part.kind {
            LinkKind::CommitPrepared | LinkKind::RollbackPrepared => {
                Box::pin(self.settle_prepared(writer, part, end_lsn)).await?;
            }
            _ if part.last && !is_prepare(part) => {
                write_whole(writer, part, std::slice::from_ref(&first), end_lsn).await?;
            }
            _ => return Box::pin(self.read_link(writer, first)).await,
        }
        Ok(None)
    }

    /// Reads a PREPARE, or a transaction of several pieces. If the link turns out to be void,
    /// returns the first piece of the next one, if that has arrived.
    async fn read_link(
        &mut self,
        writer: &mut ExportWriter<'_>,
        mut piece: Piece,
    ) -> Result<Option<Piece>, Failure> {
        let (commit_lsn, mut held, mut bytes) = (piece.part.commit_lsn, Vec::new(), 0);
        let mut is_writing = false;
        loop {
            let (xid, end_lsn, is_last) = (piece.part.xid, piece.end_lsn, piece.part.last);
            let is_prepared = is_prepare(&piece.part);
            bytes += measure_piece(&piece);
            held.push(piece);
            if bytes > HELD_BYTES_MAX && !is_prepared {
                if !std::mem::replace(&mut is_writing, true) {
                    self.commit(writer).await?;
                    writer.begin_transaction(&held[0].part);
                }
                for piece in &held {
                    write_large(writer, piece).await?;
                }
            }
            if bytes > HELD_BYTES_MAX {
                held.clear();
            }
            if is_last {
                match (is_prepared, held.first()) {
                    (true, _) => self.add_prepared(writer, PendingPrepare { xid, end_lsn }, held),
                    (false, Some(first)) => {
                        write_whole(writer, &first.part, &held, end_lsn).await?;
                    }
                    (false, None) => writer.end_transaction(end_lsn).await?,
                }
                return Ok(None);
            }
            piece = match self.await_piece(writer, commit_lsn, is_writing).await? {
                Some(next) if next.part.number > 0 => next,
                next if is_writing => return writer.abort().await.map(|()| next),
                next => return Ok(next),
            };
        }
    }

    /// The piece after one of the link at `commit_lsn`. `None` if the stream has passed that LSN.
    async fn await_piece(
        &mut self,
        writer: &mut ExportWriter<'_>,
        commit_lsn: Lsn,
        is_writing: bool,
    ) -> Result<Option<Piece>, Failure> {
        let (since, config) = (Instant::now(), &self.context.config);
        loop {
            if self.context.shutdown.is_cancelled() {
                return Err(Failure::Shutdown);
            }
            let piece = self.reader.poll_piece().await?;
            if piece.is_some() || self.reader.covered_lsn() > commit_lsn {
                tokio::task::consume_budget().await;
                return Ok(piece);
            }
            if !is_writing && writer.is_open() && since.elapsed() >= config.commit_interval {
                self.commit(writer).await?;
            }
            // Splitting here would show a transaction whose end may never arrive.
            if writer.is_split_due() && since.elapsed() >= config.transaction_timeout / 8 {
                let message =
                    format!("the rest of the transaction at {commit_lsn} has not arrived");
                return Err(Failure::transient(
                    Cause::Kafka,
                    StopKind::PipelineStopped,
                    message,
                ));
            }
            tokio::time::sleep(choose_pause(since)).await;
        }
    }

    /// `pieces` is empty if the transaction is too large to keep.
    fn add_prepared(
        &mut self,
        writer: &mut ExportWriter<'_>,
        prepare: PendingPrepare,
        pieces: Vec<Piece>,
    ) {
        self.forget_prepared(writer, prepare.xid);
        if !pieces.is_empty() {
            self.prepared.insert(prepare.xid, pieces);
        }
        if let Some(progress) = writer.change_progress() {
            progress.prepared.push(prepare);
        }
    }

    fn forget_prepared(&mut self, writer: &mut ExportWriter<'_>, xid: u32) {
        self.prepared.take(xid);
        if let Some(progress) = writer.change_progress() {
            progress.prepared.retain(|pending| pending.xid != xid);
        }
    }

    /// Writes a prepared transaction at its commit, or forgets it at its rollback.
    async fn settle_prepared(
        &mut self,
        writer: &mut ExportWriter<'_>,
        outcome: &Part,
        end_lsn: Lsn,
    ) -> Result<(), Failure> {
        let config = &self.context.config;
        let is_commit = outcome.kind == LinkKind::CommitPrepared;
        if let Some(pieces) = self.prepared.take(outcome.xid).filter(|_| is_commit) {
            write_whole(writer, outcome, &pieces, end_lsn).await?;
        } else if is_commit
            && let Some(progress) = writer.change_progress()
            && let Some(lsn) = locate_prepare(config, progress, outcome).await?
        {
            self.commit(writer).await?;
            let mut reader = PrepareReader::open(config, outcome.xid, lsn).await?;
            loop {
                let piece = reader.next_piece().await?;
                if piece.part.number == 0 {
                    writer.abort().await?;
                    writer.begin_transaction(outcome);
                }
                write_large(writer, &piece).await?;
                if piece.part.last {
                    break;
                }
            }
            writer.end_transaction(end_lsn).await?;
        }
        self.forget_prepared(writer, outcome.xid);
        Ok(())
    }
}

/// The pause of a reader whose last record arrived at `since`.
pub(crate) fn choose_pause(since: Instant) -> Duration {
    if since.elapsed() < IDLE_TIME {
        BUSY_POLL
    } else {
        IDLE_POLL
    }
}

/// Writes a transaction that is in memory.
async fn write_whole(
    writer: &mut ExportWriter<'_>,
    commit: &Part,
    pieces: &[Piece],
    end_lsn: Lsn,
) -> Result<(), Failure> {
    writer.begin_transaction(commit);
    for piece in pieces {
        writer.write_piece(piece).await?;
    }
    writer.end_transaction(end_lsn).await
}

/// Writes a piece of a transaction that has a Kafka transaction of its own.
async fn write_large(writer: &mut ExportWriter<'_>, piece: &Piece) -> Result<(), Failure> {
    if writer.is_split_due() {
        writer.split_transaction().await?;
    }
    writer.write_piece(piece).await
}

//! The exporter's main loop, from taking over the state to the first failure.
//!
//! A publisher transaction is held in memory until its last piece, so that an unfinished one
//! writes nothing. A larger one gets a Kafka transaction of its own, which is aborted if the
//! producer starts it again.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use walbraid_reader::error::{Cause, Failure};
use walbraid_reader::log::transactions::{Piece, ReadPosition, TransactionReader};
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{LinkKind, Lsn, Part, StopKind};

use crate::config::ExportConfig;
use crate::copies::CopyExporter;
use crate::listing::{follow_inventory, follow_requests, settle_renames};
use crate::metrics::ExportMetrics;
use crate::prepared::{PrepareReader, PreparedCache, is_prepare, locate_prepare, measure_piece};
use crate::state::{ExportRequest, PendingPrepare};
use crate::state_topic::StateReader;
use crate::writer::ExportWriter;

/// A transaction up to this size is held in memory.
const HELD_BYTES_MAX: usize = 4 << 20;
/// During a backlog, commits are this many times rarer.
const BACKLOG_FACTOR: u32 = 10;
/// The pause of a reader without records. It is longer once the stream has been idle for a while.
pub(crate) const BUSY_POLL: Duration = Duration::from_millis(2);
const IDLE_POLL: Duration = Duration::from_millis(20);
const IDLE_TIME: Duration = Duration::from_secs(2);
/// How often requests are looked for.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(100);
/// How often the table topics are compared with the state.
const TOPICS_INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two requests for an inventory.
const INVENTORY_INTERVAL: Duration = Duration::from_secs(1);

/// The settings and counters that all sessions of a process share.
pub(crate) struct SessionContext {
    pub(crate) config: ExportConfig,
    pub(crate) metrics: ExportMetrics,
    pub(crate) shutdown: CancellationToken,
    /// The commit LSN of the last link that a session began. If that session failed, the next one
    /// commits before this link, so that everything up to a lasting error is exported.
    pub(crate) last_link_lsn: AtomicU64,
    /// Counts the commits that show that a session works.
    pub(crate) successes: AtomicU64,
}

/// Why a session ended without a failure.
pub(crate) enum SessionEnd {
    Shutdown,
    /// A reset was requested, or a topic has gone. The next session deals with that.
    Restart,
}

/// An exporter that owns the state.
pub(crate) struct ExportSession<'a> {
    context: &'a SessionContext,
    state_reader: StateReader,
    reader: TransactionReader,
    writer: ExportWriter<'a>,
    copies: CopyExporter<'a>,
    prepared: PreparedCache,
    /// The place after the last link that was written, and the LSN up to which no other follows.
    written: (ReadPosition, Lsn),
    /// The LSN at which the next existing rows are due.
    rows_due_lsn: Lsn,
    /// The link at which the previous session ended.
    suspect_lsn: Lsn,
    topics_compared_at: Instant,
    renames_settled_at: Instant,
}

impl<'a> ExportSession<'a> {
    pub(crate) fn new(
        context: &'a SessionContext,
        (state_reader, reader): (StateReader, TransactionReader),
        writer: ExportWriter<'a>,
        copies: CopyExporter<'a>,
    ) -> Self {
        let progress = writer.state.progress.as_ref();
        Self {
            written: (
                reader.position(),
                progress.map_or(Lsn::INVALID, |one| one.exported_lsn),
            ),
            suspect_lsn: Lsn(context.last_link_lsn.load(Ordering::Relaxed)),
            rows_due_lsn: Lsn(u64::MAX),
            prepared: PreparedCache::default(),
            topics_compared_at: Instant::now(),
            renames_settled_at: Instant::now(),
            context,
            state_reader,
            reader,
            writer,
            copies,
        }
    }

    pub(crate) async fn run(mut self) -> Result<SessionEnd, Failure> {
        let (mut upkeep_at, mut piece_at) = (Instant::now(), Instant::now());
        Box::pin(self.writer.compare_topics()).await?;
        self.commit().await?;
        self.export_rows(Lsn::INVALID).await?;
        while !self.context.shutdown.is_cancelled() {
            let piece = self.reader.poll_piece().await?;
            let (is_idle, now) = (piece.is_none(), Instant::now());
            if let Some(piece) = piece {
                piece_at = now;
                self.export_link(piece).await?;
            }
            self.written = (
                self.reader.position(),
                self.written.1.max(self.reader.covered_lsn()),
            );
            // A position must not be committed without the inventories that precede it.
            let inventories = self.reader.take_inventories();
            if now >= upkeep_at || !inventories.is_empty() {
                upkeep_at = now + UPKEEP_INTERVAL;
                if !Box::pin(self.follow_tables(inventories)).await? {
                    return Ok(SessionEnd::Restart);
                }
            }
            if self.reader.covered_lsn() >= self.rows_due_lsn {
                self.export_rows(self.reader.covered_lsn()).await?;
            }
            let factor = if is_idle { 1 } else { BACKLOG_FACTOR };
            let interval = self.context.config.commit_interval * factor;
            if self.writer.uncommitted_time() >= interval && self.has_uncommitted() {
                self.writer.state.clear_stop();
                self.commit().await?;
                self.context.successes.fetch_add(1, Ordering::Relaxed);
                self.writer.watch_registry().await?;
            } else if is_idle {
                let is_busy = now - piece_at < IDLE_TIME;
                tokio::time::sleep(if is_busy { BUSY_POLL } else { IDLE_POLL }).await;
            } else {
                tokio::task::consume_budget().await;
            }
        }
        self.commit().await?;
        Ok(SessionEnd::Shutdown)
    }

    fn has_uncommitted(&self) -> bool {
        let state = &self.writer.state;
        let exported_lsn = state.progress.as_ref().map(|one| one.exported_lsn);
        exported_lsn < Some(self.written.1)
            || state.stop.is_some()
            || state.has_changes()
            || self.writer.is_open()
    }

    /// Commits the links that have been written.
    async fn commit(&mut self) -> Result<(), Failure> {
        if let Some(progress) = &mut self.writer.state.progress {
            (progress.position, progress.exported_lsn) = (self.written.0.to_json(), self.written.1);
        }
        self.writer.commit().await
    }

    /// Applies new inventories and requests. Returns false if the session must end.
    async fn follow_tables(&mut self, inventories: Vec<Inventory>) -> Result<bool, Failure> {
        let state = &mut self.writer.state;
        self.state_reader.read_fetched(state, true)?;
        if state
            .requests
            .values()
            .any(|request| *request == ExportRequest::Reset)
        {
            self.commit().await?;
            return Ok(false);
        }
        let has_news = !inventories.is_empty() || !state.requests.is_empty();
        for inventory in inventories {
            follow_inventory(state, &self.context.config, inventory);
        }
        follow_requests(state);
        if self.renames_settled_at.elapsed() >= INVENTORY_INTERVAL {
            self.renames_settled_at = Instant::now();
            if settle_renames(state) {
                self.copies.request_inventory().await?;
            }
        }
        let has_changes = has_news && self.writer.state.has_changes();
        if has_changes || self.topics_compared_at.elapsed() >= TOPICS_INTERVAL {
            self.topics_compared_at = Instant::now();
            if self.writer.compare_topics().await? {
                self.commit().await?;
                return Ok(false);
            }
        }
        if has_changes {
            self.export_rows(Lsn::INVALID).await?;
        }
        Ok(true)
    }

    /// Waits for all requested copies, and writes the rows that are due at `reached`.
    async fn export_rows(&mut self, reached: Lsn) -> Result<(), Failure> {
        let export = async {
            loop {
                if self.context.shutdown.is_cancelled() {
                    return Err(Failure::Shutdown);
                }
                if self.writer.state.has_changes() || self.writer.is_open() || !reached.is_invalid()
                {
                    self.commit().await?;
                }
                match self.copies.await_copies(&mut self.writer).await? {
                    Some(due_lsn) if due_lsn > reached => return Ok(due_lsn),
                    Some(_) => self.copies.export_rows(&mut self.writer, reached).await?,
                    None => {}
                }
            }
        };
        self.rows_due_lsn = Box::pin(export).await?;
        Ok(())
    }

    /// Exports the link that starts with `first`, or the one that replaces it.
    async fn export_link(&mut self, mut first: Piece) -> Result<(), Failure> {
        loop {
            let commit_lsn = first.part.commit_lsn;
            if commit_lsn >= self.rows_due_lsn {
                self.export_rows(commit_lsn).await?;
            }
            self.context
                .last_link_lsn
                .store(commit_lsn.0, Ordering::Relaxed);
            if commit_lsn == self.suspect_lsn {
                Box::pin(self.commit()).await?;
            }
            let (part, end_lsn) = (&first.part, first.end_lsn);
            match part.kind {
                LinkKind::CommitPrepared | LinkKind::RollbackPrepared => {
                    return Box::pin(self.settle_prepared(part, end_lsn)).await;
                }
                _ if part.last && !is_prepare(part) => {
                    return self
                        .write_whole(part, std::slice::from_ref(&first), end_lsn)
                        .await;
                }
                _ => match Box::pin(self.read_link(first)).await? {
                    Some(next) => first = next,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Writes a transaction that is in memory.
    async fn write_whole(
        &mut self,
        commit: &Part,
        pieces: &[Piece],
        end_lsn: Lsn,
    ) -> Result<(), Failure> {
        self.writer.begin_transaction(commit);
        for piece in pieces {
            self.writer.write_piece(piece).await?;
        }
        self.writer.end_transaction(end_lsn).await
    }

    /// Writes a piece of a transaction that has a Kafka transaction of its own.
    async fn write_large(&mut self, piece: &Piece) -> Result<(), Failure> {
        if self.writer.is_split_due() {
            self.writer.split_transaction().await?;
        }
        self.writer.write_piece(piece).await
    }

    /// Reads a PREPARE, or a transaction of several pieces. If the link turns out to be void,
    /// returns the first piece of the next one, if that has arrived.
    async fn read_link(&mut self, mut piece: Piece) -> Result<Option<Piece>, Failure> {
        let (commit_lsn, mut held, mut bytes) = (piece.part.commit_lsn, Vec::new(), 0);
        let mut is_writing = false;
        loop {
            let (xid, end_lsn, is_last) = (piece.part.xid, piece.end_lsn, piece.part.last);
            let is_prepared = is_prepare(&piece.part);
            bytes += measure_piece(&piece);
            held.push(piece);
            if bytes > HELD_BYTES_MAX && !is_prepared {
                if !std::mem::replace(&mut is_writing, true) {
                    self.commit().await?;
                    self.writer.begin_transaction(&held[0].part);
                }
                for piece in &held {
                    self.write_large(piece).await?;
                }
            }
            if bytes > HELD_BYTES_MAX {
                held.clear();
            }
            if is_last {
                match (is_prepared, held.first()) {
                    (true, _) => self.add_prepared(PendingPrepare { xid, end_lsn }, held),
                    (false, Some(first)) => self.write_whole(&first.part, &held, end_lsn).await?,
                    (false, None) => self.writer.end_transaction(end_lsn).await?,
                }
                return Ok(None);
            }
            piece = match self.await_piece(commit_lsn, is_writing).await? {
                Some(next) if next.part.number > 0 => next,
                next if is_writing => return self.writer.abort().await.map(|()| next),
                next => return Ok(next),
            };
        }
    }

    /// The piece after one of the link at `commit_lsn`. `None` if the stream has passed that LSN.
    async fn await_piece(
        &mut self,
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
            if !is_writing && self.writer.is_open() && since.elapsed() >= config.commit_interval {
                self.commit().await?;
            }
            // Splitting here would show a transaction whose end may never arrive.
            if self.writer.is_split_due() && since.elapsed() >= config.transaction_timeout / 8 {
                let message =
                    format!("the rest of the transaction at {commit_lsn} has not arrived");
                return Err(Failure::transient(
                    Cause::Kafka,
                    StopKind::PipelineStopped,
                    message,
                ));
            }
            tokio::time::sleep(if since.elapsed() < IDLE_TIME {
                BUSY_POLL
            } else {
                IDLE_POLL
            })
            .await;
        }
    }

    /// `pieces` is empty if the transaction is too large to keep.
    fn add_prepared(&mut self, prepare: PendingPrepare, pieces: Vec<Piece>) {
        self.forget_prepared(prepare.xid);
        if !pieces.is_empty() {
            self.prepared.insert(prepare.xid, pieces);
        }
        if let Some(progress) = &mut self.writer.state.progress {
            progress.prepared.push(prepare);
        }
    }

    fn forget_prepared(&mut self, xid: u32) {
        self.prepared.take(xid);
        if let Some(progress) = &mut self.writer.state.progress {
            progress.prepared.retain(|pending| pending.xid != xid);
        }
    }

    /// Writes a prepared transaction at its commit, or forgets it at its rollback.
    async fn settle_prepared(&mut self, outcome: &Part, end_lsn: Lsn) -> Result<(), Failure> {
        let config = &self.context.config;
        let is_commit = outcome.kind == LinkKind::CommitPrepared;
        if let Some(pieces) = self.prepared.take(outcome.xid).filter(|_| is_commit) {
            self.write_whole(outcome, &pieces, end_lsn).await?;
        } else if is_commit
            && let Some(progress) = &mut self.writer.state.progress
            && let Some(lsn) = locate_prepare(config, progress, outcome).await?
        {
            self.commit().await?;
            let mut reader = PrepareReader::open(config, outcome.xid, lsn).await?;
            loop {
                let piece = reader.next_piece().await?;
                if piece.part.number == 0 {
                    self.writer.abort().await?;
                    self.writer.begin_transaction(outcome);
                }
                self.write_large(&piece).await?;
                if piece.part.last {
                    break;
                }
            }
            self.writer.end_transaction(end_lsn).await?;
        }
        self.forget_prepared(outcome.xid);
        Ok(())
    }
}

//! The transaction buffer: records in, whole transactions out.
//!
//! The chain's reader ([`walbraid_schemas::chain`]) says what a record is; this module keeps the
//! parts of the link that is arriving. Below the memory limit a transaction is kept until it is
//! whole. Above it, it leaves as an **open** transaction, and its further pieces follow one by one.
//! An open transaction that stops growing is **parked**: what was applied of it is rolled back, and
//! should it grow after all, the log is read again.
//!
//! Of a prepared transaction the records leave as they came: they are kept in the store. What
//! they change is kept here as well (`prepared::Kept`), as long as there is room, and leaves with
//! the COMMIT PREPARED. If it is not here, the COMMIT PREPARED is **awaited**: the records come
//! from the store, behind the chain's reader, which takes each offset of the log once; they become
//! pieces like a transaction's, and its ending is that of the COMMIT PREPARED. Until the last
//! piece has come, no record of the log may be taken in ([`Buffer::awaits`]). One whose writer saw
//! no PREPARE may have none: publishers before 18 send none of a transaction that only locked rows.
//!
//! Fragments of one change larger than a record are put together here, since nothing can be done
//! with half a row.

pub(crate) mod replay;

use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::chain::{Position, Reader, Start, Verdict};
use walbraid_schemas::envelope::{Body, Change, LinkKind, Part, decode_change};
use walbraid_schemas::fragments::FragmentList;
use walbraid_schemas::lsn::Lsn;
use walbraid_schemas::notice::{Notice, Stop, StopKind};

use crate::mapping::Target;
use crate::transaction::parked::{has_parked, park};
use crate::transaction::prepared::{PreparedCache, Wanted};
use crate::transaction::record::Record;
use crate::transaction::store_call::{StoreAct, StoreCall, StoredRecord};
use crate::transaction::unit::{Ending, Extension, Piece, Transaction};
use crate::transaction::validation::unusable;

/// What a change costs besides its bytes, about.
const CHANGE_BYTES: usize = 128;

/// What came out of a record.
#[derive(Debug)]
pub enum Buffered {
    /// The next transaction, whole or open.
    Transaction(Box<Transaction>),
    /// The next piece of the open transaction.
    Extension(Extension),
    /// The open transaction will never be whole.
    Void,
    /// A parked transaction grew.
    ReadAgain,
    /// The reader started too far on.
    SeekBack,
    /// The lane cannot be read on.
    Stop(Box<Stop>),
}

/// The link that is arriving.
#[derive(Debug)]
struct ArrivingLink {
    stage: ArrivalStage,
    transaction: Transaction,
    pieces_bytes: usize,
    fragment: FragmentList,
    grew_at_ms: u64,
    /// Of a prepared transaction.
    prepare: ArrivingPrepare,
}

/// A prepared transaction that is arriving.
#[derive(Debug, Default)]
struct ArrivingPrepare {
    records: u32,
    size_bytes: u64,
    /// What it changes, unless that is too much.
    changes: Vec<Arc<Piece>>,
    changes_bytes: usize,
    is_large: bool,
}

impl ArrivingPrepare {
    /// Whoever needs them reads them from the store.
    fn keep_no_changes(&mut self) {
        self.is_large = true;
        self.changes = Vec::new();
        self.changes_bytes = 0;
    }
}

/// A COMMIT PREPARED whose transaction is read from the store.
#[derive(Debug)]
struct AwaitedCommit {
    ending: Ending,
    /// Number of the question; none before it was asked.
    read: Option<u64>,
    /// Records that have come.
    records: u32,
    /// The log may have no PREPARE of it.
    may_be_nothing: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ArrivalStage {
    Collecting,
    Open,
    TimedOut,
}

/// The transaction buffer of a lane.
#[derive(Debug)]
pub struct Buffer {
    reader: Reader,
    run: Option<ArrivingLink>,
    awaited: Option<AwaitedCommit>,
    kept: PreparedCache,
    kept_bytes_max: usize,
    /// Questions asked so far.
    reads: u64,
    transaction_memory_bytes: usize,
    /// Claim of the last link, as the lane's row will hold it.
    claim: (i64, Option<i64>),
    commit_time_us: i64,
    notice: Option<Notice>,
}

impl Buffer {
    /// A buffer behind `position`.
    pub fn new(position: Position, transaction_memory_bytes: usize) -> Self {
        Self {
            reader: Reader::new(position, Start::Offset),
            run: None,
            awaited: None,
            kept: PreparedCache::default(),
            // Less than one transaction may have: it is a second copy of what waits to be stored.
            kept_bytes_max: transaction_memory_bytes / 2,
            reads: 0,
            transaction_memory_bytes,
            claim: (position.claim_offset, position.options_hash),
            commit_time_us: 0,
            notice: None,
        }
    }

    /// The records that follow are read from another place of the log. True if an open transaction
    /// is void by that.
    pub fn restart(&mut self, start: Start) -> bool {
        self.reader.restart(start);
        if let Some(awaited) = &mut self.awaited {
            // Its link was read to its end; whoever was asked for the rest is not there any more.
            awaited.read = None;
            return false;
        }
        self.run
            .take()
            .is_some_and(|run| run.stage == ArrivalStage::Open)
    }

    /// Takes in a record; appends what comes out.
    pub fn record(&mut self, now_ms: u64, record: Record, out: &mut Vec<Buffered>) {
        let step = self.reader.offer(record.offset, &record.envelope);
        if step.voided
            && self
                .run
                .take()
                .is_some_and(|run| run.stage == ArrivalStage::Open)
        {
            out.push(Buffered::Void);
        }
        match step.verdict {
            Verdict::Part => self.keep(now_ms, record, None, out),
            Verdict::Link(position) => self.keep(now_ms, record, Some(position), out),
            Verdict::Claim | Verdict::Quiet(_) => self.notice = None,
            Verdict::Notice => {
                if let Body::Notice(notice) = record.envelope.body {
                    self.notice = Some(notice);
                }
            }
            Verdict::Nothing(_) => {}
            Verdict::SeekBack => out.push(Buffered::SeekBack),
            Verdict::Stop(stop) => out.push(Buffered::Stop(Box::new(stop))),
        }
    }

    fn keep(
        &mut self,
        now_ms: u64,
        record: Record,
        position: Option<Position>,
        out: &mut Vec<Buffered>,
    ) {
        self.notice = None;
        let Record {
            offset,
            size_bytes,
            envelope,
            targets,
            payload,
        } = record;
        let Body::Part(part) = envelope.body else {
            return;
        };
        if let Some(stop) = unusable(&part) {
            return out.push(Buffered::Stop(Box::new(stop)));
        }
        if part.commit_time_us != 0 {
            self.commit_time_us = part.commit_time_us;
        }
        let ending = position.map(|position| {
            let claim = (position.claim_offset, position.options_hash);
            let claim_changed = std::mem::replace(&mut self.claim, claim) != claim;
            Ending {
                end_lsn: position.end_lsn,
                commit_time_us: self.commit_time_us,
                last_offset: offset,
                position,
                claim_changed,
                store: None,
            }
        });
        let run = self
            .run
            .get_or_insert_with(|| ArrivingLink::new(offset, &part));
        run.grew_at_ms = now_ms;
        let prepare_end_lsn = part.prepare_end_lsn;
        let mut piece = match run.piece(part, targets, size_bytes) {
            Ok(piece) => piece,
            Err(stop) => {
                out.push(Buffered::Stop(Box::new(stop)));
                return;
            }
        };
        if run.transaction.kind == LinkKind::Prepare {
            piece = Some(run.prepare(piece, payload, size_bytes, self.kept_bytes_max));
        }
        let ending = ending.map(|ending| Ending {
            store: run.store_call(prepare_end_lsn),
            ..ending
        });
        match ending {
            Some(ending) if run.transaction.gid.is_some() => {
                self.whole(piece, ending, prepare_end_lsn, out);
            }
            ending => self.advance(piece, ending, out),
        }
    }

    /// A link of a prepared transaction is whole.
    fn whole(
        &mut self,
        piece: Option<Piece>,
        ending: Ending,
        prepare_end_lsn: Lsn,
        out: &mut Vec<Buffered>,
    ) {
        let Some(run) = self.run.as_mut() else { return };
        let (kind, xid) = (run.transaction.kind, run.transaction.xid);
        let Some(gid) = run.transaction.gid.clone() else {
            return;
        };
        match kind {
            LinkKind::Prepare => {
                let ArrivingPrepare {
                    changes, is_large, ..
                } = std::mem::take(&mut run.prepare);
                match is_large {
                    true => self.kept.forget(&gid),
                    false => self.kept.insert(&gid, xid, changes, self.kept_bytes_max),
                }
            }
            LinkKind::CommitPrepared => match self.kept.take(&gid, xid) {
                Some(pieces) => run.transaction.pieces = pieces,
                None => {
                    self.awaited = Some(AwaitedCommit {
                        ending,
                        read: None,
                        records: 0,
                        may_be_nothing: prepare_end_lsn.is_invalid(),
                    });
                    return;
                }
            },
            _ => self.kept.forget(&gid),
        }
        self.advance(piece, Some(ending), out);
    }

    /// The prepared transaction that is to be read from the store, if it was not asked for.
    pub fn wants(&self) -> Option<Arc<str>> {
        self.awaited.as_ref().filter(|one| one.read.is_none())?;
        self.run.as_ref()?.transaction.gid.clone()
    }

    /// It is asked for.
    pub fn ask(&mut self) -> Option<Wanted> {
        let gid = self.wants()?;
        self.reads += 1;
        let read = self.reads;
        let awaited = self.awaited.as_mut()?;
        awaited.read = Some(read);
        Some(Wanted {
            read,
            gid,
            xid: self.run.as_ref()?.transaction.xid,
            from: awaited.records,
        })
    }

    /// True if no record of the log may be taken in before a prepared transaction has come.
    pub fn awaits(&self) -> bool {
        self.awaited.is_some()
    }

    /// What is awaited was asked for under that number.
    pub fn awaits_read(&self, read: u64) -> bool {
        self.awaited.as_ref().and_then(|one| one.read) == Some(read)
    }

    /// The COMMIT PREPARED whose transaction is awaited.
    pub fn awaited(&self) -> Option<&Transaction> {
        self.awaited.as_ref()?;
        self.run.as_ref().map(|run| &run.transaction)
    }

    /// The next record of the transaction that is awaited.
    pub fn stored(&mut self, record: Record, last: bool, out: &mut Vec<Buffered>) {
        let (Some(run), Some(awaited)) = (self.run.as_mut(), self.awaited.as_mut()) else {
            return;
        };
        awaited.records += 1;
        let Body::Part(part) = record.envelope.body else {
            out.push(Buffered::Stop(Box::new(
                run.torn("the record is not part of a transaction"),
            )));
            return;
        };
        match run.piece(part, record.targets, record.size_bytes) {
            Ok(piece) => {
                let ending = self.awaited.take_if(|_| last).map(|one| one.ending);
                self.advance(piece, ending, out);
            }
            Err(stop) => out.push(Buffered::Stop(Box::new(stop))),
        }
    }

    /// The store does not know the transaction that is awaited. True if that is right, because
    /// there was nothing in it: then it has come.
    pub fn nothing(&mut self, out: &mut Vec<Buffered>) -> bool {
        let is_nothing = |one: &mut AwaitedCommit| one.may_be_nothing && one.records == 0;
        let Some(AwaitedCommit { ending, .. }) = self.awaited.take_if(is_nothing) else {
            return false;
        };
        let ending = Ending {
            store: None,
            ..ending
        };
        self.advance(None, Some(ending), out);
        true
    }

    fn advance(&mut self, piece: Option<Piece>, ending: Option<Ending>, out: &mut Vec<Buffered>) {
        let Some(run) = self.run.as_mut() else { return };
        let whole = ending.is_some();
        match run.stage {
            ArrivalStage::TimedOut => out.push(Buffered::ReadAgain),
            ArrivalStage::Open => {
                if piece.is_some() || whole {
                    let piece = Arc::new(piece.unwrap_or_default());
                    out.push(Buffered::Extension(Extension { piece, ending }));
                }
            }
            ArrivalStage::Collecting => {
                if let Some(piece) = piece {
                    run.pieces_bytes += piece.size_bytes();
                    run.transaction.pieces.push(Arc::new(piece));
                }
                run.transaction.ending = ending;
                if !whole && run.pieces_bytes > self.transaction_memory_bytes {
                    run.stage = ArrivalStage::Open;
                    run.pieces_bytes = 0;
                    let pieces = std::mem::take(&mut run.transaction.pieces);
                    let open = Transaction {
                        pieces,
                        ..run.transaction.clone()
                    };
                    out.push(Buffered::Transaction(Box::new(open)));
                }
            }
        }
        if whole
            && let Some(run) = self.run.take()
            && run.stage == ArrivalStage::Collecting
        {
            out.push(Buffered::Transaction(Box::new(run.transaction)));
        }
    }

    /// Forgets what is kept of prepared transactions, whose changes were mapped when they came.
    /// True if changes of the link that is arriving are here too.
    pub fn forget_mapped(&mut self) -> bool {
        self.kept = PreparedCache::default();
        let Some(run) = &mut self.run else {
            return false;
        };
        if run.transaction.kind == LinkKind::Prepare {
            // The store gets its records as they came.
            run.prepare.keep_no_changes();
            return false;
        }
        !run.transaction.pieces.is_empty()
    }

    /// Parks the open transaction if it has not grown until now. True if it was open.
    pub fn park(&mut self, now_ms: u64, run_idle_timeout_ms: u64) -> bool {
        let deadline = self.idle_at_ms(run_idle_timeout_ms);
        let idle = deadline.is_some_and(|deadline| now_ms >= deadline);
        if idle && let Some(run) = &mut self.run {
            run.stage = ArrivalStage::TimedOut;
        }
        idle
    }

    /// No record could come: what is open is not idle for that.
    pub fn not_idle(&mut self, now_ms: u64) {
        if let Some(run) = &mut self.run {
            run.grew_at_ms = now_ms;
        }
    }

    /// When the open transaction is to be parked.
    pub fn idle_at_ms(&self, run_idle_timeout_ms: u64) -> Option<u64> {
        if self.awaits() {
            return None;
        }
        let run = self
            .run
            .as_ref()
            .filter(|run| run.stage == ArrivalStage::Open)?;
        Some(run.grew_at_ms.saturating_add(run_idle_timeout_ms))
    }

    /// First record of the link that is arriving.
    pub fn first_offset(&self) -> Option<i64> {
        self.run.as_ref().map(|run| run.transaction.first_offset)
    }

    /// Memory held.
    pub fn size_bytes(&self) -> usize {
        let run = self.run.as_ref().map_or(0, ArrivingLink::size_bytes);
        run + self.kept.size_bytes()
    }

    /// No link ends between the last one that was read and this LSN.
    pub fn quiet_until(&self) -> Lsn {
        self.reader.quiet_until()
    }

    /// Position behind the last link that was read.
    pub fn position(&self) -> Position {
        self.reader.position()
    }

    /// Why the producer stopped, as far as the log says so.
    pub fn notice(&self) -> Option<&Notice> {
        self.notice.as_ref()
    }
}

impl ArrivingLink {
    fn new(offset: i64, part: &Part) -> Self {
        Self::of(Transaction {
            kind: part.kind,
            xid: part.xid,
            commit_lsn: part.commit_lsn,
            commit_time_us: part.commit_time_us,
            gid: part.gid.as_deref().map(Arc::from),
            origin: part.origin.clone(),
            pieces: Vec::new(),
            first_offset: offset,
            ending: None,
        })
    }

    fn of(transaction: Transaction) -> Self {
        Self {
            stage: ArrivalStage::Collecting,
            transaction,
            pieces_bytes: 0,
            fragment: FragmentList::default(),
            grew_at_ms: 0,
            prepare: ArrivingPrepare::default(),
        }
    }

    fn size_bytes(&self) -> usize {
        self.pieces_bytes + self.fragment.len() + self.prepare.changes_bytes
    }

    /// A record of a prepared transaction, as it is to be kept; `changes` is what it makes whole.
    fn prepare(
        &mut self,
        changes: Option<Piece>,
        record: Bytes,
        size_bytes: usize,
        changes_bytes_max: usize,
    ) -> Piece {
        let prepare = &mut self.prepare;
        prepare.records += 1;
        prepare.size_bytes += record.len() as u64;
        if let Some(changes) = changes.filter(|_| !prepare.is_large) {
            prepare.changes_bytes += changes.size_bytes();
            // Changes are parked under the LSN of COMMIT PREPARED, so they are read again then.
            prepare.is_large =
                prepare.changes_bytes > changes_bytes_max || has_parked(changes.targets());
            prepare.changes.push(Arc::new(changes));
        }
        if prepare.is_large {
            prepare.keep_no_changes();
        }
        let record = StoredRecord {
            gid: self.transaction.gid.clone().unwrap_or_default(),
            prepare_lsn: self.transaction.commit_lsn,
            number: prepare.records - 1,
            record,
        };
        Piece::stored(record, size_bytes + CHANGE_BYTES)
    }

    /// What the link does to the store, once it is whole.
    fn store_call(&self, prepare_end_lsn: Lsn) -> Option<Arc<StoreCall>> {
        let Transaction {
            xid, commit_lsn, ..
        } = self.transaction;
        let act = match self.transaction.kind {
            LinkKind::Prepare => StoreAct::Prepare {
                prepare_lsn: commit_lsn,
                pieces: self.prepare.records,
                size_bytes: self.prepare.size_bytes,
            },
            LinkKind::CommitPrepared => StoreAct::Commit,
            LinkKind::RollbackPrepared => StoreAct::Rollback { prepare_end_lsn },
            _ => return None,
        };
        let gid = self.transaction.gid.clone()?;
        Some(Arc::new(StoreCall { gid, xid, act }))
    }

    /// The part's changes, if it makes any whole.
    fn piece(
        &mut self,
        part: Part,
        targets: Vec<Target>,
        size_bytes: usize,
    ) -> Result<Option<Piece>, Stop> {
        let place = (self.transaction.commit_lsn, part.number);
        let source = (self.transaction.xid, self.transaction.commit_time_us);
        let Some(fragment) = part.fragment else {
            if !self.fragment.is_empty() {
                return Err(self.torn("the last fragment of a change is missing"));
            }
            let changes = park(part.changes, &targets, place, source);
            return Ok(piece(changes, targets, size_bytes));
        };
        self.fragment.push(fragment.bytes);
        if !fragment.last {
            return Ok(None);
        }
        let datum = self.fragment.join();
        let size_bytes = datum.len();
        let change = decode_change(&datum).map_err(|error| self.torn(&error.to_string()))?;
        let changes = park(vec![change], &targets, place, source);
        Ok(piece(changes, targets, size_bytes))
    }

    fn torn(&self, why: &str) -> Stop {
        let message = format!("{}, cannot be decoded", self.transaction.name());
        Stop::new(StopKind::Undecodable, message).detail(format!(
            "Invalid data in the topic: \
             {why}."
        ))
    }
}

/// Memory that a record is going to hold as a piece, about.
pub(crate) fn size_as_piece(record: &Record) -> usize {
    let changes = match &record.envelope.body {
        Body::Part(part) => part.changes.len(),
        _ => 0,
    };
    record.size_bytes + changes * CHANGE_BYTES
}

fn piece(changes: Vec<Change>, targets: Vec<Target>, size_bytes: usize) -> Option<Piece> {
    if changes.is_empty() {
        return None;
    }
    let size_bytes = size_bytes + changes.len() * CHANGE_BYTES;
    Some(Piece::new(changes, targets, size_bytes))
}

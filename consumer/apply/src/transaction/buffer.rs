//! The transaction buffer: assembles a lane's records and row fragments into transactions.
//!
//! A **link** is one WAL event, such as a transaction or a PREPARE, and its records are **parts**.
//! The chain reader ([`walbraid_schemas::chain`]) detects duplicates and gaps. The buffer holds the
//! parts of the arriving link until it is complete. A transaction that exceeds the memory limit is
//! emitted early, as an **open** transaction, and its other pieces follow one by one. If it stops
//! growing, it times out and is rolled back. If it then grows after all, the topic is read again.
//!
//! The records of a PREPARE are emitted undecoded, for the store of prepared transactions. Their
//! changes are cached if there is room, and emitted with the COMMIT PREPARED. On a cache miss, the
//! transaction is **awaited**: its records are read from the store, and get the ending of the
//! COMMIT PREPARED. They bypass the chain reader, which accepts each offset only once. Until the
//! last one has arrived, the caller must pass no record from the topic ([`Buffer::awaits`]).

pub(crate) mod replay;

use std::sync::Arc;

use bytes::Bytes;
use walbraid_schemas::chain::{Position, Reader, Start, Verdict};
use walbraid_schemas::envelope::change_lsns::is_lsn_message;
use walbraid_schemas::envelope::fragments::FragmentList;
use walbraid_schemas::envelope::{Body, Change, LinkKind, Part, decode_change};
use walbraid_schemas::error::{Notice, Stop, StopKind};
use walbraid_schemas::lsn::Lsn;

use crate::mapping::Target;
use crate::transaction::parked::{has_parked, park};
use crate::transaction::prepared::{PreparedCache, Wanted};
use crate::transaction::record::Record;
use crate::transaction::store_call::{StoreAct, StoreCall, StoredRecord};
use crate::transaction::unit::{Ending, Extension, Piece, Transaction};
use crate::transaction::validation::find_refusal;

/// The approximate memory overhead of one decoded change.
const CHANGE_OVERHEAD_BYTES: usize = 128;

/// An output of the transaction buffer.
#[derive(Debug)]
pub(crate) enum Buffered {
    /// The next transaction, complete or open.
    Transaction(Box<Transaction>),
    /// The next piece of the open transaction.
    Extension(Extension),
    /// The open transaction will never be completed, and must be rolled back.
    Void,
    /// An open transaction grew after it had timed out, so the topic must be read again.
    ReadAgain,
    /// Reading began too late in the topic, and must restart at an earlier offset.
    SeekBack,
    /// A permanent error: no further record of the lane can be used.
    Stop(Box<Stop>),
}

#[derive(Debug)]
struct ArrivingLink {
    stage: ArrivalStage,
    transaction: Transaction,
    pieces_bytes: usize,
    fragment: FragmentList,
    grew_at_ms: u64,
    prepare: ArrivingPrepare,
}

#[derive(Debug, Default)]
struct ArrivingPrepare {
    records: u32,
    size_bytes: u64,
    changes: Vec<Arc<Piece>>,
    changes_bytes: usize,
    skips_cache: bool,
}

impl ArrivingPrepare {
    /// Discards the changes. The COMMIT PREPARED will read them from the store.
    fn skip_cache(&mut self) {
        self.skips_cache = true;
        self.changes = Vec::new();
        self.changes_bytes = 0;
    }
}

/// A COMMIT PREPARED whose changes must be read from the store of prepared transactions.
#[derive(Debug)]
struct AwaitedCommit {
    ending: Ending,
    /// The number of the current read request; `None` if a request has yet to be made.
    read: Option<u64>,
    records: u32,
    /// True if the producer saw no PREPARE. The topic may then have none: publishers before
    /// PostgreSQL 18 send no PREPARE for a transaction that only locked rows.
    may_be_empty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ArrivalStage {
    Collecting,
    Open,
    TimedOut,
}

/// The transaction buffer of a lane.
#[derive(Debug)]
pub(crate) struct Buffer {
    reader: Reader,
    link: Option<ArrivingLink>,
    awaited: Option<AwaitedCommit>,
    cache: PreparedCache,
    cache_bytes_max: usize,
    last_request: u64,
    transaction_memory_bytes: usize,
    /// The last complete transaction's producer claim (the offset of the record by which its
    /// producer took over the lane) and options hash. Only used to set `Ending::claim_changed`.
    claim: (i64, Option<i64>),
    commit_time_us: i64,
    notice: Option<Notice>,
}

impl Buffer {
    /// Creates a buffer that continues after `position`.
    pub(crate) fn new(position: Position, transaction_memory_bytes: usize) -> Self {
        Self {
            reader: Reader::new(position, Start::Offset),
            link: None,
            awaited: None,
            cache: PreparedCache::default(),
            // Half the limit, because a PREPARE is held twice: decoded here, and raw in its unit.
            cache_bytes_max: transaction_memory_bytes / 2,
            last_request: 0,
            transaction_memory_bytes,
            claim: (position.claim_offset, position.options_hash),
            commit_time_us: 0,
            notice: None,
        }
    }

    /// Prepares for reading from another offset. Returns true if it discards an open transaction.
    pub(crate) fn restart(&mut self, start: Start) -> bool {
        self.reader.restart(start);
        if let Some(awaited) = &mut self.awaited {
            // The COMMIT PREPARED is complete and stays, but the read request must be repeated.
            awaited.read = None;
            return false;
        }
        self.link
            .take()
            .is_some_and(|link| link.stage == ArrivalStage::Open)
    }

    /// Adds the lane's next record, and appends the resulting outputs to `out`.
    pub(crate) fn record(&mut self, now_ms: u64, record: Record, out: &mut Vec<Buffered>) {
        let step = self.reader.offer(record.offset, &record.envelope);
        if step.voided
            && self
                .link
                .take()
                .is_some_and(|link| link.stage == ArrivalStage::Open)
        {
            out.push(Buffered::Void);
        }
        match step.verdict {
            Verdict::Part => self.add_part(now_ms, record, None, out),
            Verdict::Link(position) => self.add_part(now_ms, record, Some(position), out),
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

    fn add_part(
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
            ..
        } = record;
        let Body::Part(part) = envelope.body else {
            return;
        };
        if let Some(stop) = find_refusal(&part) {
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
        let link = self
            .link
            .get_or_insert_with(|| ArrivingLink::new(offset, &part));
        link.grew_at_ms = now_ms;
        let prepare_end_lsn = part.prepare_end_lsn;
        let mut piece = match link.read_part(part, targets, size_bytes) {
            Ok(piece) => piece,
            Err(stop) => {
                out.push(Buffered::Stop(Box::new(stop)));
                return;
            }
        };
        if link.transaction.kind == LinkKind::Prepare {
            piece = Some(link.store_record(piece, payload, size_bytes, self.cache_bytes_max));
        }
        let ending = ending.map(|ending| Ending {
            store: link.store_call(prepare_end_lsn),
            ..ending
        });
        match ending {
            Some(ending) if link.transaction.gid.is_some() => {
                self.finish_two_phase(piece, ending, prepare_end_lsn, out);
            }
            ending => self.advance(piece, ending, out),
        }
    }

    /// Handles the last part of a PREPARE, COMMIT PREPARED or ROLLBACK PREPARED.
    fn finish_two_phase(
        &mut self,
        piece: Option<Piece>,
        ending: Ending,
        prepare_end_lsn: Lsn,
        out: &mut Vec<Buffered>,
    ) {
        let Some(link) = &mut self.link else { return };
        let (kind, xid) = (link.transaction.kind, link.transaction.xid);
        let Some(gid) = link.transaction.gid.clone() else {
            return;
        };
        match kind {
            LinkKind::Prepare => {
                let ArrivingPrepare {
                    changes,
                    skips_cache,
                    ..
                } = std::mem::take(&mut link.prepare);
                match skips_cache {
                    true => self.cache.forget(&gid),
                    false => self.cache.insert(&gid, xid, changes, self.cache_bytes_max),
                }
            }
            LinkKind::CommitPrepared => match self.cache.take(&gid, xid) {
                Some(pieces) => link.transaction.pieces = pieces,
                None => {
                    self.awaited = Some(AwaitedCommit {
                        ending,
                        read: None,
                        records: 0,
                        may_be_empty: prepare_end_lsn.is_invalid(),
                    });
                    return;
                }
            },
            _ => self.cache.forget(&gid),
        }
        self.advance(piece, Some(ending), out);
    }

    /// The gid of the prepared transaction to read from the store, unless it is already requested.
    pub(crate) fn wants(&self) -> Option<Arc<str>> {
        self.awaited.as_ref().filter(|one| one.read.is_none())?;
        self.link.as_ref()?.transaction.gid.clone()
    }

    /// Returns the read request for the gid that [`Self::wants`] reports, and marks it as sent.
    pub(crate) fn ask(&mut self) -> Option<Wanted> {
        let gid = self.wants()?;
        self.last_request += 1;
        let read = self.last_request;
        let awaited = self.awaited.as_mut()?;
        awaited.read = Some(read);
        Some(Wanted {
            read,
            gid,
            xid: self.link.as_ref()?.transaction.xid,
            from: awaited.records,
        })
    }

    /// True while a COMMIT PREPARED waits for the store. No record of the topic may be added then.
    pub(crate) fn awaits(&self) -> bool {
        self.awaited.is_some()
    }

    /// True if `read` is the number of the current request to the store of prepared transactions.
    pub(crate) fn awaits_read(&self, read: u64) -> bool {
        self.awaited.as_ref().and_then(|one| one.read) == Some(read)
    }

    /// The COMMIT PREPARED that waits for its records from the store, if any.
    pub(crate) fn awaited(&self) -> Option<&Transaction> {
        self.awaited.as_ref()?;
        self.link.as_ref().map(|link| &link.transaction)
    }

    /// Adds the next record that was read from the store for the waiting COMMIT PREPARED.
    pub(crate) fn stored(&mut self, record: Record, last: bool, out: &mut Vec<Buffered>) {
        let (Some(link), Some(awaited)) = (self.link.as_mut(), self.awaited.as_mut()) else {
            return;
        };
        awaited.records += 1;
        let Body::Part(part) = record.envelope.body else {
            out.push(Buffered::Stop(Box::new(
                link.decode_error("the record is not part of a transaction"),
            )));
            return;
        };
        match link.read_part(part, record.targets, record.size_bytes) {
            Ok(piece) => {
                let ending = self.awaited.take_if(|_| last).map(|one| one.ending);
                self.advance(piece, ending, out);
            }
            Err(stop) => out.push(Buffered::Stop(Box::new(stop))),
        }
    }

    /// Handles the reply that the store lacks the awaited transaction. If the transaction may have
    /// been empty, emits its COMMIT PREPARED without changes and returns true.
    pub(crate) fn nothing(&mut self, out: &mut Vec<Buffered>) -> bool {
        let is_empty = |one: &mut AwaitedCommit| one.may_be_empty && one.records == 0;
        let Some(AwaitedCommit { ending, .. }) = self.awaited.take_if(is_empty) else {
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
        let Some(link) = &mut self.link else { return };
        let is_complete = ending.is_some();
        match link.stage {
            ArrivalStage::TimedOut => out.push(Buffered::ReadAgain),
            ArrivalStage::Open => {
                if piece.is_some() || is_complete {
                    let piece = Arc::new(piece.unwrap_or_default());
                    out.push(Buffered::Extension(Extension { piece, ending }));
                }
            }
            ArrivalStage::Collecting => {
                if let Some(piece) = piece {
                    link.pieces_bytes += piece.size_bytes();
                    link.transaction.pieces.push(Arc::new(piece));
                }
                link.transaction.ending = ending;
                if !is_complete && link.pieces_bytes > self.transaction_memory_bytes {
                    link.stage = ArrivalStage::Open;
                    link.pieces_bytes = 0;
                    let pieces = std::mem::take(&mut link.transaction.pieces);
                    let open = Transaction {
                        pieces,
                        ..link.transaction.clone()
                    };
                    out.push(Buffered::Transaction(Box::new(open)));
                }
            }
        }
        if is_complete
            && let Some(link) = self.link.take()
            && link.stage == ArrivalStage::Collecting
        {
            out.push(Buffered::Transaction(Box::new(link.transaction)));
        }
    }

    /// Discards the cached changes of prepared transactions, because their mappings are outdated.
    /// Returns true if the buffer still holds mapped changes of the arriving transaction.
    pub(crate) fn forget_mapped(&mut self) -> bool {
        self.cache = PreparedCache::default();
        let Some(link) = &mut self.link else {
            return false;
        };
        if link.transaction.kind == LinkKind::Prepare {
            // The store receives the undecoded records, which do not depend on mappings.
            link.prepare.skip_cache();
            return false;
        }
        !link.transaction.pieces.is_empty()
    }

    /// Times out the open transaction if it is idle. Returns true if the caller must roll it back.
    pub(crate) fn park(&mut self, now_ms: u64, run_idle_timeout_ms: u64) -> bool {
        let deadline = self.idle_at_ms(run_idle_timeout_ms);
        let is_idle = deadline.is_some_and(|deadline| now_ms >= deadline);
        if is_idle && let Some(link) = &mut self.link {
            link.stage = ArrivalStage::TimedOut;
        }
        is_idle
    }

    /// Restarts the open transaction's idle timer. Call this while reading is paused.
    pub(crate) fn not_idle(&mut self, now_ms: u64) {
        if let Some(link) = &mut self.link {
            link.grew_at_ms = now_ms;
        }
    }

    /// When the open transaction times out if no record arrives; `None` while the store is read.
    pub(crate) fn idle_at_ms(&self, run_idle_timeout_ms: u64) -> Option<u64> {
        if self.awaits() {
            return None;
        }
        let link = self
            .link
            .as_ref()
            .filter(|link| link.stage == ArrivalStage::Open)?;
        Some(link.grew_at_ms.saturating_add(run_idle_timeout_ms))
    }

    /// The Kafka offset of the first record of the arriving transaction, if there is one.
    pub(crate) fn first_offset(&self) -> Option<i64> {
        self.link.as_ref().map(|link| link.transaction.first_offset)
    }

    /// The approximate memory use of the arriving transaction and of cached prepared transactions.
    pub(crate) fn size_bytes(&self) -> usize {
        let link = self.link.as_ref().map_or(0, ArrivingLink::size_bytes);
        link + self.cache.size_bytes()
    }

    /// The LSN up to which the lane is known to have no transaction beyond those already read.
    pub(crate) fn quiet_until(&self) -> Lsn {
        self.reader.quiet_until()
    }

    /// The position after the last transaction that was read completely, applied or not.
    pub(crate) fn position(&self) -> Position {
        self.reader.position()
    }

    /// The producer's notice of why it stopped, unless later records have superseded it.
    pub(crate) fn notice(&self) -> Option<&Notice> {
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

    /// Returns the piece that stores a PREPARE's `record`, and collects `changes` for the cache.
    fn store_record(
        &mut self,
        changes: Option<Piece>,
        record: Bytes,
        size_bytes: usize,
        changes_bytes_max: usize,
    ) -> Piece {
        let prepare = &mut self.prepare;
        prepare.records += 1;
        prepare.size_bytes += record.len() as u64;
        if let Some(changes) = changes.filter(|_| !prepare.skips_cache) {
            prepare.changes_bytes += changes.size_bytes();
            // Changes to a table that is being copied are saved with their commit LSN, which is not
            // known before the COMMIT PREPARED. They cannot be cached.
            prepare.skips_cache =
                prepare.changes_bytes > changes_bytes_max || has_parked(changes.targets());
            prepare.changes.push(Arc::new(changes));
        }
        if prepare.skips_cache {
            prepare.skip_cache();
        }
        let record = StoredRecord {
            gid: self.transaction.gid.clone().unwrap_or_default(),
            prepare_lsn: self.transaction.commit_lsn,
            number: prepare.records - 1,
            record,
        };
        Piece::stored(record, size_bytes + CHANGE_OVERHEAD_BYTES)
    }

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

    /// Returns a record's changes; `None` if it has none, or holds a non-final fragment of one.
    fn read_part(
        &mut self,
        part: Part,
        targets: Vec<Target>,
        size_bytes: usize,
    ) -> Result<Option<Piece>, Stop> {
        let place = (self.transaction.commit_lsn, part.number);
        let source = (self.transaction.xid, self.transaction.commit_time_us);
        let Some(fragment) = part.fragment else {
            if !self.fragment.is_empty() {
                return Err(self.decode_error("the last fragment of a change is missing"));
            }
            let changes = park(part.changes, &targets, place, source);
            return Ok(to_piece(changes, targets, size_bytes));
        };
        self.fragment.push(fragment.bytes);
        if !fragment.last {
            return Ok(None);
        }
        let datum = self.fragment.join();
        let size_bytes = datum.len();
        let change =
            decode_change(&datum).map_err(|error| self.decode_error(&error.to_string()))?;
        let changes = park(vec![change], &targets, place, source);
        Ok(to_piece(changes, targets, size_bytes))
    }

    fn decode_error(&self, why: &str) -> Stop {
        let message = format!("{}, cannot be decoded", self.transaction.name());
        Stop::new(StopKind::Undecodable, message).detail(format!(
            "Invalid data in the topic: \
             {why}."
        ))
    }
}

/// Estimates the memory that a record will use once it is a piece.
pub(crate) fn size_as_piece(record: &Record) -> usize {
    let changes = match &record.envelope.body {
        Body::Part(part) => part.changes.len(),
        _ => 0,
    };
    record.size_bytes + changes * CHANGE_OVERHEAD_BYTES
}

fn to_piece(mut changes: Vec<Change>, targets: Vec<Target>, size_bytes: usize) -> Option<Piece> {
    changes.pop_if(|last| is_lsn_message(last));
    if changes.is_empty() {
        return None;
    }
    let size_bytes = size_bytes + changes.len() * CHANGE_OVERHEAD_BYTES;
    Some(Piece::new(changes, targets, size_bytes))
}

//! The SQL that reads and changes the store of prepared transactions.
//!
//! The store's rules are the functions in `store/schema/version_3.sql`. The recovery coordinator
//! and the running consumer both call them through this module, and neither changes
//! `walbraid.prepared` in any other way:
//!
//! | coordinator call | function | when the consumer calls it |
//! |---|---|---|
//! | `prepare` | `prepare` | PREPARE TRANSACTION |
//! | `commit` | `commit_applied` | COMMIT PREPARED, with its rows |
//! | `rollback` | `rollback_prepared` | ROLLBACK PREPARED, or the gid of an orphan is reused |
//! | `acknowledge_commit` | `acknowledge_commit` | the commit and its Kafka offset are durable |
//!
//! The consumer also calls `acknowledge_before` if a gid is reused while its marker remains.
//! A gid is stored `escaped` if the subscriber's encoding may lack some of its characters.

use walbraid_apply::transaction::store_call::{StoreAct, StoreCall, StoredRecord};
use walbraid_apply::transaction::unit::Ending;
use walbraid_apply::worker::StoreRequest;
use walbraid_schemas::lsn::Lsn;

use crate::database::encoding::escaped;
use crate::prepared::piece::StoredPiece;
use crate::prepared::query::StoreQuery;

/// Records read from the store at a time, unless the first of them are larger together.
const PIECES: i64 = 8;
const READ_BYTES: i64 = 1 << 20;

/// What the store keeps about a prepared transaction besides its records.
pub struct PreparedHeader {
    pub xid: u32,
    pub prepare_lsn: Lsn,
    pub pieces: u32,
    pub size_bytes: u64,
}

/// Builds the statements for one lane's store.
#[derive(Clone, Copy)]
pub struct StoreStatements<'a> {
    lane_id: i32,
    encoding: &'a str,
}

impl<'a> StoreStatements<'a> {
    /// For the lane whose row has this id, in a database with this encoding.
    pub fn new(lane_id: i32, encoding: &'a str) -> Self {
        Self { lane_id, encoding }
    }

    /// A query whose first two parameters are the lane and the gid.
    fn on(self, sql: &'static str, gid: &str) -> StoreQuery<'a> {
        StoreQuery::new(sql)
            .int4(self.lane_id)
            .text(&escaped(self.encoding, gid))
    }

    /// The statement that a worker has requested.
    pub fn request(self, request: StoreRequest<'a>) -> StoreQuery<'a> {
        match request {
            StoreRequest::RollbackOrphan(gid, before) => self.rollback_orphan(gid, before),
            StoreRequest::AcknowledgeBefore(gid, before) => self.acknowledge_before(gid, before),
            StoreRequest::AddRecord(one) => self.add_record(one),
            StoreRequest::Finish(call, ending) => self.finish(call, ending),
        }
    }

    fn finish(self, call: &StoreCall, ending: &Ending) -> StoreQuery<'a> {
        let (gid, xid) = (&*call.gid, call.xid);
        match call.act {
            StoreAct::Prepare {
                prepare_lsn,
                pieces,
                size_bytes,
            } => {
                let header = PreparedHeader {
                    xid,
                    prepare_lsn,
                    pieces,
                    size_bytes,
                };
                self.prepare(gid, &header, Some(ending))
            }
            StoreAct::Commit => self.commit(gid, xid, Some(ending)),
            StoreAct::Rollback { prepare_end_lsn } if prepare_end_lsn.is_invalid() => {
                self.rollback_if_stored(gid, xid)
            }
            StoreAct::Rollback { prepare_end_lsn } => {
                self.rollback(gid, Some((xid, prepare_end_lsn)))
            }
        }
    }

    fn add_record(self, record: &'a StoredRecord) -> StoreQuery<'a> {
        let Some((schemas, payload)) = StoredPiece::unpack(&record.record) else {
            return self.add_piece(&record.gid, record.number, &record.record);
        };
        let sql = "INSERT INTO walbraid.prepared_pieces (lane_id, gid, piece, payload, schemas) \
                   VALUES ($1, $2, $3, $4, $5)";
        self.on(sql, &record.gid)
            .int4(int4(record.number))
            .bytes(payload)
            .bytes(schemas)
    }

    pub(super) fn add_piece(self, gid: &str, number: u32, payload: &'a [u8]) -> StoreQuery<'a> {
        let sql = "INSERT INTO walbraid.prepared_pieces (lane_id, gid, piece, payload) \
                   VALUES ($1, $2, $3, $4)";
        self.on(sql, gid).int4(int4(number)).bytes(payload)
    }

    /// Stores a transaction. Returns one row, or none if it was already stored.
    pub fn prepare(
        self,
        gid: &str,
        header: &PreparedHeader,
        ending: Option<&Ending>,
    ) -> StoreQuery<'a> {
        let sql = "SELECT is_new FROM walbraid.prepare($1, $2, $3, $4, coalesce($5, $4), \
                       coalesce($6, pg_catalog.now()), $7, $8) AS is_new WHERE is_new";
        self.on(sql, gid)
            .int8(i64::from(header.xid))
            .lsn(header.prepare_lsn)
            .lsn(ending.map(|ending| ending.end_lsn))
            .time(ending.map(|ending| ending.commit_time_us))
            .int4(int4(header.pieces))
            .int8(i64::try_from(header.size_bytes).unwrap_or(i64::MAX))
    }

    /// Replaces the records with the applied marker.
    pub fn commit(self, gid: &str, xid: u32, ending: Option<&Ending>) -> StoreQuery<'a> {
        let sql = "SELECT walbraid.commit_applied($1, $2, $3, $4, $5, $6)";
        self.on(sql, gid)
            .int8(i64::from(xid))
            .lsn(ending.map(|ending| ending.end_lsn))
            .time(ending.map(|ending| ending.commit_time_us))
            .int8(ending.map(|ending| ending.last_offset))
    }

    /// Removes an unapplied transaction, which must have the `expected` xid and end LSN if given.
    pub(super) fn rollback(self, gid: &str, expected: Option<(u32, Lsn)>) -> StoreQuery<'a> {
        let (xid, prepare_end_lsn) = expected.unzip();
        let sql = "SELECT walbraid.rollback_prepared($1, $2, $3, $4)";
        self.on(sql, gid)
            .int8(xid.map(i64::from))
            .lsn(prepare_end_lsn)
    }

    /// For a ROLLBACK PREPARED whose producer did not see the PREPARE.
    fn rollback_if_stored(self, gid: &str, xid: u32) -> StoreQuery<'a> {
        let sql = "SELECT walbraid.rollback_prepared(lane_id, gid, xid, prepare_end_lsn) \
                   FROM walbraid.prepared \
                   WHERE lane_id = $1 AND gid = $2 AND xid = $3 AND commit_end_lsn IS NULL";
        self.on(sql, gid).int8(i64::from(xid))
    }

    /// A slot does not report the end of a prepared transaction by its gid once two-phase decoding
    /// is off, and not at all if its origin is filtered out.
    fn rollback_orphan(self, gid: &str, before: Lsn) -> StoreQuery<'a> {
        let sql = "SELECT walbraid.rollback_prepared(lane_id, gid, xid, prepare_end_lsn) \
                   FROM walbraid.prepared \
                   WHERE lane_id = $1 AND gid = $2 AND prepare_lsn < $3 AND commit_end_lsn IS NULL";
        self.on(sql, gid).lsn(before)
    }

    /// Drops one applied marker.
    pub fn acknowledge(self, gid: &str) -> StoreQuery<'a> {
        self.on("SELECT walbraid.acknowledge_commit($1, $2, NULL)", gid)
    }

    fn acknowledge_before(self, gid: &str, before: Lsn) -> StoreQuery<'a> {
        let sql = "SELECT walbraid.acknowledge_before($1, $2, $3)";
        self.on(sql, gid).lsn(before)
    }

    /// Drops every marker whose commit is flushed and whose offset is committed. The markers are
    /// locked first, because a PREPARE that reuses a gid may drop one concurrently. The function
    /// caches its plans, which must use the index even if the table was small at first.
    pub(super) fn acknowledge_up_to(self, flushed: Lsn, offset: i64) -> StoreQuery<'a> {
        let sql = "SELECT pg_catalog.count(walbraid.acknowledge_commit($1, due.gid, due.xid)) \
                   FROM pg_catalog.set_config('enable_seqscan', 'off', true), \
                        (SELECT gid, xid FROM walbraid.prepared \
                         WHERE lane_id = $1 AND commit_end_lsn <= $2 AND commit_offset <= $3 \
                         FOR UPDATE) AS due";
        StoreQuery::new(sql)
            .int4(self.lane_id)
            .lsn(flushed)
            .int8(offset)
    }

    /// Locks the entry and returns its xid, its prepare LSN, and whether it is applied.
    pub fn lock(self, gid: &str) -> StoreQuery<'a> {
        let sql = "SELECT xid, prepare_lsn, commit_end_lsn IS NOT NULL FROM walbraid.prepared \
                   WHERE lane_id = $1 AND gid = $2 FOR UPDATE";
        self.on(sql, gid)
    }

    /// Returns how many records an unapplied transaction should have, and how many it has.
    pub(super) fn count_pieces(self, gid: &str, xid: u32) -> StoreQuery<'a> {
        let sql = "SELECT p.pieces, (SELECT pg_catalog.count(*) FROM walbraid.prepared_pieces s \
                                     WHERE s.lane_id = p.lane_id AND s.gid = p.gid) \
                   FROM walbraid.prepared p \
                   WHERE p.lane_id = $1 AND p.gid = $2 AND p.xid = $3 AND p.commit_end_lsn IS NULL";
        self.on(sql, gid).int8(i64::from(xid))
    }

    /// Returns a sentence that describes the entry under a gid.
    pub fn describe(self, gid: &str) -> StoreQuery<'a> {
        self.on("SELECT walbraid.prepared_found($1, $2)", gid)
    }

    /// Returns one record, or NULL past the last. Returns no row if the record is missing.
    pub(super) fn read_piece(self, gid: &str, number: u32) -> StoreQuery<'a> {
        let sql = "SELECT s.payload FROM walbraid.prepared p \
                   LEFT JOIN walbraid.prepared_pieces s \
                       ON s.lane_id = p.lane_id AND s.gid = p.gid AND s.piece = $3 \
                   WHERE p.lane_id = $1 AND p.gid = $2 AND (s.piece = $3 OR p.pieces <= $3)";
        self.on(sql, gid).int4(int4(number))
    }

    /// Returns the next few records, starting at number `from`.
    pub(super) fn read_pieces(self, gid: &str, from: u32) -> StoreQuery<'a> {
        let sql = "SELECT s.payload, s.schemas \
                   FROM (SELECT n.payload, n.schemas, n.piece, \
                                pg_catalog.sum(pg_catalog.octet_length(n.payload)) \
                                    OVER (ORDER BY n.piece) AS size \
                         FROM (SELECT payload, schemas, piece FROM walbraid.prepared_pieces \
                               WHERE lane_id = $1 AND gid = $2 AND piece >= $3 \
                               ORDER BY piece LIMIT $4) n) s \
                   WHERE s.piece = $3 OR s.size <= $5 ORDER BY s.piece";
        self.on(sql, gid)
            .int4(int4(from))
            .int8(PIECES)
            .int8(READ_BYTES)
    }
}

fn int4(number: u32) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

//! What a worker's burst does to the store of prepared transactions, and reading from it.
//!
//! The store is two tables of the `walbraid` schema (`schema/version_3.sql`); its rules are the
//! functions there, which the recovery coordinator (`recovery`) calls too. A unit calls them in its
//! own target transaction, before its progress:
//!
//! - PREPARE TRANSACTION: what stands under the gid and was not applied goes (`DROP_FORMER`), a row
//!   a record comes, then `acknowledge_before` (a marker that still stands under the gid goes: this
//!   unit's progress acknowledges its commit) and `prepare`;
//! - COMMIT PREPARED: behind the rows, `commit_applied`;
//! - ROLLBACK PREPARED: `rollback_prepared`; where its writer saw no PREPARE, only if the store has
//!   one.
//!
//! A replay is never seen here: progress is recorded in the same transaction, and what lies at or
//! below it is dropped by its LSN.
//!
//! What removes records takes the longer the more there are, all in one statement. So the limit of
//! a statement (`consumer.statement_timeout_ms`) does not hold for it: a large transaction would be
//! applied, and rolled back at its end, again and again.
//!
//! A gid may have characters that the subscriber's encoding lacks: there it is kept `escaped`.
//!
//! Statements are not prepared: a prepared transaction is rare beside its rows.

pub(crate) mod watch;

use std::sync::Arc;

use bytes::Bytes;
use tokio_postgres::types::{PgLsn, ToSql};
use walbraid_apply::prepared::{StoreAct, StoreCall, StoredRecord, Wanted};
use walbraid_apply::unit::Ending;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::error::Failure;
use crate::subscriber::encoding::escaped;
use crate::subscriber::session::commit_time;
use crate::worker::driver::Worker;
use crate::worker::flight::Step;

/// Oids of the parameters' types.
const BYTEA: u32 = 17;
const INT8: u32 = 20;
const INT4: u32 = 23;
const TEXT: u32 = 25;
const TIMESTAMPTZ: u32 = 1184;
const PG_LSN: u32 = 3220;

/// Drops what was prepared before under a gid, and not applied: a gid is one transaction's at a
/// time, so the publisher has ended that one. Its slot says so without the gid once it decodes at
/// the commit again, and not at all where it leaves out what came from elsewhere. A marker that
/// stands goes later, with `acknowledge_before`: it would be locked for as long as records come.
const DROP_FORMER: (&str, &[u32]) = (
    "WITH former AS (DELETE FROM walbraid.prepared \
                     WHERE lane_id = $1 AND gid = $2 AND prepare_lsn < $3 \
                       AND commit_end_lsn IS NULL RETURNING gid) \
     DELETE FROM walbraid.prepared_pieces \
     WHERE lane_id = $1 AND gid = $2 AND EXISTS (SELECT FROM former)",
    &[INT4, TEXT, PG_LSN],
);

const ADD_PIECE: (&str, &[u32]) = (
    "INSERT INTO walbraid.prepared_pieces (lane_id, gid, piece, payload) VALUES ($1, $2, $3, $4)",
    &[INT4, TEXT, INT4, BYTEA],
);

const ACKNOWLEDGE_BEFORE: (&str, &[u32]) = (
    "SELECT walbraid.acknowledge_before($1, $2, $3)",
    &[INT4, TEXT, PG_LSN],
);

const PREPARE: (&str, &[u32]) = (
    "SELECT walbraid.prepare($1, $2, $3, $4, $5, $6, $7, $8)",
    &[INT4, TEXT, INT8, PG_LSN, PG_LSN, TIMESTAMPTZ, INT4, INT8],
);

const COMMIT: (&str, &[u32]) = (
    "SELECT walbraid.commit_applied($1, $2, $3, $4, $5, $6)",
    &[INT4, TEXT, INT8, PG_LSN, TIMESTAMPTZ, INT8],
);

const ROLLBACK: (&str, &[u32]) = (
    "SELECT walbraid.rollback_prepared($1, $2, $3, $4)",
    &[INT4, TEXT, INT8, PG_LSN],
);

const ROLLBACK_IF_THERE: (&str, &[u32]) = (
    "SELECT walbraid.rollback_prepared(p.lane_id, p.gid, p.xid, p.prepare_end_lsn) \
     FROM walbraid.prepared p \
     WHERE p.lane_id = $1 AND p.gid = $2 AND p.xid = $3 AND p.commit_end_lsn IS NULL",
    &[INT4, TEXT, INT8],
);

/// Records read from the store at a time, unless the first of them are larger together.
const PIECES: i64 = 8;
const READ_BYTES: i64 = 1 << 20;

impl Worker {
    /// Adds a record of a prepared transaction to the store.
    pub(crate) fn write_record(&mut self, record: &StoredRecord) {
        let lane_id = self.config.lane_id.to_be_bytes();
        let gid = escaped(&self.session.encoding, &record.gid);
        let gid = gid.as_bytes();
        if record.number == 0 {
            let lsn = record.prepare_lsn.0.to_be_bytes();
            let step = Step::Former(Arc::clone(&record.gid));
            self.write_removal(DROP_FORMER, &[&lane_id, gid, &lsn], step);
        }
        let number = record.number.to_be_bytes();
        self.write_stored(ADD_PIECE, &[&lane_id, gid, &number, &record.record]);
    }

    /// Does what the unit does to the store beside its rows.
    pub(crate) fn write_store_call(&mut self, call: &StoreCall, ending: &Ending) {
        let lane_id = self.config.lane_id.to_be_bytes();
        let gid = escaped(&self.session.encoding, &call.gid);
        let gid = gid.as_bytes();
        let xid = i64::from(call.xid).to_be_bytes();
        let end_lsn = ending.end_lsn.0.to_be_bytes();
        let time = commit_time(ending.commit_time_us);
        match call.act {
            StoreAct::Prepare {
                prepare_lsn,
                pieces,
                size_bytes,
            } => {
                let lsn = prepare_lsn.0.to_be_bytes();
                self.write_stored(ACKNOWLEDGE_BEFORE, &[&lane_id, gid, &lsn]);
                let (pieces, size) = (pieces.to_be_bytes(), size_bytes.to_be_bytes());
                let values: [&[u8]; 8] =
                    [&lane_id, gid, &xid, &lsn, &end_lsn, &time, &pieces, &size];
                self.write_stored(PREPARE, &values);
            }
            StoreAct::Commit => {
                let offset = ending.last_offset.to_be_bytes();
                let values: [&[u8]; 6] = [&lane_id, gid, &xid, &end_lsn, &time, &offset];
                self.write_removal(COMMIT, &values, Step::Stored);
            }
            StoreAct::Rollback { prepare_end_lsn } if prepare_end_lsn.is_invalid() => {
                self.write_removal(ROLLBACK_IF_THERE, &[&lane_id, gid, &xid], Step::Stored);
            }
            StoreAct::Rollback { prepare_end_lsn } => {
                let lsn = prepare_end_lsn.0.to_be_bytes();
                self.write_removal(ROLLBACK, &[&lane_id, gid, &xid, &lsn], Step::Stored);
            }
        }
    }

    /// Writes what may remove many records, without the limit of a statement.
    fn write_removal(&mut self, call: (&str, &[u32]), values: &[&[u8]], step: Step) {
        let limit_ms = self.session.statement_timeout_ms;
        if limit_ms == 0 {
            return self.write_step(call, values, step);
        }
        // A limit is that of the statements behind the one that sets it.
        self.set_local("statement_timeout", 0);
        self.write_step(call, values, step);
        self.set_local("statement_timeout", limit_ms);
    }

    fn write_stored(&mut self, call: (&str, &[u32]), values: &[&[u8]]) {
        self.write_step(call, values, Step::Stored);
    }
}

/// What the store has of a prepared transaction.
pub(crate) enum Found {
    /// It is there, in so many records.
    Prepared { pieces: u32 },
    /// It is not; what is, in a sentence.
    Other(String),
    /// Some of its records are not there, in a sentence.
    Torn(String),
}

/// Looks for a prepared transaction.
pub(crate) async fn find(sql: &Sql, lane_id: i32, wanted: &Wanted) -> Result<Found, Failure> {
    let find = "SELECT p.pieces, \
                      (SELECT pg_catalog.count(*) FROM walbraid.prepared_pieces s \
                       WHERE s.lane_id = p.lane_id AND s.gid = p.gid) \
               FROM walbraid.prepared p \
               WHERE p.lane_id = $1 AND p.gid = $2 AND p.xid = $3 AND p.commit_end_lsn IS NULL";
    let gid = escaped(sql.server_encoding(), &wanted.gid);
    let xid = i64::from(wanted.xid);
    if let Some(row) = sql.query_opt(find, &[&lane_id, &gid, &xid]).await? {
        let (pieces, there): (i32, i64) = (row.try_get(0)?, row.try_get(1)?);
        return Ok(match i64::from(pieces) == there && pieces > 0 {
            true => Found::Prepared {
                pieces: pieces.unsigned_abs(),
            },
            false => Found::Torn(format!("Of its {pieces} records {there} are there.")),
        });
    }
    let found = "SELECT walbraid.prepared_found($1, $2)";
    let row = sql.query_one(found, &[&lane_id, &gid]).await?;
    Ok(Found::Other(row.try_get(0)?))
}

/// The next records of a prepared transaction, from the one of that number on.
pub(crate) async fn read(
    sql: &Sql,
    lane_id: i32,
    gid: &str,
    from: u32,
) -> Result<Vec<Bytes>, Failure> {
    let read = "SELECT s.payload \
               FROM (SELECT n.payload, n.piece, \
                            pg_catalog.sum(pg_catalog.octet_length(n.payload)) \
                                OVER (ORDER BY n.piece) AS size \
                     FROM (SELECT payload, piece FROM walbraid.prepared_pieces \
                           WHERE lane_id = $1 AND gid = $2 AND piece >= $3 \
                           ORDER BY piece LIMIT $4) n) s \
               WHERE s.piece = $3 OR s.size <= $5 ORDER BY s.piece";
    let gid = escaped(sql.server_encoding(), gid);
    let from = i32::try_from(from).unwrap_or(i32::MAX);
    let parameters: [&(dyn ToSql + Sync); 5] = [&lane_id, &gid, &from, &PIECES, &READ_BYTES];
    let rows = sql.query(read, &parameters).await?;
    rows.iter()
        .map(|row| Ok(Bytes::from(row.try_get::<_, Vec<u8>>(0)?)))
        .collect()
}

/// Drops the markers whose COMMIT PREPARED is acknowledged: flushed, and behind the offset that the
/// group has. Returns how many. It is one statement, with no call for each marker, because a
/// PREPARE that uses a gid again may drop one at the same time.
pub(crate) async fn acknowledge(
    client: &tokio_postgres::Client,
    lane_id: i32,
    flushed: Lsn,
    offset: i64,
) -> Result<u64, Failure> {
    let sql = "DELETE FROM walbraid.prepared \
               WHERE lane_id = $1 AND commit_end_lsn <= $2 AND commit_offset <= $3";
    let flushed = PgLsn::from(flushed.0);
    Ok(client.execute(sql, &[&lane_id, &flushed, &offset]).await?)
}

//! The store on the subscriber: payloads and markers are rows beside the rows that are applied, so
//! that all of a commit is one transaction.
//!
//! Its rules are the functions of `schema/version_3.sql`. Commits here are synchronous: a caller of
//! its own may not have a flusher beside it.
//!
//! The session outlives a call that is given up in the middle, and so would its transaction:
//! whoever begins the next one rolls it back first.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio_postgres::types::PgLsn;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::subscriber::encoding::escaped;

use super::{ErrorKind, Found, RecoveryError, Scope, Source, Store, torn};

/// The store of one lane.
#[derive(Clone)]
pub struct TableStore {
    sql: Arc<Sql>,
    lane_id: i32,
    slot: String,
    /// A transaction was begun, and nobody has seen its end.
    is_open: Arc<AtomicBool>,
}

/// A transaction of the subscriber that marker and rows share.
pub struct TableScope {
    store: TableStore,
}

impl TableStore {
    /// The store of the lane whose row has that id, and of its stream's slot.
    pub fn new(sql: Arc<Sql>, lane_id: i32, slot: String) -> Self {
        Self {
            sql,
            lane_id,
            slot,
            is_open: Arc::default(),
        }
    }

    /// A gid as the store has it.
    fn held<'a>(&self, gid: &'a str) -> Cow<'a, str> {
        escaped(self.sql.server_encoding(), gid)
    }

    /// A lane is one slot's.
    fn expect(&self, slot: &str) -> Result<(), RecoveryError> {
        if slot == self.slot {
            return Ok(());
        }
        let message = format!(
            "slot \"{slot}\" is not that of the lane, which is \"{}\"",
            self.slot
        );
        Err(RecoveryError::new(ErrorKind::Constraint, message))
    }

    async fn within<T>(
        &self,
        work: impl Future<Output = Result<T, RecoveryError>>,
    ) -> Result<T, RecoveryError> {
        self.open().await?;
        match work.await {
            Ok(value) => {
                self.close("COMMIT").await?;
                Ok(value)
            }
            Err(error) => {
                // The first error is the one to tell.
                let _ = self.close("ROLLBACK").await;
                Err(error)
            }
        }
    }

    async fn open(&self) -> Result<(), RecoveryError> {
        if self.is_open.swap(true, Ordering::Relaxed) {
            self.batch("ROLLBACK").await?;
        }
        self.batch("BEGIN; SET LOCAL synchronous_commit = on").await
    }

    async fn close(&self, how: &str) -> Result<(), RecoveryError> {
        self.batch(how).await?;
        self.is_open.store(false, Ordering::Relaxed);
        Ok(())
    }

    async fn batch(&self, sql: &str) -> Result<(), RecoveryError> {
        Ok(self.sql.batch_execute(sql).await?)
    }

    async fn keep(&self, source: &Source, payload: &[Bytes]) -> Result<(), RecoveryError> {
        let sql = "SELECT walbraid.prepare($1, $2, $3, $4, $4, pg_catalog.now(), $5, $6)";
        let (xid, lsn) = (i64::from(source.xid), PgLsn::from(source.prepare_lsn.0));
        let pieces = i32::try_from(payload.len()).unwrap_or(i32::MAX);
        let size = payload.iter().map(Bytes::len).sum::<usize>() as i64;
        let gid = &self.held(&source.gid);
        let kept = self
            .sql
            .query_one(sql, &[&self.lane_id, gid, &xid, &lsn, &pieces, &size])
            .await?;
        if !kept.try_get::<_, bool>(0)? {
            return Ok(());
        }
        let sql = "INSERT INTO walbraid.prepared_pieces (lane_id, gid, piece, payload) \
                   VALUES ($1, $2, $3, $4)";
        for (number, piece) in payload.iter().enumerate() {
            let number = i32::try_from(number).unwrap_or(i32::MAX);
            self.sql
                .execute(sql, &[&self.lane_id, gid, &number, &&piece[..]])
                .await?;
        }
        Ok(())
    }
}

impl Store for TableStore {
    type Scope = TableScope;

    async fn prepare(&mut self, source: &Source, payload: &[Bytes]) -> Result<(), RecoveryError> {
        self.expect(&source.slot)?;
        self.within(self.keep(source, payload)).await
    }

    async fn begin(&mut self) -> Result<TableScope, RecoveryError> {
        self.open().await?;
        let store = self.clone();
        Ok(TableScope { store })
    }

    async fn rollback(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        self.expect(slot)?;
        let sql = "SELECT walbraid.rollback_prepared($1, $2, NULL, NULL)";
        let gid = self.held(gid);
        let work = async { Ok(self.sql.execute(sql, &[&self.lane_id, &gid]).await?) };
        self.within(work).await.map(drop)
    }

    async fn acknowledge_commit(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        self.expect(slot)?;
        let sql = "SELECT walbraid.acknowledge_commit($1, $2, NULL)";
        let gid = self.held(gid);
        let work = async { Ok(self.sql.execute(sql, &[&self.lane_id, &gid]).await?) };
        self.within(work).await.map(drop)
    }
}

impl TableScope {
    /// The session, within the transaction: what a target applies with.
    pub fn sql(&self) -> &Sql {
        &self.store.sql
    }
}

impl Scope for TableScope {
    async fn find(&mut self, slot: &str, gid: &str) -> Result<Option<Found>, RecoveryError> {
        let TableStore { sql, lane_id, .. } = &self.store;
        self.store.expect(slot)?;
        let find = "SELECT xid, prepare_lsn, commit_end_lsn IS NOT NULL FROM walbraid.prepared \
                    WHERE lane_id = $1 AND gid = $2 FOR UPDATE";
        let held = self.store.held(gid);
        let Some(row) = sql.query_opt(find, &[lane_id, &held]).await? else {
            return Ok(None);
        };
        Ok(Some(Found {
            source: Source {
                slot: slot.to_owned(),
                gid: gid.to_owned(),
                xid: u32::try_from(row.try_get::<_, i64>(0)?).unwrap_or_default(),
                prepare_lsn: Lsn(row.try_get::<_, PgLsn>(1)?.into()),
            },
            applied: row.try_get(2)?,
        }))
    }

    async fn piece(
        &mut self,
        source: &Source,
        number: u32,
    ) -> Result<Option<Bytes>, RecoveryError> {
        let TableStore { sql, lane_id, .. } = &self.store;
        let read = "SELECT s.payload, p.pieces FROM walbraid.prepared p \
                    LEFT JOIN walbraid.prepared_pieces s \
                        ON s.lane_id = p.lane_id AND s.gid = p.gid AND s.piece = $3 \
                    WHERE p.lane_id = $1 AND p.gid = $2";
        let number = i32::try_from(number).unwrap_or(i32::MAX);
        let gid = self.store.held(&source.gid);
        let row = sql.query_one(read, &[lane_id, &gid, &number]).await?;
        match row.try_get::<_, Option<Vec<u8>>>(0)? {
            Some(piece) => Ok(Some(Bytes::from(piece))),
            None if row.try_get::<_, i32>(1)? <= number => Ok(None),
            None => Err(torn(&source.slot, &source.gid)),
        }
    }

    async fn mark_applied(&mut self, source: &Source) -> Result<(), RecoveryError> {
        let TableStore { sql, lane_id, .. } = &self.store;
        let mark = "SELECT walbraid.commit_applied($1, $2, $3, NULL, NULL, NULL)";
        let (gid, xid) = (self.store.held(&source.gid), i64::from(source.xid));
        sql.execute(mark, &[lane_id, &gid, &xid]).await?;
        Ok(())
    }

    async fn end(self) -> Result<(), RecoveryError> {
        self.store.close("COMMIT").await
    }

    async fn abort(self) {
        // A lost connection rolls back by itself.
        let _ = self.store.close("ROLLBACK").await;
    }
}

impl From<tokio_postgres::Error> for RecoveryError {
    fn from(error: tokio_postgres::Error) -> Self {
        let (kind, message, detail) = match error.as_db_error() {
            Some(server) => {
                let kind = match server.code().code() {
                    "WB001" => ErrorKind::Constraint,
                    "WB002" => ErrorKind::Protocol,
                    _ => ErrorKind::Store,
                };
                let detail = server.detail().filter(|_| kind != ErrorKind::Store);
                (kind, server.message().to_owned(), detail.map(str::to_owned))
            }
            None => (ErrorKind::Store, error.to_string(), None),
        };
        Self {
            kind,
            message,
            detail,
        }
    }
}

//! The store on the subscriber: payloads and markers are rows beside the rows that are applied, so
//! that all of a commit is one transaction.
//!
//! It runs the consumer's own statements (`statements`). Commits here are synchronous: a caller of
//! its own may not have a flusher beside it.
//!
//! The session outlives a call that is given up in the middle, and so would its transaction:
//! whoever begins the next one rolls it back first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio_postgres::types::PgLsn;
use walbraid_schemas::lsn::Lsn;
use walbraid_wire::Sql;

use crate::prepared::statements::{PreparedHeader, StoreStatements};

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

    fn statements(&self) -> StoreStatements<'_> {
        StoreStatements::new(self.lane_id, self.sql.server_encoding())
    }

    /// A lane is one slot's.
    fn expect(&self, slot: &str) -> Result<(), RecoveryError> {
        if slot == self.slot {
            return Ok(());
        }
        let message = format!(
            "slot \"{slot}\" does not match the lane's slot \"{}\"",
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
        let header = PreparedHeader {
            xid: source.xid,
            prepare_lsn: source.prepare_lsn,
            pieces: u32::try_from(payload.len()).unwrap_or(u32::MAX),
            size_bytes: payload.iter().map(|piece| piece.len() as u64).sum(),
        };
        let prepare = self.statements().prepare(&source.gid, &header, None);
        if prepare.run(&self.sql).await?.is_empty() {
            return Ok(());
        }
        for (number, piece) in (0..).zip(payload) {
            let add = self.statements().add_piece(&source.gid, number, piece);
            add.run(&self.sql).await?;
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
        let work = async { Ok(self.statements().rollback(gid, None).run(&self.sql).await?) };
        self.within(work).await.map(drop)
    }

    async fn acknowledge_commit(&mut self, slot: &str, gid: &str) -> Result<(), RecoveryError> {
        self.expect(slot)?;
        let work = async { Ok(self.statements().acknowledge(gid).run(&self.sql).await?) };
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
        self.store.expect(slot)?;
        let lock = self.store.statements().lock(gid);
        let Some(row) = lock.run(self.sql()).await?.pop() else {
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
        let read = self.store.statements().read_piece(&source.gid, number);
        match read.run(self.sql()).await?.pop() {
            Some(row) => Ok(row.try_get::<_, Option<Vec<u8>>>(0)?.map(Bytes::from)),
            None => Err(torn(&source.slot, &source.gid)),
        }
    }

    async fn mark_applied(&mut self, source: &Source) -> Result<(), RecoveryError> {
        let statements = self.store.statements();
        let mark = statements.commit(&source.gid, source.xid, None);
        mark.run(self.sql()).await?;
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

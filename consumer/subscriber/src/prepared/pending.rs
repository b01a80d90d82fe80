//! Lists and discards the stored prepared transactions that have no outcome yet.

use std::time::SystemTime;

use tokio_postgres::Row;
use tokio_postgres::types::PgLsn;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_wire::Sql;

use crate::database::encoding::unescaped;
use crate::prepared::statements::StoreStatements;

/// A prepared transaction that is neither committed nor rolled back.
#[derive(Clone, Debug)]
pub struct PendingTransaction {
    lane_id: i32,
    pub gid: String,
    pub xid: u32,
    pub prepare_end_lsn: Lsn,
    pub prepared_at: SystemTime,
}

/// All of the stream's, in the order in which they were prepared.
pub async fn list_pending(sql: &Sql, stream: &str) -> Result<Vec<PendingTransaction>, Failure> {
    let select = "SELECT lane_id, gid, xid, prepare_end_lsn, prepared_at
                  FROM walbraid.prepared p JOIN walbraid.lanes l ON l.id = p.lane_id
                  WHERE l.stream = $1 AND commit_end_lsn IS NULL ORDER BY prepare_end_lsn";
    let read = |row: &Row| {
        Ok(PendingTransaction {
            lane_id: row.try_get(0)?,
            gid: unescaped(sql.server_encoding(), row.try_get(1)?),
            xid: row.try_get::<_, i64>(2)? as u32,
            prepare_end_lsn: Lsn(row.try_get::<_, PgLsn>(3)?.into()),
            prepared_at: row.try_get(4)?,
        })
    };
    sql.query(select, &[&stream])
        .await?
        .iter()
        .map(read)
        .collect()
}

impl PendingTransaction {
    /// Deletes the transaction from the store. No consumer may be running.
    pub async fn roll_back(&self, sql: &Sql) -> Result<(), Failure> {
        let statements = StoreStatements::new(self.lane_id, sql.server_encoding());
        let rollback = statements.rollback(&self.gid, Some((self.xid, self.prepare_end_lsn)));
        Ok(rollback.run(sql).await.map(drop)?)
    }
}

//! The statements on `walbraid.lanes` with which table copies follow and pause the lanes.

use tokio_postgres::types::PgLsn;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_wire::Sql;

use crate::database::fence::LOCK_CLASS;
use crate::database::locks::lock_requests;
use crate::store::deferred::REACHED_LSN;

/// Lanes other than `$2` that were running a moment ago, during or just after a copy.
const MAY_BE_PAUSED: &str = "
SELECT FROM walbraid.lanes
WHERE stream = $1 AND lane <> ALL ($2::int8[]) AND state = 'running'
  AND updated_at > now() - interval '5 s'
  AND EXISTS (SELECT FROM walbraid.table_sync
              WHERE stream = $1 AND (state <> 'ready' OR finished_at > now() - interval '5 s'))";

/// The progress of the stream's lanes.
#[derive(Clone, Copy, Debug)]
pub struct LanePositions {
    /// Every transaction that commits below this LSN is applied or parked.
    pub reached: Lsn,
    /// Whether the owner of lane 0 does not apply all lanes.
    pub has_peers: bool,
}

/// Fails with [`Failure::Fenced`] if lane 0 has another owner or the stream another incarnation.
pub async fn read_positions(
    sql: &Sql,
    stream: &str,
    incarnation: Uuid,
    owner: Uuid,
) -> Result<LanePositions, Failure> {
    let select = format!(
        "
        SELECT {REACHED_LSN}, bool_or(l.owner IS DISTINCT FROM $3)
        FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
        WHERE stream = $1 AND s.incarnation = $2 HAVING bool_or(l.lane = 0 AND l.owner = $3)"
    );
    let found = sql
        .query_opt(&select, &[&stream, &incarnation, &owner])
        .await?;
    let row = found.ok_or(Failure::Fenced)?;
    Ok(LanePositions {
        reached: Lsn(row.try_get::<_, PgLsn>(0)?.into()),
        has_peers: row.try_get(1)?,
    })
}

/// Fails with [`Failure::Fenced`] unless `owner` owns lane 0.
pub async fn require_owner(sql: &Sql, stream: &str, owner: Uuid) -> Result<(), Failure> {
    let select = "SELECT FROM walbraid.lanes WHERE stream = $1 AND lane = 0 AND owner = $2";
    let found = sql.query_opt(select, &[&stream, &owner]).await?;
    found.map(drop).ok_or(Failure::Fenced)
}

/// Terminates the holders of the lanes' locks, takes the locks until the caller's transaction
/// ends, and increments the epochs.
pub async fn end_epochs(sql: &Sql, stream: &str) -> Result<(), Failure> {
    let lanes = "ANY (SELECT id FROM walbraid.lanes WHERE stream = $1)";
    let holders = lock_requests(LOCK_CLASS, lanes);
    for statement in [
        format!("SELECT pg_terminate_backend(pid) FROM {holders}").as_str(),
        &format!(
            "SELECT pg_advisory_xact_lock({LOCK_CLASS}, id) FROM walbraid.lanes \
                  WHERE stream = $1"
        ),
        "UPDATE walbraid.lanes SET epoch = epoch + 1 WHERE stream = $1",
    ] {
        sql.execute(statement, &[&stream]).await?;
    }
    Ok(())
}

/// Whether a lane that is not among `held` may only have paused for a copy.
pub async fn may_be_paused(sql: &Sql, stream: &str, held: &[i64]) -> Result<bool, Failure> {
    Ok(sql.execute(MAY_BE_PAUSED, &[&stream, &held]).await? > 0)
}

//! Waits for a standby's replay, and creates slots there.
//!
//! A new slot on a standby starts at a record that lists the primary's running transactions. The
//! primary writes one every 15 seconds while it is active, or on request.

use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;
use tokio_postgres::types::PgLsn;
use walbraid_schemas::Lsn;
use walbraid_wire::replication::{CreatedSlot, SlotOptions};
use walbraid_wire::{Connection, Error, ServerError, Sql, SqlState};

use crate::source::facts::DECODABLE_END;

/// Writes the record at which a slot can start, or restart.
pub(crate) const LOG_SNAPSHOT: &str = "select pg_log_standby_snapshot()";

/// An SQL condition: the role may run [`LOG_SNAPSHOT`].
pub(crate) const MAY_LOG_SNAPSHOT: &str =
    "coalesce(has_function_privilege(to_regproc('pg_log_standby_snapshot'), 'execute'), false)";

/// Makes an idle primary write such a record by itself.
const COMMIT_XID: &str = "select pg_current_xact_id()";

/// How much longer a slot may take without [`LOG_SNAPSHOT`]. It can need three records.
const UNPROMPTED_TIME: Duration = Duration::from_secs(50);

const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(500);

/// How long a cancelled command may take to end.
const CANCEL_TIME: Duration = Duration::from_secs(2);

/// How far a standby has replayed. On a primary, how far the WAL is flushed.
pub async fn read_replay_lsn(sql: &Client) -> Result<Lsn, Error> {
    let select = format!("select {DECODABLE_END}");
    let row = sql.query_typed_one(&select, &[]).await?;
    Ok(Lsn(row.try_get::<_, PgLsn>(0)?.into()))
}

/// Returns whether the standby has replayed `lsn` within `limit`.
pub async fn wait_for_replay(standby: &Client, lsn: Lsn, limit: Duration) -> Result<bool, Error> {
    let (started, mut pause) = (Instant::now(), POLL_MIN);
    while read_replay_lsn(standby).await? < lsn {
        if started.elapsed() >= limit {
            return Ok(false);
        }
        sleep(pause).await;
        pause = POLL_MAX.min(pause * 3 / 2);
    }
    Ok(true)
}

/// Creates a slot through a standby's walsender. A standby waits for open transactions without a
/// lock, so this function enforces the options' lock timeout, and reports it as the server would.
pub(crate) async fn create_slot(
    (walsender, primary): (&mut Connection, &Sql),
    name: &str,
    options: &SlotOptions,
) -> Result<CreatedSlot, Error> {
    let select = format!("select {MAY_LOG_SNAPSHOT}");
    let may_log: bool = primary.query_typed_one(&select, &[]).await?.try_get(0)?;
    let (prompt, extra) = match may_log {
        true => (LOG_SNAPSHOT, Duration::ZERO),
        false => (COMMIT_XID, UNPROMPTED_TIME),
    };
    let limit = match options.lock_timeout_ms {
        None | Some(0) => Duration::MAX,
        Some(limit_ms) => Duration::from_millis(limit_ms.into()) + extra,
    };
    let prompting = async {
        let (started, mut pause) = (Instant::now(), POLL_MIN);
        while started.elapsed() < limit {
            sleep(pause).await;
            pause = POLL_MAX.min(pause * 2);
            if let Err(error) = primary.batch_execute(prompt).await {
                return Error::from(error);
            }
        }
        let message = "timed out while creating a slot on the standby".to_owned();
        ServerError::with_message(SqlState::LOCK_NOT_AVAILABLE, message).into()
    };
    let cancel = walsender.cancel_token();
    let mut creating = pin!(walsender.create_slot(name, options));
    let error = tokio::select! {
        created = &mut creating => return created,
        error = prompting => error,
    };
    // The slot may have been completed in the meantime.
    let ending = async {
        cancel.cancel().await?;
        creating.await
    };
    match timeout(CANCEL_TIME, ending).await {
        Ok(Ok(created)) => Ok(created),
        _ => Err(error),
    }
}

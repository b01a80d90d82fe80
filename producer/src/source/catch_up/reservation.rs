//! The session that reserves the slot while no walsender holds it, and advances it.
//!
//! Its advisory lock keeps out the producers that know of it. Any other reader can take the slot
//! between two calls, so each batch checks that the slot was where this producer left it.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::PgLsn;
use walbraid_schemas::Lsn;
use walbraid_wire::{Error, Sql};

use super::plan::SlotWindow;
use crate::config::Publisher;
use crate::source::connect::{self, ServerInstance};
use crate::source::slot::{ADVANCE, RESERVATION_KEY};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a session may take to release the slot, or a standby to receive the WAL of a batch.
const WAIT_LIMIT: Duration = Duration::from_secs(5);
/// Twice the default `wal_writer_delay`.
const FLUSH_WAIT: Duration = Duration::from_millis(400);
const PING_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// A failover slot must not be read beyond the WAL that its synchronized standbys have.
const POSITIONS: &str = "
select s.restart_lsn, s.confirmed_flush_lsn, flushed, least(flushed, (
           select min(coalesce(p.restart_lsn, '0/0'))
             from regexp_matches(lower(current_setting('synchronized_standby_slots', true)),
                                 '[a-z0-9_]+', 'g') n
             left join pg_replication_slots p on p.slot_name = n[1] and p.slot_type = 'physical'
            where to_jsonb(s) ->> 'failover' = 'true'))
  from pg_replication_slots s, pg_current_wal_flush_lsn() flushed where s.slot_name = $1";

/// `restart_lsn` moves only to such a record, which the server writes every 15 seconds by itself.
const LOG_SNAPSHOT: &str = "select pg_log_standby_snapshot()";

const ABILITIES: &str = "
select pg_postmaster_start_time() = $1, exists (select from pg_replication_origin),
       coalesce(has_function_privilege(to_regproc('pg_log_standby_snapshot'), 'execute'), false)
  from set_config('idle_session_timeout', $2, false)";

/// Why a backlog is left to the walsender.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CatchUpError {
    #[error(transparent)]
    Publisher(#[from] Error),
    #[error("{0}")]
    Obstacle(&'static str),
}

impl From<tokio_postgres::Error> for CatchUpError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Publisher(error.into())
    }
}

/// Fails if `work` takes longer than `limit`.
pub(crate) async fn finish_within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, CatchUpError>>,
) -> Result<T, CatchUpError> {
    let late = CatchUpError::Obstacle("a time limit was exceeded");
    timeout(limit, work).await.unwrap_or(Err(late))
}

/// A session that holds the slot's advisory lock.
pub(crate) struct SlotReservation {
    sql: Sql,
    slot: String,
    idle_limit: Duration,
    pub may_log_snapshot: bool,
    /// Whether transactions can have an origin, which their blocks do not always name.
    pub has_origins: bool,
}

impl SlotReservation {
    /// Takes the lock. Like a walsender, the session ends after `idle_limit` without a request.
    pub(crate) async fn take(
        publisher: &Publisher,
        server: ServerInstance,
        idle_limit: Duration,
    ) -> Result<Self, CatchUpError> {
        let (sql, slot) = (connect::sql(publisher).await?, publisher.slot.clone());
        let limit_ms = idle_limit.as_millis().to_string();
        let abilities = sql
            .query_one(ABILITIES, &[&server.started_at, &limit_ms])
            .await?;
        if !abilities.try_get(0)? {
            return Err(CatchUpError::Obstacle(
                "the address leads to another server",
            ));
        }
        let lock = format!(
            "select from pg_replication_slots s
            where case when s.slot_name = $1 then pg_try_advisory_lock({RESERVATION_KEY}) end"
        );
        if sql.query_opt(&lock, &[&slot]).await?.is_none() {
            return Err(CatchUpError::Obstacle(
                "another session has the slot's advisory lock",
            ));
        }
        Ok(Self {
            sql,
            slot,
            idle_limit,
            has_origins: abilities.try_get(1)?,
            may_log_snapshot: abilities.try_get(2)?,
        })
    }

    /// Shows the server and other producers that this one is alive, until the session is lost.
    pub(crate) async fn keep_alive(&self, answer_limit: Duration) -> CatchUpError {
        loop {
            sleep(PING_INTERVAL_MAX.min(self.idle_limit / 4)).await;
            let ping = async { Ok(self.sql.batch_execute("select").await?) };
            if let Err(error) = finish_within(answer_limit, ping).await {
                return error;
            }
        }
    }

    async fn read_positions(&self) -> Result<[Lsn; 4], CatchUpError> {
        let row = self.sql.query_one(POSITIONS, &[&self.slot]).await?;
        let lsn = |index: usize| row.try_get(index).map(|lsn: PgLsn| Lsn(lsn.into()));
        Ok([lsn(0)?, lsn(1)?, lsn(2)?, lsn(3)?])
    }

    pub(crate) async fn read_window(&self) -> Result<SlotWindow, CatchUpError> {
        let [restart_lsn, _, _, end_lsn] = self.read_positions().await?;
        Ok(SlotWindow {
            restart_lsn,
            end_lsn,
        })
    }

    /// Lets later calls start at the current end of the WAL, if the role may ask for that.
    /// Only a batch that is planned after the record's flush includes it.
    pub(crate) async fn log_restart_point(&self, awaits_flush: bool) -> Result<(), CatchUpError> {
        if self.may_log_snapshot {
            let logged: PgLsn = self.sql.query_one(LOG_SNAPSHOT, &[]).await?.try_get(0)?;
            let deadline = Instant::now() + FLUSH_WAIT;
            while awaits_flush
                && self.read_window().await?.end_lsn.0 < u64::from(logged)
                && Instant::now() < deadline
            {
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Fails if another reader has moved the slot beyond `position`.
    pub(crate) async fn check_position(&self, position: Lsn) -> Result<(), CatchUpError> {
        let [_, confirmed, ..] = self.read_positions().await?;
        if confirmed > position {
            return Err(CatchUpError::Obstacle(
                "another session has advanced the slot",
            ));
        }
        Ok(())
    }

    /// A batch includes the record in which its end lies, but the server waits for the standbys
    /// only up to that end.
    pub(super) async fn await_standbys(&self) -> Result<(), CatchUpError> {
        let [.., flushed, mut received] = self.read_positions().await?;
        finish_within(WAIT_LIMIT, async {
            while received < flushed {
                sleep(POLL_INTERVAL).await;
                [.., received] = self.read_positions().await?;
            }
            Ok(())
        })
        .await
    }

    /// Waits for a while until process `pid`, which was told to end, has released the slot.
    pub(crate) async fn await_release(&self, pid: i32) -> Result<(), CatchUpError> {
        let select = "select from pg_replication_slots where active_pid = $1";
        let deadline = Instant::now() + WAIT_LIMIT;
        while self.sql.query_opt(select, &[&pid]).await?.is_some() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Confirms `position`, without waiting for a slot that is in use.
    pub(crate) async fn advance_slot(&self, position: Lsn) -> Result<(), CatchUpError> {
        let before = self.read_window().await?.restart_lsn;
        let target = PgLsn::from(position.0);
        self.sql.execute(ADVANCE, &[&self.slot, &target]).await?;
        // One call moves `restart_lsn` only to the first possible place, and a second to the last.
        if self.read_window().await?.restart_lsn > before {
            self.sql.execute(ADVANCE, &[&self.slot, &target]).await?;
        }
        Ok(())
    }

    /// Releases the lock before the session ends, so that the slot is seen to be free at once.
    pub(crate) async fn release(&self) -> Result<(), CatchUpError> {
        Ok(self
            .sql
            .batch_execute("select pg_advisory_unlock_all()")
            .await?)
    }
}

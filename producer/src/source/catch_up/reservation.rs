//! The session that reserves the slot while no walsender holds it, and advances it.
//!
//! Its advisory lock keeps out the producers that know of it. Any other reader can take the slot
//! between two calls, so each batch checks that the slot was where this producer left it.
//!
//! No records flow while these requests run, so each takes one round trip, and independent ones are
//! pipelined. The server runs them in the order in which `try_join!` lists them.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio::try_join;
use tokio_postgres::types::{PgLsn, Type};
use walbraid_schemas::Lsn;
use walbraid_wire::{Error, Sql};

use super::file_limit;
use super::plan::SlotWindow;
use crate::config::Publisher;
use crate::source::connect::{self, ServerInstance};
use crate::source::facts::DECODABLE_END;
use crate::source::slot::{ADVANCE, AWAITED_SLOTS, RESERVATION_KEY};
use crate::source::standby_server::replay::{LOG_SNAPSHOT, MAY_LOG_SNAPSHOT};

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
             from awaited n
             left join pg_replication_slots p on p.slot_name = n.name and p.slot_type = 'physical'
            where to_jsonb(s) ->> 'failover' = 'true'))
  from pg_replication_slots s, wal where s.slot_name = $1";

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

/// One answer to [`POSITIONS`].
struct SlotPositions {
    window: SlotWindow,
    confirmed_lsn: Lsn,
    flushed_lsn: Lsn,
}

impl SlotPositions {
    fn check_confirmed(&self, position: Lsn) -> Result<(), CatchUpError> {
        if self.confirmed_lsn > position {
            return Err(CatchUpError::Obstacle(
                "another session has advanced the slot",
            ));
        }
        Ok(())
    }
}

/// A session that holds the slot's advisory lock.
pub(crate) struct SlotReservation {
    sql: Sql,
    slot: String,
    idle_limit: Duration,
    pub(crate) may_log_snapshot: bool,
    /// Whether transactions can have an origin, which their blocks do not always name.
    pub(crate) has_origins: bool,
}

impl SlotReservation {
    /// Takes the lock. Like a walsender, the session ends after `idle_limit` without a request.
    pub(crate) async fn take(
        publisher: &Publisher,
        server: ServerInstance,
        idle_limit: Duration,
    ) -> Result<Self, CatchUpError> {
        let (sql, slot) = (
            connect::open_slot_sql(publisher).await?,
            publisher.slot.clone(),
        );
        // Asked before the walsender ends, because a new one would decode the WAL again.
        if !file_limit::can_limit(&sql).await? {
            return Err(CatchUpError::Obstacle(file_limit::UNLIMITED));
        }
        let limit_ms = idle_limit.as_millis().to_string();
        // On another server, the lock ends with this session.
        let lock = format!(
            "select from pg_replication_slots s
            where case when s.slot_name = $1 then pg_try_advisory_lock({RESERVATION_KEY}) end"
        );
        let select = format!(
            "select pg_postmaster_start_time() = $1, exists (select from pg_replication_origin),
                    {MAY_LOG_SNAPSHOT}
               from set_config('idle_session_timeout', $2, false)"
        );
        let (abilities, locked) = try_join!(
            async {
                let (started_at, limit_ms) = (&server.started_at, &limit_ms);
                sql.query_typed_one(
                    &select,
                    &[(started_at, Type::TIMESTAMPTZ), (limit_ms, Type::TEXT)],
                )
                .await
            },
            async { sql.query_typed(&lock, &[(&slot, Type::NAME)]).await },
        )?;
        if !abilities.try_get(0)? {
            return Err(CatchUpError::Obstacle(
                "the address leads to another server",
            ));
        }
        if locked.is_empty() {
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

    async fn read_positions(&self) -> Result<SlotPositions, CatchUpError> {
        let select = format!(
            "with {AWAITED_SLOTS}, wal (flushed) as materialized (select {DECODABLE_END})
             {POSITIONS}"
        );
        let row = self
            .sql
            .query_typed_one(&select, &[(&self.slot, Type::NAME)])
            .await?;
        let lsn = |index: usize| row.try_get(index).map(|lsn: PgLsn| Lsn(lsn.into()));
        Ok(SlotPositions {
            window: SlotWindow {
                restart_lsn: lsn(0)?,
                end_lsn: lsn(3)?,
            },
            confirmed_lsn: lsn(1)?,
            flushed_lsn: lsn(2)?,
        })
    }

    pub(crate) async fn read_window(&self) -> Result<SlotWindow, CatchUpError> {
        Ok(self.read_positions().await?.window)
    }

    /// Lets later calls start at the current end of the WAL, if the role may ask for that.
    /// `restart_lsn` moves only to such a record, which the primary otherwise writes every 15
    /// seconds. Only a batch that is planned after the record's flush includes it. Otherwise the
    /// next reader decodes the whole backlog again, so a commit flushes the record at once.
    /// `awaits_flush` also waits until the standbys have it.
    pub(crate) async fn log_restart_point(
        &self,
        publisher: &Publisher,
        awaits_flush: bool,
    ) -> Result<(), CatchUpError> {
        if self.may_log_snapshot {
            let primary = match publisher.connect.slot_standby() {
                Some(_) => Some(connect::sql(publisher).await?),
                None => None,
            };
            let writer = primary.as_ref().unwrap_or(&self.sql);
            let select = format!(
                "{LOG_SNAPSHOT}, pg_current_xact_id() is null,
                 set_config('synchronous_commit', 'local', true)"
            );
            let row = writer.query_typed_one(&select, &[]).await?;
            if let Some(primary) = primary {
                primary.close().await?;
            }
            let logged: PgLsn = row.try_get(0)?;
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
        self.read_positions().await?.check_confirmed(position)
    }

    /// Checks that a decoded batch started at `position`, and waits until the synchronized standbys
    /// have it. It includes the record in which its end lies, but the server waits for them only up
    /// to that end.
    pub(super) async fn check_batch(&self, position: Lsn) -> Result<(), CatchUpError> {
        let first = self.read_positions().await?;
        first.check_confirmed(position)?;
        let mut window = first.window;
        finish_within(WAIT_LIMIT, async {
            while window.end_lsn < first.flushed_lsn {
                sleep(POLL_INTERVAL).await;
                window = self.read_window().await?;
            }
            Ok(())
        })
        .await
    }

    /// Waits for a while until process `pid`, which was told to end, has released the slot.
    pub(crate) async fn await_release(&self, pid: i32) -> Result<(), CatchUpError> {
        let select = "select from pg_replication_slots where active_pid = $1";
        let deadline = Instant::now() + WAIT_LIMIT;
        while Instant::now() < deadline {
            let held = self.sql.query_typed(select, &[(&pid, Type::INT4)]).await?;
            if held.is_empty() {
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Confirms `position`, without waiting for a slot that is in use. Returns the new window.
    pub(crate) async fn advance_slot(&self, position: Lsn) -> Result<SlotWindow, CatchUpError> {
        let target = PgLsn::from(position.0);
        let advance = async || -> Result<(), CatchUpError> {
            self.sql
                .query_typed(
                    ADVANCE,
                    &[(&self.slot, Type::NAME), (&target, Type::PG_LSN)],
                )
                .await?;
            Ok(())
        };
        let (before, (), after) =
            try_join!(biased; self.read_window(), advance(), self.read_window())?;
        if after.restart_lsn <= before.restart_lsn {
            return Ok(after);
        }
        // One call moves `restart_lsn` only to the first possible place, and a second to the last.
        Ok(try_join!(biased; advance(), self.read_window())?.1)
    }

    /// Releases the lock before the session ends, so that the slot is seen to be free at once.
    pub(crate) async fn release(&self) -> Result<(), CatchUpError> {
        Ok(self
            .sql
            .batch_execute("select pg_advisory_unlock_all()")
            .await?)
    }
}

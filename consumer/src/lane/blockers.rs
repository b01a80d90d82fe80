//! Notices that another session's lock keeps a bundle from applying, and cancels readers on
//! request.
//!
//! A wait outlasts the attempts that time out, and the epochs that end with them. It is over when
//! something is applied, or when the holder's transaction has ended and no other has taken over.

use std::time::{Duration, SystemTime};

use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use walbraid_reader::error::{Cause, Failure, Transient};
use walbraid_schemas::Lsn;
use walbraid_schemas::error::Reason;
use walbraid_subscriber::config::application_name;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::metrics::ddl::DdlMetrics;

use crate::ddl::SESSION_PURPOSE;
use crate::lane::context::LaneContext;
use crate::lane::held_states::HeldStates;
use crate::lane::side_session::SideSession;

/// A shorter wait is normal, and is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(2);

/// The longest pause for the readers that have queued behind a schema change.
const PAUSE_MAX_MS: u64 = 10_000;

/// The other sessions for which those whose names begin with one of `$1` wait, oldest first. `$2`
/// begins the names of the stream's own. A prepared transaction has pid 0.
const HOLDERS: &str = "
WITH locks AS MATERIALIZED (SELECT * FROM pg_locks)
SELECT holder AS pid, a.usename::text AS role, place.relation::regclass::text AS relation,
    (SELECT min(virtualtransaction) FROM locks WHERE coalesce(pid, 0) = holder) AS transaction,
    (SELECT bool_and(mode = 'AccessShareLock') FROM locks
     WHERE pid = holder AND relation = place.relation) IS TRUE AS only_reads
FROM pg_stat_activity own JOIN locks wanted ON wanted.pid = own.pid AND NOT wanted.granted
CROSS JOIN LATERAL unnest(pg_blocking_pids(own.pid)) holder
LEFT JOIN pg_stat_activity a ON a.pid = holder,
LATERAL (SELECT coalesce(wanted.relation,
    (SELECT min(relation) FROM locks WHERE pid = own.pid AND locktype = 'tuple'))) place (relation)
WHERE own.datname = current_database() AND wanted.locktype <> 'advisory'
  AND own.application_name ^@ ANY ($1) AND (a.application_name ^@ $2) IS NOT TRUE
ORDER BY a.xact_start, holder";

const IS_OPEN: &str = "SELECT FROM pg_locks WHERE virtualtransaction = $1 LIMIT 1";

/// A cancellation cannot end a transaction that is idle, so `$3` ends the session instead.
const CANCEL: &str = "
SELECT CASE WHEN $3 THEN pg_terminate_backend(pid) ELSE pg_cancel_backend(pid) END
FROM pg_locks WHERE pid = $1 AND virtualtransaction = $2 LIMIT 1";

/// A session that holds a lock which the bundle needs.
#[derive(Clone, Debug)]
struct LockHolder {
    pid: i32,
    role: Option<String>,
    relation: Option<String>,
    /// The id of its virtual transaction.
    transaction: Option<String>,
    only_reads: bool,
}

impl LockHolder {
    fn from_row(row: &Row) -> Result<Self, tokio_postgres::Error> {
        Ok(Self {
            pid: row.try_get("pid")?,
            role: row.try_get("role")?,
            relation: row.try_get("relation")?,
            transaction: row.try_get("transaction")?,
            only_reads: row.try_get("only_reads")?,
        })
    }

    fn describe(&self) -> String {
        let lock = (self.relation.as_ref()).map_or("a lock".to_owned(), |name| {
            format!("a lock on table {name}")
        });
        let session = match (self.pid, &self.role) {
            (0, _) => "a prepared transaction".to_owned(),
            (pid, Some(role)) => format!("pid {pid} of role {role}"),
            (pid, None) => format!("pid {pid}"),
        };
        format!("{lock} that {session} holds")
    }

    fn advise(&self) -> String {
        if self.pid == 0 {
            return "Commit it or roll it back on the subscriber; pg_prepared_xacts lists it."
                .to_owned();
        }
        format!(
            "The stream continues when that transaction ends. To end it now, run this on the \
             subscriber: SELECT pg_terminate_backend({});",
            self.pid
        )
    }
}

/// A wait for other sessions, during which nothing was applied.
#[derive(Clone, Debug)]
pub(super) struct LockWait {
    holder: LockHolder,
    pub(super) since: SystemTime,
    /// Anything that is applied beyond this ends the wait.
    pub(super) position: Lsn,
    is_logged: bool,
    has_refusal: bool,
    /// The readers' transactions that were cancelled.
    cancelled: Vec<Option<String>>,
}

impl LockWait {
    fn duration(&self) -> Duration {
        self.since.elapsed().unwrap_or_default()
    }

    /// The reason for the lane's row, once the wait is long enough to report.
    pub(super) fn explain(&self) -> Option<Reason> {
        let (seconds, lock) = (self.duration().as_secs(), self.holder.describe());
        (self.duration() >= REPORT_AFTER).then(|| Reason {
            hint: Some(self.holder.advise()),
            ..Reason::of(format!("blocked for {seconds} s by {lock}"))
        })
    }
}

/// The pause after an epoch that has given up its wait for a reader. The other readers have queued
/// behind it, and get as long as it had, unless replication comes first.
pub(super) fn choose_pause(lane: &LaneContext, failure: &Transient) -> Duration {
    let settings = &lane.config.subscriber;
    let has_reader = (lane.held.lock_wait()).is_some_and(|wait| wait.holder.only_reads);
    if has_reader && failure.cause == Cause::Lock && settings.cancel_readers_after_ms == 0 {
        Duration::from_millis(settings.lock_timeout_ms.min(PAUSE_MAX_MS))
    } else {
        Duration::ZERO
    }
}

/// Looks for lock holders in each second in which an epoch has work and applies nothing.
pub(super) struct BlockerWatch {
    metrics: LaneMetrics,
    ddl_metrics: DdlMetrics,
    /// Zero if readers are never cancelled.
    cancel_after: Duration,
    applied: Lsn,
}

impl BlockerWatch {
    pub(super) fn new(lane: &LaneContext, applied: Lsn) -> Self {
        Self {
            metrics: lane.metrics.clone(),
            ddl_metrics: lane.metrics.ddl(),
            cancel_after: Duration::from_millis(lane.config.subscriber.cancel_readers_after_ms),
            applied,
        }
    }

    /// Updates the wait in `held`.
    pub(super) async fn look(
        &mut self,
        session: &SideSession,
        held: &HeldStates,
        applied: Lsn,
    ) -> Result<(), Failure> {
        let is_stalled = std::mem::replace(&mut self.applied, applied) == applied;
        let earlier = held.lock_wait().filter(|wait| wait.position >= applied);
        let has_work = self.metrics.lag_ms.get() > 0 || self.ddl_metrics.running.get() > 0;
        let mut wait = None;
        if earlier.is_some() || is_stalled && has_work {
            wait = self.follow_wait(session, earlier).await?;
        }
        let duration = wait.as_ref().map(LockWait::duration).unwrap_or_default();
        (self.metrics.blocked_seconds).set(duration.as_secs().cast_signed());
        held.set_lock_wait(wait);
        Ok(())
    }

    async fn follow_wait(
        &self,
        session: &SideSession,
        earlier: Option<LockWait>,
    ) -> Result<Option<LockWait>, Failure> {
        let name = |purpose| application_name(&session.stream, session.lane, purpose);
        let waiters = ["worker", SESSION_PURPOSE].map(name).to_vec();
        let own = format!("walbraid {} ", session.stream);
        let rows = session.sql.query(HOLDERS, &[&waiters, &own]).await?;
        let holders: Result<Vec<_>, _> = rows.iter().map(LockHolder::from_row).collect();
        let mut holders = holders?;
        if let Some(LockWait { holder, .. }) = earlier.as_ref().filter(|_| holders.is_empty()) {
            // Between two attempts, no session waits.
            let open = session
                .sql
                .query_opt(IS_OPEN, &[&holder.transaction])
                .await?;
            holders.extend(open.map(|_| holder.clone()));
        }
        let Some(holder) = holders.first() else {
            return Ok(None);
        };
        let mut wait = earlier.unwrap_or_else(|| LockWait {
            holder: holder.clone(),
            since: SystemTime::now(),
            position: self.applied,
            is_logged: false,
            has_refusal: false,
            cancelled: Vec::new(),
        });
        wait.is_logged &= wait.holder.pid == holder.pid;
        wait.holder = holder.clone();
        if let Some(reason) = wait.explain().filter(|_| !wait.is_logged) {
            let (hint, message) = (reason.hint, reason.message);
            tracing::warn!(event = "apply_blocked", hint, "the stream is {message}");
            wait.is_logged = true;
        }
        if !self.cancel_after.is_zero() && wait.duration() >= self.cancel_after {
            for reader in holders.iter().filter(|one| one.only_reads) {
                cancel_reader(session, reader, &mut wait).await?;
            }
        }
        Ok(Some(wait))
    }
}

/// Cancels the reader's statement, or ends its session if that has not released the lock.
async fn cancel_reader(
    session: &SideSession,
    reader: &LockHolder,
    wait: &mut LockWait,
) -> Result<(), Failure> {
    let (pid, transaction) = (reader.pid, &reader.transaction);
    let ends_session = wait.cancelled.contains(transaction);
    match (session
        .sql
        .execute(CANCEL, &[&pid, transaction, &ends_session]))
    .await
    {
        Ok(_) if ends_session => {}
        Ok(_) => {
            wait.cancelled.push(transaction.clone());
            let lock = reader.describe();
            tracing::warn!(
                event = "reader_cancelled",
                "cancelling a reader to get {lock}; an idle one loses its session"
            );
        }
        Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            if !std::mem::replace(&mut wait.has_refusal, true) {
                tracing::warn!(
                    event = "reader_not_cancelled",
                    hint = "Grant pg_signal_backend to the apply role. Only a superuser can cancel \
                            a superuser.",
                    "the apply role may not cancel pid {pid}"
                );
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

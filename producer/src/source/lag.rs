//! Measures how long the publisher's flushed WAL has waited for the producer.
//!
//! A walsender that is stalled looks like one that has nothing to send, so a task samples the end
//! of the WAL on its own session. The oldest sample that the producer has not passed gives the lag.
//!
//! `status` must learn it also while Kafka takes no records or the producer is frozen. The session
//! therefore holds a shared advisory lock whose key contains the *watermark*: the time, by the
//! publisher's clock, up to which everything is in Kafka. A watermark that stands still ages by
//! itself. There is none until the first sample is passed, because the age of the backlog that a
//! claim starts with is not known here. The lock is on the server that holds the slot, and the
//! samples are always the primary's, so the lag includes that of a standby.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use tokio::task::JoinSet;
use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, Statement};
use walbraid_schemas::Lsn;
use walbraid_wire::{Error, Sql};

use super::connect::{self, ServerInstance};
use super::poll_monitor::PollMonitor;
use crate::config::Publisher;
use crate::metrics::lag::{LagMetrics, WalSample};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLL_TIMEOUT: Duration = Duration::from_secs(15);
const FAILURE_GRACE: Duration = Duration::from_secs(60);

/// The last column says whether somebody may wait for a heartbeat without requesting one: commits
/// that have the producer as their synchronous standby.
const SAMPLE: &str = "
SELECT pg_current_wal_flush_lsn(), floor(extract(epoch FROM clock_timestamp()))::int8,
       strpos(standbys, '*') > 0 OR strpos(standbys, lower(current_setting('application_name'))) > 0
FROM lower(current_setting('synchronous_standby_names')) standbys
WHERE pg_postmaster_start_time() = $1";

/// The high half of the key identifies the slot, and the low half has the seconds since 1970.
const MOVE_WATERMARK: &str = "
SELECT pg_try_advisory_lock_shared(slot | $2::int8), pg_advisory_unlock_shared(slot | $3::int8)
FROM (SELECT hashtext('walbraid watermark ' || $1::text)::int8 << 32) AS keys (slot)";

/// Every role can take an advisory lock, so only the role that reads the slot counts. The session
/// of a former producer can linger with an older watermark.
const READ_WATERMARK: &str = "
SELECT to_timestamp(max(l.objid::int8))
FROM pg_catalog.pg_replication_slots s
JOIN pg_catalog.pg_stat_activity reader ON reader.pid = s.active_pid
JOIN pg_catalog.pg_stat_activity holder ON holder.usesysid = reader.usesysid
JOIN pg_catalog.pg_locks l ON l.pid = holder.pid
WHERE s.slot_name::text = $1 AND l.locktype = 'advisory' AND l.objsubid = 1
  AND l.classid::int8 = pg_catalog.hashtext('walbraid watermark ' || $1) & 4294967295";

/// The time, by the publisher's clock, up to which the slot's producer has written everything to
/// Kafka. It is a few seconds old even if nothing waits. `None` if the producer reports none.
pub async fn read_watermark(
    publisher: &Client,
    slot: &str,
) -> Result<Option<SystemTime>, tokio_postgres::Error> {
    let row = publisher.query_one(READ_WATERMARK, &[&slot]).await?;
    row.try_get(0)
}

/// The state that the task shares with the replication loop.
#[derive(Default)]
struct LagExchange {
    passed_lsn: AtomicU64,
    is_unwatched: AtomicBool,
}

/// The handle of the task, which lasts as long as a claim. Dropping it cancels the task.
pub(crate) struct LagWatcher {
    exchange: Arc<LagExchange>,
    task: JoinSet<()>,
}

impl LagWatcher {
    /// Watches `server`, and keeps `metrics` current.
    pub(crate) fn start(settings: &Publisher, server: ServerInstance, metrics: LagMetrics) -> Self {
        metrics.begin_claim();
        let exchange = Arc::default();
        let poller = LagPoller {
            settings: settings.clone(),
            server,
            metrics,
            exchange: Arc::clone(&exchange),
            session: None,
        };
        let mut task = JoinSet::new();
        task.spawn(poller.run());
        Self { exchange, task }
    }

    /// Kafka has acknowledged every transaction that ends up to `lsn`.
    pub(crate) fn pass(&self, lsn: Lsn) {
        self.exchange.passed_lsn.fetch_max(lsn.0, Ordering::Relaxed);
    }

    /// Whether the last poll has shown that everybody who needs a heartbeat would request it.
    pub(crate) fn is_unwatched(&self) -> bool {
        self.exchange.is_unwatched.load(Ordering::Relaxed)
    }

    /// Cancels and awaits the task.
    pub(crate) async fn stop(mut self) {
        self.task.shutdown().await;
    }
}

struct LagSession {
    sql: Sql,
    /// Holds the lock, if the slot is on the standby.
    standby: Option<Sql>,
    sample: Statement,
    move_watermark: Statement,
    watermark_s: Option<i64>,
}

impl LagSession {
    async fn open(settings: &Publisher) -> Result<Self, Error> {
        let sql = connect::sql(settings).await?;
        sql.batch_execute("SET search_path = pg_catalog").await?;
        let standby = match settings.connect.slot_standby() {
            Some(options) => Some(connect::open_sql(options).await?),
            None => None,
        };
        let holder = standby.as_ref().unwrap_or(&sql);
        Ok(Self {
            sample: sql.prepare(SAMPLE).await?,
            move_watermark: holder.prepare(MOVE_WATERMARK).await?,
            sql,
            standby,
            watermark_s: None,
        })
    }
}

struct LagPoller {
    settings: Publisher,
    server: ServerInstance,
    metrics: LagMetrics,
    exchange: Arc<LagExchange>,
    session: Option<LagSession>,
}

impl LagPoller {
    async fn run(mut self) {
        let mut monitor = PollMonitor::new(POLL_TIMEOUT, FAILURE_GRACE);
        loop {
            self.metrics.update(self.read_passed());
            let polled = monitor.run(self.poll()).await;
            let is_unwatched = matches!(polled, Ok(false));
            (self.exchange.is_unwatched).store(is_unwatched, Ordering::Relaxed);
            match polled {
                Ok(_) => {}
                Err(failure) if failure.needs_warning => tracing::warn!(
                    event = "lag_not_measured",
                    error = failure.error,
                    "cannot read the publisher's WAL position, so the metric \
                     walbraid_producer_lag_seconds can be too low; retrying"
                ),
                Err(failure) => tracing::debug!("could not measure the lag: {}", failure.error),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn read_passed(&self) -> Lsn {
        Lsn(self.exchange.passed_lsn.load(Ordering::Relaxed))
    }

    /// Returns the last column of [`SAMPLE`]. A session whose poll fails is dropped with its lock.
    async fn poll(&mut self) -> Result<bool, Error> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => LagSession::open(&self.settings).await?,
        };
        let started_at = self.server.started_at;
        let row = session
            .sql
            .query_opt(&session.sample, &[&started_at])
            .await?;
        let row = row.ok_or(Error::Closed { source: None })?;
        let sample = WalSample {
            lsn: Lsn(row.try_get::<_, PgLsn>(0)?.into()),
            time_s: row.try_get(1)?,
            taken_at: Instant::now(),
        };
        let passed = self.read_passed();
        let (old, new) = (session.watermark_s, self.metrics.add_sample(sample, passed));
        if new != old {
            let (statement, slot) = (&session.move_watermark, &self.settings.slot);
            let holder = session.standby.as_ref().unwrap_or(&session.sql);
            holder.execute(statement, &[slot, &new, &old]).await?;
            session.watermark_s = new;
        }
        self.session = Some(session);
        Ok(row.try_get(2)?)
    }
}

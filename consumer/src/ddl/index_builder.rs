//! Builds the publisher's concurrent indexes beside the stream, one at a time.
//!
//! Every consumer process has a builder, which has no connection while it is idle. It belongs to no
//! lane, so a build outlasts a rebalance.
//!
//! Races:
//! 1. *A build is interrupted.* It leaves an invalid index, which the next attempt drops first.
//! 2. *The process ends after the index became valid.* The next attempt only deletes the statement.
//! 3. *The stream needs a lock that the build holds, as for a TRUNCATE.* The build may in turn be
//!    waiting for that session's snapshot. Any builder terminates it, and it starts again.
//! 4. *A copy of the table is requested.* Its rows need not be the publisher's, so the build is
//!    terminated and waits until the table is ready.
//! 5. *A process freezes.* The server finishes its statement, and then ends the idle session.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_postgres::error::DbError;
use walbraid_catalog::IndexBuild;
use walbraid_reader::error::{Cause, Failure, Retry, in_time};
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::database::origin;
use walbraid_subscriber::database::savepoint::{attempt, read_refusal};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::metrics::Metrics;
use walbraid_subscriber::metrics::ddl::IndexBuildMetrics;
use walbraid_subscriber::row_code::set_search_path_sql;
use walbraid_subscriber::store::streams::{self, Stream};
use walbraid_wire::Sql;

use super::describe::quote_table;
use super::index_builds::report_failure;
use super::other_streams::claim_index;
use crate::table_sync::index_builds::{self, PendingIndex, read_pending_indexes};

/// How often the pending indexes are read, and so about the longest that a build blocks the stream.
const POLL: Duration = Duration::from_millis(200);

/// The pause after an interrupted build, in which the session that it blocked can go on.
const INTERRUPTION_PAUSE: Duration = Duration::from_secs(1);

/// The pause after an error that affects all builds, such as a missing privilege.
const BLOCKED_PAUSE: Duration = Duration::from_secs(10);

/// Readers queue behind a follow-up that waits for a lock, so the wait is short.
const BEGIN: &str = "BEGIN; SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = 1200";

/// Returns a row if a session of the stream, other than a builder, waits for the process `$3`.
const BLOCKED: &str = "
SELECT FROM pg_stat_activity
WHERE datname = current_database() AND starts_with(application_name, $1) AND application_name <> $2
  AND CASE wait_event_type WHEN 'Lock' THEN $3 = ANY (pg_blocking_pids(pid)) END";

/// The builder of one consumer process.
pub(crate) struct IndexBuilder {
    config: Arc<ConsumerConfig>,
    /// The replication origin that keeps a new index from being sent back to the publisher.
    origin: Option<String>,
    metrics: IndexBuildMetrics,
    /// Notified while an index is pending.
    pub(crate) wake: Arc<Notify>,
}

impl IndexBuilder {
    pub(crate) fn new(
        config: &Arc<ConsumerConfig>,
        (stream, database_oid): (&Stream, u32),
        metrics: &Metrics,
    ) -> Self {
        let origins = streams::origins(database_oid, stream, 0);
        Self {
            config: Arc::clone(config),
            origin: config
                .replication
                .needs_origins()
                .then(|| origins.index_builds()),
            metrics: metrics.index_builds(),
            wake: Arc::default(),
        }
    }

    /// Works whenever it is woken. It may be dropped at any point.
    pub(crate) async fn run(&self) -> ! {
        let mut retry = Retry::new("building indexes");
        loop {
            self.wake.notified().await;
            match self.build_all(&mut retry, true).await {
                Ok(()) | Err(Failure::Fenced | Failure::Shutdown) => {}
                Err(Failure::Transient(transient)) => sleep(retry.failed(&transient)).await,
                Err(Failure::Definite(stop)) => {
                    tracing::error!(
                        event = "index_builds_blocked",
                        hint = stop.hint,
                        "cannot build indexes: {}",
                        stop.message
                    );
                    sleep(BLOCKED_PAUSE).await;
                }
            }
        }
    }

    /// Builds the indexes whose tables are ready.
    pub(crate) async fn build_due(&self) -> Result<(), Failure> {
        let mut retry = Retry::new("building indexes");
        self.build_all(&mut retry, false).await
    }

    fn answer_limit(&self) -> Option<Duration> {
        self.config.subscriber.answer_limit()
    }

    fn name_session(&self, purpose: &str) -> String {
        format!("walbraid {} {purpose}", self.config.stream)
    }

    /// Returns when no index is pending, apart from those that are not due, unless `awaits_copies`.
    async fn build_all(&self, retry: &mut Retry, awaits_copies: bool) -> Result<(), Failure> {
        let (options, name) = (self.config.subscriber.side(), self.name_session("indexes"));
        let control = in_time(self.answer_limit(), side_session::open(&options, &name)).await?;
        loop {
            let pending = self.supervise(&control).await?;
            let is_building = pending.iter().any(|one| one.pid.is_some());
            match pending.iter().find(|one| one.is_due && !is_building) {
                Some(next) => self.try_build(&control, next, retry).await?,
                None if !pending.iter().any(|one| one.is_due || awaits_copies) => break,
                None => sleep(POLL).await,
            }
        }
        retry.worked();
        let close = async {
            if let Some(origin) = &self.origin {
                let drop = "SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin
                            WHERE roname = $1";
                // An origin that is still in use is dropped after the next build.
                let _ = control.execute(drop, &[origin]).await;
            }
            Ok(control.close().await?)
        };
        in_time(self.answer_limit(), close).await
    }

    /// Reads the pending indexes, and interrupts a build that is in the way (races 3 and 4).
    async fn supervise(&self, control: &Sql) -> Result<Vec<PendingIndex>, Failure> {
        let supervise = async {
            let pending = read_pending_indexes(control, &self.config.stream).await?;
            self.metrics.pending.set(pending.len() as i64);
            let (own, builder) = (self.name_session(""), self.name_session("index"));
            for one in &pending {
                let Some(pid) = one.pid else {
                    continue;
                };
                let blocked = control.query(BLOCKED, &[&own, &builder, &pid]).await?;
                if !one.is_due || !blocked.is_empty() {
                    index_builds::interrupt(control, one.id).await?;
                }
            }
            Ok(pending)
        };
        in_time(self.answer_limit(), supervise).await
    }

    /// Supervises this process's own build until the subscriber is lost.
    async fn watch(&self, control: &Sql, id: i32) -> Result<!, Failure> {
        loop {
            sleep(POLL).await;
            if self
                .supervise(control)
                .await?
                .iter()
                .all(|one| one.id != id)
            {
                in_time(self.answer_limit(), index_builds::interrupt(control, id)).await?;
            }
        }
    }

    async fn try_build(
        &self,
        control: &Sql,
        pending: &PendingIndex,
        retry: &mut Retry,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        let result = tokio::select! {
            result = Box::pin(self.build(pending)) => result,
            Err(failure) = self.watch(control, pending.id) => return Err(failure),
        };
        let Err(Failure::Transient(transient)) = result else {
            return result.inspect(|()| retry.worked());
        };
        self.metrics.interrupted.inc();
        match transient.cause {
            Cause::Shutdown | Cause::Connection | Cause::Cancel | Cause::Lock => {
                tracing::info!(
                    event = "index_build_interrupted",
                    reason = transient.stop.message,
                    "the build of index {} was interrupted",
                    pending.build.index
                );
                sleep(INTERRUPTION_PAUSE).await;
            }
            // A build that fills the disk must not keep it full.
            _ => sleep(retry.failed(&transient).max(began.elapsed())).await,
        }
        Ok(())
    }

    async fn build(&self, pending: &PendingIndex) -> Result<(), Failure> {
        let (build, began) = (&pending.build, Instant::now());
        let Some(sql) = in_time(self.answer_limit(), self.open_session(pending)).await? else {
            sleep(INTERRUPTION_PAUSE).await;
            return Ok(());
        };
        tracing::info!(
            event = "index_build_started",
            "building index {} on table {} beside the stream",
            build.index,
            build.table
        );
        let refusal = create_index(&sql, build).await?;
        let is_built = refusal.is_none();
        if !self.finish(&sql, pending.id, refusal).await? {
            return Ok(());
        }
        if is_built {
            self.metrics.built.inc();
            let seconds = began.elapsed().as_secs();
            tracing::info!(
                event = "index_built",
                seconds,
                "built index {}",
                build.index
            );
        } else {
            self.metrics.failed.inc();
        }
        let close = async {
            if self.origin.is_some() {
                // This fails if the session got no origin.
                let _ = (sql.batch_execute("SELECT pg_replication_origin_session_reset()")).await;
            }
            sql.close().await;
            Ok(())
        };
        in_time(self.answer_limit(), close).await
    }

    /// Runs the follow-ups, deletes the statement and reports a refusal. False if the statement is
    /// gone or must wait.
    async fn finish(
        &self,
        sql: &Session,
        id: i32,
        mut refusal: Option<DbError>,
    ) -> Result<bool, Failure> {
        let stream = &self.config.stream;
        if refusal.is_some() {
            let pending = read_pending_indexes(sql, stream).await?;
            if !pending.iter().any(|one| one.id == id && one.is_due) {
                return Ok(false);
            }
        }
        sql.batch_execute(BEGIN).await?;
        let Some(build) = index_builds::remove(sql, id).await? else {
            return Ok(false);
        };
        if refusal.is_none() && !build.follow_ups.is_empty() {
            refusal = attempt(sql, &build.follow_ups.join("; ")).await?;
        }
        let report = refusal.map(|refusal| report_failure(&build, &refusal));
        if let Some(report) = &report {
            report.store(sql, stream).await?;
        }
        sql.batch_execute("COMMIT").await?;
        if let Some(report) = report {
            tracing::info!(event = "ddl_reported", "{report}");
        }
        Ok(true)
    }

    /// Opens the session that runs the statement; `None` if another one has taken it.
    async fn open_session(&self, pending: &PendingIndex) -> Result<Option<Session>, Failure> {
        let (options, name) = (self.config.subscriber.worker(), self.name_session("index"));
        let settings = [
            ("idle_session_timeout", "15s"),
            ("client_min_messages", "error"),
        ];
        let sql = side_session::open_writer(&options, &name, &settings).await?;
        if !index_builds::claim(&sql, pending.id).await?
            || !claim_index(&sql, &pending.build.index).await?
        {
            return Ok(None);
        }
        let path = set_search_path_sql(&self.config.replication.trusted_roles);
        sql.batch_execute(&path).await?;
        let sql = Session::new(sql).await?;
        let Some(origin) = &self.origin else {
            return Ok(Some(sql));
        };
        sql.batch_execute(&origin::create_sql(origin)).await?;
        let setup = origin::take_sql(origin);
        match sql.batch_execute(&setup).await.map_err(Failure::from) {
            Err(failure) if failure.is_for_want_of_origins() => tracing::warn!(
                event = "index_build_without_origin",
                hint = "Raise the limit: `walbraid help tuning replication-origins`.",
                "the subscriber has no free replication origin, so index {} is also sent to the \
                 nodes that subscribe to it",
                pending.build.index
            ),
            other => other?,
        }
        Ok(Some(sql))
    }
}

/// Creates the index unless it is valid, and returns the server's refusal. It leaves an invalid
/// index only if the session ends.
async fn create_index(sql: &Sql, build: &IndexBuild) -> Result<Option<DbError>, Failure> {
    let error = match remove_invalid(sql, build).await {
        Ok(true) => return Ok(None),
        Ok(false) => match sql.batch_execute(&build.create_sql()).await {
            Ok(()) => return Ok(None),
            Err(error) => error,
        },
        Err(error) => return read_refusal(error).map(Some),
    };
    let refusal = read_refusal(error)?;
    remove_invalid(sql, build).await?;
    Ok(Some(refusal))
}

/// Drops the index if it is invalid. Returns whether it is valid.
async fn remove_invalid(sql: &Sql, build: &IndexBuild) -> Result<bool, tokio_postgres::Error> {
    let select = "SELECT indisvalid FROM pg_index
                  WHERE (indexrelid, indrelid) = (to_regclass($1), to_regclass($2))";
    let [index, table] = [&build.index, &build.table].map(quote_table);
    let Some(row) = sql.query_opt(select, &[&index, &table]).await? else {
        return Ok(false);
    };
    let is_valid: bool = row.try_get(0)?;
    if !is_valid {
        sql.batch_execute(&build.drop_sql()).await?;
    }
    Ok(is_valid)
}

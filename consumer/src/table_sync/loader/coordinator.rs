//! The loader's main loop: follows the stored requests and gives steps to idle sessions.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use uuid::Uuid;
use walbraid_reader::error::{Failure, Retry, in_time};
use walbraid_schemas::process::backoff::BackOff;
use walbraid_schemas::table_sync::{FailureKind, Id};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::deferred;
use walbraid_subscriber::store::lanes::copies::LanePositions;
use walbraid_subscriber::store::table_sync::{errors, steps};
use walbraid_wire::Sql;

use super::context::LoaderContext;
use super::ddl::FailedDdlRetry;
use super::feed::ChunkFeed;
use super::horizon::{self, HorizonKeeper};
use super::job::{LoadJob, LoadOutcome};
use super::sessions::{self, LoaderSession, LoaderSessions};
use super::store::{self, SyncRow};
use super::table::{SyncTable, SyncTables};
use super::{ddl_order, handover, repair};
use crate::table_sync::writers::OtherWriters;
use crate::table_sync::{State, gate};

/// The time between two reads of the stored state. No step starts during a read, so the time grows
/// with the duration of the last one.
const TICK_MIN: Duration = Duration::from_millis(100);
const TICK_MAX: Duration = Duration::from_secs(2);

/// A tick, a survey and a handover take time for each table that is not ready. Among thousands of
/// tables, the pause between two is at least this long for each.
const TICK_PER_TABLE: Duration = Duration::from_micros(300);
const SURVEY_PER_TABLE: Duration = Duration::from_millis(1);
const HANDOVER_PER_TABLE: Duration = Duration::from_millis(3);

/// How often marks are checked and the metrics updated.
const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two handovers while other tables are still loading.
const HANDOVER_INTERVAL: Duration = Duration::from_secs(5);

/// How long the last parked changes may hold up the lanes, by attempt.
const PAUSE_BUDGET: BackOff = BackOff {
    first_ms: 1_000,
    max_ms: 8_000,
};

/// The delay after a pause that failed.
const PAUSE_BACK_OFF: BackOff = BackOff {
    first_ms: 2_000,
    max_ms: 30_000,
};

/// The delay before a failed copy is requested again.
const COPY_BACK_OFF: BackOff = BackOff {
    first_ms: 2_000,
    max_ms: 300_000,
};

/// The delay after a copy whose snapshot was ahead of the lanes' schema changes. The change that it
/// lacked requests another copy at once.
const EARLY_COPY_DELAY: Duration = Duration::from_secs(10);

/// How long a table that is not published under its name waits for a replicated schema change, if
/// the producer does not say up to which LSN that can come.
const SCHEMA_CHANGE_WAIT: Duration = Duration::from_secs(600);

/// The loader from its fence until it has no work or meets a temporary error.
pub(super) struct LoadCoordinator<'a> {
    context: &'a Arc<LoaderContext>,
    sql: Sql,
    sessions: LoaderSessions,
    feed: Option<ChunkFeed>,
    tables: SyncTables,
    horizons: HorizonKeeper,
    lanes: LanePositions,
    jobs: JoinSet<(Id, LoaderSession, Result<LoadOutcome, Failure>)>,
    /// The request that got the last step. Tables take turns, and alternate with chunks.
    turn: Id,
    /// The requests that may have a step. A request returns after a step, and with each tick.
    candidates: BTreeSet<Id>,
    /// The requests whose changes the lanes do not park yet.
    unparked: Vec<Id>,
    /// Whether a table was found ready for a handover since the last tick. It saves each step a
    /// search through all tables.
    has_finished_table: bool,
    chunks_first: bool,
    /// Requests that follow a failure, and when they may be sent.
    delayed: HashMap<Uuid, Instant>,
    /// For the same requests, the snapshot of the first attempt that failed. Until the lanes reach
    /// it, a replicated schema change on its way can be the cause.
    first_failed: HashMap<Uuid, Lsn>,
    /// The ids of the tables that have lost a copy's chunks.
    expired_tables: HashSet<i32>,
    /// Requests that follow a table's second expired copy. Only the next loader sends them.
    stopped_requests: HashSet<Uuid>,
    paused_at: Instant,
    failed_pauses: u32,
}

impl<'a> LoadCoordinator<'a> {
    pub(super) async fn open(
        context: &'a Arc<LoaderContext>,
        retry_ddl: bool,
    ) -> Result<Self, Failure> {
        let open = async {
            let sql = sessions::open_control(context).await?;
            if retry_ddl {
                deferred::clear_errors(&sql, &context.stream.name).await?;
            }
            Ok((store::lanes(&sql, context).await?, sql))
        };
        let (lanes, sql) = in_time(context.answer_limit(), open).await?;
        Ok(Self {
            context,
            sql,
            sessions: LoaderSessions::new(context),
            feed: None,
            tables: SyncTables::new(),
            horizons: HorizonKeeper::default(),
            lanes,
            jobs: JoinSet::new(),
            turn: Id::default(),
            candidates: BTreeSet::new(),
            unparked: Vec::new(),
            has_finished_table: false,
            chunks_first: false,
            delayed: HashMap::new(),
            first_failed: HashMap::new(),
            expired_tables: HashSet::new(),
            stopped_requests: HashSet::new(),
            paused_at: Instant::now(),
            failed_pauses: 0,
        })
    }

    /// Returns when every table is ready and the deferred DDL has run.
    pub(super) async fn run(
        mut self,
        retry: &mut Retry,
        failed_ddl: &mut FailedDdlRetry,
    ) -> Result<(), Failure> {
        let limit = self.context.answer_limit();
        let (mut tick_at, mut survey_at) = (Instant::now(), Instant::now());
        let mut expects_repairs = false;
        let mut ticked_at = Instant::now();
        let mut has_job_ended = false;
        let mut had_work = false;
        loop {
            if Instant::now() >= tick_at {
                if Instant::now() >= survey_at {
                    expects_repairs = in_time(limit, self.survey()).await?;
                    survey_at = Instant::now() + SURVEY_INTERVAL.max(self.scale(SURVEY_PER_TABLE));
                }
                let began = Instant::now();
                let has_work = in_time(limit, self.refresh()).await?;
                let tick = (10 * began.elapsed()).clamp(TICK_MIN, TICK_MAX);
                self.exchange().await?;
                if has_work && !std::mem::replace(&mut had_work, true) {
                    // A copy may remove the rows that have made a statement fail.
                    let stream = &self.context.stream.name;
                    in_time(limit, deferred::clear_errors_until_ready(&self.sql, stream)).await?;
                }
                if !has_work && !expects_repairs {
                    return self.finish(failed_ddl).await;
                }
                ticked_at = Instant::now();
                tick_at = ticked_at + tick.max(self.scale(TICK_PER_TABLE));
            }
            let had_tables = !self.tables.is_empty();
            self.schedule().await?;
            if had_tables && self.tables.is_empty() {
                // The last handover has made the remaining statements due.
                tick_at = Instant::now();
            } else if std::mem::take(&mut has_job_ended) && self.jobs.is_empty() {
                // A read now delays no step, and the next step may depend on it.
                tick_at = tick_at.min(ticked_at + TICK_MIN.max(self.scale(TICK_PER_TABLE)));
            }
            let received = async {
                match &mut self.feed {
                    Some(feed) => feed.receive(&self.tables).await,
                    None => std::future::pending().await,
                }
            };
            let ended = tokio::select! {
                Some(ended) = self.jobs.join_next() => ended,
                received = received => {
                    received?;
                    if let Some(feed) = self.feed.as_mut().filter(|feed| feed.is_awaiting_start()) {
                        feed.update(&mut self.tables).await?;
                        self.candidates = self.tables.keys().copied().collect();
                    }
                    continue;
                }
                () = tokio::time::sleep_until(tick_at.into()) => continue,
            };
            let (request, session, result) = ended.map_err(|error| {
                Failure::definite(StopKind::Internal, format!("a copy task failed: {error}"))
            })?;
            if let Ok(LoadOutcome::Chunk { .. } | LoadOutcome::Completed(_)) = result {
                retry.worked();
            }
            match result {
                // A client keeps buffers as large as its largest message.
                Ok(LoadOutcome::Chunk { was_large: true }) | Err(_) => {
                    self.sessions.discard(session, &self.sql).await?;
                }
                Ok(_) => self.sessions.release(session),
            }
            has_job_ended = true;
            in_time(limit, self.job_ended(request, result)).await?;
        }
    }

    fn scale(&self, per_table: Duration) -> Duration {
        per_table * u32::try_from(self.tables.len()).unwrap_or(u32::MAX)
    }

    async fn finish(mut self, failed_ddl: &mut FailedDdlRetry) -> Result<(), Failure> {
        let context = self.context;
        // If a table was marked during its copy, the statements must wait for the next one.
        in_time(context.answer_limit(), self.survey()).await?;
        if let Some(session) = self.sessions.take(context).await? {
            ddl_order::run_all(&session.sql, &mut self.sessions, context).await?;
            failed_ddl.run(&session.sql, context).await?;
            super::refreshes::run_all(&session.sql, &self.sql, context).await?;
            self.sessions.release(session);
        }
        self.sessions.close().await;
        Ok(self.sql.close().await?)
    }

    /// Updates the metrics and requests repairs. Returns true if more repairs are to follow.
    async fn survey(&mut self) -> Result<bool, Failure> {
        store::update_metrics(&self.sql, self.context).await?;
        let active = self.tables.values().map(|table| &table.row.name).collect();
        repair::request(&self.sql, self.context, active).await
    }

    /// Follows the stored requests. Returns false if every table is ready.
    async fn refresh(&mut self) -> Result<bool, Failure> {
        let rows = store::unfinished(&self.sql, &self.context.stream.name).await?;
        // Read second, to prove that the rows belong to this loader's incarnation.
        self.lanes = store::lanes(&self.sql, self.context).await?;
        let current: HashSet<Uuid> = rows.iter().map(|row| row.request).collect();
        self.tables.retain(|_, table| {
            table.is_obsolete |= !current.contains(&table.row.request);
            !table.is_obsolete || table.running > 0
        });
        self.delayed.retain(|_, until| *until > Instant::now());
        self.first_failed.retain(|one, _| current.contains(one));
        let busy: HashSet<i32> = self.tables.values().map(|table| table.row.id).collect();
        let (stream, replication) = (&self.context.stream.name, &self.context.config.replication);
        let mut writers: Option<OtherWriters> = None;
        for mut row in rows {
            let request = Id(row.request.into_bytes());
            if let Some(table) = self.tables.get_mut(&request) {
                table.row.is_parked = row.is_parked;
                table.row.has_backlog = row.has_backlog;
            } else if !busy.contains(&row.id)
                && !self.delayed.contains_key(&row.request)
                && !self.stopped_requests.contains(&row.request)
            {
                if self.context.config.excludes(&row.name) {
                    abandon(&self.sql, &mut row, "it matches consumer.exclude_tables").await?;
                } else if replication
                    .schema_map
                    .to_publisher(&row.name.schema)
                    .is_none()
                {
                    abandon(&self.sql, &mut row, "it is not published").await?;
                }
                if writers.is_none() {
                    writers = Some(OtherWriters::read(&self.sql, stream, replication).await?);
                }
                if let Some(writers) = &writers {
                    row.other_writers = writers.find(&row.name, replication);
                    row.row_filter = writers
                        .find_filter(&row.name, replication)
                        .map(str::to_owned);
                }
                let mut table = SyncTable::new(row, replication.replicates_sequences);
                horizon::admit(&self.sql, self.context, &mut table).await?;
                self.tables.insert(request, table);
            }
        }
        self.horizons
            .step(&self.sql, self.context, &mut self.tables)
            .await?;
        self.candidates = self.tables.keys().copied().collect();
        let unparked = self.tables.iter().filter(|(_, table)| !table.row.is_parked);
        self.unparked = unparked.map(|(request, _)| *request).collect();
        let reached = self.lanes.reached;
        self.has_finished_table = self.tables.values().any(|one| one.can_hand_over(reached));
        Ok(!current.is_empty() || !self.tables.is_empty())
    }

    /// Sends requests and releases to the producer, and handles its answers.
    async fn exchange(&mut self) -> Result<(), Failure> {
        if self.feed.is_none() && !self.tables.is_empty() {
            self.feed = Some(ChunkFeed::open(self.context).await?);
        }
        let Some(feed) = &mut self.feed else {
            return Ok(());
        };
        feed.reconcile(&self.sql, self.context, &self.tables)
            .await?;
        feed.update(&mut self.tables).await?;
        let mut incomplete = Vec::new();
        for (&request, table) in &mut self.tables {
            match feed.failure(request, table).cloned() {
                _ if !table.needs_copy() || table.running > 0 => {}
                // A schema change on its way renames the table or ends its copy.
                Some(failure)
                    if failure.kind == FailureKind::NotPublished
                        && self.context.config.replication.replicates_ddl
                        && failure
                            .snapshot_lsn
                            .map_or(table.seen_at.elapsed() < SCHEMA_CHANGE_WAIT, |lsn| {
                                lsn > self.lanes.reached
                            }) => {}
                Some(failure) if failure.kind == FailureKind::NotPublished => {
                    abandon(&self.sql, &mut table.row, "it is not published").await?;
                }
                Some(failure) if table.reported.as_ref() != Some(&failure.message) => {
                    let (name, hint) = (&table.row.name, failure.hint.as_deref());
                    tracing::warn!(
                        event = "table_copy_failed",
                        hint,
                        "cannot copy table {name}: {}",
                        failure.message
                    );
                    let error = store::error_text(&self.sql, &failure.message, hint);
                    errors::fail(&self.sql, &table.row, &error, failure.is_stopped()).await?;
                    table.reported = Some(failure.message);
                }
                Some(_) => {}
                None if feed.has_lost_chunks(request, table) => {
                    // A finished copy or a user's resync resets the failures.
                    if self.expired_tables.insert(table.row.id) || table.row.failures == 0 {
                        incomplete.push(request);
                    } else {
                        let stop = feed.topics.describe_expiry("consumer");
                        let next = stop_copy(&self.sql, table, &stop).await?;
                        self.stopped_requests.insert(next);
                    }
                }
                None => table.reported = None,
            }
        }
        for request in incomplete {
            let stop = Stop::new(
                StopKind::LogTruncated,
                "chunks of the copy have expired or are damaged",
            );
            self.fail(request, &stop).await?;
        }
        Ok(())
    }

    /// Uses idle sessions for a pause or for the next steps.
    async fn schedule(&mut self) -> Result<(), Failure> {
        while let Some(mut session) = self.sessions.take(self.context).await? {
            let reached = self.lanes.reached;
            let is_replaying =
                |table: &SyncTable| table.running > 0 && table.can_hand_over(reached);
            let next = if !self.is_pause_due() {
                self.next_job().await?
            } else if self.tables.values().any(is_replaying) {
                None
            } else {
                return self.pause(session).await;
            };
            let Some((request, job)) = next else {
                self.sessions.release(session);
                break;
            };
            let table = self
                .tables
                .get_mut(&request)
                .expect("a step belongs to a table");
            table.running += 1;
            let (context, row) = (Arc::clone(self.context), table.row.clone());
            self.jobs.spawn(async move {
                let result = job.run(&mut session, &context, &row).await;
                (request, session, result)
            });
        }
        Ok(())
    }

    async fn next_job(&mut self) -> Result<Option<(Id, LoadJob)>, Failure> {
        for _ in 0..2 {
            self.chunks_first = !self.chunks_first;
            let next = match &mut self.feed {
                Some(feed) if self.chunks_first => feed.next_job(&mut self.tables).await?,
                _ => self.next_table_job(),
            };
            if next.is_some() {
                return Ok(next);
            }
        }
        Ok(None)
    }

    fn next_table_job(&mut self) -> Option<(Id, LoadJob)> {
        use std::ops::Bound::{Excluded, Unbounded};
        loop {
            let mut later = self.candidates.range((Excluded(self.turn), Unbounded));
            let request = *later.next().or(self.candidates.first())?;
            self.candidates.remove(&request);
            let table = self.tables.get_mut(&request);
            if let Some(job) = table.and_then(|table| table.next_job(self.lanes.reached)) {
                if matches!(job, LoadJob::RunGroup(_)) {
                    self.candidates.insert(request);
                }
                self.turn = request;
                return Some((request, job));
            }
        }
    }

    fn is_pause_due(&self) -> bool {
        let elapsed = self.paused_at.elapsed();
        if self.failed_pauses > 0 && elapsed < PAUSE_BACK_OFF.pause(self.failed_pauses) {
            return false;
        }
        // Other lanes stop promptly only after they have seen the request.
        let is_known = |table: &SyncTable| {
            !table.is_obsolete
                && (!self.lanes.has_peers || table.seen_at.elapsed() >= gate::IDLE_POLL)
        };
        let mut unparked = self.unparked.iter().filter_map(|one| self.tables.get(one));
        if unparked.any(is_known) {
            return true;
        }
        let interval = HANDOVER_INTERVAL.max(self.scale(HANDOVER_PER_TABLE));
        let can_hand_over = |table: &SyncTable| table.can_hand_over(self.lanes.reached);
        let is_finished = |table: &SyncTable| table.is_obsolete || can_hand_over(table);
        // A table that is still loading is most likely found just after the last turn.
        let later = self.tables.range(self.turn..).map(|(_, table)| table);
        self.has_finished_table
            && (elapsed >= interval || later.chain(self.tables.values()).all(is_finished))
            && self.tables.values().any(can_hand_over)
    }

    async fn pause(&mut self, mut session: LoaderSession) -> Result<(), Failure> {
        // Copies are released first: once its tables are ready, a restarted loader does nothing.
        self.exchange().await?;
        let reached = self.lanes.reached;
        let mut tables: Vec<_> = self.tables.values_mut().collect();
        tables.retain(|table| table.can_hand_over(reached));
        let budget = PAUSE_BUDGET.pause(self.failed_pauses + 1);
        let limit = self.context.answer_limit();
        match handover::run(&mut session, &self.sql, self.context, &mut tables, budget).await {
            Ok(()) => {
                self.sessions.release(session);
                self.failed_pauses = 0;
            }
            Err(failure) => {
                if failure.is_for_want_of_resources() {
                    self.sessions.shrink().await;
                }
                let error = failure.into_stop().message;
                let message = "postponing the pause of the lanes for a table copy";
                match self.failed_pauses {
                    0..3 => tracing::info!(event = "lane_pause_postponed", error, "{message}"),
                    _ => tracing::warn!(event = "lane_pause_postponed", error, "{message}"),
                }
                for table in tables {
                    table.postpone_handover();
                }
                self.sessions.discard(session, &self.sql).await?;
                self.failed_pauses += 1;
            }
        }
        self.paused_at = Instant::now();
        in_time(limit, self.refresh()).await?;
        self.exchange().await
    }

    async fn job_ended(
        &mut self,
        request: Id,
        result: Result<LoadOutcome, Failure>,
    ) -> Result<(), Failure> {
        let table = self
            .tables
            .get_mut(&request)
            .expect("a table is kept until its steps end");
        table.running -= 1;
        self.candidates.insert(request);
        match result {
            Ok(done) => {
                table.finish(done);
                self.has_finished_table |= table.can_hand_over(self.lanes.reached);
            }
            Err(Failure::Fenced) => table.is_obsolete = true,
            Err(Failure::Definite(stop)) => self.fail(request, &stop).await?,
            // A replay's worker needs a connection of its own.
            Err(failure)
                if table.row.state == State::CatchingUp
                    && failure.is_for_want_of_resources()
                    && self.sessions.shrink().await => {}
            Err(other) => return Err(other),
        }
        Ok(())
    }

    /// Discards a copy and schedules a new one. The table's changes stay parked.
    async fn fail(&mut self, request: Id, stop: &Stop) -> Result<(), Failure> {
        let Some(table) = self
            .tables
            .get_mut(&request)
            .filter(|table| !table.is_obsolete)
        else {
            return Ok(());
        };
        table.is_obsolete = true;
        // A schema change that ends a copy also makes its running step fail.
        if errors::is_superseded(&self.sql, &table.row).await? {
            return Ok(());
        }
        let (next, name) = (Uuid::new_v4(), &table.row.name);
        let snapshot = self.first_failed.remove(&table.row.request);
        let snapshot = snapshot.or(table.offered_lsn);
        let snapshot = snapshot.filter(|_| self.context.config.replication.replicates_ddl);
        self.first_failed.extend(snapshot.map(|lsn| (next, lsn)));
        if snapshot.is_some_and(|lsn| lsn > self.lanes.reached) {
            let reason = &stop.message;
            tracing::info!(
                event = "table_copy_delayed",
                reason,
                "the copy of table {name} waits for schema changes"
            );
            self.delayed.insert(next, Instant::now() + EARLY_COPY_DELAY);
            return store::restart(&self.sql, &table.row, next, None).await;
        }
        let delay = COPY_BACK_OFF.pause(table.row.failures + 1);
        let (hint, retry_in_s) = (&stop.hint, delay.as_secs());
        tracing::warn!(
            event = "table_copy_failed",
            hint,
            retry_in_s,
            "cannot copy table {name}: {}",
            stop.message
        );
        self.delayed.insert(next, Instant::now() + delay);
        store::restart(&self.sql, &table.row, next, Some(stop)).await
    }
}

/// Discards a copy, and stores that no further attempt follows. Returns the table's new request.
async fn stop_copy(sql: &Sql, table: &mut SyncTable, stop: &Stop) -> Result<Uuid, Failure> {
    let hint = stop.hint.as_deref();
    tracing::error!(
        event = "table_copy_failed",
        hint,
        "cannot copy table {}: {}",
        table.row.name,
        stop.message
    );
    table.is_obsolete = true;
    let mut next = table.row.clone();
    next.request = Uuid::new_v4();
    store::restart(sql, &table.row, next.request, None).await?;
    let error = store::error_text(sql, &stop.message, hint);
    errors::fail(sql, &next, &error, true).await?;
    Ok(next.request)
}

/// Lets the next handover drop the table's state and parked changes.
async fn abandon(sql: &Sql, row: &mut SyncRow, reason: &str) -> Result<(), Failure> {
    tracing::info!(
        event = "table_copy_canceled",
        "not copying table {}: {reason}",
        row.name
    );
    (row.state, row.snapshot_lsn) = (State::CatchingUp, None);
    steps::abandon(sql, row).await
}

//! Applies a loaded table's parked changes through an engine with one worker.
//!
//! The engine groups, folds and retries them as it does for a lane, and conflict rules apply alike.
//! An error that would stop a lane fails the copy. Each unit deletes its parked rows
//! (`worker::parked`), so a replay can be interrupted anywhere, and resumes at the first row left.
//!
//! In a mesh, each transaction commits by itself with its original time, against which the changes
//! of other nodes compete.

mod pass;

use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use walbraid_apply::engine;
use walbraid_apply::schedule::pace::Workers;
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_schemas::inventory::TableName;
use walbraid_subscriber::config::ConsumerConfig;
use walbraid_subscriber::database::catalog::Session;
use walbraid_subscriber::store::parked;

use self::pass::{PassEnd, ReplayPass};
use super::backlog::{BacklogTrend, PERIOD};
use super::context::LoaderContext;
use super::parked::{ParkedChanges, ParkedCursor, ReplayContext};
use super::sessions::{LoaderSession, ReplayWorker};
use super::store::SyncRow;
use crate::table_sync::State;
use crate::worker::parked::ParkedSource;

/// How long one table may keep a session before others get their turn.
const TURN: Duration = Duration::from_millis(700);

/// The memory of one replay's engine.
const MEMORY_BYTES: usize = 16 << 20;

/// The transactions in a unit, unless each keeps its commit time.
const GROUP_TRANSACTIONS_MAX: usize = 2_048;

/// The statistics of `walbraid.parked` are usually those of an empty table.
pub(super) const USE_INDEXES: &str = "SET enable_seqscan = off; SET enable_bitmapscan = off";
pub(super) const USE_ANY_PLAN: &str = "RESET enable_seqscan; RESET enable_bitmapscan";

/// The part of the parked changes that one call applies.
#[derive(Clone, Copy)]
struct ReplayScope<'a> {
    end: Lsn,
    /// So long after the worker has started, it gets no further transaction.
    turn: Option<Duration>,
    /// Counts the worker's reports.
    activity: &'a AtomicU64,
}

/// The amounts of the current period of a [`BacklogTrend`].
#[derive(Debug)]
struct BacklogPeriod {
    began: Instant,
    /// The lanes' progress up to which arrivals are counted.
    reached: Lsn,
    parked_bytes: u64,
    applied_bytes: u64,
}

impl BacklogPeriod {
    fn new(reached: Lsn) -> Self {
        Self {
            began: Instant::now(),
            reached,
            parked_bytes: 0,
            applied_bytes: 0,
        }
    }
}

/// The replay of one table.
#[derive(Debug)]
pub(super) struct TableReplay {
    name: TableName,
    changes: ParkedChanges,
    keeps_times: bool,
    /// False only in a promotion, which also replays tables in earlier states.
    is_catching_up: bool,
    /// Nothing is parked below this LSN. `None` before the first turn.
    cleared: Option<Lsn>,
    period: Option<BacklogPeriod>,
    pub(super) trend: BacklogTrend,
}

impl TableReplay {
    pub(super) fn new(row: &SyncRow, snapshot_lsn: Lsn) -> Self {
        let replay_from = row.horizon.and_then(|horizon| horizon.replay_from);
        Self {
            name: row.name.clone(),
            changes: ParkedChanges::new(row.id, snapshot_lsn, replay_from),
            keeps_times: row.horizon.is_some_and(|horizon| horizon.has_peers),
            is_catching_up: row.state == State::CatchingUp,
            cleared: None,
            period: None,
            trend: BacklogTrend::default(),
        }
    }

    /// Applies changes below `reached` for one turn. Returns true if the turn was enough.
    pub(super) async fn catch_up(
        &mut self,
        session: &mut LoaderSession,
        context: &LoaderContext,
        reached: Lsn,
    ) -> Result<bool, Failure> {
        session.sql.batch_execute(USE_INDEXES).await?;
        let start = self.find_start(&session.sql).await?;
        let mut period = self.period.take().unwrap_or(BacklogPeriod::new(reached));
        let table_id = self.changes.table_id;
        let arrived = parked::size_bytes(&session.sql, table_id, period.reached, reached);
        period.parked_bytes += arrived.await?;
        period.reached = period.reached.max(reached);
        if period.began.elapsed() >= PERIOD {
            self.trend.record(period.parked_bytes, period.applied_bytes);
            period = BacklogPeriod::new(period.reached);
        }
        let scope = ReplayScope {
            end: reached,
            turn: Some(TURN),
            activity: &AtomicU64::new(0),
        };
        let reading = ReplayContext {
            loader: context,
            session: &session.sql,
            marks: &session.sql,
        };
        let (cleared, bytes) = self
            .apply(reading, &mut session.worker, start, scope)
            .await?;
        session.sql.batch_execute(USE_ANY_PLAN).await?;
        self.cleared = Some(cleared.max(start));
        period.applied_bytes += bytes;
        let has_caught_up = cleared >= reached;
        if has_caught_up {
            self.trend = BacklogTrend::default();
        } else {
            self.period = Some(period);
        }
        Ok(has_caught_up)
    }

    /// Applies all changes, while the transaction of `context.session` keeps the lanes paused.
    /// They commit whether or not that transaction does.
    pub(super) async fn drain(
        &mut self,
        context: ReplayContext<'_>,
        worker: &mut ReplayWorker,
        activity: &AtomicU64,
    ) -> Result<(), Failure> {
        context.session.batch_execute(USE_INDEXES).await?;
        let start = self.find_start(context.session).await?;
        let scope = ReplayScope {
            end: Lsn(u64::MAX),
            turn: None,
            activity,
        };
        self.period = None;
        self.apply(context, worker, start, scope).await?;
        Ok(context.session.batch_execute(USE_ANY_PLAN).await?)
    }

    /// The LSN from which changes are read. Before the first turn, it discards the copied ones.
    async fn find_start(&self, session: &Session) -> Result<Lsn, Failure> {
        match self.cleared {
            Some(cleared) => Ok(cleared),
            None => self.changes.discard_copied(session).await,
        }
    }

    /// Returns the LSN below which everything is applied, and the size of what was applied.
    async fn apply(
        &mut self,
        context: ReplayContext<'_>,
        worker: &mut ReplayWorker,
        start: Lsn,
        scope: ReplayScope<'_>,
    ) -> Result<(Lsn, u64), Failure> {
        let source = ParkedSource {
            table_id: self.changes.table_id,
            name: self.name.clone(),
            snapshot_lsn: self.changes.snapshot_lsn,
            has_origin: worker.has_origin(),
            is_catching_up: self.is_catching_up,
        };
        let config = engine_config(&context.loader.config, self.keeps_times);
        let mut pass = ReplayPass::new(context, config, scope);
        loop {
            let mut cursor = ParkedCursor::new(start, scope.end);
            let first = self.changes.read_page(context, &mut cursor).await?;
            if cursor.is_at_end {
                return Ok((scope.end, 0));
            }
            let session = worker.take(context, &source).await?;
            let (session, end) = pass.run(session, &mut self.changes, cursor, first).await?;
            worker.put_back(context, session).await?;
            match end {
                PassEnd::Applied { below, size_bytes } => return Ok((below, size_bytes)),
                PassEnd::ReadAgain => self.changes.forget_mappings(),
            }
        }
    }
}

fn engine_config(config: &ConsumerConfig, keeps_times: bool) -> engine::Config {
    let mut config = config.clone();
    config.apply.workers = Workers::Fixed(1);
    config.apply.memory_bytes = config.apply.memory_bytes.min(MEMORY_BYTES);
    config.apply.run_idle_timeout_ms = u64::MAX;
    config.apply.group_transactions_max = if keeps_times {
        1
    } else {
        GROUP_TRANSACTIONS_MAX
    };
    config.engine()
}

//! An epoch's conflict bookkeeping, done on its side session. An error here never stops the stream.

use std::sync::Arc;

use crate::config::{ConflictType, ConsumerConfig, Rules};
use crate::metrics::LaneMetrics;
use tokio::task::JoinSet;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::error::{FailedTransaction, Stop};
use walbraid_wire::Sql;

use super::feedback::FeedbackExchange;
use super::inbox::ConflictInbox;
use super::records;
use super::skip::SkipRequest;
use super::tombstones::{self, TombstonePruner};
use super::triggers::TriggerWatcher;
use crate::store::streams;

/// Ticks between two prunings of the conflict records.
const PRUNE_TICKS: u32 = 10;

/// Writes what the workers put into the inbox. That of lane 0 also prunes.
pub struct ConflictRecorder {
    config: Arc<ConsumerConfig>,
    lane: u32,
    metrics: LaneMetrics,
    pub inbox: ConflictInbox,
    exchange: FeedbackExchange,
    ticks_until_prune: u32,
    has_warned: bool,
    /// Dropping it ends the pruner.
    _pruner: JoinSet<()>,
}

impl ConflictRecorder {
    /// Fails if the subscriber cannot do what the settings ask for.
    pub async fn start(
        sql: &Sql,
        config: &Arc<ConsumerConfig>,
        lane: u32,
        metrics: &LaneMetrics,
    ) -> Result<Self, Failure> {
        let settings = &config.replication.conflicts;
        if settings.reads_origins() {
            tombstones::require_commit_times(sql, "subscriber").await?;
        }
        let mut pruner = JoinSet::new();
        if lane == 0 && settings.any(Rules::tracks_deletes) {
            let triggers = TriggerWatcher::start(sql, &config.stream, &config.replication).await?;
            let gauge = metrics.tombstones();
            pruner.spawn(TombstonePruner::new(Arc::clone(config), gauge, triggers).run());
        } else if lane == 0 {
            tombstones::stop_tracking(sql, &config.stream).await?;
        }
        // Counters that start at zero let rate() see the first conflict.
        for conflict in ConflictType::ALL {
            metrics.conflicts(*conflict);
        }
        let mut recorder = Self {
            config: Arc::clone(config),
            lane,
            metrics: metrics.clone(),
            inbox: ConflictInbox::default(),
            exchange: FeedbackExchange::default(),
            ticks_until_prune: PRUNE_TICKS,
            has_warned: false,
            _pruner: pruner,
        };
        recorder.watch_other_streams(sql).await?;
        Ok(recorder)
    }

    /// Spares the subscriber the groups that it would refuse with an error.
    async fn watch_other_streams(&mut self, sql: &Sql) -> Result<(), Failure> {
        if !self.config.replication.conflicts.any(Rules::compares_times) {
            return Ok(());
        }
        let is_alone = streams::is_last(sql, &self.config.stream).await;
        let noted = is_alone.map(|is_alone| self.inbox.set_refuses_groups(!is_alone));
        self.tolerate(noted.map_err(Failure::from))
    }

    /// Records the rows that committed units did not find.
    pub async fn record(&mut self, sql: &Sql) -> Result<(), Failure> {
        let missing = self.inbox.take_missing();
        if missing.is_empty() {
            return Ok(());
        }
        self.tolerate(records::insert(sql, &missing, "skipped").await)
    }

    /// The work of each second.
    pub async fn tick(&mut self, sql: &Sql) -> Result<(), Failure> {
        let exchanged = self
            .exchange
            .step(sql, &self.config.stream, &self.inbox)
            .await;
        self.tolerate(exchanged)?;
        self.watch_other_streams(sql).await?;
        self.ticks_until_prune = self.ticks_until_prune.saturating_sub(1);
        if self.lane != 0 || self.ticks_until_prune > 0 {
            return Ok(());
        }
        let pruned =
            records::prune(sql, &self.config.stream, &self.config.replication.conflicts).await;
        if !matches!(pruned, Ok(false)) {
            self.ticks_until_prune = PRUNE_TICKS;
        }
        self.tolerate(pruned.map(drop))
    }

    /// If a transaction has stopped `lane`, records it and, unless this was a retry, its conflict.
    pub async fn finish(
        &mut self,
        sql: &Sql,
        stop: &Stop,
        lane: u32,
        is_retry: bool,
    ) -> Result<(), Failure> {
        let Some(&FailedTransaction {
            xid, commit_lsn, ..
        }) = stop.find_skippable()
        else {
            return Ok(());
        };
        let skip = SkipRequest { xid, commit_lsn };
        let offered = skip
            .offer(sql, &self.config.stream, lane, &stop.message)
            .await;
        self.tolerate(offered)?;
        let Some((conflict, record)) = self.inbox.take_unresolved(commit_lsn).filter(|_| !is_retry)
        else {
            return Ok(());
        };
        self.metrics.conflicts(conflict).inc();
        self.tolerate(records::insert(sql, &record, "stopped").await)
    }

    /// Passes on only the errors that concern the whole session.
    fn tolerate(&mut self, result: Result<(), Failure>) -> Result<(), Failure> {
        let stop = match result {
            Err(Failure::Definite(stop)) => stop,
            Err(Failure::Transient(busy)) if busy.cause == Cause::Lock => return Ok(()),
            other => return other,
        };
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                event = "conflicts_not_recorded",
                "could not write conflict records or feedback: {}",
                stop.message
            );
        }
        Ok(())
    }
}

//! Changes between the walsender and SQL batches.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use walbraid_schemas::{Lsn, StopKind};
use walbraid_wire::replication::Streaming;

use super::{CatchUpRun, MessageSource, ReaderContext, SlotReader};
use crate::error::ProducerFailure;
use crate::metrics::RetryCause;
use crate::source::catch_up::batch::{BatchOutcome, BatchRequest, BatchSession, SqlBatch};
use crate::source::catch_up::detector::BacklogDetector;
use crate::source::catch_up::plan::{BacklogEstimate, is_limited_by_kafka};
use crate::source::catch_up::reservation::{CatchUpError, SlotReservation, finish_within};
use crate::source::connect;
use crate::source::walsender::WalsenderConnection;

/// How long the last source of a claim may take to end.
const END_TIME: Duration = Duration::from_secs(1);
/// The same for a walsender that is replaced. Within a transaction, it does not notice the end.
const REPLACED_END_TIME: Duration = Duration::from_millis(20);
/// After an attempt that gained nothing, the next one waits so many times its duration.
const PAUSE_PER_LOST_TIME: u32 = 50;
const FAILURE_PAUSE_MIN: Duration = Duration::from_secs(60);
const FAILURE_PAUSE_MAX: Duration = Duration::from_secs(1800);
/// A batch that takes this long is not followed by a larger one, which could exceed its time limit.
const SLOW_BATCH_TIME: Duration = Duration::from_secs(15);
/// How long backlogs stay on the walsender after the link to Kafka has limited a batch.
const DISTANT_KAFKA_PAUSE: Duration = Duration::from_secs(600);

impl ReaderContext {
    fn open_batch_session(
        &self,
        adds_streaming: bool,
    ) -> impl Future<Output = Result<BatchSession, CatchUpError>> + Send + use<> {
        let (config, server) = (self.config.clone(), self.server);
        let is_streaming = adds_streaming || self.options.streaming != Streaming::Off;
        async move { BatchSession::open(&config, server, is_streaming).await }
    }
}

impl SlotReader {
    /// Ends the walsender if the proposed backlog is worth it. Returns whether [`Self::restart`]
    /// must follow. `can_spool` says whether blocks can be stored.
    pub(crate) async fn prepare_switch(
        &mut self,
        received: Lsn,
        can_spool: impl Future<Output = bool>,
    ) -> Result<bool, ProducerFailure> {
        let Some(mut estimate) = self.detector.proposal.take() else {
            return Ok(true);
        };
        self.first_backlog = None;
        if estimate.needed_lsn.is_invalid() {
            estimate.start_lsn = estimate.start_lsn.max(received);
        }
        let started = Instant::now();
        if self.policy.paused_until > Some(started) || estimate.would_spill(received) {
            return Ok(false);
        }
        let reserving = self.reserve_slot(estimate, can_spool);
        let (reservation, may_add_streaming) =
            match finish_within(self.answer_limit(), reserving).await {
                Ok(Some((reservation, may_stream))) => (Arc::new(reservation), may_stream),
                Ok(None) => {
                    self.policy.pause(started.elapsed() * PAUSE_PER_LOST_TIME);
                    return Ok(false);
                }
                Err(error) => {
                    self.note_refusal(&error, started);
                    return Ok(false);
                }
            };
        let (mut keeper, kept, limit) = (
            JoinSet::new(),
            Arc::clone(&reservation),
            self.answer_limit(),
        );
        let listener = self.context.feedback.hold_open();
        keeper.spawn(async move {
            let _listener = listener;
            kept.keep_alive(limit).await
        });
        let mut opener = JoinSet::new();
        opener.spawn(self.context.open_batch_session(may_add_streaming));
        self.run = Some(CatchUpRun {
            may_add_streaming,
            has_covered_rest: false,
            reservation,
            keeper,
            opener,
            estimate,
            batch_started: started,
        });
        self.detector = BacklogDetector::new(self.policy.bytes_min);
        self.context.metrics.catch_up.active.set(1);
        tracing::info!(
            event = "catch_up_started",
            "catching up through SQL from {}",
            estimate.start_lsn
        );
        finish_within(limit, self.end_source(REPLACED_END_TIME)).await?;
        Ok(true)
    }

    /// Also returns whether batches may ask for blocks.
    async fn reserve_slot(
        &self,
        estimate: BacklogEstimate,
        can_spool: impl Future<Output = bool>,
    ) -> Result<Option<(SlotReservation, bool)>, CatchUpError> {
        let ReaderContext {
            config,
            facts,
            server,
            ..
        } = &self.context;
        let idle_limit = Duration::from_millis(facts.wal_sender_timeout_ms);
        let reservation = SlotReservation::take(&config.publisher, *server, idle_limit).await?;
        // The walsender has decoded a large transaction already. SQL is faster only if neither the
        // batch nor the returning walsender spills it again.
        let is_large = !estimate.needed_lsn.is_invalid();
        let window = reservation.read_window().await?;
        let is_planned = estimate.plan_batch(window, self.policy.bytes_min).is_some();
        let may_stream = is_planned && !reservation.has_origins && can_spool.await;
        if !is_planned || is_large && !(may_stream && reservation.may_log_snapshot) {
            return reservation.release().await.map(|()| None);
        }
        reservation
            .log_restart_point(&config.publisher, is_large)
            .await?;
        Ok(Some((reservation, may_stream)))
    }

    async fn end_source(&mut self, limit: Duration) -> Result<(), CatchUpError> {
        let pid = match std::mem::replace(&mut self.source, MessageSource::None) {
            MessageSource::Walsender(walsender) => {
                let pid = walsender.pid;
                walsender.close(limit).await;
                pid
            }
            MessageSource::Batch(batch) => batch.pid,
            MessageSource::None => return Ok(()),
        };
        match &self.run {
            Some(run) => run.reservation.await_release(pid).await,
            None => Ok(()),
        }
    }

    /// Starts the next source at `position`, which Kafka has just acknowledged. Returns how it
    /// sends large transactions. The last source's records have waited `kafka_delay` for round
    /// trips to Kafka.
    pub(crate) async fn restart(
        &mut self,
        position: Lsn,
        kafka_delay: Duration,
    ) -> Result<Streaming, ProducerFailure> {
        let limit = self.answer_limit();
        match finish_within(limit, self.start_batch(position, kafka_delay)).await {
            Ok(Some(streaming)) => return Ok(streaming),
            Ok(None) => {}
            Err(error) => {
                let started = self.run.as_ref().map(|run| run.batch_started);
                self.note_refusal(&error, started.unwrap_or_else(Instant::now));
            }
        }
        finish_within(limit, self.start_walsender(position)).await?;
        self.run = None;
        self.context.metrics.catch_up.active.set(0);
        tracing::info!(
            event = "catch_up_ended",
            "reading from the walsender again at {position}"
        );
        Ok(self.context.options.streaming)
    }

    async fn start_batch(
        &mut self,
        position: Lsn,
        kafka_delay: Duration,
    ) -> Result<Option<Streaming>, CatchUpError> {
        let Some(run) = &mut self.run else {
            return Ok(None);
        };
        let (mut session, mut was_small) = (None, false);
        let mut was_unpublished = false;
        if let MessageSource::Batch(batch) = &mut self.source {
            match batch.outcome.take() {
                Some(BatchOutcome::Refused(error)) => return Err(error),
                Some(BatchOutcome::Complete(used)) => {
                    let size = batch.end_lsn.bytes_since(run.estimate.start_lsn);
                    let before = run.estimate;
                    run.estimate = before.follow_batch(batch.end_lsn, batch.messages, position);
                    was_small = size < self.policy.bytes_min;
                    if was_small {
                        // It can end within a large transaction's first block, and so look sparse.
                        run.estimate.wal_per_message = before.wal_per_message;
                    }
                    if run.batch_started.elapsed() >= SLOW_BATCH_TIME {
                        run.estimate.batch_bytes = run.estimate.batch_bytes.min(size);
                    } else {
                        was_unpublished = batch.gaps.is_mostly_unpublished(batch.end_lsn);
                    }
                    self.context.metrics.catch_up.batches.inc();
                    session = Some(*used);
                }
                _ => {
                    // The abandoned batch's session has the settings for blocks.
                    run.may_add_streaming = false;
                    run.opener.spawn(self.context.open_batch_session(false));
                }
            }
        }
        self.source = MessageSource::None;
        let window = run.reservation.advance_slot(position).await?;
        // The round trips of a small batch say nothing about those of a full one.
        if let Some(used) = &session
            && !was_small
            && !was_unpublished
            && is_limited_by_kafka(kafka_delay, used.decoding_time)
        {
            tracing::debug!(?kafka_delay, "the link to Kafka limits the rate");
            self.policy.pause(DISTANT_KAFKA_PAUSE);
            return Ok(None);
        }
        // Only a transaction that is known to be large has unsent changes before the position.
        if run.estimate.needed_lsn < position {
            run.estimate.start_lsn = position;
        }
        let mut planned = run.estimate.plan_next_batch(window, self.policy.bytes_min);
        // Without blocks, a large transaction looks like unpublished WAL, and would spill again.
        if planned.is_none() && was_unpublished && run.may_add_streaming && !run.has_covered_rest {
            run.has_covered_rest = true;
            run.estimate = run.estimate.cover_rest();
            planned = run.estimate.plan_next_batch(window, self.policy.bytes_min);
        }
        let Some(end_lsn) = planned else {
            return Ok(None);
        };
        // The batch's end is confirmed even if no message lies there.
        if let Some(guard) = &mut self.guard
            && guard.verify(end_lsn).await.is_err()
        {
            return Err(CatchUpError::Obstacle(
                "the standby's timeline could not be verified",
            ));
        }
        let mut options = self.context.options.clone();
        options.start_lsn = position;
        let adds_streaming = options.streaming == Streaming::Off && run.may_add_streaming;
        if adds_streaming {
            options.streaming = Streaming::On;
        }
        tracing::debug!(
            adds_streaming,
            "reading {position} to {end_lsn} through SQL"
        );
        let (streaming, reservation) = (options.streaming, Arc::clone(&run.reservation));
        let request = BatchRequest {
            options,
            end_lsn,
            adds_streaming,
        };
        run.batch_started = Instant::now();
        let session = match (session, run.opener.join_next().await) {
            (Some(session), _) => session,
            (None, Some(Ok(opened))) => opened?,
            (None, _) => return Err(CatchUpError::Obstacle("the connecting task ended")),
        };
        let batch = SqlBatch::start(session, reservation, request);
        self.source = MessageSource::Batch(Box::new(batch));
        Ok(Some(streaming))
    }

    async fn start_walsender(&mut self, position: Lsn) -> Result<(), CatchUpError> {
        self.end_source(REPLACED_END_TIME).await?;
        let ReaderContext {
            config,
            facts,
            options,
            server,
            feedback,
            ..
        } = &self.context;
        let buffer_bytes = Some(config.limits.receive_buffer_bytes);
        let address = connect::locate_slot(&config.publisher);
        let mut connection = connect::open_walsender(&address, buffer_bytes).await?;
        server.expect_behind(&mut connection).await?;
        let backlog_bytes = connection
            .identify_system()
            .await?
            .wal_lsn
            .bytes_since(position);
        let mut options = options.clone();
        options.start_lsn = position;
        // A status update could set back a slot that another reader has moved, and so hide that.
        feedback.confirm(Lsn::INVALID);
        let walsender = WalsenderConnection::start(
            connection,
            (config, facts),
            &options,
            backlog_bytes,
            feedback.clone(),
        )
        .await?;
        self.source = MessageSource::Walsender(Box::new(walsender));
        if let Some(run) = &self.run {
            run.reservation.check_position(position).await?;
            run.reservation.release().await?;
        }
        feedback.confirm(position);
        Ok(())
    }

    fn note_refusal(&mut self, error: &CatchUpError, started: Instant) {
        self.pause_after_failure(started);
        tracing::info!(
            event = "catch_up_refused",
            "the walsender sends the backlog, because SQL cannot: {error}"
        );
    }

    fn pause_after_failure(&mut self, started: Instant) {
        self.context.metrics.catch_up.refusals.inc();
        self.policy.pause(
            (started.elapsed() * PAUSE_PER_LOST_TIME).clamp(FAILURE_PAUSE_MIN, FAILURE_PAUSE_MAX),
        );
    }

    fn answer_limit(&self) -> Duration {
        Duration::from_millis(self.context.config.intervals.receive_timeout_ms)
    }

    /// Releases the slot. An error that only a batch may have caused becomes a temporary one.
    pub(crate) async fn close<T>(
        &mut self,
        ended: Result<T, ProducerFailure>,
    ) -> Result<T, ProducerFailure> {
        let Some(run) = &self.run else {
            self.end_source(END_TIME).await?;
            return ended;
        };
        let (reservation, started) = (Arc::clone(&run.reservation), run.batch_started);
        let (position, is_clean) = (self.context.feedback.confirmed(), ended.is_ok());
        let limit = Duration::from_millis(self.context.config.intervals.shutdown_timeout_ms);
        let closing = async {
            self.end_source(END_TIME).await?;
            if is_clean {
                reservation.advance_slot(position).await?;
            }
            reservation.release().await
        };
        if let Err(error) = finish_within(limit, closing).await {
            tracing::debug!("the slot's reservation did not end cleanly: {error}");
        }
        self.run = None;
        self.context.metrics.catch_up.active.set(0);
        ended.map_err(|failure| {
            self.pause_after_failure(started);
            match failure.as_definite().map(|stop| stop.kind) {
                Some(StopKind::Spool | StopKind::DiskFull | StopKind::Undecodable) => {
                    ProducerFailure::Transient(RetryCause::Publisher, failure.into())
                }
                _ => failure,
            }
        })
    }
}

//! The slot's messages under one claim, from a walsender or from SQL batches.
//!
//! A claim starts on a walsender. Each later source starts at a position that Kafka has
//! acknowledged, and sends again whatever was incomplete there.

mod switch;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::Error;
use walbraid_wire::replication::{ReplicationMessage, ReplicationOptions};

use super::catch_up::batch::{BatchOutcome, BatchSession, SqlBatch};
use super::catch_up::detector::BacklogDetector;
use super::catch_up::plan::BacklogEstimate;
use super::catch_up::reservation::{CatchUpError, SlotReservation};
use super::connect::ServerInstance;
use super::facts::Facts;
use super::feedback::FeedbackSender;
use super::message;
use super::standby_server::{self, timeline_guard::TimelineGuard};
use super::walsender::WalsenderConnection;
use crate::config::ProducerConfig;
use crate::error::ProducerFailure;
use crate::metrics::{ProducerMetrics, RetryCause};

/// A walsender that starts on a backlog and pauses after this time may be spilling a large
/// transaction.
const START_PATIENCE: Duration = Duration::from_millis(100);
/// How long a backlog is left to the walsender after Kafka has limited the rate.
const BACKPRESSURE_PAUSE: Duration = Duration::from_secs(10);

/// The settings and handles that a claim's walsenders and batches share.
pub(crate) struct ReaderContext {
    pub config: ProducerConfig,
    pub facts: Facts,
    pub options: ReplicationOptions,
    /// The server that holds the slot.
    pub server: ServerInstance,
    pub feedback: FeedbackSender,
    pub metrics: ProducerMetrics,
}

impl ReaderContext {
    /// Classifies an error of the walsender. A lost connection names the server that it was to.
    fn classify_error(&self, error: Error) -> ProducerFailure {
        let is_on_standby = self.config.publisher.connect.slot_standby().is_some();
        if is_on_standby && error.ends_session() && error.is_transient() {
            return standby_server::classify_error(error);
        }
        message::classify(error, &self.options.slot)
    }
}

/// When a producer may catch up through SQL. It outlives the claims.
#[derive(Clone, Copy, Default)]
pub(crate) struct CatchUpPolicy {
    /// The smallest backlog; 0 for never.
    bytes_min: u64,
    paused_until: Option<Instant>,
}

impl CatchUpPolicy {
    pub(crate) fn new(bytes_min: u64) -> Self {
        Self {
            bytes_min,
            paused_until: None,
        }
    }

    fn pause(&mut self, length: Duration) {
        self.paused_until = self.paused_until.max(Some(Instant::now() + length));
    }
}

enum MessageSource {
    Walsender(Box<WalsenderConnection>),
    Batch(Box<SqlBatch>),
    /// One source has ended, and the next has not started.
    None,
}

/// The state between leaving the walsender and returning to it.
struct CatchUpRun {
    reservation: Arc<SlotReservation>,
    keeper: JoinSet<CatchUpError>,
    /// Connects the first batch's session while the walsender ends.
    opener: JoinSet<Result<BatchSession, CatchUpError>>,
    estimate: BacklogEstimate,
    may_add_streaming: bool,
    /// A run continues after unpublished WAL only once, because a busy server always has more.
    has_covered_rest: bool,
    batch_started: Instant,
}

/// Reads the slot for one claim.
pub(crate) struct SlotReader {
    pub context: ReaderContext,
    pub policy: CatchUpPolicy,
    source: MessageSource,
    detector: BacklogDetector,
    /// When to propose the backlog that the claim started with, and its start.
    first_backlog: Option<(Instant, Lsn)>,
    run: Option<CatchUpRun>,
    /// Set if the slot is on a standby.
    guard: Option<TimelineGuard>,
}

impl SlotReader {
    /// A reader that stays on the walsender.
    pub(crate) fn new(
        context: ReaderContext,
        walsender: WalsenderConnection,
        guard: Option<TimelineGuard>,
    ) -> Self {
        Self {
            context,
            policy: CatchUpPolicy::default(),
            source: MessageSource::Walsender(Box::new(walsender)),
            detector: BacklogDetector::default(),
            first_backlog: None,
            run: None,
            guard,
        }
    }

    /// Lets the reader leave the walsender, if that is safe on this publisher. Commits that wait
    /// for the producer as a synchronous standby need the walsender.
    pub(crate) fn allow_catch_up(&mut self, confirmed: Lsn, wal_end: Lsn) {
        let ReaderContext { config, facts, .. } = &self.context;
        let bytes_min = self.policy.bytes_min;
        if bytes_min > 0
            && super::catch_up::is_supported(facts.version_number)
            && !facts.awaits(config.publisher.connect.application_name())
        {
            self.detector = BacklogDetector::new(bytes_min);
            self.first_backlog = (wal_end.bytes_since(confirmed) >= bytes_min)
                .then(|| (Instant::now() + START_PATIENCE, confirmed));
            self.detector.starts_behind = self.first_backlog.is_some();
        }
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.run.is_some()
    }

    /// Whether no message follows until the caller has tried to switch the source.
    pub(crate) fn is_switch_due(&self) -> bool {
        match &self.source {
            _ if self.is_holding() => false,
            MessageSource::Batch(batch) => batch.outcome.is_some(),
            _ => self.detector.proposal.is_some(),
        }
    }

    /// The end of a batch whose messages have all been taken.
    pub(crate) fn find_batch_end(&self) -> Option<Lsn> {
        match &self.source {
            MessageSource::Batch(batch)
                if matches!(batch.outcome, Some(BatchOutcome::Complete(_))) =>
            {
                Some(batch.end_lsn)
            }
            _ => None,
        }
    }

    /// See [`walbraid_wire::replication::ReplicationReceiver::set_lag`].
    pub(crate) fn set_lag(&mut self, lag: Duration) {
        if let MessageSource::Walsender(walsender) = &mut self.source {
            walsender.receiver.set_lag(lag);
        }
    }

    fn is_holding(&self) -> bool {
        self.guard.as_ref().is_some_and(TimelineGuard::is_holding)
    }

    fn admit(&mut self, message: Option<ReplicationMessage>) -> Option<ReplicationMessage> {
        match &mut self.guard {
            Some(guard) => guard.admit(message?),
            None => message,
        }
    }

    /// The next message, if it has been read already.
    pub(crate) fn try_next(&mut self) -> Result<Option<ReplicationMessage>, ProducerFailure> {
        if self.guard.is_none() {
            return self.try_read();
        }
        if self.is_holding() {
            return Ok(None);
        }
        let message = self.try_read()?;
        Ok(self.admit(message))
    }

    /// The pgoutput messages that have been read already. None is taken.
    pub(crate) fn peek_messages(&self) -> Box<dyn Iterator<Item = &[u8]> + '_> {
        match &self.source {
            MessageSource::Walsender(walsender) => {
                let held = self.detector.peek_messages();
                Box::new(held.chain(walsender.receiver.peek_data()))
            }
            MessageSource::Batch(batch) => Box::new(batch.peek_messages()),
            MessageSource::None => Box::new(std::iter::empty()),
        }
    }

    fn try_read(&mut self) -> Result<Option<ReplicationMessage>, ProducerFailure> {
        let walsender = match &mut self.source {
            MessageSource::Walsender(walsender) => walsender,
            MessageSource::Batch(batch) => {
                return Ok(batch.try_next()?.map(ReplicationMessage::XLogData));
            }
            MessageSource::None => return Ok(None),
        };
        let classify = |error: Error| self.context.classify_error(error);
        while self.detector.proposal.is_none() {
            if let Some(message) = self.detector.release_message() {
                return Ok(Some(message));
            }
            let Some(message) = walsender.receiver.try_next().map_err(classify)? else {
                break;
            };
            if let Some(message) = self.detector.examine_message(message) {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// Waits for the next message, or another sign of life. Without `has_room` it waits only for
    /// an error. `is_idle` says that no transaction or block is open. Cancel-safe.
    pub(crate) async fn next(
        &mut self,
        has_room: bool,
        is_idle: bool,
    ) -> Result<Option<ReplicationMessage>, ProducerFailure> {
        let Some(guard) = &mut self.guard else {
            return self.read(has_room, is_idle).await;
        };
        if has_room && guard.is_holding() {
            return guard.release().await;
        }
        let (failed, may_propose) = (guard.await_failure(), is_idle && !guard.is_holding());
        let message = tokio::select! {
            biased;
            failure = failed => return Err(failure),
            message = self.read(has_room, may_propose) => message?,
        };
        Ok(self.admit(message))
    }

    async fn read(
        &mut self,
        has_room: bool,
        is_idle: bool,
    ) -> Result<Option<ReplicationMessage>, ProducerFailure> {
        if has_room {
            let message = self.try_read()?;
            if message.is_some() || self.is_switch_due() {
                return Ok(message);
            }
        } else if self.run.is_none() {
            self.policy.pause(BACKPRESSURE_PAUSE);
        }
        let first_backlog = async {
            let (due, start_lsn) = self.first_backlog.filter(|_| is_idle)?;
            sleep_until(due).await;
            Some(BacklogEstimate {
                start_lsn,
                ..BacklogEstimate::default()
            })
        };
        match (&mut self.source, &mut self.run) {
            (MessageSource::Walsender(walsender), _) => tokio::select! {
                biased;
                read = walsender.receiver.next(), if has_room => match read {
                    Ok(message) => Ok(self.detector.examine_message(message)),
                    Err(error) => Err(self.context.classify_error(error)),
                },
                error = walsender.status.failed() => Err(error.into()),
                Some(estimate) = first_backlog => {
                    self.detector.proposal = Some(estimate);
                    Ok(None)
                }
            },
            (MessageSource::Batch(batch), Some(run)) => tokio::select! {
                biased;
                Some(Ok(error)) = run.keeper.join_next() => Err(error.into()),
                filled = batch.fill(), if has_room => Ok(filled.map(|()| None)?),
            },
            _ => Err(Error::Closed { source: None }.into()),
        }
    }
}

/// The next claim starts on the walsender, which reports any cause that lasts.
impl From<CatchUpError> for ProducerFailure {
    fn from(error: CatchUpError) -> Self {
        let message = format!("catching up through SQL failed: {error}");
        Self::Transient(
            RetryCause::Publisher,
            Stop::new(StopKind::ServerUnreachable, message),
        )
    }
}

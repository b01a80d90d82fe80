//! Opens a snapshot on each server such that both contain the same transactions.
//!
//! This is the requester of [`walbraid_subscriber::hold`]. An attempt that does not work out is
//! abandoned and repeated. The lease is never renewed while a lane is idle because of the hold.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::hold::{self, Answer, Phase, Progress, Request};
use walbraid_subscriber::store::queries;
use walbraid_subscriber::store::streams::Stream;
use walbraid_wire::ConnectOptions;

use super::side::{PageMeter, VerifySide};
use super::snapshot;
use super::standby::{self, StandbyWait, StandbyWaiters};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::diagnosis::VerifyArgs;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::stream_slot;
use crate::servers::subscriber::progress;
use crate::stream::lifecycle::{self, StreamCommand};
use crate::stream::stream_state::{BacklogFinding, SlotState, StreamAnswer, StreamState};

const POLL_MAX: Duration = Duration::from_millis(50);
/// How long an attempt may go without any progress of the consumer.
const SILENCE: Duration = Duration::from_secs(5);
/// How long a stream that is not running gets to start.
const STARTUP: Duration = Duration::from_secs(20);
const RETRY_MIN: Duration = Duration::from_millis(15);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Control statements commit at once, whatever the defaults and the standbys.
pub(super) const CONTROL: &str = "SET synchronous_commit = off; SET jit = off;
                       SET default_transaction_isolation = 'read committed'";

/// Why an attempt ended.
enum AlignmentAbort {
    Retry(&'static str),
    Failed(Stop),
}

impl From<Stop> for AlignmentAbort {
    fn from(stop: Stop) -> Self {
        Self::Failed(stop)
    }
}

const EXPIRED: AlignmentAbort =
    AlignmentAbort::Retry("The consumer would have been paused for too long.");
const INEXACT: AlignmentAbort = AlignmentAbort::Retry(
    "Transactions became visible out of commit order. That needs a free replication slot, and no \
     long transaction or stalled synchronous standby on the publisher; run walbraid doctor.",
);
const STANDBY: &str = "A commit on the publisher is waiting for a synchronous standby.";
const LOCKED: AlignmentAbort =
    AlignmentAbort::Retry("Another session has locked the table on the subscriber.");

/// All sessions of a run.
pub struct ServerPair<'a> {
    pub config: &'a Config,
    pub options: &'a VerifyArgs,
    stream: Stream,
    pub publisher: VerifySide,
    pub subscriber: VerifySide,
    pub(super) meter: PageMeter,
    /// The time zone in which the consumer reads values that have none, as a literal.
    pub(super) zone: String,
    /// Sessions outside the snapshots, on the publisher and on the subscriber.
    pub source: Session,
    pub control: Session,
    /// The last snapshot was an ordinary one that matched no LSN.
    needs_slot: Cell<bool>,
    /// A snapshot may have missed a commit that waits for a synchronous standby.
    pub(super) is_in_doubt: Cell<bool>,
}

impl<'a> ServerPair<'a> {
    /// `application` is the default `application_name` of the sessions.
    pub async fn connect(
        config: &'a Config,
        application: &str,
        options: &'a VerifyArgs,
        operator: Option<&'static dyn Operator>,
    ) -> Result<Self, Stop> {
        let name = |to: &ConnectOptions| to.clone().with_default_application_name(application);
        let to_publisher = name(&config.producer.publisher.connect);
        let to_subscriber = name(&config.consumer.subscriber.connect);
        let (source, control, publisher, subscriber) = tokio::try_join!(
            session::primary(config, application),
            session::subscriber(config, application),
            VerifySide::connect("publisher", &to_publisher, options.jobs),
            VerifySide::connect("subscriber", &to_subscriber, options.jobs),
        )?;
        let stream = lifecycle::require_stream(config, &control, StreamCommand::Inspect).await?;
        let may_hold = queries::may_update_lanes(&control).await;
        if !may_hold.or_stop("subscriber")? {
            let message = "cannot pause the consumer without UPDATE on walbraid.lanes";
            return Err(Stop::new(StopKind::MissingRight, message).hint("Use the consumer's role."));
        }
        source.run(CONTROL).await?;
        control.run(CONTROL).await?;
        let meter = PageMeter::new(options.max_rate, operator);
        Ok(Self {
            config,
            options,
            stream,
            publisher,
            subscriber,
            meter,
            zone: quote::literal(&session::subscriber_zone(config).await?),
            source,
            control,
            needs_slot: Cell::new(false),
            is_in_doubt: Cell::new(false),
        })
    }

    pub(super) fn may_be_two_way(&self) -> bool {
        self.config.consumer.replication.may_be_two_way()
    }

    pub fn sides(&self) -> [&VerifySide; 2] {
        [&self.publisher, &self.subscriber]
    }

    /// Ends both snapshots.
    pub async fn end(&self) -> Result<(), Stop> {
        tokio::try_join!(self.subscriber.end(), self.publisher.end()).map(drop)
    }

    /// Opens the snapshots and returns their LSN. With `lock`, that table of the subscriber stays
    /// at this LSN until its transaction ends.
    pub(super) async fn align(&self, lock: Option<&str>) -> Result<Lsn, Stop> {
        self.meter.show("waiting for the consumer");
        let reason = Cell::new("The consumer has not caught up with the publisher.");
        let attempts = async {
            let (mut seen_running, mut pause) = (Instant::now(), RETRY_MIN);
            loop {
                let waiters = StandbyWaiters::read(&self.source).await?;
                let attempt = match self.read_standstill().await? {
                    None => {
                        let attempt = self.align_running(lock).await;
                        seen_running = Instant::now();
                        attempt
                    }
                    Some(cause) if seen_running.elapsed() > STARTUP => {
                        let message = format!("cannot verify: {cause}");
                        let stop = Stop::new(StopKind::PipelineStopped, message);
                        return Err(stop.detail(reason.get()).hint("Run walbraid status."));
                    }
                    Some(_) => self.align_at_rest(lock).await,
                };
                match attempt {
                    Ok(progress) => match waiters.hidden_from(&self.publisher).await? {
                        Some(StandbyWait::Certain) => reason.set(STANDBY),
                        // A repair would undo that commit on the subscriber.
                        Some(StandbyWait::Possible) if lock.is_some() => reason.set(standby::NOTE),
                        wait => {
                            self.is_in_doubt.update(|was| was || wait.is_some());
                            return Ok(progress);
                        }
                    },
                    Err(AlignmentAbort::Failed(stop)) => return Err(stop),
                    Err(AlignmentAbort::Retry(why)) => reason.set(why),
                }
                tracing::debug!(reason = reason.get(), "taking new snapshots");
                self.end().await?;
                sleep(pause).await;
                pause = RETRY_MAX.min(pause * 2);
            }
        };
        let Ok(progress) = tokio::time::timeout(self.options.timeout, attempts).await else {
            let message = "could not bring both servers to the same LSN in time";
            let stop = Stop::new(StopKind::WaitTimedOut, message)
                .detail(reason.get())
                .hint("Run walbraid status, or raise --timeout.");
            return Err(stream_slot::add_replay_lag(self.config, None, stop).await);
        };
        let progress = progress?;
        tokio::try_join!(self.publisher.share(), self.subscriber.share())?;
        Ok(progress.into_values().max().unwrap_or_default())
    }

    pub(super) async fn read_standstill(&self) -> Result<Option<String>, Stop> {
        let mut state = StreamState::read_consumers(&self.control, &self.stream.name).await?;
        state.slot = Some(SlotState::read(self.config, &self.source, &self.stream.slot).await?);
        Ok(state.describe_standstill())
    }

    async fn progress(&self, session: &Session) -> Result<Progress, Stop> {
        hold::progress(session, &self.config.stream)
            .await
            .or_stop("subscriber")
    }

    async fn align_at_rest(&self, lock: Option<&str>) -> Result<Progress, AlignmentAbort> {
        self.subscriber
            .begin(lock)
            .await?
            .then_some(())
            .ok_or(LOCKED)?;
        self.publisher.begin(None).await?;
        let (source, snapshot) = (Some(&self.source), self.subscriber.main());
        let state =
            StreamState::read_backlog(self.config, source, snapshot, &self.stream, Duration::ZERO)
                .await?;
        for finding in state.backlog() {
            if let BacklogFinding::Lost(stop) | BacklogFinding::TopicUnread(stop) = finding {
                return Err(stop.clone().into());
            }
        }
        if state.is_drained() != StreamAnswer::Yes {
            let why = "The stream is stopped and may have unapplied transactions.";
            return Err(AlignmentAbort::Retry(why));
        }
        Ok(self.progress(snapshot).await?)
    }

    async fn align_running(&self, lock: Option<&str>) -> Result<Progress, AlignmentAbort> {
        let stream = &self.config.stream;
        let request = Request::open(&self.control, stream)
            .await
            .or_stop("subscriber")?;
        let mut request = request.ok_or(AlignmentAbort::Retry(
            "Another verify is pausing the consumer.",
        ))?;
        let result = self.negotiate(&mut request, lock).await;
        request
            .close(&self.control, stream)
            .await
            .or_stop("subscriber")?;
        result
    }

    async fn negotiate(
        &self,
        request: &mut Request,
        lock: Option<&str>,
    ) -> Result<Progress, AlignmentAbort> {
        // An idle consumer looks for the request when this heartbeat arrives.
        progress::request_heartbeat(self.config, &self.source).await;
        self.until(request, |_, _| false, |_, _| true).await?;
        request.phase = Phase::Pause;
        self.until(request, |_, _| true, |_, _| true).await?;

        let connect = &self.config.producer.publisher.connect;
        if !self.needs_slot.take() {
            snapshot::ordinary(&self.publisher, &self.source, request).await?;
        } else if let Err(stop) = snapshot::of_slot(&self.publisher, connect, request).await {
            tracing::debug!(error = stop.message, "could not create a temporary slot");
            return Err(INEXACT);
        }
        progress::request_heartbeat(self.config, &self.source).await;
        request.phase = Phase::Advance;
        let wal_end = request.wal_end;
        self.until(
            request,
            |gate, now| {
                gate.phase == Phase::Pause || gate.first_hidden.is_some() && gate.matches(now)
            },
            |gate, now| {
                (gate.first_hidden.is_some() || gate.covered >= wal_end) && gate.matches(now)
            },
        )
        .await?;

        self.subscriber
            .begin(lock)
            .await?
            .then_some(())
            .ok_or(LOCKED)?;
        request.phase = Phase::Release;
        let gates = self
            .until(request, |_, _| false, |gate, _| gate.covered >= wal_end)
            .await?;
        let progress = self.progress(self.subscriber.main()).await?;
        gates
            .iter()
            .all(|gate| gate.matches(&progress))
            .then_some(progress)
            .ok_or(EXPIRED)
    }

    /// Publishes the request's phase, and waits until the gates of all lanes are done with it.
    async fn until(
        &self,
        request: &Request,
        is_paused: impl Fn(&Answer, &Progress) -> bool,
        is_done: impl Fn(&Answer, &Progress) -> bool,
    ) -> Result<Vec<Answer>, AlignmentAbort> {
        let mut renew = request.phase != Phase::Advance;
        let (mut last, mut since) = (None, Instant::now());
        let began = since;
        let heartbeat = Duration::from_millis(self.config.producer.intervals.heartbeat_interval_ms);
        loop {
            let gates = request
                .exchange(&self.control, &self.config.stream, renew)
                .await;
            let gates = gates.or_stop("subscriber")?.ok_or(EXPIRED)?;
            if gates.iter().any(|gate| gate.has_failed) {
                self.needs_slot.set(request.xmax.is_some());
                return Err(INEXACT);
            }
            let now = self.progress(&self.control).await?;
            if now
                .keys()
                .all(|lane| gates.iter().any(|gate| gate.lanes.contains(lane)))
                && gates
                    .iter()
                    .all(|gate| gate.phase == request.phase && is_done(gate, &now))
            {
                return Ok(gates);
            }
            renew = !gates.iter().any(|gate| is_paused(gate, &now));
            let covered =
                Vec::from_iter(gates.iter().map(|gate| gate.covered.min(request.wal_end)));
            let state = Some((covered, (request.phase == Phase::Advance).then_some(now)));
            if state != last {
                (last, since) = (state, Instant::now());
            } else if since.elapsed() > SILENCE + heartbeat {
                return Err(AlignmentAbort::Retry(
                    "The consumer is blocked, or is an older version.",
                ));
            }
            // Most phases take only a few round trips.
            sleep(POLL_MAX.min(began.elapsed() / 8)).await;
        }
    }
}

//! The part of a cutover during which the clients wait.
//!
//! Unless a step fails, nothing here connects to a server or prints, because both can block. The
//! limit and the signals apply until the decision. Then the clients are resumed regardless.

use std::time::Duration;

use futures_util::future::{join, try_join4};
use tokio::time::{Instant, sleep_until, timeout};
use walbraid_consumer::pipeline::sole::SoleConsumer;
use walbraid_producer::inspect;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::metrics::Metrics;
use walbraid_subscriber::store::streams::StreamEnd;
use walbraid_subscriber::store::switches::SwitchPhase::{Abandoning, Decided, Pausing};
use walbraid_subscriber::store::switches::{self, SwitchAttempt, SwitchPhase};

use super::clients::ClientList;
use super::commands::SwitchTarget;
use super::preparation::PreparedPause;
use super::progress::{ClientLocation, PauseTimes};
use super::record::describe_lost_record;
use super::{RECORD_PATIENCE, SwitchProcedure};
use crate::command::cutover::CutoverProcedure;
use crate::command::cutover::obstacle::{CutoverObstacle, add_new};
use crate::config::Config;
use crate::operator::Operator;
use crate::operator::options::SqlServer;
use crate::operator::signals::Interrupts;
use crate::servers::session::{OrStop, Session};
use crate::servers::write_gate::{OPENED_SUBSCRIBER, WriteGate};
use crate::text::append_sentence;

/// How long the clients wait for the subscriber to record that they go back.
const ABANDON_LIMIT: Duration = Duration::from_millis(500);

/// How long the clients wait for the publisher to reopen.
const REOPEN_LIMIT: Duration = Duration::from_secs(10);

const REPEAT: &str = "Run the command again when that is fixed.";

/// Runs the steps before the decision.
struct PauseLimiter<'a> {
    config: &'a Config,
    deadline: Instant,
    interrupts: &'a mut Interrupts,
    times: &'a mut PauseTimes,
}

impl PauseLimiter<'_> {
    /// Runs a step until the limit or a signal.
    async fn run<T>(
        &mut self,
        name: &'static str,
        step: impl Future<Output = Result<T, Stop>>,
    ) -> Result<T, Stop> {
        let result = tokio::select! {
            biased;
            () = self.interrupts.next() => Err(Stop::new(StopKind::Internal, "interrupted")),
            () = sleep_until(self.deadline) => {
                let limit = self.config.cutover.describe_limit();
                let message = format!("the pause reached {limit} in step \"{name}\"");
                let hint = "Try again when no long transaction is open, or raise the limit.";
                Err(Stop::new(StopKind::WaitTimedOut, message).hint(hint))
            }
            result = step => result,
        };
        self.times.end_step(name);
        result
    }

    /// The time to wait for open transactions. It leaves enough to name them.
    fn find_patience(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now()) * 4 / 5
    }
}

/// Makes the subscriber ready for the clients, after the decision.
pub(super) struct SubscriberOpening<'a> {
    config: &'a Config,
    consumer: Option<SoleConsumer>,
    gate: WriteGate<'a>,
    has_reopened: bool,
}

impl<'a> SubscriberOpening<'a> {
    pub(super) fn new(config: &'a Config) -> Self {
        Self {
            config,
            consumer: None,
            gate: WriteGate::new(config, SqlServer::Subscriber),
            has_reopened: false,
        }
    }

    /// Opens the connections in advance.
    pub(super) async fn connect(&mut self) -> Result<(), Stop> {
        let mut consumer = self.open_consumer().await?;
        consumer.prepare_fence().await?;
        self.consumer = Some(consumer);
        self.gate.connect().await
    }

    async fn open_consumer(&self) -> Result<SoleConsumer, Stop> {
        let config = self.config;
        let metrics = Metrics::new(&config.stream, &mut Default::default());
        SoleConsumer::open(&config.consumer, metrics).await
    }

    /// The reverse stream's start lies after the last applied change, and before the first of the
    /// clients. Storing it also takes the fence to the synchronous standbys.
    async fn run(&mut self, attempt: &SwitchAttempt, subscriber: &Session) -> Result<(), Stop> {
        let record = switches::read(subscriber, &self.config.stream).await?;
        let record = record.filter(|one| one.attempt == *attempt && one.phase.is_decided());
        record.ok_or_else(describe_lost_record)?;
        let mut consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => self.open_consumer().await?,
        };
        consumer.fence_lanes(StreamEnd::Switching).await?;
        let start = (inspect::committed_lsn(subscriber).await).or_stop("subscriber")?;
        attempt.keep_reverse_start(subscriber, start).await?;
        self.has_reopened |= self.gate.reopen().await?;
        Ok(())
    }
}

/// Finishes work for which the clients wait.
pub(super) async fn ignore_signals<T>(
    interrupts: &mut Interrupts,
    operator: &dyn Operator,
    work: impl Future<Output = T>,
) -> T {
    let mut work = Box::pin(work);
    loop {
        tokio::select! {
            biased;
            () = interrupts.next() => {
                operator.report("ignored   a signal, because the clients may be paused");
            }
            result = &mut work => return result,
        }
    }
}

/// Stops the writes, and makes the last checks. Returns the publisher's drained position, or `None`
/// after an obstacle.
async fn hold_clients(
    procedure: &CutoverProcedure<'_>,
    ready: &mut PreparedPause<'_>,
    (target, limiter): (&SwitchTarget, &mut PauseLimiter<'_>),
    found: &mut Vec<CutoverObstacle>,
) -> Result<Option<Lsn>, Stop> {
    let (config, sessions) = (procedure.config, procedure.sessions());
    if let Some(command) = &config.cutover.pause {
        let pausing = target.run_once(command, async |process| {
            let exit = async { Ok(process.wait().await) };
            limiter.run("pause", exit).await
        });
        pausing.await?;
    }
    if ready.closes_publisher {
        let closing = ready.publisher_gate.close(&procedure.options.accepted);
        limiter.run("close", closing).await?;
    }
    let settling = ready.drain.settle(sessions, limiter.find_patience());
    let drained = match limiter.run("drain", settling).await? {
        Ok(drained) => drained,
        Err(writers) => {
            found.extend(writers);
            return Ok(None);
        }
    };
    let require_slot = async {
        for one in &procedure.moves {
            one.require_slot(sessions.1).await?;
        }
        match &procedure.reverse {
            Some(reverse) => reverse.require_slot(sessions.1).await.map(drop),
            None => Ok(()),
        }
    };
    let checks = try_join4(
        ready.schemas.find_migrations(sessions),
        ready.drain.find_new_work(sessions.1),
        ready.sequences.follow_changes(config, sessions),
        require_slot,
    );
    let (migrations, work, sequences, ()) = limiter.run("checks", checks).await?;
    add_new(found, [migrations, work, sequences].concat());
    if procedure.is_clear(found) {
        let patience = limiter.find_patience();
        let last_checks = async {
            found.extend(ready.drain.find_writes(sessions, drained, patience).await?);
            let unreplicated = &ready.unreplicated;
            procedure.recheck_unreplicated(unreplicated, found).await
        };
        limiter.run("writes", last_checks).await?;
    }
    Ok(procedure.is_clear(found).then_some(drained))
}

/// Adds the open transactions to the error of a pause that has reached its limit.
async fn name_delay(procedure: &CutoverProcedure<'_>, outcome: &mut Result<(), Stop>) {
    if let Err(stop) = outcome
        && stop.kind == StopKind::WaitTimedOut
        && let Ok(Ok(clients)) = timeout(REOPEN_LIMIT, ClientList::read(&procedure.publisher)).await
        && let Some(sentence) = clients.explain_delay(procedure.config.cutover.pause_limit)
    {
        append_sentence(&mut stop.detail, &sentence);
    }
}

impl SwitchProcedure<'_> {
    /// Pauses the clients, and resumes them on one of the servers.
    pub(super) async fn pause_and_switch(
        &mut self,
        procedure: &CutoverProcedure<'_>,
        mut ready: PreparedPause<'_>,
        attempt: &SwitchAttempt,
        interrupts: &mut Interrupts,
    ) -> Result<(), Stop> {
        let (limit, operator) = (self.config.cutover.pause_limit, self.operator);
        if self.options.switch {
            let seconds = limit.as_secs_f64();
            operator.report(&format!("pausing   the clients, for at most {seconds} s"));
        }
        let phases = (SwitchPhase::Preparing, Pausing);
        let recording = self.record.advance(attempt, phases, RECORD_PATIENCE);
        if interrupts.end(recording).await? != Some(Pausing) {
            return Err(describe_lost_record());
        }
        self.progress.clients = Some(ClientLocation::Paused);
        self.progress.pause.start();
        let mut limiter = PauseLimiter {
            config: self.config,
            deadline: Instant::now() + limit,
            interrupts: &mut *interrupts,
            times: &mut self.progress.pause,
        };
        let control = (&self.record.target, &mut limiter);
        let found = &mut self.progress.obstacles;
        let held = Box::pin(hold_clients(procedure, &mut ready, control, found)).await;
        let mut decision = None;
        if let Ok(Some(drained)) = held {
            let decide = async |session: &Session| Ok(attempt.decide(session, drained).await?);
            decision = Some(limiter.run("decide", self.record.run(decide)).await);
        }
        let ending = async {
            let (phase, mut outcome) = match decision {
                Some(Ok(phase)) => (phase, Err(describe_lost_record())),
                Some(Err(stop)) => (self.settle_decision(attempt).await?, Err(stop)),
                None => (self.abandon(attempt).await, held.map(drop)),
            };
            let Some(phase) = phase else {
                self.progress.clients = None;
                return Err(describe_lost_record());
            };
            if phase.is_decided() {
                return self.go_forward(attempt, &mut ready.opening).await;
            }
            let naming = Box::pin(name_delay(procedure, &mut outcome));
            let resumed = join(naming, self.go_back(&mut ready.publisher_gate))
                .await
                .1;
            if let (Err(_), Err(cause)) = (&resumed, &outcome) {
                operator.report(&format!("failed    {}", cause.message));
            }
            resumed.and(outcome)
        };
        ignore_signals(interrupts, operator, ending).await
    }

    /// Finds out whether a decision without an answer was stored, and prevents it if it was not.
    async fn settle_decision(
        &mut self,
        attempt: &SwitchAttempt,
    ) -> Result<Option<SwitchPhase>, Stop> {
        let settling = (self.record).advance(attempt, (Pausing, Abandoning), self.options.timeout);
        settling.await.map_err(|stop| {
            let message = format!("cannot tell if the switch was decided: {}", stop.message);
            Stop::new(stop.kind, message)
                .detail("The subscriber has the answer. The clients stay paused until it is known.")
                .hint(REPEAT)
        })
    }

    /// No decision was sent, so the clients can go back even if the subscriber is unreachable.
    async fn abandon(&mut self, attempt: &SwitchAttempt) -> Option<SwitchPhase> {
        let recording = (self.record).advance(attempt, (Pausing, Abandoning), Duration::ZERO);
        match timeout(ABANDON_LIMIT, recording).await {
            Ok(Ok(phase)) => phase,
            _ => Some(Abandoning),
        }
    }

    /// Resumes the clients on the publisher, even if it stays closed: they can then still read.
    pub(super) async fn go_back(&mut self, gate: &mut WriteGate<'_>) -> Result<(), Stop> {
        let reopened = timeout(REOPEN_LIMIT, gate.reopen()).await;
        let reopened = reopened.unwrap_or_else(|_| {
            let message = "the publisher does not respond";
            Err(Stop::new(StopKind::ServerUnreachable, message))
        });
        self.progress.pause.end_step("reopen");
        let (target, resume) = (&self.record.target, self.config.cutover.resume.as_ref());
        let resumed = target.run_with_retries(resume, self.options.timeout).await;
        self.progress.pause.end_step("resume");
        resumed?;
        if self.options.switch {
            self.operator
                .report("resumed   the clients on the publisher");
            self.report_pause();
        } else if matches!(reopened, Ok(true)) {
            self.operator.report("reopened  the publisher to writes");
        }
        reopened.map_err(|stop| {
            let message = format!("the publisher may be closed to writes: {}", stop.message);
            Stop::new(stop.kind, message).hint(REPEAT)
        })?;
        self.progress.clients = Some(ClientLocation::Publisher);
        Ok(())
    }

    /// Resumes the clients on the subscriber. The switch must be decided.
    pub(super) async fn go_forward(
        &mut self,
        attempt: &SwitchAttempt,
        opening: &mut SubscriberOpening<'_>,
    ) -> Result<(), Stop> {
        let (settings, limit) = (&self.config.cutover, self.options.timeout);
        let open = async |session: &Session| Box::pin(opening.run(attempt, session)).await;
        self.record.retry(limit, open).await?;
        self.progress.pause.end_step("fence");
        let target = &self.record.target;
        for (name, command) in [("switch", &settings.switch), ("resume", &settings.resume)] {
            target.run_with_retries(command.as_ref(), limit).await?;
            self.progress.pause.end_step(name);
        }
        self.progress.clients = Some(ClientLocation::Subscriber);
        let line = format!("switched  the clients to {target}");
        let phases = (Decided, SwitchPhase::Resumed);
        let recorded = self.record.advance(attempt, phases, RECORD_PATIENCE).await;
        if opening.has_reopened {
            self.operator.report(OPENED_SUBSCRIBER);
        }
        if self.options.switch {
            self.operator.report(&line);
            self.report_pause();
        } else {
            self.operator
                .report("fenced    no consumer can apply the publisher's changes any more");
        }
        match recorded? {
            Some(SwitchPhase::Resumed) => Ok(()),
            _ => Err(describe_lost_record()),
        }
    }

    fn report_pause(&self) {
        if let Some(line) = self.progress.pause.describe() {
            self.operator.report(&line);
        }
    }
}

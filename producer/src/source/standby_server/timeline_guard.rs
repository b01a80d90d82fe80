//! Keeps a claim that reads a standby on the timeline where it started.
//!
//! A logical walsender survives its standby's promotion, and follows a switch to another timeline,
//! without telling its client. A message is therefore passed on only after a second connection has
//! seen that the standby had replayed its LSN, and was then still on the claim's timeline. One
//! such check covers everything that the standby has replayed.
//!
//! The claim's polls accept only the primary that it started with. The guard therefore also ends
//! the claim when that server is lost, as a walsender on it would.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::replication::ReplicationMessage;
use walbraid_wire::{ConnectOptions, Error};

use super::{StandbySession, describe_error};
use crate::config::Publisher;
use crate::error::{self, ProducerFailure};
use crate::metrics::RetryCause;
use crate::source::connect::{self, ServerInstance};

/// The shortest time between two checks.
const CHECK_PAUSE: Duration = Duration::from_millis(10);
const PRIMARY_POLL: Duration = Duration::from_secs(2);

/// The LSN up to which the WAL is on the claim's timeline, or the reason to end the claim.
type GuardState = Result<Lsn, Stop>;

/// The handle of the guard's task. Dropping it cancels the task.
pub(crate) struct TimelineGuard {
    /// The last LSN that was taken from `state`.
    verified: Lsn,
    held: Option<ReplicationMessage>,
    state: watch::Receiver<GuardState>,
    request: Arc<Notify>,
    _task: JoinSet<()>,
}

impl TimelineGuard {
    /// Guards a claim whose slot is at `confirmed`.
    pub(crate) fn start(
        (publisher, primary): (&Publisher, ServerInstance),
        standby: &StandbySession,
        confirmed: Lsn,
    ) -> Self {
        let (output, state) = watch::channel(Ok(confirmed));
        let checker = TimelineChecker {
            options: standby.options.clone(),
            server: standby.identity.instance,
            timeline: standby.identity.timeline,
            request: Arc::default(),
            output,
        };
        let (request, publisher) = (Arc::clone(&checker.request), publisher.clone());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let stop = tokio::select! {
                ended = checker.run() => ended.unwrap_or_else(|error| describe_error(&error)),
                Err(error) = watch_primary(&publisher, primary) => error::stop(&error),
            };
            checker.output.send_modify(|state| *state = Err(stop));
        });
        Self {
            verified: confirmed,
            held: None,
            state,
            request,
            _task: task,
        }
    }

    /// Whether a message waits for a check. No other one may be read before it is released.
    pub(crate) fn is_holding(&self) -> bool {
        self.held.is_some()
    }

    /// Returns the message if its LSN is verified, and holds it otherwise.
    pub(crate) fn admit(&mut self, message: ReplicationMessage) -> Option<ReplicationMessage> {
        let lsn = find_lsn(&message);
        if lsn > self.verified
            && let Ok(verified) = &*self.state.borrow()
        {
            self.verified = self.verified.max(*verified);
        }
        if lsn <= self.verified {
            return Some(message);
        }
        self.held = Some(message);
        None
    }

    /// Waits until the held message is verified, and returns it. Cancel-safe.
    pub(crate) async fn release(&mut self) -> Result<Option<ReplicationMessage>, ProducerFailure> {
        let lsn = self.held.as_ref().map_or(Lsn::INVALID, find_lsn);
        self.verify(lsn).await?;
        Ok(self.held.take())
    }

    /// Waits until the WAL up to `lsn` is known to be on the claim's timeline. Cancel-safe.
    pub(crate) async fn verify(&mut self, lsn: Lsn) -> Result<(), ProducerFailure> {
        loop {
            let state = self.state.borrow_and_update().clone();
            self.verified = self.verified.max(state.map_err(end_claim)?);
            if lsn <= self.verified {
                return Ok(());
            }
            self.request.notify_one();
            if self.state.changed().await.is_err() {
                return Err(Error::Closed { source: None }.into());
            }
        }
    }

    /// Waits until the claim must end.
    pub(crate) fn await_failure(&self) -> impl Future<Output = ProducerFailure> + Send + use<> {
        let mut state = self.state.clone();
        async move {
            let ended = state.wait_for(Result::is_err).await;
            match ended.ok().and_then(|state| state.as_ref().err().cloned()) {
                Some(stop) => end_claim(stop),
                None => Error::Closed { source: None }.into(),
            }
        }
    }
}

/// The next claim compares both servers, and reports any cause that lasts.
fn end_claim(stop: Stop) -> ProducerFailure {
    ProducerFailure::Transient(RetryCause::Publisher, stop)
}

/// The LSN of a commit message is the end of its transaction.
fn find_lsn(message: &ReplicationMessage) -> Lsn {
    match message {
        ReplicationMessage::XLogData(data) => data.start,
        ReplicationMessage::Keepalive(keepalive) => keepalive.wal_end,
        ReplicationMessage::End => Lsn::INVALID,
    }
}

struct TimelineChecker {
    options: ConnectOptions,
    server: ServerInstance,
    timeline: u32,
    request: Arc<Notify>,
    output: watch::Sender<GuardState>,
}

impl TimelineChecker {
    /// Checks at each request, until the standby has left the timeline.
    async fn run(&self) -> Result<Stop, Error> {
        let mut walsender = self.server.connect_walsender(&self.options).await?;
        loop {
            self.request.notified().await;
            let select = "select pg_last_wal_replay_lsn()";
            let rows = walsender.simple_query(select).await?;
            let replayed = rows.first().and_then(|row| row.value(0)?.parse().ok());
            let timeline = walsender.identify_system().await?.timeline;
            let Some(replayed) = replayed.filter(|_| timeline == self.timeline) else {
                let message = format!("standby has left timeline {}", self.timeline);
                return Ok(Stop::new(StopKind::ServerUnreachable, message));
            };
            self.output.send_modify(|state| *state = Ok(replayed));
            sleep(CHECK_PAUSE).await;
        }
    }
}

/// Fails when the primary is lost, or its address leads to another server.
async fn watch_primary(publisher: &Publisher, server: ServerInstance) -> Result<!, Error> {
    let sql = connect::sql(publisher).await?;
    while ServerInstance::read(&sql).await? == server {
        sleep(PRIMARY_POLL).await;
    }
    Err(Error::Closed { source: None })
}

//! The session that holds a switch's lock and writes its record.
//!
//! It is used for nothing else, so no abandoned statement can delay it. A step that fails or is
//! canceled closes it, which releases the lock. The record's updates are safe without the lock, so
//! only slow steps take it again.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::store::switches::{self, SwitchAttempt, SwitchPhase, SwitchRecord};

use super::RECORD_PATIENCE;
use super::commands::SwitchTarget;
use crate::command::cutover::APPLICATION;
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::{self, Session};
use crate::stream::lifecycle::{PhaseInquiry, StreamCommand, StreamPhase};

/// How long one try of a step may take.
const TRY_LIMIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// If this machine dies, the server releases the lock within seconds.
const DETECT_LOST_CLIENT: &str = "SET tcp_keepalives_idle = 5; SET tcp_keepalives_interval = 2; \
    SET tcp_keepalives_count = 3; SET tcp_user_timeout = 11000";

pub(super) struct RecordSession<'a> {
    config: &'a Config,
    operator: &'a dyn Operator,
    session: Option<Session>,
    /// The subscriber's primary, as of the last connection.
    pub(super) target: SwitchTarget,
}

async fn connect(config: &Config) -> Result<Session, Stop> {
    let session = session::subscriber(config, APPLICATION).await?;
    session.run(DETECT_LOST_CLIENT).await?;
    Ok(session)
}

impl<'a> RecordSession<'a> {
    pub(super) async fn open(config: &'a Config, operator: &'a dyn Operator) -> Result<Self, Stop> {
        let session = connect(config).await?;
        Ok(Self {
            config,
            operator,
            target: SwitchTarget::of(config, &session),
            session: Some(session),
        })
    }

    /// Runs a step once.
    pub(super) async fn run<T>(
        &mut self,
        step: impl AsyncFnOnce(&Session) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let session = match self.session.take() {
            Some(session) => session,
            None => Box::pin(connect(self.config)).await?,
        };
        self.target = SwitchTarget::of(self.config, &session);
        let value = step(&session).await?;
        self.session = Some(session);
        Ok(value)
    }

    /// Repeats a step on new sessions until it succeeds, or fails after `patience`.
    pub(super) async fn retry<T>(
        &mut self,
        patience: Duration,
        mut step: impl AsyncFnMut(&Session) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let (start, mut is_reported) = (Instant::now(), false);
        loop {
            let stop = match timeout(TRY_LIMIT, self.run(&mut step)).await {
                Ok(Ok(value)) => return Ok(value),
                Ok(Err(stop)) => stop,
                Err(_) => Stop::new(
                    StopKind::ServerUnreachable,
                    "the subscriber does not respond",
                ),
            };
            if needs_person(&stop) || start.elapsed() >= patience {
                return Err(stop);
            }
            if !std::mem::replace(&mut is_reported, true) {
                let line = format!("retrying  after an error: {}", stop.message);
                self.operator.report(&line);
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Keeps other switches and promotions out. It may be held already.
    pub(super) async fn lock(&mut self) -> Result<(), Stop> {
        let stream = &self.config.stream;
        let lock = async |session: &Session| Ok(switches::lock(session, stream).await?);
        self.retry(RECORD_PATIENCE, lock).await
    }

    /// Changes the phase if it is `from`. Returns the phase that is then stored, or `None` if the
    /// attempt's record is gone.
    pub(super) async fn advance(
        &mut self,
        attempt: &SwitchAttempt,
        (from, to): (SwitchPhase, SwitchPhase),
        patience: Duration,
    ) -> Result<Option<SwitchPhase>, Stop> {
        let update = async |session: &Session| Ok(attempt.advance(session, from, to).await?);
        self.retry(patience, update).await
    }

    /// Takes the lock, and returns the attempt's record if it still exists.
    pub(super) async fn lock_and_read(
        &mut self,
        attempt: &SwitchAttempt,
    ) -> Result<Option<SwitchRecord>, Stop> {
        self.lock().await?;
        let stream = &self.config.stream;
        let record = self.run(async |session| Ok(switches::read(session, stream).await?));
        Ok(record.await?.filter(|record| record.attempt == *attempt))
    }

    /// Takes the lock, and returns the attempt that an earlier command has left.
    pub(super) async fn take_over(&mut self) -> Result<Option<SwitchAttempt>, Stop> {
        self.lock().await?;
        let stream = &self.config.stream;
        self.run(async |session| {
            let Some(record) = switches::read(session, stream).await? else {
                return Ok(None);
            };
            if record.phase == SwitchPhase::Pausing {
                // Its command may still be running without the lock, and must not decide.
                (record
                    .attempt
                    .advance(session, record.phase, SwitchPhase::Abandoning))
                .await?;
            }
            Ok(Some(record.attempt))
        })
        .await
    }

    /// Reads the stream's phase in the session that has the lock.
    pub(super) async fn read_phase(&mut self) -> Result<StreamPhase, Stop> {
        let inquiry = PhaseInquiry::new(self.config, StreamCommand::Switch);
        self.run(async |session| Ok(inquiry.read(Ok(session)).await))
            .await
    }
}

fn needs_person(stop: &Stop) -> bool {
    use StopKind::{Authentication, LaneOwnedElsewhere, MissingRight, NotSetUp};
    matches!(
        stop.kind,
        Authentication | LaneOwnedElsewhere | MissingRight | NotSetUp
    )
}

/// The error of an attempt whose record is not as it left it.
pub(super) fn describe_lost_record() -> Stop {
    let message = "the record of this switch has changed on the subscriber";
    Stop::new(StopKind::LaneOwnedElsewhere, message)
        .detail("Another command has taken over, or the subscriber lost commits in a failover.")
        .hint("Run \"walbraid status\", and check which server the clients use.")
}

//! Classifies the consumer's errors: retry, stop with a message, or give up a lost lane.
//!
//! Errors of PostgreSQL, Kafka and the registry are all classified here. A transient error is
//! retried without limit, with a growing pause, and is logged once when it starts and once when it
//! ends. A definite error ends the process with its exit code, after all earlier transactions have
//! been applied.
//!
//! For an error inside a unit, the engine decides whether it is final. This module
//! only says what its SQLSTATE means in that case.

pub mod repair;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::error::KafkaError;
use walbraid_kafka::error::{classify_call, is_from_registry};
use walbraid_schemas::error::{Stop, StopKind};
use walbraid_schemas::process::backoff::BackOff;
use walbraid_wire::{Error as WireError, ServerRole, SqlState};

/// Pauses between retries.
const BACK_OFF: BackOff = BackOff {
    first_ms: 100,
    max_ms: 5_000,
};

/// Why something did not work.
#[derive(Debug)]
pub enum Failure {
    /// It passes by itself.
    Transient(Transient),
    /// A person must act.
    Definite(Stop),
    /// The lane is another's.
    Fenced,
    /// The process is to end.
    Shutdown,
}

/// An error that passes by itself.
#[derive(Debug)]
pub struct Transient {
    /// What kind it is: the label under which retries are counted.
    pub cause: Cause,
    /// The same as a stop, for commands that try once.
    pub stop: Stop,
}

/// Causes of retries, as they are counted.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Cause {
    /// A connection was lost or could not be made.
    Connection,
    /// The server shuts down or starts up.
    Shutdown,
    /// Deadlock, serialization failure, lock time-out.
    Lock,
    /// The statement was cancelled.
    Cancel,
    /// The subscriber is read-only: it is a stand-by, or was made one.
    ReadOnly,
    /// The subscriber's disk is full.
    DiskFull,
    /// The subscriber is short of connections, memory or such.
    Resources,
    /// A replication origin is still held by a session that ends.
    OriginInUse,
    /// Kafka is out of reach or not ready.
    Kafka,
    /// The registry is out of reach or answers 5xx.
    Registry,
}

impl Cause {
    /// The metric's label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Shutdown => "shutdown",
            Self::Lock => "lock",
            Self::Cancel => "cancel",
            Self::ReadOnly => "read_only",
            Self::DiskFull => "disk_full",
            Self::Resources => "resources",
            Self::OriginInUse => "origin_in_use",
            Self::Kafka => "kafka",
            Self::Registry => "registry",
        }
    }
}

/// Counts the retries of a reader.
pub trait RetryCounter: Sync {
    fn retried(&self, cause: Cause);
}

/// For a reader without metrics.
impl RetryCounter for () {
    fn retried(&self, _: Cause) {}
}

impl Failure {
    /// The failure as a stop, for commands that try once.
    pub fn into_stop(self) -> Stop {
        match self {
            Self::Transient(transient) => transient.stop,
            Self::Definite(stop) => stop,
            Self::Fenced => Stop::new(
                StopKind::LaneOwnedElsewhere,
                "the lane is owned by another consumer",
            ),
            Self::Shutdown => Stop::new(StopKind::Internal, "interrupted by shutdown"),
        }
    }

    /// True if the subscriber has no replication origin for one more worker: fewer can do.
    pub fn is_for_want_of_origins(&self) -> bool {
        matches!(self, Self::Definite(stop) if stop.kind == StopKind::OriginLimit)
    }

    /// True if the subscriber is short of something that sessions take: connections, as a rule.
    pub fn is_for_want_of_resources(&self) -> bool {
        matches!(self, Self::Transient(transient) if transient.cause == Cause::Resources)
    }

    /// A transient failure.
    pub fn transient(cause: Cause, kind: StopKind, message: String) -> Self {
        failure_of(Some(cause), Stop::new(kind, message))
    }

    /// A definite failure.
    pub fn definite(kind: StopKind, message: String) -> Self {
        Self::Definite(Stop::new(kind, message))
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        failure.into_stop()
    }
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        let cause = match &error {
            WireError::Server(server) => cause_of(server.sqlstate).map(|(cause, _)| cause),
            _ => error.is_transient().then_some(Cause::Connection),
        };
        failure_of(cause, error.to_stop("subscriber", ServerRole::Subscriber))
    }
}

impl From<tokio_postgres::Error> for Failure {
    fn from(error: tokio_postgres::Error) -> Self {
        WireError::from(error).into()
    }
}

impl From<KafkaError> for Failure {
    fn from(error: KafkaError) -> Self {
        classify_call(&error, None).into()
    }
}

impl From<walbraid_kafka::Error> for Failure {
    fn from(error: walbraid_kafka::Error) -> Self {
        let cause = match is_from_registry(&error.stop) {
            true => Cause::Registry,
            false => Cause::Kafka,
        };
        failure_of(error.is_temporary.then_some(cause), error.stop)
    }
}

fn failure_of(cause: Option<Cause>, stop: Stop) -> Failure {
    match cause {
        Some(cause) => Failure::Transient(Transient { cause, stop }),
        None => Failure::Definite(stop),
    }
}

/// The answer, unless the subscriber is silent for too long.
pub async fn in_time<T>(
    limit: Option<Duration>,
    answer: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let Some(limit) = limit else {
        return answer.await;
    };
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => answer,
        Err(_) => {
            let (seconds, kind) = (limit.as_secs_f64(), StopKind::ServerUnreachable);
            let message = format!("subscriber did not respond for {seconds} s");
            Err(Failure::transient(Cause::Connection, kind, message))
        }
    }
}

/// The cause a transient SQLSTATE is counted under, and the stop it would be for a command that
/// tries once; `None` when it does not pass by itself.
pub fn cause_of(state: SqlState) -> Option<(Cause, StopKind)> {
    let cause = match state {
        SqlState::READ_ONLY_SQL_TRANSACTION => Cause::ReadOnly,
        SqlState::DISK_FULL => Cause::DiskFull,
        SqlState::OBJECT_IN_USE => Cause::OriginInUse,
        SqlState::QUERY_CANCELED => Cause::Cancel,
        _ if !state.is_transient() => return None,
        _ => match state.class() {
            "08" => Cause::Connection,
            "57" => Cause::Shutdown,
            "40" | "55" => Cause::Lock,
            _ => Cause::Resources,
        },
    };
    Some((cause, state.stop_kind(ServerRole::Subscriber)))
}

/// Pauses between tries of one thing: they grow, and the log hears of the first and of the end.
#[derive(Debug)]
pub struct Retry {
    what: &'static str,
    tries: u32,
    failing: Option<FailureStreak>,
    trouble: Trouble,
}

/// What is tried again just now, for whoever is not the one who tries.
#[derive(Clone, Debug, Default)]
pub struct Trouble(Arc<Mutex<Option<String>>>);

impl Trouble {
    /// Why it failed last, while it does.
    pub fn reason(&self) -> Option<String> {
        let reason = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        reason.clone()
    }

    fn set(&self, reason: Option<String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = reason;
    }
}

#[derive(Debug)]
struct FailureStreak {
    since: Instant,
    reason: String,
}

impl Retry {
    /// Nothing has failed yet.
    pub fn new(what: &'static str) -> Self {
        Self::seen(what, Trouble::default())
    }

    /// Nothing has failed yet; what does is seen in `trouble`.
    pub fn seen(what: &'static str, trouble: Trouble) -> Self {
        Self {
            what,
            tries: 0,
            failing: None,
            trouble,
        }
    }

    /// A try failed: says so if it is the first, and answers how long to wait.
    pub fn failed(&mut self, transient: &Transient) -> Duration {
        let reason = &transient.stop.message;
        self.trouble.set(Some(reason.clone()));
        match &mut self.failing {
            None => {
                let cause = transient.cause.name();
                tracing::warn!(
                    event = "retry_started",
                    activity = self.what,
                    cause,
                    "{} failed, trying again: {reason}",
                    self.what
                );
                self.failing = Some(FailureStreak {
                    since: Instant::now(),
                    reason: reason.clone(),
                });
            }
            Some(failing) => {
                tracing::debug!(tries = self.tries, "{} failed again: {reason}", self.what);
                failing.reason.clone_from(reason);
            }
        }
        self.tries = self.tries.saturating_add(1);
        BACK_OFF.pause(self.tries)
    }

    /// Whether the last try has failed.
    pub fn is_failing(&self) -> bool {
        self.failing.is_some()
    }

    /// It worked: says so if it had failed before.
    pub fn worked(&mut self) {
        if let Some(failing) = self.failing.take() {
            self.trouble.set(None);
            let seconds = failing.since.elapsed().as_secs_f64();
            tracing::info!(
                event = "retry_succeeded",
                activity = self.what,
                tries = self.tries,
                "{} works again after {seconds:.1} s",
                self.what
            );
        }
        self.tries = 0;
    }

    /// Why it failed last, while it does.
    pub fn reason(&self) -> Option<&str> {
        self.failing.as_ref().map(|failing| failing.reason.as_str())
    }
}

impl Drop for Retry {
    fn drop(&mut self) {
        // Nobody tries any more.
        self.trouble.set(None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_that_pass_by_themselves_are_counted_by_cause() {
        let check = |code: &str, cause: Option<Cause>| {
            let found = cause_of(SqlState::from_code(code)).map(|(cause, _)| cause);
            assert_eq!(found, cause, "{code}");
        };
        check("40P01", Some(Cause::Lock));
        check("40001", Some(Cause::Lock));
        check("55P03", Some(Cause::Lock));
        check("57014", Some(Cause::Cancel));
        check("57P01", Some(Cause::Shutdown));
        check("08006", Some(Cause::Connection));
        check("25006", Some(Cause::ReadOnly));
        check("53100", Some(Cause::DiskFull));
        check("53300", Some(Cause::Resources));
        check("55006", Some(Cause::OriginInUse));
        check("23505", None);
        check("42P01", None);
    }

    #[test]
    fn facts_have_the_stop_of_their_class() {
        let check = |code: &str, kind: StopKind| {
            let found = SqlState::from_code(code).stop_kind(ServerRole::Subscriber);
            assert_eq!(found, kind, "{code}");
        };
        check("23502", StopKind::RowRefused);
        check("22001", StopKind::RowRefused);
        check("42P01", StopKind::SubscriberShape);
        check("42501", StopKind::MissingRight);
        check("53400", StopKind::OriginLimit);
        check("3D000", StopKind::Usage);
        check("57P04", StopKind::Usage);
        check("P0001", StopKind::SubscriberError);
    }

    #[test]
    fn pauses_grow_to_a_bound_and_start_anew() {
        let mut retry = Retry::new("a thing");
        let Failure::Transient(transient) =
            Failure::transient(Cause::Kafka, StopKind::KafkaUnreachable, String::new())
        else {
            unreachable!("made transient")
        };
        let pauses: Vec<u128> = (0..9)
            .map(|_| retry.failed(&transient).as_millis())
            .collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1600, 3200, 5000, 5000, 5000]);
        retry.worked();
        assert_eq!(retry.failed(&transient).as_millis(), 100);
    }
}

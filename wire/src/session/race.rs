//! Tries several hosts, or several addresses of one host, so that a silent one delays no other.
//!
//! Each candidate starts when the one before it has failed, or has had its head start. The first
//! session wins. While a candidate is silent, those that failed are tried again, because a standby
//! may be promoted meanwhile. The race is lost when each candidate has failed once.
//!
//! An error that needs an operator starts no further candidate. It is returned once all earlier
//! candidates have failed, as if they had been tried one after another.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::error::sqlstate::SqlState;

/// How long a candidate is tried alone. It is also the interval of the retries.
const HEAD_START: Duration = Duration::from_secs(1);

/// An attempt to connect. It has its own time limit.
pub(crate) type RaceAttempt<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

struct RaceCandidate<'a, T> {
    attempt: Option<RaceAttempt<'a, T>>,
    /// The error of the last attempt that has ended.
    error: Option<Error>,
}

impl<T> RaceCandidate<'_, T> {
    fn is_passed_over(&self) -> bool {
        self.error.as_ref().is_some_and(tries_next)
    }

    fn ends_race(&self) -> bool {
        self.error.is_some() && !self.is_passed_over()
    }
}

/// Races the candidates from 0 to `count - 1`.
pub(crate) async fn race_candidates<'a, T>(
    count: usize,
    start: impl Fn(usize) -> RaceAttempt<'a, T>,
) -> Result<T, Error> {
    let mut candidates: Vec<RaceCandidate<'a, T>> = Vec::new();
    let mut is_due = false;
    let mut due = Instant::now() + HEAD_START;
    loop {
        if let Some(error) = take_final_error(&mut candidates, count) {
            return Err(error);
        }
        if is_due {
            due = Instant::now() + HEAD_START;
            for (index, candidate) in candidates.iter_mut().enumerate() {
                let may_pass = candidate.error.as_ref().is_some_and(Error::is_transient);
                if may_pass && candidate.attempt.is_none() {
                    candidate.attempt = Some(start(index));
                }
            }
        }
        let has_last_failed = candidates.last().is_none_or(|last| last.error.is_some());
        let has_next = candidates.len() < count && !candidates.iter().any(RaceCandidate::ends_race);
        if has_next && (is_due || has_last_failed) {
            due = Instant::now() + HEAD_START;
            let (attempt, error) = (Some(start(candidates.len())), None);
            candidates.push(RaceCandidate { attempt, error });
        }
        let ended = timeout_at(due, poll_fn(|cx| poll_candidates(&mut candidates, cx))).await;
        is_due = ended.is_err();
        if let Ok(Some(session)) = ended {
            return Ok(session);
        }
    }
}

/// Ready when an attempt has ended, with its session if it has succeeded.
fn poll_candidates<T>(
    candidates: &mut [RaceCandidate<'_, T>],
    cx: &mut Context<'_>,
) -> Poll<Option<T>> {
    for candidate in candidates {
        let attempt = candidate.attempt.as_mut();
        if let Some(Poll::Ready(result)) = attempt.map(|attempt| attempt.as_mut().poll(cx)) {
            candidate.attempt = None;
            return Poll::Ready(match result {
                Ok(session) => Some(session),
                Err(error) => {
                    candidate.error = Some(error);
                    None
                }
            });
        }
    }
    Poll::Pending
}

/// The error to return, once the race is lost. A server's own error, such as that it is shutting
/// down, is preferred to the finding that another host is a standby.
fn take_final_error<T>(candidates: &mut [RaceCandidate<'_, T>], count: usize) -> Option<Error> {
    if let Some(first) = candidates.iter_mut().find(|one| !one.is_passed_over()) {
        return first.error.take();
    }
    if candidates.len() < count {
        return None;
    }
    let errors = candidates.iter_mut().filter_map(|one| one.error.take());
    let error = errors.max_by_key(|error| error.sqlstate().is_some());
    Some(error.unwrap_or_else(|| Error::configuration("connection parameter \"host\" is empty")))
}

fn tries_next(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Closed { .. } => true,
        _ => error.sqlstate() == Some(SqlState::CANNOT_CONNECT_NOW),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::error::server_error::ServerError;

    #[derive(Clone, Copy)]
    enum FakeHost {
        Primary,
        /// A primary that needs more than its head start.
        Slow,
        Silent,
        Standby,
        /// A standby at the first attempt, and then a primary.
        Promoted,
        ShuttingDown,
        WrongPassword,
    }

    async fn answer(host: FakeHost, index: usize, earlier_attempts: usize) -> Result<usize, Error> {
        let refuse = |state| Err(ServerError::with_message(state, String::new()).into());
        match host {
            FakeHost::Primary => Ok(index),
            FakeHost::Promoted if earlier_attempts > 0 => Ok(index),
            FakeHost::Slow => {
                tokio::time::sleep(HEAD_START * 3 / 2).await;
                Ok(index)
            }
            FakeHost::Silent => std::future::pending().await,
            FakeHost::Standby | FakeHost::Promoted => Err(Error::Closed { source: None }),
            FakeHost::ShuttingDown => refuse(SqlState::CANNOT_CONNECT_NOW),
            FakeHost::WrongPassword => refuse(SqlState::INVALID_PASSWORD),
        }
    }

    async fn check(hosts: &[FakeHost], expected: Result<usize, Option<SqlState>>, tried: &[usize]) {
        let attempts = Vec::from_iter(hosts.iter().map(|_| AtomicUsize::new(0)));
        let start = |index: usize| -> RaceAttempt<'static, usize> {
            let earlier = attempts[index].fetch_add(1, Ordering::Relaxed);
            Box::pin(answer(hosts[index], index, earlier))
        };
        let result = race_candidates(hosts.len(), start).await;
        assert_eq!(result.map_err(|error| error.sqlstate()), expected);
        let attempts = Vec::from_iter(attempts.into_iter().map(AtomicUsize::into_inner));
        assert_eq!(attempts, tried);
    }

    #[tokio::test]
    async fn a_silent_host_keeps_no_other_from_being_tried() {
        use FakeHost::{Primary, Promoted, ShuttingDown, Silent, Slow, Standby, WrongPassword};
        let [starting, password] = [SqlState::CANNOT_CONNECT_NOW, SqlState::INVALID_PASSWORD];
        tokio::join!(
            check(&[Primary, Primary], Ok(0), &[1, 0]),
            check(&[Standby, Primary], Ok(1), &[1, 1]),
            check(&[Silent, Silent, Primary], Ok(2), &[1, 1, 1]),
            check(&[Silent, Promoted], Ok(1), &[1, 2]),
            check(&[Promoted, Silent], Ok(0), &[2, 1]),
            check(&[Standby, Standby], Err(None), &[1, 1]),
            check(&[ShuttingDown, Standby], Err(Some(starting)), &[1, 1]),
            check(&[WrongPassword, Primary], Err(Some(password)), &[1, 0]),
            check(&[Slow, WrongPassword, Primary], Ok(0), &[1, 1, 0]),
        );
    }
}

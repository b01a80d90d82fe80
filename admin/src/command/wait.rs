//! `walbraid wait`: until the subscriber has flushed a WAL position of the publisher, and the
//! export has committed it.
//!
//! `subscriber` and `export` do the waiting. This module reports their progress.

mod backlog_meter;
pub mod export;
mod progress_meter;
mod subscriber;
mod table_sync;

use std::cell::RefCell;
use std::time::Duration;

use walbraid_producer::inspect;
use walbraid_schemas::error::Reason;
use walbraid_schemas::{Lsn, Stop, StopKind};

use self::backlog_meter::BacklogMeter;
use self::progress_meter::ProgressMeter;
use self::subscriber::WaitObserver;
pub(crate) use self::subscriber::drain;
use crate::config::Config;
use crate::operator::Operator;
use crate::servers::session::{self, OrStop};
use crate::servers::subscriber::delay::{LIFT_DELAY_HINT, describe_delay};

const APPLICATION: &str = "walbraid wait";
/// How often the end of the log is looked at for the last words of a producer.
const LOG_POLL_MS: u64 = 3_000;
/// How long a stop from before the call may stand until a process started again clears it. Kafka
/// alone may take 3 s of it: `group.initial.rebalance.delay.ms`.
const OLD_STOP_MS: u64 = 10_000;

/// The copies and deferred statements that a successful wait has seen.
pub struct CopyOutcome {
    /// Some were unfinished during the wait.
    pub was_awaited: bool,
    pub failed_statements: usize,
}

/// Waits until every lane has flushed `lsn` (default: where the publisher's WAL is now).
pub async fn wait(
    config: &Config,
    lsn: Option<Lsn>,
    timeout: Option<Duration>,
    operator: &dyn Operator,
) -> Result<(Lsn, CopyOutcome), Stop> {
    if config.consumer.replication.is_delayed() {
        tracing::warn!(
            event = "wait_delayed",
            hint = LIFT_DELAY_HINT,
            "the subscriber is delayed, so this wait can last {}",
            describe_delay(config.consumer.replication.delay)
        );
    }
    let bar = operator.start_progress("wait");
    let meter = RefCell::new(ProgressMeter::default());
    let mut backlog = BacklogMeter::start();
    let observer = WaitObserver {
        on_copies: &mut |progress| {
            let (percent, message) = meter.borrow_mut().update(progress);
            if meter.borrow().has_seen_work() {
                bar.show(percent, 100, &message);
            }
        },
        on_position: &mut |reached, target| {
            if !meter.borrow().has_seen_work() {
                backlog.show(&*bar, reached, target);
            }
        },
    };
    let (lsn, copies) = Box::pin(subscriber::catch_up(config, lsn, timeout, observer)).await?;
    drop(bar);
    for failure in copies.failed_statements() {
        tracing::warn!(event = "table_copy_failed", "{failure}");
    }
    let outcome = CopyOutcome {
        was_awaited: meter.borrow().has_seen_work(),
        failed_statements: copies.failed_statements().count(),
    };
    Ok((lsn, outcome))
}

/// The WAL position after everything that the publisher has committed so far.
pub async fn publisher_lsn(config: &Config) -> Result<Lsn, Stop> {
    let publisher = session::primary(config, APPLICATION).await?;
    inspect::committed_lsn(&publisher)
        .await
        .or_stop("publisher")
}

/// That the pipeline stopped, with the stop's own message in DETAIL and what helps it in HINT.
fn because(message: String, reason: Reason) -> Stop {
    let parts = [Some(reason.message), reason.detail];
    let parts: Vec<String> = parts
        .into_iter()
        .flatten()
        .filter(|part| !part.is_empty())
        .collect();
    Stop {
        detail: (!parts.is_empty()).then(|| parts.join("\n")),
        hint: reason.hint,
        ..Stop::new(StopKind::PipelineStopped, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_is_told_with_what_helps_it() {
        let check = |reason: &str, detail: Option<&str>, hint: Option<&str>| {
            let stop = because("stopped".to_owned(), Reason::parse(reason));
            assert_eq!(
                (stop.detail.as_deref(), stop.hint.as_deref()),
                (detail, hint)
            );
        };
        check("", None, None);
        check("null value", Some("null value"), None);
        check(
            "null value\nDETAIL:  So.\nHINT:  Do.",
            Some("null value\nSo."),
            Some("Do."),
        );
    }
}

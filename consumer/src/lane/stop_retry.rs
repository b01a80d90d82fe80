//! Retries a bundle that stopped at an error which a change on the subscriber can fix.
//!
//! It does so with `consumer.on_error = "wait"`, and in dependency order, where other lanes can
//! continue. A retry is an ordinary epoch, so the member stays in its group and keeps its lanes.
//! Each distinct error is logged once, and `lane::held_states` keeps it in the rows.
//!
//! Nothing holds the lane's lock between two attempts, so table copies and `resync --all` need not
//! wait. A session of its own holds a second lock, by which `status` and `teardown` see that the
//! consumer is still there.

use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;
use walbraid_apply::engine::Status;
use walbraid_reader::error::repair::{FIXED_AFTER_IDLE, RepairAttempts};
use walbraid_reader::error::{Failure, in_time};
use walbraid_schemas::error::stored_text::remove_restart_clause;
use walbraid_schemas::{Stop, StopKind};
use walbraid_subscriber::config::application_name;
use walbraid_subscriber::database::{holder, side_session};
use walbraid_subscriber::store::lanes::stops;
use walbraid_subscriber::store::schema;
use walbraid_wire::Sql;

use crate::lane::context::LaneContext;
use crate::lane::isolation;

/// It stays in the lane's row, so it must also be true once the consumer is gone.
const RETRY_NOTE: &str = "A running consumer retries by itself, but reads its configuration only \
                          at startup.";

/// Whether a change on the subscriber can fix such an error, with no loss to the stream.
fn is_repairable(kind: StopKind) -> bool {
    use StopKind::{
        Conflict, MissingRight, OriginLimit, RowRefused, SubscriberError, SubscriberShape,
    };
    matches!(
        kind,
        Conflict | MissingRight | OriginLimit | RowRefused | SubscriberError | SubscriberShape
    )
}

/// Whether the bundle is retried after an error of this kind outside a transaction.
pub(super) fn waits_for_repair(lane: &LaneContext, kind: StopKind) -> bool {
    lane.config.replication.waits_on_error && is_repairable(kind)
}

/// Whether the bundle is retried after its engine stopped with an error of this kind.
pub(super) fn is_retried(lane: &LaneContext, kind: StopKind) -> bool {
    waits_for_repair(lane, kind) || isolation::is_confined(lane, kind)
}

/// Completes the hint with how the lane continues. The skip command is last, for copying.
pub(super) fn advise(stop: &Stop, is_retried: bool) -> Stop {
    let mut sentences = Vec::from_iter(stop.hint.clone());
    if is_repairable(stop.kind) {
        sentences
            .iter_mut()
            .for_each(|hint| *hint = remove_restart_clause(hint));
        if is_retried {
            sentences.push(RETRY_NOTE.to_owned());
        } else if stop.hint.is_some() {
            sentences.push("Then restart the consumer.".to_owned());
        }
    }
    if let Some(failed) = stop.find_skippable() {
        sentences.push(format!(
            "To discard transaction {}, run: walbraid skip --lsn {}",
            failed.xid, failed.commit_lsn
        ));
    }
    Stop {
        hint: (!sentences.is_empty()).then(|| sentences.join(" ")),
        ..stop.clone()
    }
}

/// Reads the stops that earlier owners left. The takeover reports whatever makes this fail.
pub(super) async fn adopt_stops(lane: &LaneContext, sql: &Sql) {
    let limit = lane.config.subscriber.answer_limit();
    let rows = in_time(limit, stops::read(sql, &lane.stream.name)).await;
    let mut rows = rows.unwrap_or_default();
    rows.retain(|one| lane.bundle.lanes.contains(&one.row.lane));
    let encoding = sql.server_encoding();
    lane.held
        .adopt(rows, encoding, |kind| is_retried(lane, kind));
}

/// The error that a bundle waits at.
struct AwaitedRepair {
    attempts: RepairAttempts,
    /// How much of a large transaction the last attempt had sent when it failed.
    failed_at_bytes: u64,
    /// Holds the lock of a waiting consumer.
    session: Option<Sql>,
}

/// The retries of one bundle.
#[derive(Default)]
pub(super) struct StopRetry {
    awaited: Option<AwaitedRepair>,
    /// How much of a large transaction this epoch has sent.
    sent_bytes: u64,
    /// Since when this epoch has had nothing to apply.
    idle_since: Option<Instant>,
}

impl StopRetry {
    /// The error at which the bundle stopped, until an attempt gets past it.
    pub(super) fn failure(&self) -> Option<Stop> {
        self.awaited
            .as_ref()
            .map(|awaited| awaited.attempts.stop.clone())
    }

    /// Notes that an epoch starts.
    pub(super) fn begin_epoch(&mut self) {
        (self.sent_bytes, self.idle_since) = (0, None);
    }

    /// Notes how far a large transaction is. It must see the last status before an error.
    pub(super) fn note_progress(&mut self, status: &Status) {
        self.sent_bytes = status.large.as_ref().map_or(0, |large| large.sent.bytes);
    }

    /// Ends the wait if this epoch is past the error: it has applied something after it, has got
    /// clearly further in a large transaction, or has found nothing to apply.
    pub(super) fn check_resumed(&mut self, lane: &LaneContext, is_idle: bool) {
        self.idle_since = is_idle.then(|| self.idle_since.unwrap_or_else(Instant::now));
        // Changes are sent ahead of their results, by no more than the engine's memory.
        let ahead_bytes = lane.config.apply.memory_bytes as u64;
        let is_further = (self.awaited.as_ref())
            .is_some_and(|awaited| self.sent_bytes > awaited.failed_at_bytes + ahead_bytes);
        if is_further || (self.idle_since).is_some_and(|at| at.elapsed() >= FIXED_AFTER_IDLE) {
            lane.held.release_stops();
        }
        if lane.held.stopped_for().is_none() && self.awaited.take().is_some() {
            tracing::info!(
                event = "lane_resumed",
                lane = lane.number,
                "the stopped lane has resumed"
            );
        }
    }

    /// Logs a new error and waits for the next attempt. `took` is the length of the failed epoch.
    /// Fails if there is nothing left to wait for.
    pub(super) async fn pause(
        &mut self,
        lane: &LaneContext,
        error: &Stop,
        took: Duration,
        stop: &CancellationToken,
    ) -> Result<(), Stop> {
        let earlier = self.awaited.take();
        let before = earlier.as_ref().map(|earlier| &earlier.attempts);
        let error = advise(error, true);
        let attempts = RepairAttempts::count_failure(before, error);
        let pause = attempts.choose_pause(took);
        if attempts.is_new() {
            log_stop(lane, &attempts.stop);
        }
        for (_, metrics) in &lane.lane_metrics {
            metrics.set_state(true, false);
        }
        let awaited = self.awaited.insert(AwaitedRepair {
            attempts,
            failed_at_bytes: self.sent_bytes,
            session: earlier.and_then(|earlier| earlier.session),
        });
        let limit = lane.config.subscriber.answer_limit();
        let announce = in_time(limit, announce_wait(lane, &mut awaited.session));
        match stop.run_until_cancelled(announce).await {
            Some(Err(Failure::Definite(gone))) if gone.kind == StopKind::NotSetUp => {
                return Err(gone);
            }
            // The next attempt reports a subscriber that is unavailable.
            Some(Err(failure)) => {
                let error = failure.into_stop().message;
                tracing::debug!(error, "could not take the lock of a waiting consumer");
            }
            Some(Ok(())) | None => {}
        }
        stop.run_until_cancelled(tokio::time::sleep(pause)).await;
        Ok(())
    }
}

fn log_stop(lane: &LaneContext, error: &Stop) {
    let is_confined = isolation::is_confined(lane, error.kind);
    let action = if is_confined {
        "retrying while the other lanes continue"
    } else {
        "retrying until the cause is fixed"
    };
    tracing::error!(
        event = "lane_stopped", is_confined,
        lanes = ?lane.bundle.lanes,
        kind = error.kind.name(),
        detail = error.detail.as_deref(),
        hint = error.hint.as_deref(),
        "{}; {action}",
        error.message
    );
}

/// Keeps a session that holds the lock of a waiting consumer. It also checks walbraid's own schema,
/// whose loss an epoch reports like any missing table.
async fn announce_wait(lane: &LaneContext, session: &mut Option<Sql>) -> Result<(), Failure> {
    let sql = match session.take().filter(|sql| !sql.is_closed()) {
        Some(sql) => sql,
        None => {
            let name = application_name(&lane.config.stream, lane.number, "waiting");
            side_session::open(&lane.config.subscriber.side(), &name).await?
        }
    };
    schema::require(&sql).await?;
    holder::lock_as_waiting(&sql, &lane.stream.name, &lane.partitions()).await?;
    *session = Some(sql);
    Ok(())
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::Lsn;
    use walbraid_schemas::error::FailedTransaction;

    use super::*;

    #[test]
    fn a_hint_says_how_the_lane_continues_and_ends_with_the_skip_command() {
        use StopKind::{Conflict, Undecodable};
        let retried = format!("Do it. {RETRY_NOTE}");
        let failed = FailedTransaction {
            xid: 7,
            commit_lsn: Lsn(16),
            end_lsn: None,
            is_skippable: true,
            cause: String::new(),
        };
        for (kind, hint, is_retried, expected) in [
            (
                Conflict,
                "Do it.",
                false,
                "Do it. Then restart the consumer.",
            ),
            (Conflict, "Do it.", true, &retried),
            (Conflict, "Do it, and restart the consumer.", true, &retried),
            (
                Conflict,
                "Do, restart the consumer, and see.",
                false,
                "Do, and see. Then restart the consumer.",
            ),
            (Undecodable, "Do it.", false, "Do it."),
        ] {
            let stop = Stop::new(kind, "").hint(hint);
            assert_eq!(advise(&stop, is_retried).hint.unwrap(), expected);
            assert_eq!(
                advise(&stop.at_transaction(failed.clone()), is_retried)
                    .hint
                    .unwrap(),
                format!("{expected} To discard transaction 7, run: walbraid skip --lsn 0/10")
            );
        }
        assert_eq!(advise(&Stop::new(Conflict, ""), false).hint, None);
    }

    #[test]
    fn only_errors_of_the_subscriber_are_waited_for() {
        let repairable = StopKind::ALL.iter().filter(|kind| is_repairable(**kind));
        let mut codes = Vec::from_iter(repairable.map(|kind| kind.exit_code()));
        codes.sort_unstable();
        assert_eq!(codes, [12, 26, 27, 39, 40, 41]);
    }
}

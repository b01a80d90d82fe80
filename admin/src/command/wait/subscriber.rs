//! Waits until every lane has flushed a WAL position, and no table copy is pending.
//!
//! A pipeline that stopped ends the wait; one that merely does not run may be started, so that
//! only the timeout ends it. A stop from before the call may be fixed already, with its process
//! starting again: it ends the wait only if it stays for a while, or when the time is over. A
//! server that is unreachable for a while is waited for as well.
//!
//! [`drain`] is the same wait for a caller that has no time for any of that.

use std::time::{Duration, SystemTime};

use tokio::time::{Instant, timeout};
use walbraid_producer::log::reader;
use walbraid_schemas::error::Reason;
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_subscriber::store::lanes::status::LaneStatus;
use walbraid_subscriber::store::streams::Stream;

use super::table_sync::{self, CopyWait, PendingCopies};
use super::{APPLICATION, LOG_POLL_MS, OLD_STOP_MS, because};
use crate::config::Config;
use crate::schema::ddl::running::RunningSchemaChange;
use crate::servers::session::{self, Session};
use crate::servers::startup::refusal::{self, PATIENCE};
use crate::servers::stream_slot;
use crate::servers::subscriber::progress;
use crate::servers::table_sync::copy_progress::CopyProgress;
use crate::stream::lifecycle::{self, StreamCommand};
use crate::stream::stream_state::{SlotState, StreamAnswer, StreamState, WalTarget, find_notice};

/// The pause between polls is a tenth of the time waited so far, within these bounds.
const POLL_MIN: Duration = Duration::from_millis(4);
const POLL_MAX: Duration = Duration::from_millis(50);
/// How often a drain checks that the stream's processes run.
const PROCESS_POLL: Duration = Duration::from_millis(250);
/// A process may be missing at this many checks in a row, because it is reconnecting.
const ABSENCES_MAX: u32 = 3;
const RECONNECT: Duration = Duration::from_millis(500);
/// How old the lane's row can be: a stop that it shows meanwhile is from before the call.
const ROW_AGE_MS: u64 = 1_500;

/// Receives the progress of a wait.
pub(super) struct WaitObserver<'a> {
    pub(super) on_copies: &'a mut dyn FnMut(&CopyProgress),
    /// Gets the position of the slowest lane, and then the awaited one.
    pub(super) on_position: &'a mut dyn FnMut(Lsn, Lsn),
}

/// Waits for `lsn`, by default the publisher's present position. Returns that position and the
/// finished copies.
pub(super) async fn catch_up(
    config: &Config,
    lsn: Option<Lsn>,
    limit: Option<Duration>,
    observer: WaitObserver<'_>,
) -> Result<(Lsn, CopyProgress), Stop> {
    let (began, limit) = (Instant::now(), limit.unwrap_or(Duration::MAX));
    let seconds = limit.as_secs_f64();
    let Ok(begun) = timeout(limit, SubscriberWait::begin(config, lsn)).await else {
        let stream = &config.stream;
        let message = format!("stream \"{stream}\" could not be queried within {seconds} s");
        return Err(Stop::new(StopKind::WaitTimedOut, message)
            .detail("The subscriber or the publisher did not respond in time."));
    };
    let (wait, subscriber) = begun?;
    let left = limit.saturating_sub(began.elapsed());
    match timeout(left, wait.run(subscriber, observer)).await {
        Ok(copies) => Ok((wait.target.lsn, copies?)),
        Err(_) => Err(wait.explain_timeout(seconds).await),
    }
}

/// Returns the publisher's present position once every lane has flushed it. It uses only the given
/// sessions, ignores table copies, and fails if the stream has stopped or is not running.
pub(crate) async fn drain(
    config: &Config,
    stream: &Stream,
    (publisher, subscriber): (&Session, &Session),
) -> Result<Lsn, Stop> {
    let wait = SubscriberWait {
        config,
        stream: stream.clone(),
        target: request_present(config, (publisher, subscriber)).await?,
        inventory: None,
    };
    let (mut check_at, mut absences) = (Instant::now() + PROCESS_POLL, 0);
    poll_promptly(async || {
        let state = wait.read_lanes(subscriber).await?;
        if state.has_reached(&wait.target) == StreamAnswer::Yes {
            return Ok(Some(wait.target.lsn));
        }
        let stops = state.list_blocking_stops(&wait.target);
        if let Some(stop) = stops.into_iter().find_map(|row| wait.describe_stop(row)) {
            return Err(stop);
        }
        if Instant::now() >= check_at {
            let mut state = StreamState::read_consumers(subscriber, &stream.name).await?;
            state.slot = Some(SlotState::read(config, publisher, &stream.slot).await?);
            match state.describe_standstill() {
                Some(cause) if absences == ABSENCES_MAX => {
                    let message = format!("stream \"{}\" cannot catch up: {cause}", stream.name);
                    return Err(Stop::new(StopKind::PipelineStopped, message).hint(
                        "Follow the advice of \"walbraid status\", and repeat the command.",
                    ));
                }
                Some(_) => absences += 1,
                None => absences = 0,
            }
            check_at = Instant::now() + PROCESS_POLL;
        }
        Ok(None)
    })
    .await
}

/// Reads the publisher's present position, and requests a heartbeat that covers it.
async fn request_present(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
) -> Result<WalTarget, Stop> {
    let earlier = StreamState::read_lanes(subscriber, &config.stream).await?;
    let target = WalTarget::read(publisher, &earlier).await?;
    progress::request_heartbeat(config, publisher).await;
    Ok(target)
}

/// Repeats `step` until it returns a value or fails. Most waits end within milliseconds.
async fn poll_promptly<T>(
    mut step: impl AsyncFnMut() -> Result<Option<T>, Stop>,
) -> Result<T, Stop> {
    let began = Instant::now();
    loop {
        if let Some(value) = step().await? {
            return Ok(value);
        }
        tokio::time::sleep((began.elapsed() / 10).clamp(POLL_MIN, POLL_MAX)).await;
    }
}

struct SubscriberWait<'a> {
    config: &'a Config,
    stream: Stream,
    target: WalTarget,
    /// The publisher's tables, if a change to them causes a copy that must be waited for.
    inventory: Option<Inventory>,
}

impl<'a> SubscriberWait<'a> {
    async fn begin(config: &'a Config, lsn: Option<Lsn>) -> Result<(Self, Session), Stop> {
        let subscriber = session::subscriber(config, APPLICATION).await?;
        let command = lsn.map_or(StreamCommand::Wait, |_| StreamCommand::Inspect);
        let stream = lifecycle::require_stream(config, &subscriber, command).await?;
        let (inventory, target) = match lsn {
            Some(lsn) => {
                progress::wake_producer(config, APPLICATION).await;
                (None, WalTarget::at(lsn))
            }
            None => {
                let inventory = table_sync::inventory(config).await?;
                let publisher = session::primary(config, APPLICATION).await?;
                let target = request_present(config, (&publisher, &subscriber)).await?;
                (inventory, target)
            }
        };
        let wait = Self {
            config,
            stream,
            target,
            inventory,
        };
        Ok((wait, subscriber))
    }

    async fn run(
        &self,
        subscriber: Session,
        observer: WaitObserver<'_>,
    ) -> Result<CopyProgress, Stop> {
        let (config, began, mut open) = (self.config, Instant::now(), Some(subscriber));
        let mut copies = CopyWait::new(config, self.inventory.as_ref(), observer.on_copies);
        let mut old_stops = OldStops::default();
        let mut log_due = began + Duration::from_millis(OLD_STOP_MS);
        let mut may_be_asleep =
            config.producer.publisher.local_origin_only && !config.sides.publisher;
        poll_promptly(async || {
            let look = async {
                let (subscriber, state) = self.read_state(open.take()).await?;
                let is_reached = state.has_reached(&self.target) == StreamAnswer::Yes;
                if let Some(finished) = copies.poll(&subscriber, is_reached).await? {
                    return Ok(Some(finished));
                }
                let slowest = state.lanes.iter().map(LaneStatus::reached_lsn).min();
                (observer.on_position)(slowest.unwrap_or_default(), self.target.lsn);
                if !is_reached && std::mem::take(&mut may_be_asleep) {
                    warn_of_idle_producer();
                }
                open = Some(subscriber);
                let stopped = old_stops.find_new(&state, &self.target, began.elapsed());
                (stopped.and_then(|row| self.describe_stop(row))).map_or(Ok(None), Err)
            };
            match look.await {
                Ok(None) => {}
                Err(stop) if stop.kind == StopKind::ServerUnreachable => {
                    tracing::debug!("subscriber is unreachable: {}", stop.message);
                    tokio::time::sleep(RECONNECT).await;
                }
                outcome => return outcome,
            }
            if Instant::now() >= log_due {
                if let Some(why) = self.check_producer_notice().await? {
                    tracing::debug!("Kafka is unreachable: {why}");
                }
                log_due = Instant::now() + Duration::from_millis(LOG_POLL_MS);
            }
            Ok(None)
        })
        .await
    }

    /// Reads the lanes' newest progress, on a new session if none is `open`.
    async fn read_state(&self, open: Option<Session>) -> Result<(Session, StreamState), Stop> {
        let subscriber = match open {
            Some(subscriber) => subscriber,
            None => session::subscriber(self.config, APPLICATION).await?,
        };
        let state = self.read_lanes(&subscriber).await?;
        Ok((subscriber, state))
    }

    async fn read_lanes(&self, subscriber: &Session) -> Result<StreamState, Stop> {
        let mut state = StreamState::read_lanes(subscriber, &self.stream.name).await?;
        if state.lanes.is_empty() {
            let message = format!("stream \"{}\" has no lanes", self.stream.name);
            return Err(Stop::new(StopKind::NotSetUp, message).hint("Run walbraid setup."));
        }
        (state.flush_lanes(subscriber, &self.stream, self.target.lsn)).await;
        Ok(state)
    }

    fn describe_stop(&self, row: &LaneStatus) -> Option<Stop> {
        let (name, lane, lsn) = (&self.stream.name, row.lane, self.target.lsn);
        let kind = row.stop_kind.as_deref()?;
        let message = format!("stream \"{name}\" lane {lane} stopped before {lsn}: {kind}");
        Some(because(message, row.reason.clone().unwrap_or_default()))
    }

    fn describe_producer_stop(&self, kind: &str, reason: Reason) -> Stop {
        let (name, lsn) = (&self.stream.name, self.target.lsn);
        let message = format!("producer of stream \"{name}\" stopped before {lsn}: {kind}");
        because(message, reason)
    }

    /// Fails if the producer has stopped with a notice, or cannot use the topic. Returns Kafka's
    /// error if that is unknown.
    async fn check_producer_notice(&self) -> Result<Option<String>, Stop> {
        match reader::inspect_within(&self.config.producer.kafka, PATIENCE).await {
            Ok(end) => find_notice(&end).map_or(Ok(None), |notice| {
                Err(self.describe_producer_stop(&notice.kind, notice.reason.clone()))
            }),
            Err(stop) if refusal::is_definite(stop.kind) => {
                Err(self.describe_producer_stop(stop.kind.name(), (&stop).into()))
            }
            Err(stop) => Ok(Some(stop.message)),
        }
    }

    /// The error of a producer that does not run, and would not start.
    async fn find_refusal(&self) -> Option<Stop> {
        let publisher = session::primary(self.config, APPLICATION).await.ok()?;
        let slot = SlotState::read(self.config, &publisher, &self.stream.slot).await;
        let stop = match slot.ok()? {
            slot if slot.unfit.is_some() || slot.is_read() => slot.unfit?,
            _ => refusal::of_topic(self.config).await?,
        };
        Some(self.describe_producer_stop(stop.kind.name(), (&stop).into()))
    }

    /// The time is over. A pipeline that stopped explains more than the clock.
    async fn explain_timeout(&self, seconds: f64) -> Stop {
        let (name, lsn) = (&self.stream.name, self.target.lsn);
        let unfinished = |what: &str| {
            let message = format!("stream \"{name}\" has not {what} within {seconds} s");
            Stop::new(StopKind::WaitTimedOut, message)
                .hint("Raise --timeout, or run `walbraid status` to see what holds the stream up.")
        };
        let mut what = format!("flushed {lsn}");
        let Ok(Ok((subscriber, state))) = timeout(PATIENCE, self.read_state(None)).await else {
            return unfinished(&what).detail("The subscriber does not respond.");
        };
        if let Some(stop) = state.lanes.iter().find_map(|row| self.describe_stop(row)) {
            return stop;
        }
        let position = |row: &LaneStatus| format!("Lane {} is at {}.", row.lane, row.reached_lsn());
        let mut detail = Vec::from_iter(state.lanes.iter().map(position));
        let running = timeout(PATIENCE, RunningSchemaChange::read(&subscriber, name)).await;
        if let Ok(Ok(Some(running))) = running {
            detail.push(format!("The stream waits while {running}."));
        }
        let pending = PendingCopies::read(self.config, &subscriber, self.inventory.clone()).await;
        if state.has_reached(&self.target) == StreamAnswer::Yes {
            // The last copy may have ended after the deadline.
            what = match pending.awaited {
                Some(awaited) => format!("finished {awaited}"),
                None => "caught up".to_owned(),
            };
        }
        detail.extend(pending.details);
        match self.check_producer_notice().await {
            Err(stop) => return stop,
            Ok(Some(why)) => detail.push(format!(
                "Kafka did not respond, so it is unknown whether the producer stopped: {why}."
            )),
            Ok(None) => {
                if let Ok(Some(stop)) = timeout(2 * PATIENCE, self.find_refusal()).await {
                    return stop;
                }
            }
        }
        let mut stop = unfinished(&what);
        let consumers = Box::pin(StreamState::read_consumers(&subscriber, name));
        if let Ok(Ok(state)) = timeout(PATIENCE, consumers).await
            && !state.may_advance()
        {
            detail.push("No consumer is running.".to_owned());
            let start = " The stream cannot advance until you start `walbraid run` or a consumer.";
            stop.hint = stop.hint.map(|hint| hint + start);
        }
        stream_slot::add_replay_lag(self.config, Some(lsn), stop.detail(detail.join(" "))).await
    }
}

/// The lanes that were stopped when the wait began, and since when.
#[derive(Default)]
struct OldStops(Vec<(u32, SystemTime)>);

impl OldStops {
    /// The first lane whose stop ends a wait that has lasted for `waited`.
    fn find_new<'s>(
        &mut self,
        state: &'s StreamState,
        target: &WalTarget,
        waited: Duration,
    ) -> Option<&'s LaneStatus> {
        if waited < Duration::from_millis(ROW_AGE_MS) {
            let stopped = state.lanes.iter().filter(|row| row.stop_kind.is_some());
            self.0.extend(stopped.map(|row| (row.lane, row.since)));
        }
        // A consumer that was started again reports a producer's old stop again.
        let is_old = |row: &LaneStatus| {
            waited < Duration::from_millis(OLD_STOP_MS)
                && (row.is_of_producer() || self.0.contains(&(row.lane, row.since)))
        };
        (state.list_blocking_stops(target).into_iter()).find(|row| !is_old(row))
    }
}

/// An idle producer with `origin = "none"` reports its position only if the publisher asks it to.
fn warn_of_idle_producer() {
    tracing::warn!(
        event = "heartbeat_not_requested",
        hint = "Set publisher.url, so that this command can request a heartbeat.",
        "if the stream is idle, this wait can last until the producer's next heartbeat \
         (producer.heartbeat_idle_interval_ms)"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stream::stream_state::tests::{lane, state_of, stopped};

    #[test]
    fn a_stop_from_before_the_wait_ends_it_only_if_it_stays() {
        let later = LaneStatus {
            since: SystemTime::now(),
            ..stopped(0, 5)
        };
        let of_producer = LaneStatus {
            state: "producer-stopped".to_owned(),
            ..later.clone()
        };
        // The row at the start, the row after some seconds, and whether that ends the wait.
        for (first, second, seconds, expected) in [
            (stopped(0, 5), stopped(0, 5), 9, false),
            (stopped(0, 5), stopped(0, 5), 10, true),
            (stopped(0, 5), later, 2, true),
            (lane(0, 5), stopped(0, 5), 1, false),
            (lane(0, 5), stopped(0, 5), 2, true),
            (lane(0, 5), of_producer.clone(), 9, false),
            (lane(0, 5), of_producer, 10, true),
        ] {
            let (mut stops, target) = (OldStops::default(), WalTarget::at(Lsn(10)));
            let mut ends_wait = |row: &LaneStatus, seconds| {
                let (state, waited) = (state_of([row.clone()]), Duration::from_secs(seconds));
                stops.find_new(&state, &target, waited).is_some()
            };
            assert!(!ends_wait(&first, 0));
            assert_eq!(ends_wait(&second, seconds), expected, "{second:?}");
        }
    }
}

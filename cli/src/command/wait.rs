//! `walbraid wait`: until the subscriber has flushed a WAL position of the publisher, and the
//! export has committed it.
//!
//! Two things can say that it has: the lane's row, which the consumer writes about once a second
//! and which also knows up to where the publisher has nothing more; and, sooner, the progress that
//! each target transaction leaves, with the lane's origins, which the subscriber flushes when it is
//! asked for them. All lanes must have reached it, and no table copy may be pending.
//!
//! A pipeline that stopped ends the wait; one that merely does not run may be started, so that
//! only the time-out ends it. A stop that was there before the call may be mended already and its
//! process be starting again: it ends the wait only if it stays for a while, or when the time is
//! over. A server that is away for a while is waited for as well.

mod copies;
mod export;
mod progress_meter;

use std::cell::OnceCell;
use std::io::IsTerminal;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use walbraid_consumer::policy::Failure;
use walbraid_consumer::reason::Reason;
use walbraid_consumer::status::{self, LaneStatus};
use walbraid_consumer::stream::Stream;
use walbraid_producer::{inspect, lane, slot};
use walbraid_schemas::inventory::Inventory;
use walbraid_schemas::{Body, Lsn, Stop, StopKind};

use self::copies::CopyOutcome;
use self::export::ExportWait;
use crate::args;
use crate::config::Config;
use crate::report::output::{count_of, line};
use crate::servers::copy_targets::count;
use crate::servers::ddl::running::RunningSchemaChange;
use crate::servers::out_of_sync;
use crate::servers::progress;
use crate::servers::refusal;
use crate::servers::session::{self, OrStop, Session};
use crate::servers::unknown_stream;

const POLL_MS: u64 = 50;
/// How often the end of the log is looked at for the last words of a producer.
const LOG_POLL_MS: u64 = 3_000;
const RECONNECT_MS: u64 = 500;
/// How long a stop from before the call may stand until a process started again clears it. Kafka
/// alone may take 3 s of it: `group.initial.rebalance.delay.ms`.
const OLD_STOP_MS: u64 = 10_000;
/// How old the lane's row can be: what it says of a stop meanwhile is from before the call.
const ROW_AGE_MS: u64 = 1_500;

/// Runs the command and says what was reached.
pub(crate) async fn run(config: &Config, options: &args::WaitArgs) -> Result<(), Stop> {
    let deadline = options.timeout.map(|timeout| Instant::now() + timeout);
    let mut lsn = options.lsn;
    if config.lone_export().is_none() {
        let (reached, copies) = catch_up(config, options.lsn, options.timeout).await?;
        let marked = out_of_sync::warn(config, options.lsn.is_none()).await;
        print_for_scripts("flushed", reached);
        line(describe_success(reached, &copies, marked));
        lsn = Some(reached);
    }
    if let Some(export) = &config.export {
        let lsn = match lsn {
            Some(lsn) => lsn,
            None => publisher_lsn(config).await?,
        };
        let waiting = ExportWait::new(config, export, lsn, options.lsn.is_none());
        let caveat = match Box::pin(waiting.run(deadline)).await? {
            0 => String::new(),
            marked => format!(", but the events of {} may be incomplete", count(marked)),
        };
        print_for_scripts("exported", lsn);
        line(format_args!(
            "The export has caught up to LSN {lsn}{caveat}."
        ));
    }
    Ok(())
}

/// Prints the line from which scripts read the LSN, as `wait` has no JSON form.
fn print_for_scripts(label: &str, lsn: Lsn) {
    if !std::io::stdout().is_terminal() {
        line(format_args!("{label} {lsn}"));
    }
}

/// The closing sentence. It mentions what is wrong although the wait has succeeded.
fn describe_success(lsn: Lsn, copies: &CopyOutcome, marked: usize) -> String {
    let mut caveats = Vec::new();
    match marked {
        0 => {}
        1 => caveats.push("1 table is out of sync".to_owned()),
        _ => caveats.push(format!("{marked} tables are out of sync")),
    }
    if let failed @ 1.. = copies.failed_statements {
        caveats.push(count_of(failed, "index or constraint statement") + " failed");
    }
    let rest = if !caveats.is_empty() {
        format!(", but {}", caveats.join(" and "))
    } else if copies.was_awaited {
        ", and all table copies and index builds are finished".to_owned()
    } else {
        String::new()
    };
    format!("The subscriber has caught up to LSN {lsn}{rest}.")
}

/// Waits until every lane has flushed `lsn` (default: where the publisher's WAL is now).
pub(crate) async fn wait(
    config: &Config,
    lsn: Option<Lsn>,
    timeout: Option<Duration>,
) -> Result<Lsn, Stop> {
    Ok(catch_up(config, lsn, timeout).await?.0)
}

async fn catch_up(
    config: &Config,
    lsn: Option<Lsn>,
    timeout: Option<Duration>,
) -> Result<(Lsn, CopyOutcome), Stop> {
    let waiting = OnceCell::new();
    let reached = async {
        let subscriber = session::subscriber(config, "walbraid wait").await?;
        let begun = CatchUpWait::begin(config, &subscriber, lsn).await?;
        let waiting = waiting.get_or_init(|| begun);
        Ok((waiting.lsn, waiting.until_reached(subscriber).await?))
    };
    let Some(timeout) = timeout else {
        return reached.await;
    };
    match (tokio::time::timeout(timeout, reached).await, waiting.get()) {
        (Ok(reached), _) => reached,
        (Err(_), Some(waiting)) => Err(waiting.timed_out(timeout).await),
        (Err(_), None) => Err(unanswered(&config.stream, timeout)),
    }
}

/// The time is over, and nobody knows yet what is waited for.
fn unanswered(stream: &str, timeout: Duration) -> Stop {
    let message = format!(
        "stream \"{stream}\" could not be queried within {} s",
        timeout.as_secs_f64()
    );
    Stop::new(StopKind::WaitTimedOut, message)
        .detail("The subscriber or the publisher did not respond in time.")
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

/// The WAL position after everything that the publisher has committed so far.
async fn publisher_lsn(config: &Config) -> Result<Lsn, Stop> {
    let publisher = session::primary(config, "walbraid wait").await?;
    inspect::committed_lsn(&publisher)
        .await
        .or_stop("publisher")
}

/// What the log said of the producer.
enum ProducerEvidence {
    /// Nothing: Kafka did not answer.
    Nothing(String),
    /// No word of a stop.
    Log,
}

struct CatchUpWait<'a> {
    config: &'a Config,
    stream: Stream,
    lsn: Lsn,
    /// Positions past the end of the publisher's WAL: a restore or a failover has discarded them.
    discarded: Vec<Lsn>,
    /// The publisher's tables, if a change to them causes a copy that must be waited for.
    inventory: Option<Inventory>,
}

impl<'a> CatchUpWait<'a> {
    async fn begin(
        config: &'a Config,
        subscriber: &Session,
        lsn: Option<Lsn>,
    ) -> Result<Self, Stop> {
        let stream = unknown_stream::require(config, subscriber).await?;
        let inventory = match lsn {
            Some(_) => None,
            None => copies::inventory(config).await?,
        };
        let (lsn, discarded) = match lsn {
            Some(lsn) => (lsn, Vec::new()),
            None => {
                let rows = status::read(subscriber, &stream.name).await;
                let rows = rows.map_err(Failure::into_stop)?;
                let lsn = publisher_lsn(config).await?;
                let reached = rows.iter().map(LaneStatus::reached_lsn);
                let ahead = reached.filter(|one| *one > lsn);
                (lsn, ahead.collect())
            }
        };
        progress::wake_producer(config, "walbraid wait").await;
        Ok(Self {
            config,
            stream,
            lsn,
            discarded,
            inventory,
        })
    }

    async fn until_reached(&self, subscriber: Session) -> Result<CopyOutcome, Stop> {
        let mut session = Some(subscriber);
        let mut copies = copies::CopyWait::new(self.config, self.inventory.as_ref());
        let old_rows_end = Instant::now() + Duration::from_millis(ROW_AGE_MS);
        let old_stops_end = Instant::now() + Duration::from_millis(OLD_STOP_MS);
        let mut log_due = old_stops_end;
        let mut old_stops: Vec<(u32, SystemTime)> = Vec::new();
        let mut may_be_asleep =
            self.config.producer.publisher.local_origin_only && !self.config.sides.publisher;
        loop {
            let looked = match session.take() {
                Some(subscriber) => self
                    .look(&subscriber)
                    .await
                    .map(|lanes| (subscriber, lanes)),
                None => match session::subscriber(self.config, "walbraid wait").await {
                    Ok(subscriber) => self
                        .look(&subscriber)
                        .await
                        .map(|lanes| (subscriber, lanes)),
                    Err(stop) => Err(stop),
                },
            };
            let pause = match looked {
                Ok((subscriber, lanes)) => {
                    let counts = |lsn: &Lsn| *lsn >= self.lsn && !self.discarded.contains(lsn);
                    let is_reached = lanes.iter().all(|(_, reached)| counts(reached));
                    if copies.poll(&subscriber, is_reached).await? {
                        return Ok(copies.outcome());
                    }
                    if !is_reached && std::mem::take(&mut may_be_asleep) {
                        warn_of_idle_producer();
                    }
                    if Instant::now() < old_rows_end {
                        let stopped = lanes.iter().filter(|(row, _)| row.stop_kind.is_some());
                        old_stops.extend(stopped.map(|(row, _)| (row.lane, row.since)));
                    }
                    // A consumer that was started again tells anew of a producer's old stop.
                    let is_old = |row: &LaneStatus| {
                        Instant::now() < old_stops_end
                            && (row.is_of_producer() || old_stops.contains(&(row.lane, row.since)))
                    };
                    // A lane that stopped after the position does not hold up the other lanes.
                    let awaited = lanes.iter().filter(|(_, at)| is_reached || !counts(at));
                    let mut rows = awaited.map(|(row, _)| row);
                    if let Some(stop) =
                        rows.find_map(|row| self.stopped(row).filter(|_| !is_old(row)))
                    {
                        return Err(stop);
                    }
                    session = Some(subscriber);
                    POLL_MS
                }
                Err(stop) if stop.kind == StopKind::ServerUnreachable => {
                    tracing::debug!("subscriber is unreachable: {}", stop.message);
                    RECONNECT_MS
                }
                Err(stop) => return Err(stop),
            };
            if Instant::now() >= log_due {
                if let ProducerEvidence::Nothing(why) = self.last_words().await? {
                    tracing::debug!("Kafka is unreachable: {why}");
                }
                log_due = Instant::now() + Duration::from_millis(LOG_POLL_MS);
            }
            tokio::time::sleep(Duration::from_millis(pause)).await;
        }
    }

    /// The lanes, and what each has reached.
    async fn look(&self, subscriber: &Session) -> Result<Vec<(LaneStatus, Lsn)>, Stop> {
        let rows = status::read(subscriber, &self.stream.name)
            .await
            .map_err(Failure::into_stop)?;
        if rows.is_empty() {
            let message = format!("stream \"{}\" has no lanes", self.stream.name);
            return Err(Stop::new(StopKind::NotSetUp, message).hint("Run walbraid setup."));
        }
        let mut lanes = Vec::with_capacity(rows.len());
        // Once one lane is behind, asking for the others' newest progress changes nothing.
        let mut is_behind = false;
        for row in rows {
            let mut reached = row.reached_lsn();
            if reached < self.lsn && !is_behind {
                let flushed = progress::flushed(subscriber, &self.stream, row.lane).await;
                reached = reached.max(flushed.unwrap_or_default());
            }
            is_behind |= reached < self.lsn;
            lanes.push((row, reached));
        }
        Ok(lanes)
    }

    fn stopped(&self, row: &LaneStatus) -> Option<Stop> {
        let kind = row.stop_kind.as_deref()?;
        let name = &self.stream.name;
        let message = format!(
            "stream \"{name}\" lane {} stopped before {}: {kind}",
            row.lane, self.lsn
        );
        Some(because(message, row.reason.clone().unwrap_or_default()))
    }

    /// Fails if the newest record of a lane is the notice of a producer that stopped, or if Kafka
    /// says that there is no lane for us.
    async fn last_words(&self) -> Result<ProducerEvidence, Stop> {
        let kafka = &self.config.producer.kafka;
        let newest = match lane::inspect_within(kafka, refusal::PATIENCE).await {
            Ok(end) => end.newest,
            Err(stop) if refusal::is_definite(stop.kind) => {
                let kind = stop.kind.name();
                return Err(self.producer_stopped(kind, (&stop).into()));
            }
            Err(stop) => return Ok(ProducerEvidence::Nothing(stop.message)),
        };
        let Some(Body::Notice(notice)) = newest.map(|found| found.envelope.body) else {
            return Ok(ProducerEvidence::Log);
        };
        Err(self.producer_stopped(&notice.kind, (&notice).into()))
    }

    fn producer_stopped(&self, kind: &str, reason: Reason) -> Stop {
        let (name, lsn) = (&self.stream.name, self.lsn);
        let message = format!("producer of stream \"{name}\" stopped before {lsn}: {kind}");
        because(message, reason)
    }

    /// A producer that does not run, and would not start.
    async fn refused(&self) -> Option<Stop> {
        let publisher = session::primary(self.config, "walbraid wait").await.ok()?;
        let name = &self.stream.slot;
        let database = self.config.producer.publisher.connect.database();
        let slot = slot::inspect(&publisher, name).await.ok()?;
        let stop = match slot::unfit(slot.as_ref(), name, database) {
            Some(lost) => lost,
            None if slot.is_some_and(|slot| slot.active_pid.is_some()) => return None,
            None => refusal::of_topic(self.config).await?,
        };
        let kind = stop.kind.name();
        Some(self.producer_stopped(kind, (&stop).into()))
    }

    /// The lanes as they are now, unless the subscriber takes long to answer.
    async fn last_look(&self) -> Option<Vec<(LaneStatus, Lsn)>> {
        let look = async {
            let subscriber = session::subscriber(self.config, "walbraid wait").await?;
            self.look(&subscriber).await
        };
        let looked = tokio::time::timeout(refusal::PATIENCE, look).await;
        looked.ok()?.ok()
    }

    async fn describe_schema_change(&self) -> Option<String> {
        let read = async {
            let subscriber = session::subscriber(self.config, "walbraid wait").await?;
            RunningSchemaChange::read(&subscriber, &self.stream.name).await
        };
        let running = tokio::time::timeout(refusal::PATIENCE, read).await;
        Some(format!("The stream waits while {}.", running.ok()?.ok()??))
    }

    /// The time is over: a pipeline that stopped says more than the clock.
    async fn timed_out(&self, timeout: Duration) -> Stop {
        let name = &self.stream.name;
        let message = format!(
            "stream \"{name}\" has not flushed {} within {} s",
            self.lsn,
            timeout.as_secs_f64()
        );
        let mut stop = Stop::new(StopKind::WaitTimedOut, message)
            .hint("Raise --timeout, or run `walbraid status` to see what holds the stream up.");
        let Some(lanes) = self.last_look().await else {
            return stop.detail("The subscriber does not respond.");
        };
        if let Some(stop) = lanes.iter().find_map(|(row, _)| self.stopped(row)) {
            return stop;
        }
        let mut detail: Vec<String> = lanes
            .iter()
            .map(|(row, reached)| format!("Lane {} is at {reached}.", row.lane))
            .collect();
        detail.extend(self.describe_schema_change().await);
        let pending = copies::PendingCopies::read(self.config, self.inventory.clone()).await;
        let is_reached = |lsn: &Lsn| *lsn >= self.lsn && !self.discarded.contains(lsn);
        if let Some(awaited) = pending.awaited
            && lanes.iter().all(|(_, reached)| is_reached(reached))
        {
            let seconds = timeout.as_secs_f64();
            stop.message =
                format!("stream \"{name}\" has not finished {awaited} within {seconds} s");
        }
        detail.extend(pending.details);
        match self.last_words().await {
            Err(stop) => return stop,
            Ok(ProducerEvidence::Nothing(why)) => {
                detail.push(format!(
                    "Kafka did not respond, so it is unknown whether the producer stopped: {why}."
                ));
            }
            Ok(ProducerEvidence::Log) => {
                let refused = tokio::time::timeout(2 * refusal::PATIENCE, self.refused());
                if let Ok(Some(stop)) = refused.await {
                    return stop;
                }
            }
        }
        stop.detail(detail.join(" "))
    }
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
        kind: StopKind::PipelineStopped,
        message,
        detail: (!parts.is_empty()).then(|| parts.join("\n")),
        hint: reason.hint,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_closing_sentence_does_not_hide_what_is_wrong() {
        let check = |was_awaited, failed_statements, marked, rest: &str| {
            let copies = CopyOutcome {
                was_awaited,
                failed_statements,
            };
            let expected = format!("The subscriber has caught up to LSN 0/10{rest}");
            assert_eq!(describe_success(Lsn(16), &copies, marked), expected);
        };
        check(false, 0, 0, ".");
        check(
            true,
            0,
            0,
            ", and all table copies and index builds are finished.",
        );
        check(true, 0, 1, ", but 1 table is out of sync.");
        let both = ", but 2 tables are out of sync and 1 index or constraint statement failed.";
        check(true, 1, 2, both);
    }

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

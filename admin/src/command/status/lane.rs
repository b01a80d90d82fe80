//! A lane and all that is known of it: the state it is in, why, how far it is, and its cells.
//!
//! A lane has one state, the first of these that holds: `stopped` (consumer or producer met
//! something a person must mend, or a producer would if it were started), `down` (one of them does
//! not run), `retrying` (the consumer or the producer is silent, or something away is waited for),
//! then what the consumer itself says, or `unknown` if the subscriber was not queried.

use std::time::{Duration, SystemTime};

use indicatif::HumanCount;
use serde_json::{Value, json};
use walbraid_schemas::error::Reason;
use walbraid_schemas::{Lsn, Notice, Stop};
use walbraid_subscriber::store::lanes::status::LaneStatus;

use super::durations::{count_millis, describe_lag};
use super::prepared::PreparedSummary;
use super::stage_state::StageState;
use crate::stream::stream_state::StreamAnswer;
use crate::text::time;

/// A row that is older is not the word of a consumer that is well: it writes one every second.
const UNHEARD_MS: u64 = 15_000;

pub const LANE_HEADINGS: [&str; 6] = ["Lane", "State", "Since", "Lag", "Transactions", "Consumer"];
pub const POSITION_HEADINGS: [&str; 7] = [
    "Lane",
    "Publisher",
    "Published",
    "Confirmed",
    "Applied",
    "Flushed",
    "Quiet until",
];

/// A lane and all that is known of it.
#[derive(Debug, Clone)]
pub struct LaneReport {
    pub row: LaneStatus,
    pub prepared: PreparedSummary,
    pub consumer: StreamAnswer,
    pub producer: StreamAnswer,
    pub notice: Option<Notice>,
    /// The commit time of the newest transaction of any lane that this lane has passed.
    pub(super) passed_commit_time: Option<SystemTime>,
    /// `consumer.delay`, which does not count as lag.
    pub(super) delay: Duration,
    /// The commit time of the lane's first transaction that is not applied, if it was looked up.
    pub(super) next_commit_time: Option<SystemTime>,
    /// For how long a producer that runs has not followed the publisher's WAL.
    pub(super) silent: Option<Duration>,
    /// For how long the publisher's WAL has waited for the producer.
    pub(super) producer_lag: Duration,
    /// The publisher's explanation of that.
    pub(super) stall_cause: Option<Reason>,
    /// What a producer would not start for, where none runs.
    pub(super) refusal: Option<Stop>,
    /// Why Kafka or the registry cannot be asked from here.
    pub away: Option<String>,
    /// Whether it is Kafka.
    pub(super) kafka_is_away: bool,
    pub(super) published_lsn: Option<Lsn>,
    /// Up to where, at least, the log has links, also one whose last part is to come. Heartbeats
    /// follow as the publisher's WAL goes on.
    pub(super) link_lsn: Option<Lsn>,
    pub(super) confirmed_lsn: Option<Lsn>,
    /// Where the publisher's WAL is, and its clock.
    pub publisher: Option<(Lsn, SystemTime)>,
}

/// Whose reason it is.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ReasonSource {
    /// The lane's, as its consumer or the look at both sides tells it.
    Lane(Reason),
    /// The producer's, which stopped or would not start.
    Producer(Reason),
}

impl ReasonSource {
    fn told(&self) -> &Reason {
        match self {
            Self::Lane(reason) | Self::Producer(reason) => reason,
        }
    }

    /// All in one text, for programs that want no more than one.
    fn text(&self) -> String {
        match self {
            Self::Lane(reason) => match &reason.detail {
                Some(detail) => format!("{}. {detail}", reason.message),
                None => reason.message.clone(),
            },
            Self::Producer(reason) => {
                let message = Some(format!("producer: {}", reason.message));
                let parts = [message, reason.detail.clone(), reason.hint.clone()];
                parts.into_iter().flatten().collect::<Vec<_>>().join("\n")
            }
        }
    }

    /// The form for people.
    fn into_reason(self) -> Reason {
        match self {
            Self::Lane(reason) => reason,
            Self::Producer(reason) => Reason {
                message: format!("producer: {}", reason.message),
                ..reason
            },
        }
    }
}

/// The reason for a process that is not running, with the command that starts it.
fn advise_start(message: &str, commands: &str) -> Reason {
    // A process that cannot connect leaves no trace on the servers.
    let waiting = "If it has been started, its log says what it is waiting for.";
    Reason {
        hint: Some(format!("Start {commands}, or \"walbraid run\". {waiting}")),
        ..Reason::of(message)
    }
}

/// Takes the place of the lane's row if the subscriber was not queried. Only its number and state
/// are shown.
pub(super) fn unknown_row(lane: u32) -> LaneStatus {
    LaneStatus {
        lane,
        state: StageState::Unknown.to_string(),
        since: SystemTime::UNIX_EPOCH,
        reason: None,
        stop_kind: None,
        applied_lsn: Lsn::INVALID,
        flushed_lsn: Lsn::INVALID,
        quiet_until_lsn: Lsn::INVALID,
        applied_commit_time: None,
        transactions_applied: 0,
        member: None,
        age: Duration::ZERO,
    }
}

impl LaneReport {
    /// A value from the subscriber, unless that was not queried.
    fn known<T>(&self, value: T) -> Option<T> {
        self.consumer.known().map(|_| value)
    }

    /// The state: see the module's text.
    pub fn state(&self) -> StageState {
        if self.row.stop_kind.is_some() || self.notice.is_some() || self.refusal.is_some() {
            StageState::Stopped
        } else if self.producer == StreamAnswer::No
            || self.consumer == StreamAnswer::No && !self.is_between_attempts()
        {
            StageState::Down
        } else if self.unheard().is_some()
            || self.waits_for().is_some()
            || self.lags_behind().is_some()
        {
            StageState::Retrying
        } else {
            self.stored_state()
        }
    }

    fn stored_state(&self) -> StageState {
        StageState::of_row(&self.row)
    }

    /// Whether the consumer has released the lane only until its next attempt. That is assumed
    /// while the row is recent, or while Kafka is unreachable.
    fn is_between_attempts(&self) -> bool {
        let is_recent = self.row.age < Duration::from_millis(UNHEARD_MS);
        (is_recent || self.kafka_is_away) && self.stored_state() == StageState::Retrying
    }

    /// For how long the consumer, whose sessions are there, has not written the lane's row.
    fn unheard(&self) -> Option<Duration> {
        let held = self.consumer == StreamAnswer::Yes;
        (held && self.row.age >= Duration::from_millis(UNHEARD_MS)).then_some(self.row.age)
    }

    /// What is away, while the consumer knows of no trouble and yet something waits: the producer
    /// may need what the consumer does not.
    fn waits_for(&self) -> Option<&str> {
        let waits = self.stored_state() == StageState::Running && self.lag_bytes() != Some(0);
        self.away.as_deref().filter(|_| waits)
    }

    /// For how long the producer has not followed, while the consumer knows of no trouble.
    fn lags_behind(&self) -> Option<Duration> {
        let is_running = self.stored_state() == StageState::Running;
        self.silent
            .filter(|_| is_running || self.consumer == StreamAnswer::Unknown)
    }

    /// Why it is in that state, where there is more to say.
    fn why(&self) -> Option<ReasonSource> {
        if self.row.stop_kind.is_some() {
            return self.row.reason.clone().map(ReasonSource::Lane);
        }
        if let Some(notice) = &self.notice {
            return Some(ReasonSource::Producer(notice.reason.clone()));
        }
        if let Some(refusal) = &self.refusal {
            return Some(ReasonSource::Producer(refusal.into()));
        }
        let own = |text: &str| Some(ReasonSource::Lane(Reason::of(text)));
        match (self.consumer, self.producer) {
            (StreamAnswer::No, StreamAnswer::Yes | StreamAnswer::Unknown)
                if self.is_between_attempts() =>
            {
                self.row.reason.clone().map(ReasonSource::Lane)
            }
            (StreamAnswer::No, StreamAnswer::No) => Some(ReasonSource::Lane(advise_start(
                "neither the producer nor the consumer is running",
                "\"walbraid produce\" and \"walbraid consume\"",
            ))),
            (StreamAnswer::No, _) => Some(ReasonSource::Lane(advise_start(
                "no consumer is running",
                "\"walbraid consume\"",
            ))),
            (_, StreamAnswer::No) => Some(ReasonSource::Lane(self.explain_absent_producer())),
            _ => match (self.unheard(), self.waits_for()) {
                (Some(age), _) => own(&format!(
                    "the consumer holds the lane but last reported {} s ago",
                    age.as_secs()
                )),
                (None, Some(away)) => own(away),
                (None, None) => match self.lags_behind() {
                    Some(silent) if self.publisher.is_none() => own(&format!(
                        "the producer has written nothing for {} s and may not be running",
                        silent.as_secs()
                    )),
                    Some(silent) => Some(ReasonSource::Lane(self.explain_silence(silent))),
                    None if self.consumer == StreamAnswer::Unknown => {
                        own("the producer is running; the consumer's state is unknown")
                            .filter(|_| self.producer == StreamAnswer::Yes)
                    }
                    None => self.row.reason.clone().map(ReasonSource::Lane),
                },
            },
        }
    }

    fn explain_silence(&self, silent: Duration) -> Reason {
        let silence = format!(
            "the producer has written nothing for {} s",
            silent.as_secs()
        );
        match &self.stall_cause {
            Some(cause) => Reason {
                message: format!("{silence}: {}", cause.message),
                ..cause.clone()
            },
            None => Reason::of(format!(
                "{silence} although the publisher's WAL is advancing. Possible causes: Kafka or \
                 the registry rejects its writes (see the producer's log), the producer is frozen, \
                 or the publisher is decoding a large transaction or older WAL"
            )),
        }
    }

    /// Why the lane is in its state, for people.
    pub fn explain(&self) -> Option<Reason> {
        self.why().map(ReasonSource::into_reason)
    }

    /// Why no producer reads the slot, as far as that is known.
    pub(super) fn explain_absent_producer(&self) -> Reason {
        match (&self.notice, &self.refusal, &self.away) {
            (Some(notice), ..) => notice.reason.clone(),
            (_, Some(refusal), _) => refusal.into(),
            // It takes its slot when it has what it writes to.
            (.., Some(away)) => {
                Reason::of(format!("no producer is running, or it is waiting: {away}"))
            }
            _ => advise_start(
                "no producer is running, or it cannot connect to the primary",
                "\"walbraid produce\"",
            ),
        }
    }

    /// The consumer that holds the lane, if one does: the row names the last that did.
    fn member(&self) -> Option<&str> {
        let member = self.row.member.as_deref();
        member.filter(|_| self.consumer == StreamAnswer::Yes)
    }

    /// The name of what it stopped for.
    fn stop_kind(&self) -> Option<&str> {
        let notice = self.notice.as_ref().map(|notice| notice.kind.as_str());
        let refusal = self.refusal.as_ref().map(|stop| stop.kind.name());
        self.row.stop_kind.as_deref().or(notice).or(refusal)
    }

    /// WAL of the publisher that the subscriber has not applied, as far as it is not known to hold
    /// nothing for this lane.
    pub(super) fn lag_bytes(&self) -> Option<u64> {
        self.known(self.publisher?.0.bytes_since(self.seen()))
    }

    /// The age of the oldest commit that has not arrived, by the publisher's clock, or an upper
    /// bound of it. A delay does not count.
    pub fn lag_ms(&self) -> Option<u64> {
        let (publisher_lsn, now) = self.known(self.publisher?)?;
        let waiting = self.link_lsn.is_none_or(|link| link > self.seen());
        // The last transaction of an idle lane can be much older than a producer's silence.
        let is_measured = self.silent.is_none() || !self.producer_lag.is_zero();
        if publisher_lsn <= self.seen() {
            Some(0)
        } else if !waiting && self.producer == StreamAnswer::Yes && is_measured {
            Some(count_millis(self.producer_lag.saturating_sub(self.delay)))
        } else {
            self.measure_backlog_age(now).map(count_millis)
        }
    }

    /// For how long the lane's records in the topic have waited for the consumer.
    pub(super) fn measure_wait(&self, now: SystemTime) -> Option<Duration> {
        if self.known(self.link_lsn?)? <= self.seen() {
            return Some(Duration::ZERO);
        }
        self.measure_backlog_age(now)
    }

    /// Counts from the next transaction if that was looked up, and otherwise from the last one.
    fn measure_backlog_age(&self, now: SystemTime) -> Option<Duration> {
        let applied = self.row.applied_commit_time.max(self.passed_commit_time);
        let due = self.next_commit_time.or(applied)? + self.delay;
        Some(now.duration_since(due).unwrap_or_default())
    }

    /// Notes the progress of all lanes. An idle lane is as current as the transactions that it has
    /// passed, however old its own last one is.
    pub(super) fn note_passed(&mut self, applied: &[(Lsn, Option<SystemTime>)]) {
        let passed = applied.iter().filter(|(lsn, _)| *lsn <= self.seen());
        self.passed_commit_time = passed.filter_map(|(_, time)| *time).max();
    }

    /// Up to where the lane is applied or known to hold nothing.
    pub(super) fn seen(&self) -> Lsn {
        self.row.applied_lsn.max(self.row.quiet_until_lsn)
    }

    /// As JSON; the names are stable.
    pub fn json(&self, stream: &str, render_hint: fn(&str) -> String) -> Value {
        let row = &self.row;
        let why = self.why();
        let told = why.as_ref().map(ReasonSource::told);
        json!({
            "stream": stream,
            "lane": row.lane,
            "state": self.state().name(),
            "since": self.known(row.since).map(time::rfc3339),
            "reason": why.as_ref().map(ReasonSource::text),
            "detail": told.and_then(|told| told.detail.as_ref()),
            "hint": told.and_then(|told| told.hint.as_deref()).map(render_hint),
            "stop": self.stop_kind(),
            "publisher_lsn": self.publisher.map(|(lsn, _)| lsn),
            "published_lsn": self.published_lsn,
            "confirmed_lsn": self.confirmed_lsn,
            "applied_lsn": self.known(row.applied_lsn),
            "flushed_lsn": self.known(row.flushed_lsn),
            "quiet_until_lsn": self.known(row.quiet_until_lsn),
            "lag_bytes": self.lag_bytes(),
            "lag_ms": self.lag_ms(),
            "transactions_applied": self.known(row.transactions_applied),
            "applied_commit_time": row.applied_commit_time.map(time::rfc3339),
            "prepared": self.known(self.prepared.json()),
            "producer_running": self.producer.known(),
            "consumer_running": self.consumer.known(),
            "consumer": self.member(),
            "last_consumer": row.member,
        })
    }

    /// When the state began. The row's time counts only if the row is what sets the state.
    fn since(&self) -> Option<SystemTime> {
        let state = self.state();
        let stored = self.stored_state();
        let was_released = state == StageState::Down
            && self.consumer == StreamAnswer::No
            && stored == StageState::Idle;
        let is_from_row = self.row.stop_kind.is_some() || state == stored || was_released;
        self.known(self.row.since).filter(|_| is_from_row)
    }

    /// The values under [`LANE_HEADINGS`].
    pub fn cells(&self) -> [String; 6] {
        let applied = self.known(HumanCount(self.row.transactions_applied.unsigned_abs()));
        let consumer = self.member().or(self.known("none"));
        [
            self.row.lane.to_string(),
            self.state().to_string(),
            self.since()
                .map_or_else(|| "unknown".to_owned(), time::rfc3339),
            describe_lag(self.lag_ms().map(Duration::from_millis), self.lag_bytes()),
            applied.map_or_else(|| "unknown".to_owned(), |count| count.to_string()),
            consumer.unwrap_or("unknown").to_owned(),
        ]
    }

    /// The values under [`POSITION_HEADINGS`].
    pub fn position_cells(&self) -> [String; 7] {
        let lsn = |lsn: Option<Lsn>| lsn.map_or_else(|| "unknown".to_owned(), |l| l.to_string());
        [
            self.row.lane.to_string(),
            lsn(self.publisher.map(|(lsn, _)| lsn)),
            lsn(self.published_lsn),
            lsn(self.confirmed_lsn),
            lsn(self.known(self.row.applied_lsn)),
            lsn(self.known(self.row.flushed_lsn)),
            lsn(self.known(self.row.quiet_until_lsn)),
        ]
    }
}

#[cfg(test)]
pub(super) mod tests;

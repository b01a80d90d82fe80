//! A lane and all that is known of it: the state it is in, why, how far it is, and its two forms.
//!
//! A lane has one state, the first of these that holds: `stopped` (consumer or producer met
//! something a person must mend, or a producer would if it were started), `down` (one of them does
//! not run), `retrying` (the consumer or the producer is silent, or something away is waited for),
//! then what the consumer itself says, or `unknown` if the subscriber was not queried.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use walbraid_consumer::reason::Reason;
use walbraid_consumer::status::LaneStatus;
use walbraid_schemas::{Lsn, Notice, Stop};

use super::prepared::PreparedSummary;
use crate::report::output::line;
use crate::report::time;

/// A row that is older is not the word of a consumer that is well: it writes one every second.
const UNHEARD_MS: u64 = 15_000;

/// A lane and all that is known of it.
#[derive(Debug, Clone)]
pub(super) struct LaneReport {
    pub(super) row: LaneStatus,
    pub(super) prepared: PreparedSummary,
    pub(super) consumer: SideLiveness,
    pub(super) producer: SideLiveness,
    pub(super) notice: Option<Notice>,
    /// For how long a producer that runs has not followed the publisher's WAL.
    pub(super) silent: Option<Duration>,
    /// What a producer would not start for, where none runs.
    pub(super) refusal: Option<Stop>,
    /// Why Kafka or the registry cannot be asked from here.
    pub(super) away: Option<String>,
    /// Whether it is Kafka.
    pub(super) kafka_is_away: bool,
    pub(super) published_lsn: Option<Lsn>,
    /// Up to where, at least, the log has links, also one whose last part is to come. Heartbeats
    /// follow as the publisher's WAL goes on.
    pub(super) link_lsn: Option<Lsn>,
    pub(super) confirmed_lsn: Option<Lsn>,
    /// Where the publisher's WAL is, and its clock.
    pub(super) publisher: Option<(Lsn, SystemTime)>,
}

/// Whether a side runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SideLiveness {
    Yes,
    No,
    Unknown,
}

impl SideLiveness {
    fn known(self) -> Option<bool> {
        match self {
            Self::Yes => Some(true),
            Self::No => Some(false),
            Self::Unknown => None,
        }
    }
}

impl From<bool> for SideLiveness {
    fn from(runs: bool) -> Self {
        if runs { Self::Yes } else { Self::No }
    }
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

    /// The lines of the form for people.
    fn lines(&self) -> String {
        match self {
            Self::Lane(reason) => reason.text(),
            Self::Producer(reason) => format!("producer: {}", reason.text()),
        }
    }
}

/// Takes the place of the lane's row if the subscriber was not queried. Only its number and state
/// are shown.
pub(super) fn unknown_row(lane: u32) -> LaneStatus {
    LaneStatus {
        lane,
        state: "unknown".to_owned(),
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
    pub(super) fn state(&self) -> &str {
        if self.row.stop_kind.is_some() || self.notice.is_some() || self.refusal.is_some() {
            "stopped"
        } else if self.producer == SideLiveness::No
            || self.consumer == SideLiveness::No && !self.waits_for_kafka()
        {
            "down"
        } else if self.unheard().is_some()
            || self.waits_for().is_some()
            || self.lags_behind().is_some()
        {
            "retrying"
        } else {
            &self.row.state
        }
    }

    /// The consumer gave the lane up because of a Kafka that is away, and will take it again.
    fn waits_for_kafka(&self) -> bool {
        self.kafka_is_away && self.row.state == "retrying"
    }

    /// For how long the consumer, whose sessions are there, has not written the lane's row.
    fn unheard(&self) -> Option<Duration> {
        let held = self.consumer == SideLiveness::Yes;
        (held && self.row.age >= Duration::from_millis(UNHEARD_MS)).then_some(self.row.age)
    }

    /// What is away, while the consumer knows of no trouble and yet something waits: the producer
    /// may need what the consumer does not.
    fn waits_for(&self) -> Option<&str> {
        let waits = self.row.state == "running" && self.lag_bytes() != Some(0);
        self.away.as_deref().filter(|_| waits)
    }

    /// For how long the producer has not followed, while the consumer knows of no trouble.
    fn lags_behind(&self) -> Option<Duration> {
        self.silent
            .filter(|_| self.row.state == "running" || self.consumer == SideLiveness::Unknown)
    }

    /// Why it is in that state, where there is more to say.
    fn why(&self) -> Option<ReasonSource> {
        if self.row.stop_kind.is_some() {
            return self.row.reason.clone().map(ReasonSource::Lane);
        }
        if let Some(notice) = &self.notice {
            return Some(ReasonSource::Producer(notice.into()));
        }
        if let Some(refusal) = &self.refusal {
            return Some(ReasonSource::Producer(refusal.into()));
        }
        let own = |text: &str| Some(ReasonSource::Lane(Reason::of(text)));
        match (self.consumer, self.producer) {
            (SideLiveness::No, SideLiveness::Yes | SideLiveness::Unknown)
                if self.waits_for_kafka() =>
            {
                self.row.reason.clone().map(ReasonSource::Lane)
            }
            (SideLiveness::No, SideLiveness::No) => {
                own("neither the producer nor the consumer is running")
            }
            (SideLiveness::No, _) => own("no consumer is running"),
            // It takes its slot when it has what it writes to.
            (_, SideLiveness::No) => match &self.away {
                Some(away) => own(&format!("no producer is running, or it is waiting: {away}")),
                None => own("no producer is running"),
            },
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
                    Some(silent) => own(&format!(
                        "the producer has written nothing for {} s although the publisher's WAL \
                         is advancing. Possible causes: Kafka or the registry rejects its writes \
                         (see the producer's log), a large transaction is still open, the \
                         publisher is decoding older WAL, or it is waiting for a standby listed \
                         in synchronized_standby_slots",
                        silent.as_secs()
                    )),
                    None if self.consumer == SideLiveness::Unknown => {
                        own("the producer is running; the consumer's state is unknown")
                            .filter(|_| self.producer == SideLiveness::Yes)
                    }
                    None => self.row.reason.clone().map(ReasonSource::Lane),
                },
            },
        }
    }

    /// The consumer that holds the lane, if one does: the row names the last that did.
    fn member(&self) -> Option<&str> {
        let member = self.row.member.as_deref();
        member.filter(|_| self.consumer == SideLiveness::Yes)
    }

    /// The name of what it stopped for.
    fn stop_kind(&self) -> Option<&str> {
        let notice = self.notice.as_ref().map(|notice| notice.kind.as_str());
        let refusal = self.refusal.as_ref().map(|stop| stop.kind.name());
        self.row.stop_kind.as_deref().or(notice).or(refusal)
    }

    /// WAL of the publisher that the subscriber has not applied, as far as it is not known to hold
    /// nothing for this lane.
    fn lag_bytes(&self) -> Option<u64> {
        self.known(self.publisher?.0.bytes_since(self.seen()))
    }

    /// Age of the newest transaction applied, by the publisher's clock, while more is waiting in
    /// the log or the producer does not carry what the publisher commits; 0 otherwise.
    fn lag_ms(&self) -> Option<u64> {
        let (publisher_lsn, now) = self.known(self.publisher?)?;
        let waiting = self.link_lsn.is_none_or(|link| link > self.seen());
        let follows = self.producer == SideLiveness::Yes && self.silent.is_none();
        if publisher_lsn <= self.seen() || !waiting && follows {
            return Some(0);
        }
        let age = now.duration_since(self.row.applied_commit_time?);
        Some(age.map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Up to where the lane is applied or known to hold nothing.
    fn seen(&self) -> Lsn {
        self.row.applied_lsn.max(self.row.quiet_until_lsn)
    }

    /// As JSON; the names are stable.
    pub(super) fn json(&self, stream: &str) -> Value {
        let row = &self.row;
        let why = self.why();
        let told = why.as_ref().map(ReasonSource::told);
        json!({
            "stream": stream,
            "lane": row.lane,
            "state": self.state(),
            "since": self.known(row.since).map(time::rfc3339),
            "reason": why.as_ref().map(ReasonSource::text),
            "detail": told.and_then(|told| told.detail.as_ref()),
            "hint": told.and_then(|told| told.hint.as_ref()),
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

    /// As text, for people.
    pub(super) fn print(&self, stream: &str) {
        let row = &self.row;
        let since = self.known(format!(" since {}", time::rfc3339(row.since)));
        line(format_args!(
            "stream {stream} lane {}: {}{}",
            row.lane,
            self.state(),
            since.unwrap_or_default()
        ));
        if let Some(why) = self.why() {
            let text = why.lines();
            text.lines().for_each(|text| line(format_args!("  {text}")));
        }
        let lsn = |lsn: Option<Lsn>| lsn.map_or_else(|| "unknown".to_owned(), |l| l.to_string());
        let known = |value: Option<String>| value.unwrap_or_else(|| "unknown".to_owned());
        let lag = self.lag_bytes().map(|bytes| match self.lag_ms() {
            Some(ms) => format!("{ms} ms, {bytes} bytes"),
            None => format!("{bytes} bytes"),
        });
        let applied = self.known(format!("{} applied", row.transactions_applied));
        for (name, value) in [
            ("publisher", lsn(self.publisher.map(|(lsn, _)| lsn))),
            ("published", lsn(self.published_lsn)),
            ("confirmed", lsn(self.confirmed_lsn)),
            ("applied", lsn(self.known(row.applied_lsn))),
            ("flushed", lsn(self.known(row.flushed_lsn))),
            ("quiet until", lsn(self.known(row.quiet_until_lsn))),
            ("lag", known(lag)),
            ("transactions", known(applied)),
            (
                "consumer",
                self.member()
                    .or(self.known("none"))
                    .unwrap_or("unknown")
                    .to_owned(),
            ),
        ] {
            line(format_args!("  {name:<12} {value}"));
        }
        for (number, text) in self.prepared.lines().iter().enumerate() {
            let name = if number == 0 { "prepared" } else { "" };
            line(format_args!("  {name:<12} {text}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use walbraid_schemas::StopKind;

    use super::*;

    fn lane() -> LaneReport {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000);
        LaneReport {
            row: LaneStatus {
                lane: 0,
                state: "running".to_owned(),
                since: now,
                reason: None,
                stop_kind: None,
                applied_lsn: Lsn(100),
                flushed_lsn: Lsn(90),
                quiet_until_lsn: Lsn(90),
                applied_commit_time: Some(now - Duration::from_secs(2)),
                transactions_applied: 7,
                member: None,
                age: Duration::ZERO,
            },
            prepared: PreparedSummary::default(),
            consumer: SideLiveness::Yes,
            producer: SideLiveness::Yes,
            notice: None,
            silent: None,
            refusal: None,
            away: None,
            kafka_is_away: false,
            published_lsn: Some(Lsn(100)),
            link_lsn: Some(Lsn(100)),
            confirmed_lsn: Some(Lsn(100)),
            publisher: Some((Lsn(120), now)),
        }
    }

    #[test]
    fn lag_in_time_is_only_while_something_waits() {
        let check = |change: fn(&mut LaneReport), ms| {
            let mut lane = lane();
            change(&mut lane);
            assert_eq!(lane.lag_ms(), ms);
        };
        check(|_| {}, Some(0));
        check(|lane| lane.link_lsn = Some(Lsn(110)), Some(2_000));
        // The newest record is a heartbeat.
        check(|lane| lane.published_lsn = Some(Lsn(110)), Some(0));
        check(|lane| lane.producer = SideLiveness::No, Some(2_000));
        check(
            |lane| lane.silent = Some(Duration::from_secs(20)),
            Some(2_000),
        );
        check(|lane| lane.link_lsn = None, Some(2_000));
        check(|lane| lane.publisher = None, None);
        check(
            |lane| {
                lane.link_lsn = Some(Lsn(110));
                lane.row.quiet_until_lsn = Lsn(110);
            },
            Some(0),
        );
        check(
            |lane| {
                lane.link_lsn = Some(Lsn(110));
                lane.row.applied_commit_time = None;
            },
            None,
        );
    }

    #[test]
    fn the_first_reason_wins() {
        let check = |change: fn(&mut LaneReport), state: &str, reason: Option<&str>| {
            let mut lane = lane();
            change(&mut lane);
            let why = lane.why().map(|why| why.text());
            assert_eq!((lane.state(), why.as_deref()), (state, reason));
        };
        check(|_| {}, "running", None);
        check(
            |lane| lane.consumer = SideLiveness::No,
            "down",
            Some("no consumer is running"),
        );
        check(
            |lane| lane.producer = SideLiveness::No,
            "down",
            Some("no producer is running"),
        );
        check(
            |lane| lane.row.age = Duration::from_secs(40),
            "retrying",
            Some("the consumer holds the lane but last reported 40 s ago"),
        );
        let given_up = |lane: &mut LaneReport| {
            lane.consumer = SideLiveness::No;
            lane.kafka_is_away = true;
            lane.row.state = "retrying".to_owned();
            lane.row.reason = Some(Reason::of("Kafka: away"));
        };
        check(given_up, "retrying", Some("Kafka: away"));
        let away = |lane: &mut LaneReport| lane.away = Some("registry: away".to_owned());
        check(away, "retrying", Some("registry: away"));
        let away_and_idle = |lane: &mut LaneReport| {
            lane.away = Some("registry: away".to_owned());
            lane.row.quiet_until_lsn = Lsn(120);
        };
        check(away_and_idle, "running", None);
        let none_runs = |lane: &mut LaneReport| {
            lane.producer = SideLiveness::No;
            lane.away = Some("Kafka: away".to_owned());
        };
        check(
            none_runs,
            "down",
            Some("no producer is running, or it is waiting: Kafka: away"),
        );
        let compacted = |lane: &mut LaneReport| {
            lane.producer = SideLiveness::No;
            let kind = StopKind::TopicMismatch;
            lane.refusal = Some(Stop::new(kind, "topic \"t\" is compacted"));
        };
        check(
            compacted,
            "stopped",
            Some("producer: topic \"t\" is compacted"),
        );
        let refused = |lane: &mut LaneReport| {
            lane.consumer = SideLiveness::No;
            lane.row.stop_kind = Some("row-refused".to_owned());
            lane.row.reason = Some(Reason::of("null value"));
        };
        check(refused, "stopped", Some("null value"));
        let notice = |lane: &mut LaneReport| {
            lane.producer = SideLiveness::No;
            lane.notice = Some(Notice {
                kind: "slot-missing".to_owned(),
                message: "slot \"a\" does not exist".to_owned(),
                detail: None,
                hint: Some("Run setup.".to_owned()),
            });
        };
        check(
            notice,
            "stopped",
            Some("producer: slot \"a\" does not exist\nRun setup."),
        );
    }

    #[test]
    fn what_helps_is_told_in_both_forms() {
        let check = |change: fn(&mut LaneReport), lines: &str| {
            let mut lane = lane();
            change(&mut lane);
            assert_eq!(lane.why().unwrap().lines(), lines);
            let json = lane.json("shop");
            assert_eq!(
                (&json["detail"], &json["hint"]),
                (&json!("So."), &json!("Do."))
            );
        };
        let stopped = |lane: &mut LaneReport| {
            lane.row.stop_kind = Some("row-refused".to_owned());
            lane.row.reason = Some(Reason::parse("null value\nDETAIL:  So.\nHINT:  Do."));
        };
        check(stopped, "null value\nDETAIL:  So.\nHINT:  Do.");
        let refused = |lane: &mut LaneReport| {
            let stop = Stop::new(StopKind::TopicMissing, "no topic");
            lane.refusal = Some(stop.detail("So.").hint("Do."));
        };
        check(refused, "producer: no topic\nDETAIL:  So.\nHINT:  Do.");
    }

    #[test]
    fn a_consumer_that_is_gone_is_not_named_as_if_it_were_there() {
        let check = |consumer, named: Value| {
            let mut lane = lane();
            lane.row.member = Some("host 7".to_owned());
            lane.consumer = consumer;
            let json = lane.json("shop");
            assert_eq!(
                (&json["consumer"], &json["last_consumer"]),
                (&named, &json!("host 7"))
            );
        };
        check(SideLiveness::Yes, json!("host 7"));
        check(SideLiveness::No, Value::Null);
    }
}

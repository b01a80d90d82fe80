//! How close the topic's retention is to deleting records that a reader still needs.
//!
//! The limits are those of the topic, whatever the configuration says. `readers` finds the readers
//! and measures their backlogs, and this module judges them.

use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use walbraid_kafka::table_sync::Subscriber;
use walbraid_producer::log::topic;
use walbraid_schemas::error::Reason;

use super::durations::count_millis;
use crate::config::Config;
use crate::servers::startup::refusal::PATIENCE;
use crate::servers::subscriber::fan_out;

/// A reader is at risk from this share of the retention on. `check` allows a delay to use half of
/// it. The shipped alert has the same limit.
const WARNING_RATIO: f64 = 0.6;

/// The records that a reader needs. Each value is the largest of all lanes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReaderBacklog {
    pub(super) age: Duration,
    /// An estimate before compression. It is measured only if the topic limits its size.
    pub(super) bytes: u64,
    pub(super) has_gap: bool,
}

/// A subscriber, an export or an awaited clone.
pub(super) struct TopicReader {
    pub(super) name: String,
    /// `None` if it is unknown.
    pub(super) backlog: Option<ReaderBacklog>,
}

/// The topic's limits, which are negative if there is none, and the readers of a limited topic.
pub struct RetentionReport {
    pub(super) retention_ms: i64,
    pub(super) retention_bytes: i64,
    pub(super) roster: Option<Vec<Subscriber>>,
    pub(super) readers: Vec<TopicReader>,
}

impl RetentionReport {
    /// `None` if the topic or its settings cannot be read.
    pub(super) async fn read_limits(config: &Config, is_topic_readable: bool) -> Option<Self> {
        if !is_topic_readable {
            return None;
        }
        let deadline = Instant::now() + PATIENCE;
        let found = timeout_at(deadline, topic::inspect(&config.producer.kafka)).await;
        let found = found.ok()?.ok()??;
        let mut report = Self {
            retention_ms: found.retention_ms?,
            retention_bytes: found.retention_bytes.unwrap_or(-1),
            roster: None,
            readers: Vec::new(),
        };
        if report.is_limited() {
            let roster = timeout_at(deadline, fan_out::roster(config).read()).await;
            report.roster = roster.ok().and_then(Result::ok);
        }
        Some(report)
    }

    /// Whether the topic deletes records by age or by size.
    pub fn is_limited(&self) -> bool {
        self.retention_ms >= 0 || self.retention_bytes >= 0
    }

    fn rate_age(&self, backlog: ReaderBacklog) -> f64 {
        divide_by_limit(count_millis(backlog.age), self.retention_ms)
    }

    fn rate_backlog(&self, backlog: ReaderBacklog) -> f64 {
        let least = if backlog.has_gap { 1.0 } else { 0.0 };
        let by_size = divide_by_limit(backlog.bytes, self.retention_bytes);
        self.rate_age(backlog).max(by_size).max(least)
    }

    /// Whether a backlog of unknown size can be reported. It must not seem safe from a size limit.
    pub(super) fn is_age_conclusive(&self, backlog: ReaderBacklog) -> bool {
        self.retention_bytes < 0 || self.rate_age(backlog) >= WARNING_RATIO
    }

    /// The share of the retention that each reader uses, if it is known. From 1 on, Kafka may
    /// delete records that the reader needs.
    pub fn list_ratios(&self) -> Vec<(&str, Option<f64>)> {
        let ratios = self.readers.iter().map(|reader| {
            let ratio = reader.backlog.map(|one| self.rate_backlog(one));
            (reader.name.as_str(), ratio)
        });
        ratios.collect()
    }

    /// Such as "7 days; subscriber walbraid.shop uses 2%".
    pub fn describe(&self) -> String {
        if !self.is_limited() {
            return "unlimited".to_owned();
        }
        let time = u64::try_from(self.retention_ms).map(Duration::from_millis);
        let time = time.map(describe_span);
        let size = u64::try_from(self.retention_bytes).map(HumanBytes);
        let size = size.map(|size| format!("{size} per lane"));
        let mut parts = vec![Vec::from_iter(time.into_iter().chain(size)).join(" or ")];
        for (name, ratio) in self.list_ratios() {
            parts.push(match ratio {
                Some(ratio) => format!("{name} uses {:.0}%", ratio * 100.0),
                None => format!("the position of {name} is unknown"),
            });
        }
        parts.join("; ")
    }

    /// One warning for each reader that is at risk.
    pub fn list_warnings(&self) -> Vec<Reason> {
        Vec::from_iter(self.readers.iter().filter_map(|one| self.warn_of(one)))
    }

    fn warn_of(&self, reader: &TopicReader) -> Option<Reason> {
        let name = &reader.name;
        let backlog = reader.backlog?;
        let ratio = self.rate_backlog(backlog);
        if ratio < WARNING_RATIO {
            return None;
        }
        if backlog.has_gap {
            return Some(Reason {
                message: format!("the topic has lost records that {name} needs"),
                detail: None,
                hint: Some(
                    "Raise the topic's retention. Then start that reader, whose error has the \
                     remedy."
                        .to_owned(),
                ),
            });
        }
        let (setting, detail) = if self.rate_age(backlog) >= ratio {
            let age = describe_span(backlog.age);
            (
                "retention.ms",
                format!("It needs records that are {age} old."),
            )
        } else {
            let size = HumanBytes(backlog.bytes);
            (
                "retention.bytes",
                format!("It needs about {size} of one lane, before compression."),
            )
        };
        Some(Reason {
            message: format!("{name} uses {:.0}% of the topic's retention", ratio * 100.0),
            detail: Some(format!(
                "{detail} If that backlog expires, its tables must be copied again, and any \
                 unexported outbox events in it are lost."
            )),
            hint: Some(format!(
                "Let it catch up, or raise the topic's {setting} in Kafka. Changing \
                 \"kafka.retention_ms\" does not affect an existing topic."
            )),
        })
    }

    pub(super) fn to_json(&self) -> Value {
        let readers = self.list_ratios().into_iter();
        let readers = readers.map(|(name, ratio)| json!({"name": name, "used_ratio": ratio}));
        let warnings = self.list_warnings().into_iter().map(|one| one.message);
        json!({
            "retention_ms": self.retention_ms,
            "retention_bytes": self.retention_bytes,
            "readers": Vec::from_iter(readers),
            "warnings": Vec::from_iter(warnings),
        })
    }
}

fn divide_by_limit(value: u64, limit: i64) -> f64 {
    if limit < 0 {
        return 0.0;
    }
    value as f64 / limit.max(1) as f64
}

/// Long times are not rounded to weeks, which could overstate a retention by days.
fn describe_span(time: Duration) -> String {
    match time.as_secs() / 86_400 {
        days @ 2.. => format!("{days} days"),
        _ => HumanDuration(time).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_report(ms: i64, bytes: i64, backlog: Option<ReaderBacklog>) -> RetentionReport {
        let name = "export shop".to_owned();
        RetentionReport {
            retention_ms: ms,
            retention_bytes: bytes,
            roster: None,
            readers: vec![TopicReader { name, backlog }],
        }
    }

    #[test]
    fn the_nearer_limit_decides_whether_a_reader_is_at_risk() {
        for (limit_ms, limit_bytes, age_ms, bytes, has_gap, expected) in [
            (100, 100, 0, 0, false, None),
            (0, 0, 0, 0, false, None),
            (100, -1, 59, 900, false, None),
            (-1, 100, 900, 59, false, None),
            (100, -1, 60, 0, false, Some("uses 60%")),
            (100, 100, 80, 70, false, Some("topic's retention.ms")),
            (100, 100, 70, 80, false, Some("topic's retention.bytes")),
            (100, -1, 0, 0, true, Some("has lost records")),
        ] {
            let age = Duration::from_millis(age_ms);
            let backlog = ReaderBacklog {
                age,
                bytes,
                has_gap,
            };
            let report = build_report(limit_ms, limit_bytes, Some(backlog));
            let text = report.list_warnings().pop().map(|one| one.text());
            assert_eq!(text.is_some(), expected.is_some(), "{backlog:?}");
            let text = text.unwrap_or_default();
            assert!(text.contains(expected.unwrap_or_default()), "{text}");
        }
    }

    #[test]
    fn a_backlog_of_unknown_size_does_not_pass_a_size_limit() {
        for (limit_bytes, age_ms, expected) in [(-1, 10, true), (100, 10, false), (100, 70, true)] {
            let backlog = ReaderBacklog {
                age: Duration::from_millis(age_ms),
                ..ReaderBacklog::default()
            };
            let report = build_report(100, limit_bytes, None);
            assert_eq!(report.is_age_conclusive(backlog), expected);
        }
    }

    #[test]
    fn an_unknown_position_is_not_reported_as_caught_up() {
        let report = build_report(604_800_000, 1_024, None);
        let expected = "7 days or 1.00 KiB per lane; the position of export shop is unknown";
        assert_eq!(report.describe(), expected);
        assert_eq!(report.to_json()["readers"][0]["used_ratio"], Value::Null);
    }
}

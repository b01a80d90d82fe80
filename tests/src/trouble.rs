//! Temporary failures. walbraid logs one WARN when one begins, however often it retries, and one
//! INFO when it is over.
//!
//! A fault test declares the failures that it causes, and any other fails it, except for one Kafka
//! timeout. Other tests accept every failure that the process recovered from, because a busy
//! machine causes them. See `process`.

use std::cell::Cell;

use crate::log::read_field;
use crate::process::is_loud;

/// One kind of temporary failure: its two events, and their `activity` field if they have one.
#[derive(Clone, Copy, Debug)]
pub struct Trouble {
    begins: &'static str,
    is_over: &'static str,
    activity: Option<&'static str>,
}

/// Producer: what ends a claim, or keeps it from beginning.
pub const CARRYING: Trouble = retried("producing");

/// Producer: Kafka takes no records, or not the claim.
pub const ACKNOWLEDGEMENT: Trouble = between("kafka_unacknowledged", "kafka_acknowledged");

/// Producer: the slot is held, by another or by a walsender of its own that is left over.
pub const SLOT_IN_USE: Trouble = between("slot_in_use", "slot_free");

/// Consumer: a server that is needed at the start.
pub const START: Trouble = retried("reading the stream's setup");

/// Consumer: the log cannot be read.
pub const LOG: Trouble = retried("reading from Kafka");

/// Consumer: the group does not answer.
pub const GROUP: Trouble = retried("consumer group membership");

/// Consumer: the registry does not answer.
pub const SCHEMA: Trouble = retried("reading a schema from the registry");

/// Consumer: sessions of the lane are lost.
pub const LANE: Trouble = retried("applying the lane");

/// Consumer: the session that reads the subscriber's tables is lost.
pub const CATALOGUE: Trouble = retried("reading the subscriber's catalog");

/// Consumer: the oldest transaction does not go through.
pub const TARGET: Trouble = between("apply_retry_started", "apply_retry_succeeded");

/// Any activity that is retried.
const RETRY: Trouble = between("retry_started", "retry_succeeded");

/// Consumer: the subscriber's lock waits cannot be queried.
const LOCK_QUERY: Trouble = between("lock_query_failed", "lock_query_succeeded");

/// Every kind.
pub const ALL: [Trouble; 5] = [RETRY, ACKNOWLEDGEMENT, SLOT_IN_USE, TARGET, LOCK_QUERY];

const fn between(begins: &'static str, is_over: &'static str) -> Trouble {
    Trouble {
        begins,
        is_over,
        activity: None,
    }
}

const fn retried(activity: &'static str) -> Trouble {
    Trouble {
        activity: Some(activity),
        ..RETRY
    }
}

/// Which temporary failures a test accepts without declaring them, if the process recovered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tolerance {
    /// All of them.
    Recovered,
    /// The first Kafka request that timed out.
    OneKafkaTimeout,
}

thread_local! {
    /// The tolerance of the test that runs on this thread.
    pub(crate) static TOLERANCE: Cell<Tolerance> = const { Cell::new(Tolerance::Recovered) };
}

impl Tolerance {
    /// The positions of the warnings that it accepts.
    pub(crate) fn find_accepted(self, lines: &[String]) -> Vec<usize> {
        let recovered = find_recovered(lines);
        if self == Self::Recovered {
            return recovered;
        }
        let is_timeout = |line: &String| {
            RETRY.begins(line) && line.contains("Kafka") && line.contains("Local: Timed out")
        };
        let first = lines.iter().position(is_timeout);
        Vec::from_iter(first.filter(|first| recovered.contains(first)))
    }
}

/// The positions of the warnings that were followed by their recovery. Each recovery ends one.
fn find_recovered(lines: &[String]) -> Vec<usize> {
    let mut recovered = Vec::new();
    for trouble in ALL {
        let mut open = Vec::new();
        for (position, line) in lines.iter().enumerate() {
            let is_same = |begun: &usize| {
                read_field(&lines[*begun], "activity") == read_field(line, "activity")
            };
            if trouble.begins(line) {
                open.push(position);
            } else if trouble.is_over(line)
                && let Some(index) = open.iter().position(is_same)
            {
                recovered.push(open.remove(index));
            }
        }
    }
    recovered
}

impl Trouble {
    /// Its two events.
    pub fn events(&self) -> [&'static str; 2] {
        [self.begins, self.is_over]
    }

    /// Whether this line says that it begins.
    pub fn begins(&self, line: &str) -> bool {
        is_loud(line) && self.matches(self.begins, line)
    }

    /// Whether this line says that it is over.
    pub fn is_over(&self, line: &str) -> bool {
        !is_loud(line) && self.matches(self.is_over, line)
    }

    fn matches(&self, event: &str, line: &str) -> bool {
        read_field(line, "event") == Some(event)
            && (self.activity.is_none() || read_field(line, "activity") == self.activity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(activity: &str, why: &str) -> String {
        format!("WARN w: {why} event=\"retry_started\" activity=\"{activity}\"")
    }

    fn recovery(activity: &str) -> String {
        format!("INFO w: it works event=\"retry_succeeded\" activity=\"{activity}\"")
    }

    #[test]
    fn only_failures_that_passed_are_tolerated() {
        let check = |lines: &[&String], generally: &[usize], in_fault_tests: &[usize]| {
            let lines = Vec::from_iter(lines.iter().copied().cloned());
            assert_eq!(Tolerance::Recovered.find_accepted(&lines), generally);
            let accepted = Tolerance::OneKafkaTimeout.find_accepted(&lines);
            assert_eq!(accepted, in_fault_tests);
        };
        let timeout = &failure("a", "Kafka (Local: Timed out)");
        let refusal = &failure("a", "Kafka (Local: Broker transport failure)");
        let (over, other_is_over) = (&recovery("a"), &recovery("b"));
        check(&[timeout, over], &[0], &[0]);
        check(&[timeout], &[], &[]);
        check(&[over, timeout], &[], &[]);
        check(&[timeout, other_is_over], &[], &[]);
        check(&[refusal, over], &[0], &[]);
        check(&[timeout, over, timeout, over], &[0, 2], &[0]);
        check(&[refusal, refusal, over], &[0], &[]);
    }

    #[test]
    fn each_trouble_is_known_by_its_two_lines() {
        let check = |trouble: Trouble, line: &str, begins, is_over| {
            assert_eq!(trouble.begins(line), begins, "{trouble:?} {line}");
            assert_eq!(trouble.is_over(line), is_over, "{trouble:?} {line}");
        };
        let line = &failure("applying the lane", "lost");
        check(LANE, line, true, false);
        check(LOG, line, false, false);
        let line = &recovery("applying the lane");
        check(LANE, line, false, true);
        check(TARGET, line, false, false);
        let line = "INFO w: slot \"a\" is free event=\"slot_free\"";
        check(SLOT_IN_USE, line, false, true);
    }
}

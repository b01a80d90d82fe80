//! Decides whether a stream is healthy, and why not.
//!
//! Invariant: a stream is healthy only if every server that it has was queried and answered, and
//! no problem was found. Committed work that has waited longer than the limit is a problem.

mod contents;

use std::time::Duration;

use indicatif::HumanBytes;
use walbraid_schemas::error::Reason;
use walbraid_subscriber::store::lanes::stops::StoppedLane;
use walbraid_subscriber::store::switches::SwitchPhase;

use super::durations::describe_time;
use super::export::ExportReport;
use super::lane::LaneReport;
use super::report::StreamReport;
use super::stage_state::StageState;
use crate::command::status::health::StreamHealth;
use crate::servers::subscriber::delay::describe_delay;
use crate::servers::table_sync::copy_targets::{count, list};
use crate::servers::write_watch;
use crate::stream::stream_state::StreamAnswer;
use crate::text::count_of;

/// The length of a message in the verdict's line.
const SUMMARY_CHARS_MAX: usize = 100;

const PRODUCER_HINT: &str = "The publisher may be decoding a large transaction or a backlog. \
    Check the producer's log, and whether the lag shrinks.";
const CONSUMER_HINT: &str = "Run \"walbraid explain\" to see why transactions wait, and \
    \"walbraid doctor\" to find locks on the subscriber.";
const EXPORT_HINT: &str = "Check the exporter's log and the load of Kafka, and whether the lag \
    shrinks.";

const JOBS_HINT: &str = "If that cutover was interrupted, repeat it. To keep the application on \
    the publisher instead, run \"walbraid setup\", which resumes the jobs there.";

const SWITCH_HINT: &str = "Only the subscriber has its record. Run \"walbraid status\" where the \
    subscriber is reachable.";

/// The kinds of problems, the most urgent first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum ProblemKind {
    Switch,
    Stopped,
    Unreachable,
    Down,
    Delayed,
    Incomplete,
    Unknown,
}

impl ProblemKind {
    /// For the state of a lane or of the export.
    fn of_state(state: StageState) -> Option<Self> {
        use StageState::{Idle, Retrying, Stalled, Starting};
        match state {
            StageState::Running | StageState::Copying => None,
            StageState::Stopped => Some(Self::Stopped),
            StageState::Down => Some(Self::Down),
            StageState::Unknown => Some(Self::Unknown),
            Idle | Retrying | Stalled | Starting => Some(Self::Delayed),
        }
    }
}

/// One reason why a stream is not known to be healthy.
pub struct StreamProblem {
    kind: ProblemKind,
    /// Such as "lane 0 is stopped".
    pub title: String,
    /// `None` if the title says it all, or another part of the report has the details.
    pub reason: Option<Reason>,
    /// If a transaction has failed, the reason's message without the transaction.
    cause: Option<String>,
    /// Whether the report lists the reason again, among others of its kind.
    pub is_listed: bool,
}

impl StreamProblem {
    /// The title and the start of the cause.
    pub fn summarize(&self) -> String {
        let Some(reason) = &self.reason else {
            return self.title.clone();
        };
        let cause = self.cause.as_ref().unwrap_or(&reason.message);
        let message = cause.lines().next().unwrap_or_default();
        match message.char_indices().nth(SUMMARY_CHARS_MAX) {
            Some((limit, next)) => {
                let end = message[..limit + next.len_utf8()].rfind(' ');
                format!("{}: {}...", self.title, &message[..end.unwrap_or(limit)])
            }
            None => format!("{}: {message}", self.title),
        }
    }
}

/// The judgment of one report.
#[derive(Default)]
pub struct StreamVerdict {
    /// The most urgent first.
    pub problems: Vec<StreamProblem>,
    /// Unfinished work, which the line of a healthy stream mentions.
    remarks: Vec<String>,
}

impl StreamVerdict {
    pub fn judge(report: &StreamReport<'_>) -> Self {
        let mut verdict = Self::default();
        verdict.judge_switch(report);
        if let Some(ending) = report.ending() {
            let reason = Reason::from(&ending.describe_fenced(&report.config.stream));
            verdict.add(ProblemKind::Stopped, "the stream has ended", Some(reason));
        }
        // The consumer is stopped for good, so the usual remedies would be wrong.
        if report.ending().is_some() || report.switch().is_some_and(|one| one.phase.is_decided()) {
            verdict.judge_servers(report);
            return verdict;
        }
        let is_unconsumed = (report.lanes.iter()).all(|lane| lane.consumer == StreamAnswer::No);
        let subscriber = report.subscriber.as_ref().filter(|_| is_unconsumed);
        // The lanes would advise starting a consumer, which makes a copy count as the original.
        if let Some(warning) = subscriber.and_then(|one| one.copy_warning.as_ref()) {
            verdict.add(
                ProblemKind::Down,
                "no consumer is running",
                Some(warning.into()),
            );
        } else {
            let stopped = report.subscriber.as_ref().map(|one| &one.stopped[..]);
            verdict.judge_lanes(&report.lanes, stopped);
        }
        verdict.judge_servers(report);
        verdict.judge_lags(report);
        if report.config.consumer.replication.is_delayed() {
            let delay = describe_delay(report.config.consumer.replication.delay);
            verdict.remarks.push(format!("delayed by {delay}"));
        }
        verdict.judge_tables(report);
        verdict.judge_reports(report);
        verdict.judge_publications(report);
        verdict.judge_drift(report);
        verdict.judge_write_watch(report);
        verdict.judge_jobs(report);
        verdict.judge_export(report);
        verdict.remarks.extend(report.failover.remark());
        let warnings = report.list_retention_warnings().into_iter();
        verdict.remarks.extend(warnings.map(|one| one.message));
        verdict.problems.sort_by_key(|problem| problem.kind);
        verdict
    }

    pub fn health(&self) -> StreamHealth {
        match self.problems.iter().map(|problem| problem.kind).min() {
            None => StreamHealth::Healthy,
            Some(ProblemKind::Unknown) => StreamHealth::Unknown,
            Some(_) => StreamHealth::Unhealthy,
        }
    }

    /// The first problem, or the remarks on a healthy stream.
    pub fn explain(&self) -> Option<String> {
        match &self.problems[..] {
            [] => (!self.remarks.is_empty()).then(|| self.remarks.join(", ")),
            [only] => Some(only.summarize()),
            [first, rest @ ..] => {
                let more = count_of(rest.len(), "more problem");
                Some(format!("{} (and {more})", first.summarize()))
            }
        }
    }

    /// The line that the text form opens with.
    pub fn headline(&self, report: &StreamReport<'_>) -> String {
        let stream = &report.config.stream;
        let health = match self.health() {
            StreamHealth::Healthy => format!("stream \"{stream}\" is healthy"),
            StreamHealth::Unhealthy => format!("stream \"{stream}\" is not healthy"),
            StreamHealth::Unknown => format!("the health of stream \"{stream}\" is unknown"),
        };
        let why = self.explain().map_or(String::new(), |why| why + "; ");
        let server = report.name_slot_server();
        let retained = match report.retained_bytes() {
            Some(bytes) => format!("{} of WAL retained on the {server}", HumanBytes(bytes)),
            None => "retained WAL unknown".to_owned(),
        };
        format!("{health}: {why}lag {}, {retained}", report.describe_lag())
    }

    fn add(&mut self, kind: ProblemKind, title: impl Into<String>, reason: Option<Reason>) {
        let title = title.into();
        self.problems.push(StreamProblem {
            kind,
            title,
            reason,
            cause: None,
            is_listed: false,
        });
    }

    fn judge_switch(&mut self, report: &StreamReport<'_>) {
        if let Some(switch) = report.switch() {
            if switch.phase != SwitchPhase::Preparing || switch.needs_repetition() {
                let reason = Reason::from(&switch.describe());
                self.add(ProblemKind::Switch, "a switch is unfinished", Some(reason));
            } else {
                let advice = switch.describe().hint.unwrap_or_default();
                let advice = advice.trim_end_matches('.');
                self.remarks.push(format!(
                    "an unfinished cutover has left the clients on the publisher. {advice}"
                ));
            }
        } else {
            self.judge_departure(report);
        }
    }

    fn judge_departure(&mut self, report: &StreamReport<'_>) {
        let publisher = report.publisher.as_ref();
        let Some(departure) = publisher.and_then(|one| one.departure.as_ref()) else {
            return;
        };
        let config = report.config;
        let export = config.export.as_ref();
        let needs_messages = export.is_some_and(|one| !one.events.message_prefixes.is_empty());
        let lacks_record = report.subscriber.is_none() && config.lone_export().is_none();
        let has_ended = report.ending().is_some()
            || report.export.as_ref().is_some_and(ExportReport::has_ended);
        if lacks_record && departure.closure.is_some() && departure.stream == config.stream {
            let mut reason = Reason::of(departure.describe());
            reason.hint = Some(SWITCH_HINT.to_owned());
            self.add(
                ProblemKind::Switch,
                "a switch may be unfinished",
                Some(reason),
            );
        } else if !has_ended && let Some((title, reason)) = departure.find_loss(needs_messages) {
            self.add(ProblemKind::Switch, title, Some(reason));
        } else {
            self.remarks.push(departure.describe());
        }
    }

    /// `stopped` is `None` without a subscriber.
    fn judge_lanes(&mut self, lanes: &[LaneReport], stopped: Option<&[StoppedLane]>) {
        for group in LaneGroup::collect(lanes) {
            match ProblemKind::of_state(group.state) {
                // The subscriber is reported as unavailable or not queried, or there is none.
                Some(ProblemKind::Unknown) if stopped.is_none() => {}
                Some(kind) => self.problems.push(StreamProblem {
                    kind,
                    title: group.title(lanes.len()),
                    cause: group.find_cause(stopped.unwrap_or_default()),
                    reason: group.reason,
                    is_listed: false,
                }),
                None => {}
            }
        }
        // A consumer's stop must not hide that WAL accumulates on the publisher.
        let hides_producer =
            |lane: &LaneReport| lane.producer == StreamAnswer::No && lane.row.stop_kind.is_some();
        if lanes.iter().all(hides_producer) && !lanes.iter().any(|lane| lane.row.is_of_producer()) {
            let reason = lanes.first().map(LaneReport::explain_absent_producer);
            self.add(ProblemKind::Down, "the producer is down", reason);
        }
    }

    fn judge_servers(&mut self, report: &StreamReport<'_>) {
        for stop in &report.away {
            self.add(ProblemKind::Unreachable, "unavailable", Some(stop.into()));
        }
        if let Some(standby) = &report.standby {
            let (kind, title) = match standby.replay_lag_bytes {
                Some(_) => (ProblemKind::Down, "the standby is unfit"),
                None => (ProblemKind::Unreachable, "the standby is unavailable"),
            };
            for reason in standby.list_errors() {
                self.add(kind, title, Some(reason));
            }
            let warnings = standby.list_warnings().into_iter();
            self.remarks.extend(warnings.map(|warning| warning.message));
        }
        if let Some(awaited) = &report.awaited_clone {
            let reason = Reason::from(&awaited.to_stop());
            self.add(ProblemKind::Unknown, "no subscriber yet", Some(reason));
        } else if let Some(side) = report.unqueried_side() {
            let reason = Reason::of(format!("\"{side}.url\" is not set"));
            let title = format!("the {side} was not queried");
            self.add(ProblemKind::Unknown, title, Some(reason));
        }
        let slot = report
            .state
            .slot
            .as_ref()
            .and_then(|slot| slot.row.as_ref());
        if slot.is_some_and(|slot| slot.wal_status.as_deref() == Some("unreserved")) {
            let server = report.name_slot_server();
            let reason = Reason {
                message: "it retains more WAL than max_slot_wal_keep_size allows".to_owned(),
                detail: Some(format!("The {server}'s next checkpoint invalidates it.")),
                hint: Some(format!("Raise max_slot_wal_keep_size on the {server} now.")),
            };
            self.add(ProblemKind::Down, "the slot is at risk", Some(reason));
        }
    }

    /// Judges the stages that are at work. The state of any other is a problem already.
    fn judge_lags(&mut self, report: &StreamReport<'_>) {
        let limit = report.lag_limit;
        if limit.is_zero() || report.ends.is_err() {
            return;
        }
        let is_working = |state| ProblemKind::of_state(state).is_none();
        let is_silent = report.producer_lag.is_some_and(|lag| lag.silent.is_some());
        if report.state.is_producer_alive() == StreamAnswer::Yes && !is_silent {
            let cause = report.explain_stall();
            let lag = report.producer_lag.map(|lag| lag.waited);
            self.judge_lag("producer", lag, limit, cause, PRODUCER_HINT);
        }
        let lanes = report.lanes.iter().filter(|lane| is_working(lane.state()));
        let waits = lanes.map(|lane| (lane.measure_wait(report.now), lane));
        if let Some((lag, lane)) =
            waits.max_by_key(|(lag, _)| (lag.is_some_and(|lag| lag > limit), lag.is_none(), *lag))
        {
            let change = (report.subscriber.as_ref()).and_then(|one| one.schema_change.as_ref());
            let cause = lane.explain();
            let cause = cause.or_else(|| change.map(|change| Reason::of(change.to_string())));
            self.judge_lag("consumer", lag, limit, cause, CONSUMER_HINT);
        }
        if let Some(export) = report.export.as_ref().filter(|one| is_working(one.state())) {
            let cause = export.explain_held_changes();
            self.judge_lag("export", report.export_lag, limit, cause, EXPORT_HINT);
        }
    }

    fn judge_lag(
        &mut self,
        stage: &str,
        lag: Option<Duration>,
        limit: Duration,
        cause: Option<Reason>,
        hint: &str,
    ) {
        let Some(lag) = lag else {
            let title = format!("the lag of the {stage} is unknown");
            let reason = Reason::of("the topic could not be read in time");
            return self.add(ProblemKind::Unknown, title, Some(reason));
        };
        if lag > limit {
            let limit = describe_time(limit);
            let message = format!("committed work has waited longer than {limit} (--max-lag)");
            let mut reason = cause.unwrap_or_else(|| Reason::of(message));
            reason.hint.get_or_insert_with(|| hint.to_owned());
            let title = format!("the {stage} is {} behind", describe_time(lag));
            self.add(ProblemKind::Delayed, title, Some(reason));
        }
    }

    fn judge_publications(&mut self, report: &StreamReport<'_>) {
        let publisher = report.publisher.as_ref();
        for gap in publisher.iter().flat_map(|one| &one.gaps) {
            self.add(
                ProblemKind::Incomplete,
                "rows are not replicated",
                Some(Reason::from(&gap.stop)),
            );
        }
        let Some(empty) = publisher.and_then(|one| one.empty_publications.as_ref()) else {
            return;
        };
        let title = "no table is published";
        match empty.describe_mistake(report.config) {
            Some(stop) => self.add(ProblemKind::Incomplete, title, Some(Reason::from(&stop))),
            None => self.remarks.push(title.to_owned()),
        }
    }

    fn judge_write_watch(&mut self, report: &StreamReport<'_>) {
        let Some(subscriber) = &report.subscriber else {
            return;
        };
        match &subscriber.write_watch {
            Some(watch) if watch.age > write_watch::AGE_MAX => {
                let seconds = watch.age.as_secs();
                let reason = Reason {
                    message: format!("the last complete check was {seconds} s ago"),
                    detail: watch.error.clone(),
                    hint: Some(format!(
                        "A running consumer makes these checks. Until then, slot \"{}\" retains \
                         WAL on the subscriber.",
                        watch.slot
                    )),
                };
                let title = "the old server was not checked for writes";
                self.add(ProblemKind::Unknown, title, Some(reason));
            }
            None if subscriber.closure.is_some() => {
                self.remarks
                    .push("the old server is not watched for writes".to_owned());
            }
            _ => {}
        }
    }

    fn judge_jobs(&mut self, report: &StreamReport<'_>) {
        if let Some(source) = report.publisher.as_ref().and_then(|one| one.jobs.as_ref())
            && let Some(target) = report.subscriber.as_ref().and_then(|one| one.jobs.as_ref())
        {
            for job in target.list_doubled(source) {
                let reason = Reason::from(&job.describe_doubled());
                self.add(ProblemKind::Incomplete, "a job runs twice", Some(reason));
            }
        }
        if let Some(subscriber) = &report.subscriber
            && !subscriber.paused_jobs.is_empty()
        {
            let reason = Reason {
                message: format!(
                    "a cutover has paused these: {}",
                    list(&subscriber.paused_jobs)
                ),
                detail: None,
                hint: Some(JOBS_HINT.to_owned()),
            };
            self.add(
                ProblemKind::Switch,
                "pg_cron's jobs may run on neither server",
                Some(reason),
            );
        }
    }

    fn judge_export(&mut self, report: &StreamReport<'_>) {
        let Some(export) = &report.export else {
            return;
        };
        let state = export.state();
        if let Some(kind) = ProblemKind::of_state(state) {
            self.add(kind, format!("the export is {state}"), export.explain());
        }
        if let marked @ 1.. = export.count_marked() {
            let title = format!("the export of {} may be incomplete", count(marked));
            self.add(ProblemKind::Incomplete, title, None);
        }
        if let pending @ 1.. = export.count_pending() {
            self.remarks
                .push(format!("{} still to export", count(pending)));
        }
    }
}

/// Lanes that have the same state for the same reason.
struct LaneGroup {
    numbers: Vec<u32>,
    state: StageState,
    reason: Option<Reason>,
}

impl LaneGroup {
    fn collect(lanes: &[LaneReport]) -> Vec<Self> {
        let mut groups: Vec<Self> = Vec::new();
        for lane in lanes {
            let (number, state, reason) = (lane.row.lane, lane.state(), lane.explain());
            let is_same = |group: &&mut Self| group.state == state && group.reason == reason;
            match groups.iter_mut().find(is_same) {
                Some(group) => group.numbers.push(number),
                None => groups.push(Self {
                    numbers: vec![number],
                    state,
                    reason,
                }),
            }
        }
        groups
    }

    /// The stored cause, if these lanes have stopped at a transaction.
    fn find_cause(&self, stopped: &[StoppedLane]) -> Option<String> {
        let lane = (stopped.iter()).find(|one| self.numbers.contains(&one.row.lane))?;
        let failed = lane.facts.transaction.as_ref()?;
        (self.state == StageState::Stopped).then(|| failed.cause.clone())
    }

    fn title(&self, lane_count: usize) -> String {
        let state = self.state;
        match &Vec::from_iter(self.numbers.iter().map(u32::to_string))[..] {
            [only] => format!("lane {only} is {state}"),
            all if all.len() == lane_count => format!("all {lane_count} lanes are {state}"),
            some => format!("lanes {} are {state}", some.join(", ")),
        }
    }
}

/// Describes the activity of running lanes, such as the progress of a large transaction.
pub fn describe_activity(lanes: &[LaneReport]) -> Vec<String> {
    let groups = LaneGroup::collect(lanes).into_iter();
    let describe = |group: LaneGroup| {
        let is_running = group.state == StageState::Running;
        let reason = group.reason.as_ref().filter(|_| is_running)?;
        Some(format!("{}: {}", group.title(lanes.len()), reason.text()))
    };
    groups.filter_map(describe).collect()
}

#[cfg(test)]
mod tests;

//! Tests of the verdict.

use walbraid_schemas::error::FailedTransaction;
use walbraid_schemas::error::finding::Finding;
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_wire::Environment;

use super::*;
use crate::command::status::failover::FailoverReport;
use crate::command::status::lane::tests::lane;
use crate::command::status::silence::ProducerLag;
use crate::command::status::standby::StandbyReport;
use crate::config::{self, ServerSides};
use crate::stream::stream_state::StreamState;
use crate::stream::stream_state::tests::slot;

fn check(has_publisher: bool, change: fn(&mut StreamReport<'_>), expected: &str) {
    let text = r#"stream = "shop"
        publisher = { url = "postgres://p/shop", publication = "shop", slot = "shop" }
        kafka = { "bootstrap.servers" = "127.0.0.1:9092", topic = "shop" }
        registry = { url = "http://127.0.0.1:8081" }
        subscriber = { url = "postgres://s/shop" }"#;
    let user = Environment::empty().with_user("me");
    let mut config = config::parse("", text, [], &[], &user, ServerSides::BOTH).unwrap();
    config.sides.publisher = has_publisher;
    let mut report = StreamReport {
        config: &config,
        now: lane().publisher.unwrap().1,
        lag_limit: Duration::from_secs(60),
        producer_lag: Some(ProducerLag::default()),
        export_lag: None,
        retention: None,
        state: StreamState::default(),
        ends: Ok(Vec::new()),
        lanes: vec![lane()],
        publisher: None,
        subscriber: None,
        export: None,
        failover: FailoverReport::default(),
        standby: None,
        awaited_clone: None,
        registry_away: None,
        away: Vec::new(),
    };
    change(&mut report);
    let headline = StreamVerdict::judge(&report).headline(&report);
    assert!(headline.starts_with(expected), "{headline}");
}

#[test]
fn a_stream_is_healthy_only_if_every_server_answered_and_nothing_is_wrong() {
    check(
        true,
        |_| {},
        r#"stream "shop" is healthy: lag 0 ms (20 B), "#,
    );
    check(
        false,
        |_| {},
        r#"the health of stream "shop" is unknown: the publisher was not queried: "#,
    );
    check(
        false,
        |report| report.lanes[0].consumer = StreamAnswer::No,
        r#"stream "shop" is not healthy: lane 0 is down: no consumer is running (and 1 more"#,
    );
    check(
        true,
        |report| report.away = vec![Stop::new(StopKind::KafkaUnreachable, "no broker")],
        r#"stream "shop" is not healthy: unavailable: no broker; lag "#,
    );
    check(
        true,
        |report| {
            let row = report.state.slot.insert(slot(true)).row.as_mut();
            row.unwrap().wal_status = Some("unreserved".to_owned());
        },
        r#"stream "shop" is not healthy: the slot is at risk: "#,
    );
}

/// Makes a transaction of this age wait in the topic.
fn add_backlog(report: &mut StreamReport<'_>, seconds: u64) {
    let lane = &mut report.lanes[0];
    lane.link_lsn = Some(Lsn(110));
    lane.row.applied_commit_time = Some(report.now - Duration::from_secs(900));
    lane.next_commit_time = Some(report.now - Duration::from_secs(seconds));
}

#[test]
fn work_that_waits_longer_than_the_limit_is_a_problem_of_its_stage() {
    let healthy = r#"stream "shop" is healthy"#;
    check(true, |report| add_backlog(report, 59), healthy);
    check(
        true,
        |report| add_backlog(report, 300),
        r#"stream "shop" is not healthy: the consumer is 5 min 0 s behind: committed work has "#,
    );
    check(
        true,
        |report| {
            add_backlog(report, 300);
            report.lag_limit = Duration::ZERO;
        },
        healthy,
    );
    check(
        true,
        |report| {
            add_backlog(report, 300);
            report.lanes[0].delay = Duration::from_secs(280);
        },
        healthy,
    );
    check(
        true,
        |report| {
            report.lanes[0].link_lsn = Some(Lsn(110));
            report.lanes[0].row.applied_commit_time = None;
        },
        r#"the health of stream "shop" is unknown: the lag of the consumer is unknown"#,
    );
    check(
        true,
        |report| {
            report.state.slot = Some(slot(true));
            report.producer_lag = Some(ProducerLag {
                waited: Duration::from_secs(120),
                silent: None,
            });
        },
        r#"stream "shop" is not healthy: the producer is 2 min 0 s behind"#,
    );
}

fn stop(lane: &mut LaneReport, message: &str) {
    lane.row.stop_kind = Some("row-refused".to_owned());
    lane.row.reason = Some(Reason::of(message));
}

#[test]
fn equal_problems_of_lanes_are_one_and_the_worst_is_first() {
    let check = |change: fn(&mut LaneReport), health, expected: &[&str]| {
        let mut lanes = vec![lane(); 3];
        for (lane, number) in lanes.iter_mut().zip(0..) {
            lane.row.lane = number;
            change(lane);
        }
        let mut verdict = StreamVerdict::default();
        verdict.judge_lanes(&lanes, Some(&[]));
        verdict.problems.sort_by_key(|problem| problem.kind);
        let found = Vec::from_iter(verdict.problems.iter().map(StreamProblem::summarize));
        assert_eq!(found, expected);
        assert_eq!(verdict.health(), health);
    };
    let unhealthy = StreamHealth::Unhealthy;
    check(|_| {}, StreamHealth::Healthy, &[]);
    check(
        |lane| lane.row.state = "idle".to_owned(),
        unhealthy,
        &["all 3 lanes are idle"],
    );
    check(
        |lane| lane.row.state = "unknown".to_owned(),
        StreamHealth::Unknown,
        &["all 3 lanes are unknown"],
    );
    check(
        |lane| stop(lane, "null value"),
        unhealthy,
        &["all 3 lanes are stopped: null value"],
    );
    check(
        |lane| match lane.row.lane {
            1 => stop(lane, "null value\nin a row"),
            _ => lane.row.state = "retrying".to_owned(),
        },
        unhealthy,
        &["lane 1 is stopped: null value", "lanes 0, 2 are retrying"],
    );
    check(
        |lane| {
            stop(lane, "null value");
            lane.producer = StreamAnswer::No;
        },
        unhealthy,
        &[
            "all 3 lanes are stopped: null value",
            "the producer is down: no producer is running, or it cannot connect to the primary",
        ],
    );
}

#[test]
fn a_failed_transaction_is_summarized_by_its_stored_cause() {
    let mut lane = lane();
    stop(&mut lane, "any words");
    let failed = FailedTransaction {
        xid: 7,
        commit_lsn: Lsn(16),
        end_lsn: None,
        is_skippable: true,
        cause: "null value".to_owned(),
    };
    let facts = Stop::new(StopKind::RowRefused, "")
        .at_transaction(failed)
        .facts;
    let (row, mut verdict) = (lane.row.clone(), StreamVerdict::default());
    stop(&mut lane, "other words");
    verdict.judge_lanes(&[lane], Some(&[StoppedLane { row, facts }]));
    let summary = verdict.explain();
    assert_eq!(summary.as_deref(), Some("lane 0 is stopped: null value"));
}

#[test]
fn a_long_message_is_cut_between_words_or_else_characters() {
    let mut verdict = StreamVerdict::default();
    let reason = Reason::of("é".repeat(SUMMARY_CHARS_MAX + 1));
    verdict.add(ProblemKind::Stopped, "stopped", Some(reason));
    verdict.add(ProblemKind::Down, "down", None);
    let start = "é".repeat(SUMMARY_CHARS_MAX);
    let expected = format!("stopped: {start}... (and 1 more problem)");
    assert_eq!(verdict.explain(), Some(expected));

    let start = "é".repeat(SUMMARY_CHARS_MAX - 3);
    for (rest, kept) in [(" table", ""), (" in table", " in")] {
        let mut verdict = StreamVerdict::default();
        let reason = Reason::of(format!("{start}{rest}"));
        verdict.add(ProblemKind::Stopped, "stopped", Some(reason));
        let expected = format!("stopped: {start}{kept}...");
        assert_eq!(verdict.explain(), Some(expected));
    }
}

#[test]
fn an_error_of_the_standby_is_a_problem_and_a_warning_is_a_remark() {
    fn standby(replay_lag_bytes: Option<u64>, is_error: bool) -> Option<StandbyReport> {
        let finding = match is_error {
            true => Finding::error("standby", Stop::new(StopKind::Usage, "wrong")),
            false => Finding::warning("standby", "replay is paused", ""),
        };
        let findings = vec![finding];
        Some(StandbyReport {
            has_slot: true,
            replay_lag_bytes,
            findings,
        })
    }
    check(
        true,
        |report| report.standby = standby(None, true),
        r#"stream "shop" is not healthy: the standby is unavailable: wrong"#,
    );
    check(
        true,
        |report| report.standby = standby(Some(0), true),
        r#"stream "shop" is not healthy: the standby is unfit: wrong"#,
    );
    check(
        true,
        |report| report.standby = standby(Some(8), false),
        r#"stream "shop" is healthy: replay is paused; "#,
    );
}

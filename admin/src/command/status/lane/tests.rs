//! Tests of a lane's state, reason and lag.

use walbraid_schemas::StopKind;

use super::*;

pub(in crate::command::status) fn lane() -> LaneReport {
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
        consumer: StreamAnswer::Yes,
        producer: StreamAnswer::Yes,
        notice: None,
        passed_commit_time: None,
        delay: Duration::ZERO,
        next_commit_time: None,
        silent: None,
        producer_lag: Duration::ZERO,
        stall_cause: None,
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
fn an_idle_lane_is_as_current_as_the_transactions_that_it_has_passed() {
    let mut lane = lane();
    let ago = |ms: u64| Some(SystemTime::UNIX_EPOCH + Duration::from_millis(1_000_000 - ms));
    (lane.producer, lane.row.quiet_until_lsn) = (StreamAnswer::No, Lsn(110));
    lane.note_passed(&[(Lsn(110), ago(500)), (Lsn(111), ago(100))]);
    assert_eq!(lane.lag_ms(), Some(500));
}

#[test]
fn a_delay_is_no_lag() {
    let mut lane = lane();
    let at = |seconds| Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds));
    (lane.link_lsn, lane.row.applied_commit_time) = (Some(Lsn(110)), at(1));
    lane.delay = Duration::from_secs(60);
    for (committed, lag_ms) in [(990, 0), (940, 0), (935, 5_000)] {
        lane.next_commit_time = at(committed);
        assert_eq!(lane.lag_ms(), Some(lag_ms));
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
    check(|lane| lane.producer = StreamAnswer::No, Some(2_000));
    check(
        |lane| lane.silent = Some(Duration::from_secs(20)),
        Some(2_000),
    );
    check(
        |lane| lane.producer_lag = Duration::from_secs(90),
        Some(90_000),
    );
    check(
        |lane| {
            lane.silent = Some(Duration::from_secs(20));
            lane.producer_lag = Duration::from_secs(21);
            lane.row.applied_commit_time = Some(SystemTime::UNIX_EPOCH);
        },
        Some(21_000),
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
        assert_eq!((lane.state().name(), why.as_deref()), (state, reason));
    };
    check(|_| {}, "running", None);
    check(
        |lane| lane.consumer = StreamAnswer::No,
        "down",
        Some("no consumer is running"),
    );
    check(
        |lane| lane.producer = StreamAnswer::No,
        "down",
        Some("no producer is running, or it cannot connect to the primary"),
    );
    check(
        |lane| lane.row.age = Duration::from_secs(40),
        "retrying",
        Some("the consumer holds the lane but last reported 40 s ago"),
    );
    let given_up = |lane: &mut LaneReport| {
        lane.consumer = StreamAnswer::No;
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
        lane.producer = StreamAnswer::No;
        lane.away = Some("Kafka: away".to_owned());
    };
    check(
        none_runs,
        "down",
        Some("no producer is running, or it is waiting: Kafka: away"),
    );
    let compacted = |lane: &mut LaneReport| {
        lane.producer = StreamAnswer::No;
        let kind = StopKind::TopicMismatch;
        lane.refusal = Some(Stop::new(kind, "topic \"t\" is compacted"));
    };
    check(
        compacted,
        "stopped",
        Some("producer: topic \"t\" is compacted"),
    );
    let refused = |lane: &mut LaneReport| {
        lane.consumer = StreamAnswer::No;
        lane.row.stop_kind = Some("row-refused".to_owned());
        lane.row.reason = Some(Reason::of("null value"));
    };
    check(refused, "stopped", Some("null value"));
    let notice = |lane: &mut LaneReport| {
        lane.producer = StreamAnswer::No;
        lane.notice = Some(Notice {
            remedy: walbraid_schemas::error::Remedy::Other,
            kind: "slot-missing".to_owned(),
            reason: Reason::parse("slot \"a\" does not exist\nHINT:  Run setup."),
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
        assert_eq!(lane.explain().unwrap().text(), lines);
        let json = lane.json("shop", str::to_owned);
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
        let json = lane.json("shop", str::to_owned);
        assert_eq!(
            (&json["consumer"], &json["last_consumer"]),
            (&named, &json!("host 7"))
        );
    };
    check(StreamAnswer::Yes, json!("host 7"));
    check(StreamAnswer::No, Value::Null);
}

#[test]
fn a_state_is_not_dated_by_the_time_of_another() {
    let mut lane = lane();
    assert_eq!(lane.cells()[1..3], ["running", "1970-01-01T00:16:40.000Z"]);
    lane.producer = StreamAnswer::No;
    assert_eq!(lane.cells()[1..4], ["down", "unknown", "2.0 s (20 B)"]);
}

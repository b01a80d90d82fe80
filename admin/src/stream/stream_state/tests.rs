//! Tables of the answers to "alive", "reached" and "drained".

use std::time::SystemTime;

use serde_json::json;
use walbraid_schemas::StopKind;
use walbraid_schemas::error::Reason;

use super::StreamAnswer::{No, Unknown, Yes};
use super::*;

/// A running lane that has flushed `lsn`.
pub(crate) fn lane(number: u32, lsn: u64) -> LaneStatus {
    LaneStatus {
        lane: number,
        state: "running".to_owned(),
        since: SystemTime::UNIX_EPOCH,
        reason: None,
        stop_kind: None,
        applied_lsn: Lsn(lsn),
        flushed_lsn: Lsn(lsn),
        quiet_until_lsn: Lsn(lsn),
        applied_commit_time: None,
        transactions_applied: 0,
        member: None,
        age: Duration::ZERO,
    }
}

pub(crate) fn stopped(number: u32, lsn: u64) -> LaneStatus {
    LaneStatus {
        state: "stopped".to_owned(),
        stop_kind: Some("row-refused".to_owned()),
        ..lane(number, lsn)
    }
}

pub(crate) fn state_of(lanes: impl Into<Vec<LaneStatus>>) -> StreamState {
    StreamState {
        lanes: lanes.into(),
        ..StreamState::default()
    }
}

pub(crate) fn slot(is_read: bool) -> SlotState {
    let row = json!({"slot_name": "s", "temporary": false, "active_pid": is_read.then_some(7)});
    SlotState {
        name: "s".to_owned(),
        row: Some(serde_json::from_value(row).unwrap()),
        is_catching_up: false,
        unfit: None,
    }
}

fn held(lanes: &[LaneStatus], numbers: &[u32]) -> StreamState {
    let hold = |lane: &u32| Holder {
        lane: *lane,
        pid: 7,
        role: None,
        may_be_ended: true,
    };
    StreamState {
        holders: Some(numbers.iter().map(hold).collect()),
        ..state_of(lanes)
    }
}

#[test]
fn nothing_is_known_of_a_stream_that_was_not_read() {
    let state = StreamState::default();
    let answers = [
        state.is_producer_alive(),
        state.is_consumer_alive(0),
        state.has_reached(&WalTarget::at(Lsn::INVALID)),
        state.is_drained(),
    ];
    assert_eq!(answers, [Unknown; 4]);
}

#[test]
fn a_consumer_is_alive_while_it_holds_its_lane() {
    // Lane 2 was added, and has no row yet.
    for (holders, expected) in [
        (&[][..], [No, No, No]),
        (&[0], [Yes, No, Yes]),
        (&[1], [No, Yes, No]),
    ] {
        let state = held(&[lane(0, 5), lane(1, 5)], holders);
        assert_eq!([0, 1, 2].map(|one| state.is_consumer_alive(one)), expected);
    }
}

#[test]
fn a_stream_is_at_work_only_if_both_processes_are() {
    let no_producer = Some("the producer is not running, or cannot connect");
    let no_consumer = Some("the consumer is not running, or cannot connect");
    let stop = Some("lane 1 is stopped");
    let retry = Some("lane 1 was retrying at its last report: disk full");
    let retrying = || LaneStatus {
        state: "retrying".to_owned(),
        reason: Some(Reason::of("disk full")),
        ..lane(1, 5)
    };
    for (is_read, second, holders, expected) in [
        (Some(true), lane(1, 5), &[0, 1][..], None),
        (Some(true), lane(1, 5), &[0], no_consumer),
        (Some(true), stopped(1, 5), &[0, 1], stop),
        (Some(true), stopped(1, 5), &[], stop),
        (Some(true), retrying(), &[0, 1], None),
        (Some(true), retrying(), &[0], retry),
        (Some(false), lane(1, 5), &[0, 1], no_producer),
        (Some(false), lane(1, 5), &[], no_producer),
        (None, lane(1, 5), &[0, 1], no_producer),
    ] {
        let mut state = held(&[lane(0, 5), second], holders);
        state.slot = is_read.map(slot);
        assert_eq!(state.describe_standstill().as_deref(), expected);
    }
}

#[test]
fn waiting_helps_while_a_consumer_is_alive_or_reconnects() {
    for (name, age_s, holders, expected) in [
        ("running", 60, &[0][..], true),
        ("stopped", 60, &[0], true),
        ("retrying", 4, &[], true),
        ("running", 5, &[], false),
        ("idle", 0, &[], false),
        ("stopped", 0, &[], false),
    ] {
        let mut row = lane(0, 5);
        (row.state, row.age) = (name.to_owned(), Duration::from_secs(age_s));
        let state = held(&[row], holders);
        assert_eq!(state.may_advance(), expected, "{name} {age_s}");
    }
}

#[test]
fn a_position_is_reached_once_every_lane_has_flushed_or_passed_it() {
    let (mut unflushed, mut quiet) = (lane(1, 5), lane(1, 5));
    (unflushed.applied_lsn, quiet.quiet_until_lsn) = (Lsn(20), Lsn(10));
    for (second, expected) in [
        (lane(1, 10), Yes),
        (lane(1, 9), No),
        (unflushed, No),
        (quiet, Yes),
    ] {
        let state = state_of([lane(0, 20), second]);
        assert_eq!(state.has_reached(&WalTarget::at(Lsn(10))), expected);
    }
}

#[test]
fn a_position_that_the_publisher_has_discarded_does_not_count() {
    let target = WalTarget::at_end_of_wal(Lsn(10), &state_of([lane(0, 50)]));
    for (lsn, expected) in [(50, No), (9, No), (10, Yes), (51, Yes)] {
        assert_eq!(state_of([lane(0, lsn)]).has_reached(&target), expected);
    }
}

#[test]
fn a_lane_that_stopped_after_the_position_does_not_hold_up_the_others() {
    for (lanes, expected) in [
        ([lane(0, 5), stopped(1, 5)], &[1][..]),
        ([lane(0, 5), stopped(1, 10)], &[]),
        ([lane(0, 10), stopped(1, 10)], &[1]),
    ] {
        let state = state_of(lanes);
        let stops = state.list_blocking_stops(&WalTarget::at(Lsn(10)));
        assert_eq!(Vec::from_iter(stops.iter().map(|row| row.lane)), expected);
    }
}

#[test]
fn a_stream_is_drained_only_if_every_place_was_seen_empty() {
    use BacklogFinding::*;
    let stop = Stop::new(StopKind::TopicMissing, "gone");
    let (from, to) = (Lsn(1), Lsn(2));
    let prepared = |may_be_committed| Prepared {
        count: 1,
        may_be_committed,
    };
    for (findings, expected) in [
        (vec![], Yes),
        (vec![prepared(false)], Yes),
        (vec![prepared(true)], Unknown),
        (vec![RowsInSlot], No),
        (vec![InTopic { from, to }], No),
        (vec![PublisherNotAsked], Unknown),
        (vec![PublisherNotAsked, InTopic { from, to }], No),
        (vec![PublisherNotAsked, prepared(false)], Unknown),
        (vec![SchemaChangesInSlot], Unknown),
        (vec![SlotUnread(String::new())], Unknown),
        (vec![TopicUnread(stop.clone())], Unknown),
        (vec![Lost(stop)], Unknown),
        (vec![ForeignTopic], Unknown),
    ] {
        let state = StreamState {
            backlog: Some(findings),
            ..StreamState::default()
        };
        assert_eq!(state.is_drained(), expected, "{:?}", state.backlog());
    }
}

//! Prepared transactions: what is kept of them, what the store is asked, and what it does not know.

use walbraid_apply::protocol::action::{Action, Report, TakeOver};
use walbraid_apply::protocol::event::{Event, Stored};
use walbraid_apply::transaction::prepared::Wanted;
use walbraid_apply::transaction::record::Record;
use walbraid_apply::transaction::store_call::StoreAct;
use walbraid_schemas::chain::{Position, Start};
use walbraid_schemas::{Body, Envelope, Incarnation, LinkKind, Lsn, Part, StopKind};

use crate::lane::{Lane, config, mapped, part, position, stop, take_over};

const GID: &str = "g";

/// A part of a link of the prepared transaction 700.
fn of(kind: LinkKind, end: u64, number: u32, last: bool) -> Part {
    let mut part = part(end, number, last);
    if kind != LinkKind::Prepare {
        part.changes.clear();
    }
    Part {
        kind,
        xid: 700,
        gid: Some(GID.to_owned()),
        prepare_end_lsn: Lsn(if kind == LinkKind::Prepare { 0 } else { 110 }),
        ..part
    }
}

/// A link of it in so many parts.
fn link(lane: &mut Lane, kind: LinkKind, parts: u32) -> Vec<Action> {
    let (previous, end) = lane.next_end();
    let mut actions = Vec::new();
    for number in 0..parts {
        let last = number + 1 == parts;
        let body = Body::Part(of(kind, end, number, last));
        let end = if last { end } else { 0 };
        actions.extend(lane.record(1, end, previous, body, vec![mapped()]));
    }
    actions
}

fn asked(actions: &[Action]) -> Option<Wanted> {
    actions.iter().find_map(|action| match action {
        Action::ReadPrepared(wanted) => Some(wanted.clone()),
        _ => None,
    })
}

/// The store answers with a record.
fn stored(lane: &mut Lane, wanted: &Wanted, number: u32, last: bool) -> Vec<Action> {
    let body = Body::Part(of(LinkKind::Prepare, 110, number, last));
    let envelope = Envelope {
        incarnation: Incarnation::default(),
        timeline: 1,
        claim_offset: 1,
        options_hash: 1,
        seq: 0,
        end_lsn: Lsn(if last { 110 } else { 0 }),
        previous_end_lsn: Lsn(100),
        body,
    };
    let record = Record {
        offset: -1,
        size_bytes: 100,
        envelope,
        targets: vec![mapped()],
        payload: Default::default(),
        lane_info: None,
    };
    let stored = Stored::Record {
        record: Box::new(record),
        last,
    };
    let read = wanted.read;
    lane.step(Event::Stored { read, stored })
}

/// The store answers that it has nothing.
fn unknown(lane: &mut Lane, wanted: &Wanted) -> Vec<Action> {
    let stored = Stored::Unknown("Nothing stands under that gid.".to_owned());
    let read = wanted.read;
    lane.step(Event::Stored { read, stored })
}

/// Kind and number of changes of the units that were not answered.
fn units(lane: &Lane) -> Vec<(LinkKind, usize)> {
    let one = |(_, unit): &(u64, std::sync::Arc<walbraid_apply::transaction::unit::Unit>)| {
        (unit.transactions[0].kind, unit.change_count())
    };
    lane.runs.iter().map(one).collect()
}

/// A lane that keeps nothing in memory.
fn forgetful() -> Lane {
    let mut config = config();
    config.transaction_memory_bytes = 2;
    Lane::new(config)
}

#[test]
fn a_commit_prepared_takes_what_is_kept_of_its_prepare() {
    let mut lane = Lane::new(config());
    assert!(asked(&link(&mut lane, LinkKind::Prepare, 1)).is_none());
    assert!(asked(&link(&mut lane, LinkKind::CommitPrepared, 1)).is_none());
    let (prepare, commit) = (LinkKind::Prepare, LinkKind::CommitPrepared);
    assert_eq!(units(&lane), [(prepare, 0), (commit, 1)]);
    let acts = lane.runs.iter().map(|(_, unit)| {
        let call = unit.ending().unwrap().store.clone().unwrap();
        assert_eq!((&*call.gid, call.xid), (GID, 700));
        call.act
    });
    let kept = StoreAct::Prepare {
        prepare_lsn: Lsn(105),
        pieces: 1,
        size_bytes: 0,
    };
    assert_eq!(acts.collect::<Vec<_>>(), [kept, StoreAct::Commit]);
}

#[test]
fn the_store_is_asked_once_the_prepare_is_committed_and_records_behind_are_held() {
    let mut lane = forgetful();
    link(&mut lane, LinkKind::Prepare, 1);
    assert!(asked(&link(&mut lane, LinkKind::CommitPrepared, 1)).is_none());
    lane.transaction();
    assert_eq!(units(&lane), [(LinkKind::Prepare, 0)]);
    let wanted = asked(&lane.commit()).unwrap();
    assert_eq!((&*wanted.gid, wanted.xid, wanted.from), (GID, 700, 0));
    assert!(units(&lane).is_empty());
    stored(&mut lane, &wanted, 0, true);
    let (commit, plain) = (LinkKind::CommitPrepared, LinkKind::Transaction);
    assert_eq!(units(&lane), [(commit, 1), (plain, 1)]);
    lane.commit();
    lane.commit();
    assert_eq!(lane.engine.status().applied_lsn, Lsn(130));
}

#[test]
fn a_reader_that_is_put_elsewhere_asks_for_the_rest() {
    let mut lane = forgetful();
    link(&mut lane, LinkKind::Prepare, 2);
    lane.commit();
    let wanted = asked(&link(&mut lane, LinkKind::CommitPrepared, 1)).unwrap();
    stored(&mut lane, &wanted, 0, false);
    let again = asked(&lane.step(Event::ReadFrom(Start::Offset))).unwrap();
    assert_eq!(again.from, 1);
    // What was on its way is not taken twice.
    stored(&mut lane, &wanted, 1, true);
    stored(&mut lane, &again, 1, true);
    lane.commit();
    assert_eq!(lane.engine.status().applied_lsn, Lsn(120));
}

#[test]
fn a_commit_prepared_whose_writer_saw_no_prepare_may_have_nothing() {
    let mut lane = Lane::new(config());
    let (previous, end) = lane.next_end();
    let part = Part {
        prepare_end_lsn: Lsn(0),
        ..of(LinkKind::CommitPrepared, end, 0, true)
    };
    let wanted = asked(&lane.record(1, end, previous, Body::Part(part), vec![])).unwrap();
    lane.transaction();
    assert!(units(&lane).is_empty(), "the store is asked first");
    let actions = unknown(&mut lane, &wanted);
    assert!(
        actions
            .iter()
            .any(|action| matches!(action, Action::Report(Report::NothingPrepared { .. })))
    );
    let (commit, plain) = (LinkKind::CommitPrepared, LinkKind::Transaction);
    assert_eq!(units(&lane), [(commit, 0), (plain, 1)]);
    assert!(lane.runs[0].1.ending().unwrap().store.is_none());
    lane.commit();
    lane.commit();
    assert_eq!(lane.engine.status().applied_lsn, Lsn(120));
}

#[test]
fn what_the_store_does_not_know_is_a_stop_only_after_a_take_over() {
    let mut lane = Lane::new(config());
    let in_doubt = |lane: &mut Lane| {
        lane.transaction();
        let wanted = asked(&link(lane, LinkKind::CommitPrepared, 1)).unwrap();
        unknown(lane, &wanted)
    };
    let actions = in_doubt(&mut lane);
    assert_eq!(take_over(&actions), Some(TakeOver::StoreInDoubt));
    lane.engine.resume(position(100));
    lane.begin();
    let actions = in_doubt(&mut lane);
    assert!(
        stop(&actions).is_none(),
        "what stands before it is committed first"
    );
    let actions = lane.commit();
    let stop = stop(&actions).unwrap();
    assert_eq!(stop.kind, StopKind::Prepared);
    for part in [
        "\"shop\"",
        "transaction 700,",
        "0/73",
        "\"g\"",
        "never seen",
    ] {
        assert!(stop.message.contains(part), "{part} is not in {stop}");
    }
}

#[test]
fn a_prepare_that_the_subscriber_loses_again_is_read_again() {
    let mut lane = forgetful();
    let in_doubt = |lane: &mut Lane| {
        link(lane, LinkKind::Prepare, 1);
        while !lane.runs.is_empty() {
            lane.commit();
        }
        let wanted = asked(&link(lane, LinkKind::CommitPrepared, 1)).unwrap();
        unknown(lane, &wanted)
    };
    let durable = Position {
        claim_offset: 1,
        options_hash: Some(1),
        ..position(110)
    };
    for found in [position(100), position(100), durable] {
        let actions = in_doubt(&mut lane);
        assert_eq!(take_over(&actions), Some(TakeOver::StoreInDoubt));
        lane.engine.resume(found);
        lane.begin();
    }
    // It was there when the lane was taken over, and is not any more: no crash does that.
    let actions = in_doubt(&mut lane);
    assert_eq!(stop(&actions).unwrap().kind, StopKind::Prepared);
}

//! A large transaction: what becomes of a statement for many rows that did not go through (the unit
//! runs again with one for each change), and how far it is.

use std::sync::Arc;

use walbraid_apply::change::failure::{Failure, ServerFailure};
use walbraid_apply::protocol::action::{Action, Report, TakeOver};
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::retry_rule::Cause;
use walbraid_schemas::StopKind;

use crate::lane::{Lane, WORKER, config, mapped, position, refusal, stop, take_over};

/// What became of statements for many rows: refused with this SQLSTATE, or rows were not found.
fn batch(sqlstate: Option<&str>) -> Failure {
    let refused = |sqlstate: &str| match refusal(sqlstate) {
        Failure::Server { error, .. } => error,
        _ => ServerFailure::default(),
    };
    Failure::Batch {
        error: sqlstate.map(refused),
        relation: "\"public\".\"t\"".to_owned(),
    }
}

/// The oldest run that was not answered fails, and all behind it.
fn fail(lane: &mut Lane, failure: Failure) -> Vec<Action> {
    let (run, unit) = lane.runs.remove(0);
    lane.runs.clear();
    lane.step(Event::Failed {
        worker: WORKER,
        run,
        unit: unit.id,
        failure: Box::new(failure),
    })
}

/// The xids of the units sent, and whether each has a statement for each change.
fn sent(actions: &[Action]) -> Vec<(Vec<u32>, bool)> {
    let run = |action: &Action| match action {
        Action::Run { unit, singly, .. } => {
            let xids = unit.transactions.iter().map(|one| one.xid);
            Some((xids.collect(), *singly))
        }
        _ => None,
    };
    actions.iter().filter_map(run).collect()
}

fn reported(actions: &[Action]) -> bool {
    let singly = |action: &Action| matches!(action, Action::Report(Report::Singly { .. }));
    actions.iter().any(singly)
}

#[test]
fn the_unit_runs_again_and_those_behind_it_are_batches_again() {
    for sqlstate in [
        None,
        Some("23514"),
        Some("42703"),
        Some("22P04"),
        Some("53200"),
    ] {
        let mut lane = Lane::new(config());
        for _ in 0..4 {
            lane.transaction();
        }
        lane.commit();
        // Its unit has one transaction, the one behind it two.
        let actions = fail(&mut lane, batch(sqlstate));
        assert!(reported(&actions), "{sqlstate:?}: {actions:?}");
        assert_eq!(
            sent(&actions),
            [(vec![120], true), (vec![130, 140], false)],
            "{sqlstate:?}"
        );
        lane.commit();
        let actions = fail(&mut lane, batch(sqlstate));
        // All of it together: only what then goes wrong splits it.
        assert_eq!(sent(&actions), [(vec![130, 140], true)], "{sqlstate:?}");
        assert_eq!(lane.engine.status().retries[Cause::Batch as usize], 2);
    }
}

#[test]
fn what_says_nothing_about_the_unit_says_nothing_about_its_batches() {
    let mut lane = Lane::new(config());
    lane.transaction();
    let actions = fail(&mut lane, batch(Some("40P01")));
    assert!(!reported(&actions));
    lane.now_ms += 1_000;
    let actions = lane.step(Event::Tick);
    assert_eq!(sent(&actions), [(vec![110], false)]);
    // Nor does what was no fact: the one before it is not committed.
    let mut lane = Lane::new(config());
    lane.transaction();
    lane.transaction();
    lane.runs.remove(0);
    let actions = fail(&mut lane, batch(Some("23505")));
    assert!(!reported(&actions));
    assert_eq!(sent(&actions), [(vec![120], false)]);
}

#[test]
fn a_large_one_is_read_again_and_then_applied_change_by_change() {
    let mut config = config();
    config.transaction_memory_bytes = 500;
    let mut lane = Lane::new(config);
    lane.parts(0..10, 20, &mapped());
    let actions = fail(&mut lane, batch(Some("23514")));
    assert!(reported(&actions));
    // The catalogue is read again with it: it would be before a stop.
    assert_eq!(take_over(&actions), Some(TakeOver::ShapeChanged));
    lane.engine.resume(position(100));
    lane.begin();
    let actions = lane.parts(0..10, 20, &mapped());
    assert_eq!(sent(&actions), [(vec![110], true)]);
    // What is wrong then is wrong with a change.
    let actions = lane.fail("23514");
    let kind = stop(&actions).map(|stop| stop.kind);
    assert_eq!(kind, Some(StopKind::RowRefused));
}

#[test]
fn it_never_goes_round_in_circles() {
    let mut lane = Lane::new(config());
    lane.transaction();
    fail(&mut lane, batch(None));
    let runs: Vec<u64> = lane.runs.iter().map(|(run, _)| *run).collect();
    assert_eq!(runs.len(), 1);
    let unit = Arc::clone(&lane.runs[0].1);
    assert_eq!(unit.transactions.len(), 1);
    let actions = fail(&mut lane, batch(None));
    assert_eq!(take_over(&actions), Some(TakeOver::ShapeChanged));
    lane.engine.resume(position(100));
    lane.begin();
    lane.transaction();
    let actions = fail(&mut lane, batch(None));
    let kind = stop(&actions).map(|stop| stop.kind);
    assert_eq!(kind, Some(StopKind::Conflict));
}

/// A time-out ends it each time, where a statement for each change is quick enough.
#[test]
fn a_batch_that_is_cancelled_twice_runs_change_by_change() {
    let mut lane = Lane::new(config());
    lane.transaction();
    let actions = fail(&mut lane, batch(Some("57014")));
    assert!(!reported(&actions), "somebody may have cancelled it");
    lane.now_ms += 1_000;
    let actions = lane.step(Event::Tick);
    assert_eq!(sent(&actions), [(vec![110], false)]);
    let actions = fail(&mut lane, batch(Some("57014")));
    assert!(reported(&actions));
    assert_eq!(sent(&actions), [(vec![110], true)]);
    // A single one that is cancelled says nothing, however often.
    for _ in 0..3 {
        assert!(stop(&lane.fail("57014")).is_none());
        lane.now_ms += 1_000;
        let actions = lane.step(Event::Tick);
        assert_eq!(sent(&actions), [(vec![110], true)]);
    }
}

/// What is sent grows as the worker lets go of pieces; how much there is, is known with the last,
/// and at least from where the log ends.
#[test]
fn how_far_a_large_one_is() {
    let mut config = config();
    config.transaction_memory_bytes = 500;
    let mut lane = Lane::new(config);
    assert_eq!(lane.engine.status().large, None);
    let target = mapped();
    lane.parts(0..5, 8, &target);
    let unit = lane.runs[0].1.id;
    let bytes = lane.runs[0].1.size_bytes() as u64 / 3;
    let check = |lane: &Lane, sent: u64, percent: Option<u64>| {
        let large = lane.engine.status().large.unwrap();
        assert!(large.name.starts_with("transaction 110,"), "{}", large.name);
        assert_eq!(large.sent.changes, sent);
        assert_eq!(large.sent.bytes, sent * bytes);
        assert_eq!(large.percent(), percent);
        // Its first record is the third of the log.
        assert_eq!(large.percent_at_least(2 + 2 * sent as i64), Some(50));
        assert_eq!(large.percent_at_least(2), Some(100), "the end is older");
    };
    check(&lane, 3, None);
    lane.step(Event::Consumed { unit });
    check(&lane, 4, None);
    lane.parts(5..8, 8, &target);
    check(&lane, 4, Some(50));
    for _ in 0..4 {
        lane.step(Event::Consumed { unit });
    }
    check(&lane, 8, Some(100));
    lane.commit();
    assert_eq!(lane.engine.status().large, None);
}

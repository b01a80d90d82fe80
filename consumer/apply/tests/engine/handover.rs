//! The actions that hand a decision to the caller or a worker: merging again, and examining.

use walbraid_apply::protocol::action::Action;
use walbraid_apply::protocol::event::Event;
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::lane::{Lane, WORKER, config, position, refusal, stop};

fn remerges(actions: &[Action]) -> bool {
    let is_stop = |action: &Action| matches!(action, Action::Stop(_));
    assert!(!actions.iter().any(is_stop), "{actions:?}");
    actions.iter().any(|one| matches!(one, Action::Remerge))
}

#[test]
fn a_remerge_follows_the_commit_of_everything_before_it() {
    let mut lane = Lane::new(config());
    lane.transaction();
    lane.transaction();
    assert!(!remerges(&lane.step(Event::Remerge)));
    assert!(!remerges(&lane.commit()));
    assert!(remerges(&lane.commit()));
    assert!(lane.step(Event::Tick).is_empty());
    assert_eq!(lane.engine.status().applied_lsn, Lsn(120));

    lane.engine.resume(position(100));
    lane.begin();
    lane.transaction();
    assert_eq!(lane.xids(), [vec![110]]);
    assert!(!remerges(&lane.commit()));
}

#[test]
fn an_earlier_error_in_the_log_wins_over_a_remerge() {
    let mut lane = Lane::new(config());
    lane.transaction();
    let error = Stop::new(StopKind::Undecodable, "record 3 cannot be decoded");
    lane.step(Event::LogStop(error.clone()));
    lane.step(Event::Remerge);
    assert_eq!(stop(&lane.commit()), Some(&error));
}

#[test]
fn a_rerun_after_a_unique_violation_is_ordered_to_examine() {
    let mut lane = Lane::new(config());
    lane.engine.detect_conflicts();
    lane.transaction();
    let (run, unit) = lane.runs.remove(0);
    let failed = Event::Failed {
        worker: WORKER,
        run,
        unit: unit.id,
        failure: Box::new(refusal("23505")),
    };
    let mut actions = lane.step(failed);
    lane.now_ms += 60_000;
    actions.extend(lane.step(Event::Tick));
    let commit_lsn = unit.transactions[0].commit_lsn;
    let is_examined_run = |action: &Action| matches!(action, Action::Run { worker: WORKER, examine_until, .. } if *examine_until == Some(commit_lsn));
    assert!(actions.iter().any(is_examined_run), "{actions:?}");
}

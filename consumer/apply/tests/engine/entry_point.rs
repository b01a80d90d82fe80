//! The inputs and outputs that only `Engine::handle` has.

use walbraid_apply::protocol::action::Action;
use walbraid_apply::engine::{Input, Output};
use walbraid_apply::protocol::event::{CommitTag, Event};
use walbraid_schemas::{Lsn, Stop, StopKind};

use crate::lane::{Lane, WORKER, config, position, refusal, stop};

fn handle(lane: &mut Lane, input: impl Into<Input>) -> Vec<Output> {
    let mut outputs = Vec::new();
    lane.engine.handle(lane.now_ms, input.into(), &mut outputs);
    outputs
}

fn commit(lane: &mut Lane) -> Vec<Output> {
    let (run, unit) = lane.runs.remove(0);
    let committed = Event::Committed {
        worker: WORKER,
        run,
        unit: unit.id,
        tag: CommitTag::Commit,
        busy_us: 0,
    };
    handle(lane, committed)
}

fn remerges(outputs: &[Output]) -> bool {
    let is_stop = |output: &Output| matches!(output, Output::Action(Action::Stop(_)));
    assert!(!outputs.iter().any(is_stop), "{outputs:?}");
    outputs.iter().any(|one| matches!(one, Output::Remerge))
}

#[test]
fn a_remerge_follows_the_commit_of_everything_before_it() {
    let mut lane = Lane::new(config());
    lane.transaction();
    lane.transaction();
    assert!(!remerges(&handle(&mut lane, Input::Remerge)));
    assert!(!remerges(&commit(&mut lane)));
    assert!(remerges(&commit(&mut lane)));
    assert!(handle(&mut lane, Event::Tick).is_empty());
    assert_eq!(lane.engine.status().applied_lsn, Lsn(120));

    lane.engine.resume(position(100));
    lane.begin();
    lane.transaction();
    assert_eq!(lane.xids(), [vec![110]]);
    assert!(!remerges(&commit(&mut lane)));
}

#[test]
fn an_earlier_error_in_the_log_wins_over_a_remerge() {
    let mut lane = Lane::new(config());
    lane.transaction();
    let error = Stop::new(StopKind::Undecodable, "record 3 cannot be decoded");
    handle(&mut lane, Event::LogStop(error.clone()));
    handle(&mut lane, Input::Remerge);
    assert_eq!(stop(&lane.commit()), Some(&error));
}

#[test]
fn a_rerun_after_a_unique_violation_is_preceded_by_the_order_to_examine() {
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
    let mut outputs = handle(&mut lane, failed);
    lane.now_ms += 60_000;
    outputs.extend(handle(&mut lane, Event::Tick));
    let commit_lsn = unit.transactions[0].commit_lsn;
    let is_examined_run = |pair: &[Output]| match pair {
        [
            Output::Examine { worker, until, .. },
            Output::Action(Action::Run { .. }),
        ] => (*worker, *until) == (WORKER, commit_lsn),
        _ => false,
    };
    assert!(outputs.windows(2).any(is_examined_run), "{outputs:?}");
}

//! An engine that applies lane 0 of two, in dependency order.

use walbraid_apply::engine::{Activity, Config, Watermark};
use walbraid_apply::protocol::action::{Action, TakeOver};
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::commit_order::Commit;
use walbraid_schemas::Lsn;
use walbraid_schemas::envelope::lanes::{Cause, Dependency, LaneInfo, Layout};

use crate::lane::{Lane, WORKER, config, mapped, position, stop, take_over};

fn shared(config: Config) -> Lane {
    let mut lane = Lane::new(config);
    lane.engine.share_lanes(&[0]);
    lane
}

/// The following records come after a link that ends at `previous`.
fn follows(lane: &mut Lane, previous: u64) -> &mut LaneInfo {
    let info = lane
        .info
        .insert(LaneInfo::new(0, Layout::first(2, Lsn(100))));
    info.wal_previous_lsn = Lsn(previous);
    info
}

fn depends(lane: &mut Lane, previous: u64) {
    follows(lane, previous).after = vec![Dependency::new(1, Lsn(previous), 1, Cause::Row)];
}

fn peer_reaches(lane: &mut Lane, reached: u64, timeline: u32) -> Vec<Action> {
    let peer = Watermark::new(Lsn(100), Lsn(reached), timeline);
    lane.step(Event::Watermarks(vec![Watermark::default(), peer]));
    lane.step(Event::Tick)
}

fn commit_mode(actions: &[Action]) -> Option<Commit> {
    actions.iter().find_map(|action| match action {
        Action::Run { commit, .. } => Some(*commit),
        _ => None,
    })
}

#[test]
fn a_lane_reports_progress_while_it_waits_for_the_floor() {
    let mut lane = shared(config());
    follows(&mut lane, 103).floor_lsn = Lsn(103);
    assert_eq!(commit_mode(&lane.transaction()), None);
    assert_eq!(lane.engine.activity(), Activity::Waiting);
    assert_eq!(lane.engine.watermark().reached, Lsn(105));
    let older_timeline = peer_reaches(&mut lane, 200, 0);
    assert_eq!(commit_mode(&older_timeline), None);
    assert_eq!(commit_mode(&peer_reaches(&mut lane, 102, 1)), None);
    assert_eq!(
        commit_mode(&peer_reaches(&mut lane, 103, 1)),
        Some(Commit::InBurst)
    );
}

#[test]
fn consecutive_links_need_no_news_from_an_idle_lane_and_a_group_ends_at_a_wait() {
    let mut lane = shared(config());
    peer_reaches(&mut lane, 100, 1);
    for previous in [100, 110, 120, 130] {
        follows(&mut lane, previous);
        lane.transaction();
    }
    depends(&mut lane, 143);
    lane.transaction();
    assert_eq!(commit_mode(&lane.commit()), Some(Commit::InBurst));
    lane.commit();
    assert_eq!(lane.xids(), [vec![130, 140]]);
    lane.commit();
    lane.now_ms += 7;
    peer_reaches(&mut lane, 143, 1);
    assert_eq!(lane.xids(), [vec![150]]);
    let (reason, count) = lane.engine.lane_waits().first_key_value().unwrap();
    assert_eq!(reason.to_string(), "public.t (row)");
    assert_eq!(
        (count.transactions, count.waits, count.waited_ms),
        (1, 1, 7)
    );
}

#[test]
fn an_error_or_a_missing_row_is_retried_after_all_lanes() {
    for missing in [false, true] {
        let mut lane = shared(config());
        follows(&mut lane, 103);
        assert_eq!(commit_mode(&lane.transaction()), Some(Commit::WhenCounted));
        if missing {
            let (run, unit) = lane.runs.remove(0);
            let (worker, unit) = (WORKER, unit.id);
            lane.step(Event::Counted {
                worker,
                run,
                unit,
                missing,
            });
            lane.step(Event::Abandoned { worker, run, unit });
        } else {
            let actions = lane.fail("23505");
            assert!(stop(&actions).is_none() && take_over(&actions).is_none());
        }
        assert!(lane.runs.is_empty());
        assert_eq!(lane.engine.lane_wait().unwrap().reason.cause, "retry");
        assert_eq!(
            commit_mode(&peer_reaches(&mut lane, 103, 1)),
            Some(Commit::InBurst)
        );
    }
}

#[test]
fn a_failed_transaction_runs_again_while_another_lane_stays_behind() {
    let mut lane = shared(config());
    follows(&mut lane, 103);
    lane.transaction();
    for _ in 0..3 {
        let actions = lane.fail("23514");
        assert!(stop(&actions).is_none());
        lane.now_ms += 4_999;
        assert_eq!(commit_mode(&lane.step(Event::Tick)), None);
        lane.now_ms += 1;
        assert_eq!(
            commit_mode(&lane.step(Event::Tick)),
            Some(Commit::WhenCounted)
        );
    }
}

#[test]
fn a_running_large_transaction_rolls_back_at_an_unmet_wait() {
    let mut lane = shared(Config {
        transaction_memory_bytes: 100,
        ..config()
    });
    follows(&mut lane, 103);
    assert!(commit_mode(&lane.parts(0..2, 3, &mapped())).is_some());
    depends(&mut lane, 103);
    let actions = lane.parts(2..3, 3, &mapped());
    assert!(matches!(
        actions[..],
        [Action::TakeOver {
            reason: TakeOver::ReadAgain
        }]
    ));

    // A take-over forgets this, since the subscriber may have lost it.
    peer_reaches(&mut lane, 103, 1);
    lane.engine.resume(position(100));
    lane.begin();
    follows(&mut lane, 103);
    assert_eq!(commit_mode(&lane.parts(0..2, 3, &mapped())), None);
    assert_eq!(lane.engine.watermark().reached, Lsn(105));
    assert_eq!(
        commit_mode(&peer_reaches(&mut lane, 103, 1)),
        Some(Commit::InBurst)
    );
}

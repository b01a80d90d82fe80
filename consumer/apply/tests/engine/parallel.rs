//! What the engine answers when several workers apply.

use walbraid_apply::engine::Config;
use walbraid_apply::protocol::event::Event;
use walbraid_apply::schedule::commit_order::Commit;
use walbraid_apply::schedule::pace::Workers;
use walbraid_apply::schedule::retry_rule::Cause;
use walbraid_apply::schedule::scheduler::WorkerId;

use crate::lane::config;
use crate::pool::{Done, Pool};

pub(crate) const NOTHING: [&str; 0] = [];

#[track_caller]
pub(crate) fn are(done: &Done, expected: &[&str]) {
    assert_eq!(done, expected);
}

/// A pool that can grow to `most` workers, each with a queue of two units.
fn start_auto_pool(most: usize) -> Pool {
    let mut config = config();
    config.in_flight.units_max = 2;
    config.workers = Workers::Auto { most };
    Pool::with(config)
}

pub(crate) fn retried(pool: &Pool, cause: Cause) -> u64 {
    pool.lane.engine.status().retries[cause as usize]
}

#[test]
fn what_has_nothing_in_common_runs_side_by_side_and_commits_in_order() {
    let mut pool = Pool::new(3);
    are(&pool.updates(&[1]), &["run 1 on 0"]);
    are(&pool.updates(&[2]), &["run 2 on 1"]);
    are(&pool.updates(&[3]), &["run 3 on 2"]);
    assert_eq!(pool.run(1).commit, Commit::InBurst);
    assert_eq!(pool.run(2).commit, Commit::WhenCounted);
    are(&pool.counted(3, false), &NOTHING);
    are(&pool.counted(2, false), &NOTHING);
    are(&pool.commits(1), &["commit 2"]);
    are(&pool.commits(2), &["commit 3"]);
    are(&pool.commits(3), &NOTHING);
}

#[test]
fn a_unit_without_early_changes_follows_on_the_same_connection() {
    let mut pool = Pool::new(2);
    are(&pool.updates(&[1]), &["run 1 on 0"]);
    are(&pool.updates(&[1, 1]), &["run 2 on 0"]);
    assert_eq!(pool.run(2).commit, Commit::InBurst, "it is in order");
    are(&pool.updates(&[3]), &["run 3 on 1"]);
    // It depends on both, and one of them holds its COMMIT.
    are(&pool.updates(&[1, 3]), &NOTHING);
    pool.commits(1);
    are(&pool.counted(3, false), &NOTHING);
    are(&pool.commits(2), &["commit 3", "run 4 on 1"]);
}

/// The four transactions of docs/development/apply.md, as far as they start at once.
fn start_the_manuals_example() -> Pool {
    let mut pool = Pool::new(4);
    are(&pool.updates(&[1, 9]), &["run 1 on 0"]);
    are(&pool.updates(&[2]), &["run 2 on 1"]);
    are(&pool.updates(&[3, 9]), &["run 3 on 2 without 1"]);
    are(&pool.updates(&[4, 9]), &["run 4 on 3 without 1"]);
    are(&pool.counted(2, false), &NOTHING);
    pool
}

#[test]
fn the_manuals_example_commits_as_its_table_says() {
    let mut pool = start_the_manuals_example();
    are(&pool.commits(1), &["resume 3", "commit 2"]);
    are(&pool.commits(2), &NOTHING);
    are(&pool.counted(3, false), &["commit 3"]);
    are(&pool.commits(3), &["resume 4"]);
    are(&pool.counted(4, false), &["commit 4"]);
}

#[test]
fn the_manuals_failure_is_final_only_in_order() {
    let mut pool = start_the_manuals_example();
    are(&pool.fails(3, "23514"), &NOTHING);
    are(&pool.commits(1), &["commit 2", "run 3 on 1"]);
    are(&pool.commits(2), &NOTHING);
    let done = pool.fails(3, "23514");
    are(&done, &["the subscriber's tables may have changed"]);
}

#[test]
fn an_error_ahead_of_its_turn_is_no_fact() {
    let mut pool = Pool::new(2);
    pool.updates(&[1]);
    pool.updates(&[2]);
    // Behind the head, on its connection, it is in order.
    are(&pool.fails(2, "23505"), &["run 2 on 0"]);
    assert_eq!(retried(&pool, Cause::NotHead), 1);
    assert_eq!(pool.run(2).commit, Commit::InBurst);
    are(&pool.commits(1), &NOTHING);
    // Now it is one, and the next thing is to see whether a changed table explains it.
    let done = pool.fails(2, "23505");
    are(&done, &["the subscriber's tables may have changed"]);
}

#[test]
fn a_row_not_found_ahead_of_its_turn_is_no_fact() {
    let mut pool = Pool::new(2);
    pool.updates(&[1]);
    pool.updates(&[2]);
    are(&pool.counted(2, true), &["call back 2", "run 2 on 0"]);
    assert_eq!(retried(&pool, Cause::NotFound), 1);
    // Its worker is given nothing before it says that it is gone.
    are(&pool.updates(&[3]), &["run 3 on 0"]);
    are(&pool.is_gone(), &NOTHING);
    are(&pool.updates(&[4]), &["run 4 on 1"]);
    are(&pool.commits(1), &NOTHING);
    are(&pool.commits(2), &NOTHING);
    assert_eq!(pool.lane.engine.status().transactions_applied, 2);
}

#[test]
fn nothing_commits_behind_a_count_that_is_not_read() {
    let mut pool = Pool::new(3);
    pool.updates(&[1]);
    pool.updates(&[2]);
    pool.updates(&[3]);
    pool.counted(3, false);
    are(&pool.commits(1), &NOTHING);
    // Its BEGIN was sent before the COMMIT of the one before had returned.
    are(&pool.counted(2, true), &["call back 2", "run 2 on 0"]);
    are(&pool.is_gone(), &NOTHING);
    are(&pool.commits(2), &["commit 3"]);
}

#[test]
fn a_head_that_waits_for_a_later_lock_is_asked_about_and_gets_it() {
    let mut pool = Pool::new(3);
    pool.updates(&[1]);
    pool.updates(&[2]);
    pool.counted(2, false);
    pool.lane.now_ms += 9;
    are(&pool.step(Event::Tick), &NOTHING);
    pool.lane.now_ms += 1;
    are(&pool.step(Event::Tick), &["ask"]);
    let waits = |waiting, holding| Event::Blocked {
        waits: vec![(WorkerId(waiting), WorkerId(holding))],
    };
    are(&pool.step(waits(1, 0)), &NOTHING);
    are(&pool.step(waits(0, 2)), &NOTHING);
    are(&pool.step(waits(0, 1)), &["call back 2", "run 2 on 0"]);
    assert_eq!(retried(&pool, Cause::Blocked), 1);
    are(&pool.is_gone(), &NOTHING);
    are(&pool.commits(1), &NOTHING);
    are(&pool.commits(2), &NOTHING);
}

#[test]
fn a_head_whose_commit_waits_for_a_later_lock_is_asked_about_too() {
    let mut pool = Pool::new(3);
    for row in 1..=3 {
        pool.updates(&[row]);
    }
    pool.counted(2, false);
    pool.counted(3, false);
    are(&pool.commits(1), &["commit 2"]);
    // A constraint that is checked at the end finds what 3 has in progress.
    pool.lane.now_ms += 10;
    are(&pool.step(Event::Tick), &["ask"]);
    let waits = vec![(WorkerId(1), WorkerId(2))];
    let done = pool.step(Event::Blocked { waits });
    are(&done, &["call back 3", "run 3 on 1"]);
}

#[test]
fn where_nobody_says_whose_lock_it_is_all_later_ones_make_way_once() {
    let mut pool = Pool::new(3);
    pool.updates(&[1]);
    pool.updates(&[2]);
    pool.updates(&[3]);
    pool.counted(3, false);
    let mut called_back = Vec::new();
    for _ in 0..100 {
        pool.lane.now_ms += 200;
        let done = pool.step(Event::Tick);
        called_back.extend(done.into_iter().filter(|one| one.starts_with("call")));
    }
    assert_eq!(called_back, ["call back 2", "call back 3"]);
    assert_eq!(retried(&pool, Cause::MadeWay), 2);
}

#[test]
fn a_head_that_did_not_get_a_lock_in_time_has_it_next() {
    for sqlstate in ["55P03", "40P01"] {
        let mut pool = Pool::new(2);
        pool.updates(&[1]);
        pool.updates(&[2]);
        pool.counted(2, false);
        are(&pool.fails(1, sqlstate), &["call back 2"]);
        assert_eq!(retried(&pool, Cause::MadeWay), 1);
        pool.lane.now_ms += 10;
        are(&pool.step(Event::Tick), &["run 1 on 0", "run 2 on 0"]);
    }
}

#[test]
fn a_unit_that_was_swept_away_stays_serial() {
    let mut pool = Pool::new(2);
    pool.updates(&[1]);
    pool.updates(&[2]);
    are(&pool.fails(2, "23505"), &["run 2 on 0"]);
    // It was sent in order; what it was sent behind fails, and it may not run ahead of that.
    are(&pool.fails(1, "53100"), &NOTHING);
    are(&pool.updates(&[3]), &["run 3 on 0"]);
}

#[test]
fn a_session_that_is_refused_is_asked_for_again() {
    let mut pool = start_auto_pool(3);
    for row in 1..=40 {
        pool.updates(&[row]);
    }
    assert!(pool.commits(1).contains(&"connect".to_owned()));
    are(&pool.step(Event::Refused), &NOTHING);
    are(&pool.commits(2), &["run 4 on 0"]);
    // One connection takes what it gets.
    assert_eq!(pool.lane.engine.status().workers, 1);
    pool.lane.now_ms += 10_000;
    are(&pool.commits(3), &["connect", "run 5 on 0"]);
}

#[test]
fn a_fixed_number_of_workers_begins_with_those_that_could_be_opened() {
    let mut pool = Pool::new(3);
    pool.lane.engine.begin_with(pool.lane.now_ms, 1);
    are(&pool.updates(&[1]), &["run 1 on 0"]);
    are(&pool.updates(&[2]), &["run 2 on 0"]);
    assert_eq!(pool.lane.engine.status().workers, 1);
    pool.lane.now_ms += 10_000;
    are(&pool.step(Event::Tick), &["connect"]);
    are(
        &pool.step(Event::Joined {
            worker: WorkerId(1),
        }),
        &["connect"],
    );
    are(&pool.step(Event::Refused), &NOTHING);
    assert_eq!(pool.lane.engine.status().workers, 2);
    are(&pool.commits(1), &NOTHING);
    are(&pool.commits(2), &NOTHING);
    are(&pool.updates(&[3]), &["run 3 on 0"]);
    are(&pool.updates(&[4]), &["run 4 on 1"]);
}

#[test]
fn an_alarm_that_went_off_is_set_again() {
    let mut pool = Pool::new(2);
    pool.updates(&[1]);
    pool.updates(&[2]);
    let mut alarms = 0;
    for _ in 0..5 {
        let Some(at_ms) = pool.alarm else { break };
        pool.lane.now_ms = at_ms;
        pool.alarm = None;
        pool.step(Event::Tick);
        alarms += 1;
    }
    assert_eq!(
        alarms, 5,
        "a head that waits is asked about again and again"
    );
}

#[test]
fn the_newest_makes_way_for_a_head_that_finds_no_worker() {
    let mut pool = Pool::new(2);
    pool.updates(&[1]);
    pool.updates(&[2]);
    are(&pool.updates(&[2]), &NOTHING);
    are(&pool.updates(&[4]), &["run 4 on 0"]);
    are(&pool.counted(2, false), &NOTHING);
    // The head fails, and what was sent behind it; while it pauses, its worker is free.
    are(&pool.fails(1, "40001"), &["run 4 on 0"]);
    pool.lane.now_ms += 10;
    are(&pool.step(Event::Tick), &["call back 4"]);
    assert_eq!(retried(&pool, Cause::MadeWay), 1);
    are(&pool.is_gone(), &["run 1 on 0", "run 4 on 0"]);
    are(&pool.commits(1), &["commit 2", "run 3 on 1"]);
}

#[test]
fn a_barrier_waits_for_all_and_all_wait_for_it() {
    let mut pool = Pool::new(3);
    pool.updates(&[1]);
    pool.updates(&[2]);
    are(&pool.truncates(), &NOTHING);
    are(&pool.updates(&[3]), &NOTHING);
    pool.counted(2, false);
    are(&pool.commits(1), &["commit 2", "run 3 on 1", "run 4 on 1"]);
    assert_eq!(pool.run(3).commit, Commit::InBurst);
}

#[test]
fn a_truncate_begins_in_order_and_what_it_does_not_touch_runs_beside_it() {
    let mut pool = Pool::new(3);
    are(&pool.inserts_elsewhere(1), &["run 1 on 0"]);
    are(&pool.inserts_elsewhere(2), &["run 2 on 1"]);
    // Whoever reads the table on the subscriber would wait for those before it.
    are(&pool.truncates(), &NOTHING);
    are(&pool.inserts_elsewhere(3), &["run 4 on 2"]);
    pool.counted(2, false);
    are(&pool.commits(1), &["commit 2", "run 3 on 1"]);
}

#[test]
fn others_join_when_transactions_wait_in_the_server() {
    let mut config = config();
    config.in_flight.units_max = 2;
    let mut pool = Pool::with(Config {
        workers: Workers::Auto { most: 2 },
        ..config
    });
    for row in 1..=12 {
        pool.updates(&[row]);
    }
    // Each is slow, and others wait.
    are(&pool.commits(1), &["connect", "run 3 on 0"]);
    let worker = WorkerId(1);
    are(&pool.step(Event::Joined { worker }), &NOTHING);
    assert_eq!(pool.lane.engine.status().workers, 2);
    // Units 1 and 2 were formed without keys, so later ones cannot overtake them.
    are(&pool.commits(2), &["run 4 on 1", "run 5 on 0"]);
}

/// These commit; how many sessions were asked for meanwhile.
fn works(pool: &mut Pool, xids: std::ops::RangeInclusive<u32>) -> usize {
    let mut done = Done::new();
    for xid in xids {
        if pool.run(xid).commit == Commit::WhenCounted {
            done.extend(pool.counted(xid, false));
        }
        done.extend(pool.commits(xid));
    }
    let asked = |one: &&String| one.ends_with("connect");
    done.iter().filter(asked).count()
}

#[test]
fn none_joins_while_one_that_is_there_finds_nothing_to_do() {
    let mut pool = start_auto_pool(3);
    (1..=12).for_each(|_| drop(pool.updates(&[1])));
    assert_eq!(works(&mut pool, 1..=1), 1);
    let worker = WorkerId(1);
    are(&pool.step(Event::Joined { worker }), &NOTHING);
    assert_eq!(works(&mut pool, 2..=12), 0, "each depends on the last");
    are(&pool.updates(&[1]), &["run 13 on 0"]);
    are(&pool.updates(&[2]), &["run 14 on 1"]);
    are(&pool.updates(&[3]), &["connect", "run 15 on 0"]);
}

#[test]
fn a_worker_that_is_not_needed_leaves_and_joins_again() {
    let mut pool = start_auto_pool(3);
    let rows = |pool: &mut Pool| (1..=12).for_each(|row| drop(pool.updates(&[row])));
    rows(&mut pool);
    assert_eq!(works(&mut pool, 1..=1), 1);
    for worker in [1, 2].map(WorkerId) {
        pool.step(Event::Joined { worker });
    }
    works(&mut pool, 2..=12);
    let minute = |pool: &mut Pool| {
        pool.lane.now_ms += 60_000;
        pool.step(Event::Tick)
    };
    // Their last commits are not flushed, which their origins are asked for.
    are(&minute(&mut pool), &NOTHING);
    let lsn = pool.lane.engine.status().applied_lsn;
    let flushed = pool.step(Event::Flushed { lsn });
    are(&flushed, &["disconnect 2", "disconnect 1"]);
    are(&minute(&mut pool), &NOTHING);
    rows(&mut pool);
    assert_eq!(works(&mut pool, 13..=13), 1, "it pays again");
    let worker = WorkerId(1);
    are(&pool.step(Event::Joined { worker }), &NOTHING);
    assert_eq!(works(&mut pool, 14..=24), 1, "both have something to do");
}

#[test]
fn slow_transactions_without_a_backlog_get_no_worker() {
    let mut pool = start_auto_pool(8);
    pool.busy_us = 5_000;
    (1..=20).for_each(|row| drop(pool.updates(&[row])));
    for xid in 1..=1_000 {
        pool.lane.now_ms += 5;
        pool.updates(&[20 + i64::from(xid)]);
        assert_eq!(works(&mut pool, xid..=xid), 0);
    }
}

#[test]
fn workers_stay_as_long_as_their_summed_busy_time_needs_them() {
    // Each second, three transactions arrive together.
    for (busy_us, expected) in [(10_000, 1), (250_000, 2), (400_000, 3)] {
        let mut pool = start_auto_pool(3);
        (1..=24).for_each(|row| drop(pool.updates(&[row])));
        works(&mut pool, 1..=1);
        for worker in [1, 2].map(WorkerId) {
            pool.step(Event::Joined { worker });
        }
        works(&mut pool, 2..=24);
        pool.busy_us = busy_us;
        for first in (25..400).step_by(3) {
            pool.lane.now_ms += 1_000;
            (1..=3).for_each(|row| drop(pool.updates(&[row])));
            works(&mut pool, first..=first + 2);
            let lsn = pool.lane.engine.status().applied_lsn;
            pool.step(Event::Flushed { lsn });
        }
        assert_eq!(pool.lane.engine.status().workers, expected, "{busy_us} µs");
    }
}

#[test]
fn a_take_over_asks_for_no_session_of_the_tenure_that_ends() {
    let mut pool = Pool::with(Config {
        workers: Workers::Auto { most: 2 },
        ..config()
    });
    for row in 1..=12 {
        pool.updates(&[row]);
    }
    let done = pool.commits(1);
    assert!(done.contains(&"connect".to_owned()), "{done:?}");
    are(
        &pool.step(Event::SessionLost),
        &["a connection to the subscriber was lost"],
    );
}

#[test]
fn a_lost_session_takes_the_lane_over() {
    let mut pool = Pool::new(2);
    pool.updates(&[1]);
    pool.updates(&[2]);
    are(
        &pool.step(Event::SessionLost),
        &["a connection to the subscriber was lost"],
    );
}

fn with_little_memory(workers: usize) -> Pool {
    let mut config = config();
    config.in_flight.units_max = 4;
    config.workers = Workers::Fixed(workers);
    config.transaction_memory_bytes = 500;
    config.in_flight.bytes_max = 500;
    Pool::with(config)
}

#[test]
fn what_a_large_transaction_does_not_touch_runs_beside_it_and_commits_behind_it() {
    let mut pool = with_little_memory(2);
    are(&pool.large(20), &["run 1 on 0"]);
    // Its rows were not looked at.
    are(&pool.inserts(1), &NOTHING);
    are(&pool.inserts_elsewhere(1), &["run 3 on 1"]);
    are(&pool.counted(3, false), &NOTHING);
    are(&pool.commits(1), &["run 2 on 0"]);
    are(&pool.commits(2), &["commit 3"]);
}

/// While it runs nothing commits, so that nothing is measured.
#[test]
fn a_worker_joins_where_others_could_run_beside_a_large_transaction() {
    let mut config = config();
    config.in_flight.units_max = 4;
    config.transaction_memory_bytes = 500;
    config.in_flight.bytes_max = 500;
    config.workers = Workers::Auto { most: 4 };
    let mut pool = Pool::with(config);
    pool.busy_us = 10_000;
    are(&pool.large(400), &["run 1 on 0"]);
    are(&pool.inserts_elsewhere(1), &["connect"]);
    let worker = WorkerId(1);
    are(&pool.step(Event::Joined { worker }), &["run 2 on 1"]);
    for row in 2..20 {
        pool.inserts_elsewhere(row);
    }
    are(&pool.counted(2, false), &NOTHING);
    // What it took was not much for so many changes, most of which followed while it ran.
    let done = pool.commits(1);
    let has = |what: &str| done.iter().any(|one| one == what);
    assert!(has("commit 2") && !has("connect"), "{done:?}");
    assert_eq!(pool.lane.engine.status().workers, 1);
}

#[test]
fn a_large_transaction_that_waits_runs_beside_what_touches_other_tables() {
    let mut pool = with_little_memory(2);
    are(&pool.inserts_elsewhere(1), &["run 1 on 0"]);
    // It is whole before it can be sent in order.
    are(&pool.large(20), &["run 2 on 1"]);
    are(&pool.inserts_elsewhere(2), &["run 3 on 0"]);
    assert_eq!(pool.run(3).commit, Commit::WhenCounted);
}

#[test]
fn a_large_prepare_keeps_nobody_waiting_for_rows() {
    let mut pool = with_little_memory(3);
    are(&pool.large_prepare(20), &["run 1 on 0"]);
    are(&pool.updates(&[1]), &["run 2 on 1"]);
    assert_eq!(pool.lane.engine.tally().serial_transactions, 0);
}

#[test]
fn a_large_transaction_that_is_called_back_is_read_from_the_log_again() {
    let mut pool = with_little_memory(2);
    pool.updates(&[1]);
    are(&pool.large_prepare(20), &["run 2 on 1"]);
    pool.counted(2, false);
    // The pieces that its worker had are nowhere else.
    are(
        &pool.fails(1, "40P01"),
        &[
            "call back 2",
            "a large transaction must be reread from the topic",
        ],
    );
}

//! A unit that conflicts starts at once, and only its late changes wait.

use std::sync::Arc;

use walbraid_apply::engine::Config;
use walbraid_apply::mapping::Mapped;
use walbraid_apply::schedule::pace::Workers;
use walbraid_apply::schedule::retry_rule::Cause;
use walbraid_schemas::Change;

use crate::lane::config;
use crate::parallel::{NOTHING, are, retried};
use crate::pool::Pool;
use crate::tables;

#[test]
fn late_changes_follow_the_commit_of_their_predecessors() {
    let mut pool = Pool::new(4);
    are(&pool.updates(&[1]), &["run 1 on 0"]);
    are(&pool.updates(&[2]), &["run 2 on 1"]);
    are(&pool.updates(&[3, 1, 4, 1]), &["run 3 on 2 without 1 3"]);
    are(&pool.updates(&[2, 5, 4]), &["run 4 on 3 without 0 2"]);
    are(&pool.commits(1), &["resume 3"]);
    are(&pool.counted(3, false), &NOTHING);
    are(&pool.counted(2, false), &["commit 2"]);
    are(&pool.commits(2), &["commit 3"]);
    are(&pool.commits(3), &["resume 4"]);
    are(&pool.counted(4, false), &["commit 4"]);
    let tally = pool.lane.engine.tally();
    assert_eq!([tally.changes, tally.late_changes], [9, 4]);
}

#[test]
fn a_split_unit_that_misses_a_row_or_fails_runs_again_whole_and_in_order() {
    for fails in [false, true] {
        let mut pool = Pool::new(2);
        pool.updates(&[1]);
        pool.updates(&[2, 1]);
        are(&pool.commits(1), &["resume 2"]);
        if fails {
            are(&pool.fails(2, "23514"), &["run 2 on 0"]);
            assert_eq!(retried(&pool, Cause::NotHead), 1);
        } else {
            are(&pool.counted(2, true), &["call back 2", "run 2 on 0"]);
        }
    }
}

#[test]
fn a_unit_waits_as_a_whole_if_it_is_short_or_a_slot_reads_its_changes() {
    for (busy_us, has_reader, expected) in [
        (5_000, false, "run 3 on 1 without 1"),
        (100, false, "run 3 on 0"),
        (5_000, true, "run 3 on 0"),
    ] {
        let mut pool = Pool::new(2);
        pool.busy_us = busy_us;
        pool.target.as_ref().unwrap().set_has_reader(has_reader);
        pool.updates(&[9]);
        pool.commits(1);
        pool.updates(&[1]);
        are(&pool.updates(&[2, 1]), &[expected]);
    }
}

#[test]
fn excluded_tables_do_not_keep_a_unit_whole() {
    let mut pool = Pool::new(2);
    for name in ["log", "cache"] {
        let excluded = Mapped::excluded(&tables::table(name, &["id"]));
        pool.named.push(Ok(Arc::new(excluded)));
    }
    pool.updates(&[1]);
    are(&pool.updates(&[2, 1]), &["run 2 on 1 without 1"]);
}

#[test]
fn a_group_is_formed_only_when_a_worker_can_start_it() {
    let mut pool = Pool::in_groups(Config {
        workers: Workers::Fixed(2),
        ..config()
    });
    pool.busy_us = 100;
    for row in 1..=20 {
        pool.updates(&[row]);
    }
    let status = pool.lane.engine.status();
    assert_eq!([status.units, status.window_transactions], [3, 17]);
    are(&pool.commits(1), &NOTHING);
    are(&pool.counted(2, false), &["commit 2", "run 4 on 1"]);
    assert_eq!(pool.lane.engine.status().window_transactions, 1);
}

#[test]
fn new_unique_values_wait_only_after_repeated_collisions() {
    let columns = ["id", "mail"];
    let relation = tables::relation("t", &columns, &[("t_pkey", 0), ("t_mail", 1)]);
    let config = Config {
        workers: Workers::Fixed(8),
        ..config()
    };
    let mut pool = Pool::of(config, tables::table("t", &columns), relation);
    for row in 1..=4 {
        are(
            &pool.updates(&[row]),
            &[&format!("run {row} on {}", row - 1)],
        );
    }
    for xid in (2..=4).rev() {
        pool.fails(xid, "23505");
    }
    let (table, new) = (0, pool.row(6));
    pool.updates(&[5]);
    pool.transaction(vec![Change::Insert { table, new }]);
    assert_eq!(pool.lane.engine.tally().late_changes, 2);
}

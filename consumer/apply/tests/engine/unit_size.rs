//! Units fill up only while old transactions arrive quickly.

use std::sync::Arc;

use bytes::Bytes;
use walbraid_apply::change::batch::Sharing;
use walbraid_apply::engine::Config;
use walbraid_apply::mapping::{Mapped, Target};
use walbraid_apply::protocol::action::Action;
use walbraid_apply::protocol::event::{CommitTag, Event};
use walbraid_apply::resolution::{Handling, Resolution, Rules, Uniqueness};
use walbraid_apply::schedule::pace::Workers;
use walbraid_apply::transaction::unit::Unit;
use walbraid_schemas::{Body, Change};

use crate::lane::{Lane, WORKER, config, mapped, part};
use crate::tables;

/// The largest unit of a subscriber that commits at once.
fn largest_unit(lag_us: i64, interval_ms: u64) -> usize {
    let mut lane = Lane::new(Config::sample());
    lane.engine
        .set_time(0, part(110, 0, true).commit_time_us + lag_us);
    let mut sizes = Vec::new();
    for step in 0..550 {
        lane.now_ms += interval_ms;
        match step < 450 {
            true => lane.transaction(),
            false => lane.step(Event::Tick),
        };
        while let Some((_, unit)) = lane.runs.first() {
            sizes.push(unit.transactions.len());
            lane.commit();
        }
    }
    assert_eq!(sizes.iter().sum::<usize>(), 450);
    sizes.into_iter().max().unwrap()
}

#[test]
fn a_unit_waits_to_fill_only_with_both_lag_and_a_high_rate() {
    assert_eq!(largest_unit(5_000_000, 1), 100);
    assert_eq!(largest_unit(0, 1), 1);
    assert_eq!(largest_unit(5_000_000, 5), 1);
}

#[test]
fn a_cheap_first_transaction_queues_little_work_for_a_single_worker() {
    let mut lane = Lane::new(Config {
        workers: Workers::Auto { most: 8 },
        ..Config::sample()
    });
    for _ in 0..2_000 {
        lane.transaction();
    }
    for _ in 0..8 {
        lane.commit();
    }
    let queued = lane.runs.iter().map(|(_, unit)| unit.transactions.len());
    assert!((16..48).contains(&queued.sum::<usize>()));
}

#[test]
fn a_distant_subscriber_has_more_work_on_its_way() {
    let count_queued = |is_distant| {
        let mut lane = Lane::new(Config {
            workers: Workers::Auto { most: 8 },
            ..Config::sample()
        });
        lane.engine.set_distant(is_distant);
        for _ in 0..2_000 {
            lane.transaction();
        }
        for _ in 0..8 {
            lane.commit();
        }
        lane.runs.len()
    };
    assert!(count_queued(true) >= 2 * count_queued(false));
}

/// Applies 12,000 INSERTs on one worker. Returns when a second worker is requested.
fn drain_backlog(row_bytes: usize, table_count: u32, change_us: u64) -> Option<u64> {
    let mut config = Config {
        workers: Workers::Auto { most: 8 },
        ..Config::sample()
    };
    // A full unit of the largest rows must fit.
    config.group.bytes_max = 4 << 20;
    let lane = fill_backlog(config, row_bytes, table_count);
    commit_backlog(lane, |unit| change_us * unit.transactions.len() as u64).0
}

/// A lane with 12,000 transactions, each of which inserts one row into the next table.
fn fill_backlog(config: Config, row_bytes: usize, table_count: u32) -> Lane {
    let mut lane = Lane::new(config);
    let map_table = |oid: u32| -> Target {
        let mut relation = tables::relation("t", &["id"], &[("t_pkey", 0)]);
        relation.oid = oid;
        let table = Mapped::new(tables::table("t", &["id"]), Some(Arc::new(relation)));
        Ok(Arc::new(table.unwrap()))
    };
    let targets: Vec<Target> = (10..10 + table_count).map(map_table).collect();
    lane.record_bytes = row_bytes;
    let row = Bytes::from(vec![0_u8; 2]);
    for target in targets.iter().cycle().take(12_000) {
        let (previous, end) = lane.next_end();
        let mut part = part(end, 0, true);
        part.changes = vec![Change::Insert {
            table: 0,
            new: row.clone(),
        }];
        lane.record(1, end, previous, Body::Part(part), vec![target.clone()]);
    }
    lane
}

fn commit_backlog(mut lane: Lane, find_busy_us: impl Fn(&Unit) -> u64) -> (Option<u64>, usize) {
    let mut largest = 0;
    while !lane.runs.is_empty() {
        let (run, unit) = lane.runs.remove(0);
        let busy_us = find_busy_us(&unit);
        largest = unit.transactions.len().max(largest);
        lane.now_ms += busy_us / 1_000;
        let actions = lane.step(Event::Committed {
            worker: WORKER,
            run,
            unit: unit.id,
            tag: CommitTag::Commit,
            busy_us,
            late_us: 0,
        });
        if actions.iter().any(|one| matches!(one, Action::Connect)) {
            return (Some(lane.now_ms), largest);
        }
    }
    (None, largest)
}

#[test]
fn any_backlog_starts_a_trial_but_one_of_many_tables_must_last_longer() {
    for (row_bytes, table_count, change_us, second) in [
        (50, 1, 1_000, Some(0)),
        (12_000, 1, 1_000, Some(0)),
        (50, 1, 200, Some(0)),
        (50, 1, 50, None),
        (50, 600, 200, None),
        (50, 600, 1_000, Some(1)),
    ] {
        let requested_ms = drain_backlog(row_bytes, table_count, change_us);
        assert_eq!(
            requested_ms.map(|ms| ms / 1_000),
            second,
            "{row_bytes} bytes, {table_count} tables, {change_us} µs"
        );
    }
}

#[test]
fn many_tables_enlarge_a_unit_up_to_half_of_the_workers_queue() {
    const ROW_BYTES: usize = 2_048;
    for (table_count, is_distant, expected_mib) in [(8, false, 1), (600, false, 4), (600, true, 1)]
    {
        let mut config = Config::sample();
        config.group.transactions_max = 12_000;
        let mut lane = fill_backlog(config, ROW_BYTES, table_count);
        lane.engine.set_distant(is_distant);
        let (_, largest) = commit_backlog(lane, |unit| 10 * unit.transactions.len() as u64);
        assert_eq!(
            (largest * ROW_BYTES).div_ceil(1 << 20),
            expected_mib,
            "{table_count} tables, distant: {is_distant}"
        );
    }
}

#[test]
fn rows_that_are_slow_only_alone_get_larger_units_and_no_worker() {
    let mut lane = Lane::new(Config {
        workers: Workers::Auto { most: 8 },
        ..Config::sample()
    });
    let target = mapped();
    for _ in 0..4_000 {
        lane.parts(0..1, 1, &target);
    }
    let busy_us = |unit: &Unit| match Sharing::of(unit, false) {
        Sharing::All => 2_000,
        _ => 1_000 * unit.transactions.len() as u64,
    };
    assert_eq!(commit_backlog(lane, busy_us), (None, 256));
}

/// A lane that compares commit times. Its next unit is the first that can be a group.
fn lagging_lane(refuses_groups: bool) -> Lane {
    let (mut lane, target) = (Lane::new(config()), mapped());
    lane.engine.set_refuses_groups(refuses_groups);
    let (rules, uniqueness) = (Rules::default(), Uniqueness::Immediate);
    let handling = Handling::new("shop", rules, Resolution::Skip, 0, uniqueness);
    let table = target.as_ref().unwrap();
    table.set_handling(handling.with_guarded_groups(true));
    for _ in 0..6 {
        lane.parts(0..1, 1, &target);
    }
    lane.commit();
    lane.commit();
    lane
}

#[test]
fn a_guarded_group_is_split_after_two_locks_or_one_refusal() {
    for (failures, size) in [
        (&[][..], 4),
        (&["55P03"], 4),
        (&["55P03", "55P03"], 1),
        (&["55P03", "40P01"], 1),
        (&["WB013"], 1),
    ] {
        let mut lane = lagging_lane(false);
        for sqlstate in failures {
            lane.fail(sqlstate);
        }
        assert_eq!(lane.xids()[0].len(), size, "{failures:?}");
    }
}

#[test]
fn no_group_is_formed_that_the_subscriber_would_refuse() {
    assert_eq!(lagging_lane(true).xids(), [vec![130], vec![140]]);
}

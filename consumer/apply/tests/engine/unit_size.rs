//! Units fill up only while old transactions arrive quickly.

use walbraid_apply::engine::Config;
use walbraid_apply::event::Event;
use walbraid_apply::pace::Workers;
use walbraid_apply::resolution::{Handling, Resolution, Rules, Uniqueness};

use crate::lane::{Lane, config, mapped, part};

/// The largest unit of a subscriber that commits at once.
fn largest_unit(lag_us: i64, interval_ms: u64) -> usize {
    let mut lane = Lane::new(Config::default());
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
        ..Config::default()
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
            ..Config::default()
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

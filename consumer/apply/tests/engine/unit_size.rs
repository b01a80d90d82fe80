//! Units fill up only while old transactions arrive quickly.

use walbraid_apply::engine::Config;
use walbraid_apply::event::Event;
use walbraid_apply::pace::Workers;

use crate::lane::{Lane, part};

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

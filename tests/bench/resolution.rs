//! `resolution`: what conflict detection and resolution cost.
//!
//! Drains the load of `drain` with `group = 1`, with `last_update_wins`, and with that policy when
//! a tenth of the updates find a locally written row. Then times local DELETEs with and without
//! tombstones, and measures a two-way pair on a hot key and while it is idle.

mod pair;

use std::time::{Duration, Instant};

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;

use crate::backlog::watch;
use crate::small::{self, STOCK_ROWS};
use crate::summary::{Samples, Verdict};

const LONGEST: Duration = Duration::from_secs(300);

/// Runs `rounds` rounds of so many transactions; true if every floor and limit is kept.
pub(crate) async fn run(rounds: u32, transactions: u64) -> bool {
    let (verdicts, delete_us) = throughput(rounds, transactions).await;
    let (few, many) = (
        pair::hot_key_cost(200).await,
        pair::hot_key_cost(2_000).await,
    );
    let idle_share = pair::idle_tracking_share().await;
    let (two_way, one_way) = pair::idle_records().await;
    let mut passed = true;
    for (figure, is_kept) in [
        (
            format!(
                "hot key: {few:.2} ms for an INSERT and DELETE at 200 repetitions, \
                 {many:.2} ms at 2,000 (limit: twice as much)"
            ),
            many < 2.0 * few,
        ),
        (
            format!("idle delete tracking, 3,000 tables: {idle_share:.2} % of a core (limit 1 %)"),
            idle_share < 1.0,
        ),
        (
            format!(
                "idle pair, 4 lanes: {two_way:.0} records a day in each topic; \
                 one-way stream: {one_way:.0}"
            ),
            // The window can hold one more round of heartbeats.
            two_way <= one_way + 4.0 * 1_440.0,
        ),
        (
            format!("local DELETE with a tombstone: {delete_us:.1} µs (limit 30 µs)"),
            delete_us <= 30.0,
        ),
    ]
    .into_iter()
    .chain(verdicts.map(|one| (one.to_string(), one.passed())))
    {
        println!("{figure}{}", if is_kept { "" } else { ": missed" });
        passed &= is_kept;
    }
    passed
}

/// The rates against `group = 1`, and the microseconds of a local DELETE by key.
async fn throughput(rounds: u32, transactions: u64) -> ([Verdict<'static>; 2], f64) {
    let bed = small::open_bed().await;
    let (mut ungrouped, mut convergent) = (bed.config(), bed.config());
    ungrouped.set("consumer", "group", 1);
    convergent.text("conflicts", "policy", "last_update_wins");
    let variants = [
        ("group = 1", &ungrouped, false),
        ("last_update_wins", &convergent, false),
        ("last_update_wins, 10 % conflicts", &convergent, true),
    ];
    let mut rates: [Samples; 3] = Default::default();
    let mut written = 0;
    for round in 1..=rounds {
        for ((name, config, conflicts), samples) in variants.iter().zip(&mut rates) {
            let rate = drain(
                &bed,
                config,
                (written + 1, written + transactions),
                *conflicts,
            )
            .await;
            println!("round {round}: {name} {rate:.0} transactions/s");
            written += transactions;
            samples.push(rate);
        }
    }
    bed.assert_equal().await;
    local_deletes(&bed, "without tombstones", transactions).await;
    let pipeline = bed.set_up(&convergent).await;
    let delete_us = local_deletes(&bed, "with tombstones", transactions).await;
    pipeline.succeed(&["teardown", "--yes"]).await;
    let verdicts = [(1, 0.7), (2, 0.4)].map(|(variant, floor)| Verdict {
        name: variants[variant].0,
        ratio: rates[variant].over(&rates[0]).median(),
        floor,
        target: floor,
    });
    (verdicts, delete_us)
}

/// Transactions a second for one backlog.
async fn drain(bed: &Bed, config: &Config, (first, last): (u64, u64), conflicts: bool) -> f64 {
    let (publisher, subscriber) = bed.sessions().await;
    let mut pipeline = bed.set_up(config).await;
    // Makes the rows that the backlog updates look as if this stream had written them.
    let touch = |step: u32| {
        format!(
            "UPDATE stock SET amount = amount WHERE id IN (
                 SELECT 1 + unnest(ARRAY[i * 7919, i * 104729 + 17]) % {STOCK_ROWS}
                 FROM generate_series({first}::bigint, {last}, {step}) i)"
        )
    };
    let own = bed.subscriber().await;
    let origin = "SELECT pg_replication_origin_session_setup(min(roname))
                  FROM walbraid.stream_origins WHERE stream IS NOT NULL";
    own.run(origin).await;
    own.run(&touch(1)).await;
    own.run("SELECT pg_replication_origin_session_reset()")
        .await;
    if conflicts {
        subscriber.run(&touch(10)).await;
    }
    subscriber.run("VACUUM stock").await;
    pipeline.start_producer();
    small::sell(&publisher, first, last).await;
    small::until_in_kafka(bed, &publisher, LONGEST).await;
    pipeline.terminate().await;
    pipeline.start_consumer();
    let rate = watch(
        bed,
        (first, last),
        &[("consumer", pipeline.consumer().pid())],
    )
    .await;
    let recorded = subscriber
        .value("SELECT count(*) FROM walbraid.conflicts")
        .await;
    println!("  {recorded} conflicts");
    assert_eq!(recorded != "0", conflicts);
    pipeline.terminate().await;
    pipeline.succeed(&["teardown", "--yes"]).await;
    rate
}

/// Prints the server's time for each deleted row. Returns that of a DELETE by key.
async fn local_deletes(bed: &Bed, label: &str, rows: u64) -> f64 {
    let session = bed.subscriber().await;
    let bulk = format!("DELETE FROM stock WHERE id <= {rows}");
    let single = format!(
        "DO $$ BEGIN FOR i IN 1..{rows} LOOP DELETE FROM stock WHERE id = i; END LOOP; END $$"
    );
    let mut median = 0.0;
    for (kind, delete) in [("in one statement", bulk), ("by key", single)] {
        let mut samples = Samples::default();
        for _ in 0..3 {
            // Removes what the previous round rolled back.
            session.run("VACUUM").await;
            let started = Instant::now();
            session.run(&format!("BEGIN; {delete}; ROLLBACK")).await;
            samples.push(started.elapsed().as_secs_f64() * 1e6 / rows as f64);
        }
        println!("local DELETE {kind}, {label}: {samples} µs a row");
        median = samples.median();
    }
    median
}

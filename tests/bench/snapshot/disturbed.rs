//! Copies while the publisher is written to: the lag of other tables, and random kills.

use std::process::Stdio;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::process::Command;
use walbraid_tests::bed::Bed;
use walbraid_tests::clients::Client;

use super::{ALL_READY, LONGEST, POLL, allow_warnings, assert_same_rows, start, until_true};
use crate::summary::Samples;

const LAG_CEILING_MS: f64 = 2_000.0;
const LAG_POLL: Duration = Duration::from_millis(10);
const KILLS: u32 = 10;

/// Measures the time from commit to visibility in one table while `t0` is copied again. Each
/// transaction also changes `t0`.
pub(super) async fn lag(bed: Bed) -> bool {
    bed.both("CREATE TABLE ticks (id int PRIMARY KEY)").await;
    let (publisher, subscriber) = bed.sessions().await;
    let mut pipeline = start(&bed).await;
    until_true(&subscriber, ALL_READY).await;
    pipeline.catch_up().await;
    pipeline.succeed(&["resync", "t0", "--yes"]).await;
    let (began, mut lags) = (Instant::now(), Samples::default());
    for tick in 1_u32.. {
        // One more sample after the table is ready covers the end of the handover.
        let is_last = subscriber.holds(ALL_READY).await;
        publisher
            .run(&format!(
                "INSERT INTO ticks VALUES ({tick}); UPDATE t0 SET n = -1 WHERE id = {tick}"
            ))
            .await;
        let committed = Instant::now();
        let has_arrived = format!("SELECT EXISTS (SELECT FROM ticks WHERE id = {tick})");
        while began.elapsed() < LONGEST && !subscriber.holds(&has_arrived).await {
            tokio::time::sleep(LAG_POLL).await;
        }
        assert!(began.elapsed() < LONGEST, "the resync timed out");
        lags.push(committed.elapsed().as_secs_f64() * 1_000.0);
        if is_last {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    println!(
        "resync {:.1} s, {} samples, median lag {:.0} ms",
        began.elapsed().as_secs_f64(),
        lags.len(),
        lags.median()
    );
    assert_same_rows(&publisher, &subscriber, "t0").await;
    pipeline.terminate().await;
    let worst = lags.quantile(1.0);
    println!("snapshot lag {worst:.0} ms at most (ceiling {LAG_CEILING_MS} ms)");
    worst < LAG_CEILING_MS
}

/// Copies pgbench's tables under its default load, killing a random process at random times.
pub(super) async fn kills(scale: u32) -> bool {
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let (bed, program) = (Bed::new().await, Client::find("pgbench").await);
    let pgbench = |url: &str, arguments: &str| {
        let mut command = Command::new(&program.path);
        command
            .args(arguments.split(' '))
            .arg(url)
            .stdout(Stdio::null())
            .kill_on_drop(true);
        command.spawn().unwrap()
    };
    for (url, steps) in [(&bed.publisher_url, "tGvpf"), (&bed.subscriber_url, "tpf")] {
        let mut filling = pgbench(url, &format!("-q -i -I {steps} -s {scale}"));
        assert!(filling.wait().await.unwrap().success());
    }
    let mut load = pgbench(
        &bed.publisher_url,
        &format!("-n -c 4 -R 300 -T {}", LONGEST.as_secs()),
    );
    let (publisher, subscriber) = bed.sessions().await;
    let mut pipeline = start(&bed).await;
    for _ in 0..KILLS {
        // Keep a copy running, so that the kills hit one.
        if subscriber.holds(ALL_READY).await {
            pipeline.succeed(&["resync", "--all", "--yes"]).await;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(200..6_000))).await;
        let state = "SELECT format('%s at %s rows', state, rows) FROM walbraid.table_sync
                     WHERE table_name = 'pgbench_accounts'";
        let state = subscriber.value(state).await;
        if random.random_bool(0.5) {
            pipeline.restart_producer().await;
            println!("killed the producer: {state}");
        } else {
            pipeline.restart_consumer().await;
            println!("killed the consumer: {state}");
        }
        allow_warnings(&mut pipeline);
    }
    until_true(&subscriber, ALL_READY).await;
    assert!(load.try_wait().unwrap().is_none(), "pgbench ended early");
    load.kill().await.unwrap();
    let is_quiet = "SELECT count(*) = 0 FROM pg_stat_activity
                    WHERE application_name = 'pgbench' AND datname = current_database()";
    until_true(&publisher, is_quiet).await;
    pipeline.catch_up().await;
    for table in ["accounts", "branches", "tellers", "history"] {
        assert_same_rows(&publisher, &subscriber, &format!("pgbench_{table}")).await;
    }
    pipeline.terminate().await;
    let transactions = publisher
        .value("SELECT count(*) FROM pgbench_history")
        .await;
    println!(
        "snapshot kills: equal at scale {scale} after {KILLS} kills and {transactions} transactions"
    );
    true
}

//! `snapshot busy`: the resync of a table that takes 3,000 transactions a second.
//!
//! The load runs until the table is ready, and each transaction updates one random row.

use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use walbraid_tests::bed::Bed;
use walbraid_tests::clients::Client;

use super::{ALL_READY, LONGEST, POLL, assert_same_rows, filled, start, until_true};
use crate::summary::Samples;

pub(super) const ROWS: u32 = 1_000_000;
const RATE_PER_S: f64 = 3_000.0;

/// A round counts only if the publisher reached this share of the rate.
const RATE_SHARE_MIN: f64 = 0.95;
const READY_WITHIN: Duration = Duration::from_secs(180);

/// Each transaction adds one to this sum.
const SUM: &str = "SELECT sum(n) FROM t0";

/// A one-row transaction uses one xid, and nothing else on the publisher uses many.
const NEXT_XID: &str = "SELECT pg_snapshot_xmax(pg_current_snapshot())";

const IS_QUIET: &str = "SELECT count(*) = 0 FROM pg_stat_activity
                        WHERE application_name = 'pgbench' AND datname = current_database()";

/// Returns false unless every round reaches the rate and ends with the table ready.
pub(super) async fn resync(rows: u32, rounds: u32) -> bool {
    let bed = filled(1, rows).await;
    let (publisher, subscriber) = bed.sessions().await;
    let mut pipeline = start(&bed).await;
    until_true(&subscriber, ALL_READY).await;
    let number = async |sql| publisher.value(sql).await.parse::<f64>().unwrap();
    let (mut times, mut rates) = (Samples::default(), Samples::default());
    for _ in 0..rounds {
        pipeline.catch_up().await;
        let sum_before = number(SUM).await;
        let mut load = start_load(&bed, rows).await;
        until_true(&publisher, &format!("SELECT NOT ({IS_QUIET})")).await;
        let (first_xid, began) = (number(NEXT_XID).await, Instant::now());
        pipeline.succeed(&["resync", "t0", "--yes"]).await;
        while !subscriber.holds(ALL_READY).await {
            if began.elapsed() > READY_WITHIN {
                println!("snapshot busy: not ready after {READY_WITHIN:?}");
                return false;
            }
            tokio::time::sleep(POLL).await;
        }
        let (xids, seconds) = (
            number(NEXT_XID).await - first_xid,
            began.elapsed().as_secs_f64(),
        );
        assert!(load.try_wait().unwrap().is_none(), "pgbench ended early");
        load.kill().await.unwrap();
        until_true(&publisher, IS_QUIET).await;
        // Each count can only overstate the transactions in the period.
        let rate = xids.min(number(SUM).await - sum_before) / seconds;
        pipeline.catch_up().await;
        assert_same_rows(&publisher, &subscriber, "t0").await;
        println!("ready after {seconds:.1} s at {rate:.0} transactions/s, and equal");
        times.push(seconds);
        rates.push(rate);
    }
    pipeline.terminate().await;
    let (lowest, needed) = (rates.quantile(0.0), RATE_PER_S * RATE_SHARE_MIN);
    println!(
        "snapshot busy: ready after {:.1} s at {:.0} transactions/s (lowest {lowest:.0}, floor \
         {needed:.0})",
        times.median(),
        rates.median()
    );
    lowest >= needed
}

async fn start_load(bed: &Bed, rows: u32) -> Child {
    let options = format!(
        "-n -M prepared -c 4 -R {RATE_PER_S} -T {} -f -",
        LONGEST.as_secs()
    );
    let mut load = Command::new(Client::find("pgbench").await.path)
        .args(options.split(' '))
        .arg(&bed.publisher_url)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let script = format!("\\set id random(1, {rows})\nUPDATE t0 SET n = n + 1 WHERE id = :id;\n");
    let mut input = load.stdin.take().unwrap();
    input.write_all(script.as_bytes()).await.unwrap();
    load
}

//! `verify`: one changed value among pgbench's accounts, under pgbench's load.
//!
//! The baseline is a plain checksum query, run on both servers at once under the same load.

use std::process::Stdio;
use std::time::{Duration, Instant};

use tokio::process::Command;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::clients::Client;
use walbraid_tests::log::event;
use walbraid_tests::process::{Process, peak_resident_bytes};
use walbraid_tests::session::Session;

use crate::summary::Samples;

const ROUNDS: u32 = 3;
const RATIO_CEILING: f64 = 2.0;
const MEMORY_CEILING_MB: u64 = 200;
const PAUSE_CEILING: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

const CHECKSUM: &str = "SELECT sum(hashtextextended(a::text, 0)) FROM pgbench_accounts a";

/// `scale` is pgbench's: 100,000 accounts each.
pub(crate) async fn run(scale: u32) -> bool {
    let (bed, program) = (
        Bed::new().await.without(&["snapshot.mode"]),
        Client::find("pgbench").await,
    );
    let pgbench = |url: &str, arguments: &str| {
        let mut command = Command::new(&program.path);
        command
            .args(arguments.split(' '))
            .arg(url)
            .stdout(Stdio::null());
        command.kill_on_drop(true).spawn().unwrap()
    };
    let fill = format!("-q -i -I tGvp -s {scale}");
    for mut filling in [&bed.publisher_url, &bed.subscriber_url].map(|url| pgbench(url, &fill)) {
        assert!(filling.wait().await.unwrap().success());
    }
    // pgbench never updates account 0, so replication cannot overwrite the change.
    bed.both("INSERT INTO pgbench_accounts VALUES (0, 1, 0); CHECKPOINT")
        .await;
    let (publisher, subscriber) = bed.sessions().await;
    subscriber
        .run("UPDATE pgbench_accounts SET abalance = 1 WHERE aid = 0")
        .await;
    let mut pipeline = bed.pipeline().await;
    let found = event("table_out_of_sync").with("pgbench_accounts");
    pipeline.consumer().expect_in_log(found);
    let mut load = pgbench(&bed.publisher_url, "-n -c 4 -R 200 -T 3600");
    pipeline.catch_up().await;
    let (mut ratios, mut memory, mut pause) = (Samples::default(), 0, Duration::ZERO);
    for round in 1..=ROUNDS {
        let started = Instant::now();
        tokio::join!(publisher.value(CHECKSUM), subscriber.value(CHECKSUM));
        let plain = started.elapsed().as_secs_f64();
        let (bytes, gap) = observe(&pipeline, &subscriber).await;
        let seconds = started.elapsed().as_secs_f64() - plain;
        println!("round {round}: checksum {plain:.1} s, verify {seconds:.1} s, pause {gap:.0?}");
        ratios.push(seconds / plain);
        (memory, pause) = (memory.max(bytes / 1_000_000), pause.max(gap));
    }
    assert!(load.try_wait().unwrap().is_none(), "pgbench ended early");
    load.kill().await.unwrap();
    pipeline.terminate().await;
    let ratio = ratios.median();
    println!(
        "verify {ratio:.2}x the checksum's time (ceiling {RATIO_CEILING}x), {memory} MB (ceiling \
         {MEMORY_CEILING_MB} MB), pause {pause:.0?} (ceiling {PAUSE_CEILING:?})"
    );
    ratio <= RATIO_CEILING && memory < MEMORY_CEILING_MB && pause <= PAUSE_CEILING
}

/// Runs `verify`. Returns its peak memory, and the longest time without an applied transaction.
async fn observe(pipeline: &Pipeline, subscriber: &Session) -> (u64, Duration) {
    let mut verify = Process::start(&pipeline.config, &["verify"]);
    let (mut bytes, mut gap) = (0, Duration::ZERO);
    let (mut applied, mut since) = (Vec::new(), Instant::now());
    while verify.is_running() {
        bytes = peak_resident_bytes(verify.pid()).unwrap_or(bytes);
        let now = subscriber
            .rows("SELECT max(end_lsn) FROM walbraid.progress")
            .await;
        gap = gap.max(since.elapsed());
        if now != applied {
            (applied, since) = (now, Instant::now());
        }
        tokio::time::sleep(POLL).await;
    }
    assert_eq!(verify.end().await, 7, "{:?}", verify.log());
    for text in [
        " 1 changed, 0 missing, 0 extra",
        "aid=\"0\"",
        "different: 1 of 4 tables",
    ] {
        verify.wait_for_log(text).await;
    }
    (bytes, gap)
}

//! `promote`: the time of a promotion with many tables and an empty backlog.

use std::time::Instant;

use walbraid_tests::bed::Bed;
use walbraid_tests::text::AssertText;

use crate::summary::Samples;

const ROUNDS: u32 = 3;
const CEILING_S: f64 = 5.0;

/// Tables per transaction. Many more would overflow the server's lock table.
const BATCH_TABLES: usize = 100;

pub(crate) async fn run(tables: u32) -> bool {
    let mut times = Samples::default();
    for round in 1..=ROUNDS {
        let seconds = measure(tables).await;
        println!("round {round}: {seconds:.2} s");
        times.push(seconds);
    }
    let seconds = times.median();
    println!("promote {seconds:.2} s for {tables} tables (ceiling {CEILING_S} s)");
    seconds < CEILING_S
}

async fn measure(tables: u32) -> f64 {
    let (bed, numbers) = (Bed::new().await, Vec::from_iter(0..tables));
    let publisher = bed.publisher().await;
    for batch in numbers.chunks(BATCH_TABLES) {
        let create = |number| format!("CREATE TABLE t{number} (id bigserial PRIMARY KEY, v text);");
        bed.both(&String::from_iter(batch.iter().map(create))).await;
    }
    let mut pipeline = bed.pipeline().await;
    for batch in numbers.chunks(BATCH_TABLES) {
        let insert = |number| format!("INSERT INTO t{number} DEFAULT VALUES;");
        publisher
            .run(&String::from_iter(batch.iter().map(insert)))
            .await;
    }
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    pipeline.consumer().expect_in_log("");
    let lost = bed.lose_publisher();
    let started = Instant::now();
    let report = pipeline.succeed(&["promote", &lost]).await.stdout;
    let seconds = started.elapsed().as_secs_f64();
    report.assert_has(&[&format!("sequences {tables} advanced")]);
    pipeline.consumer().stops(31).await;
    seconds
}

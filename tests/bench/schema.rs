//! `schema`: the time of `schema diff` for two databases with many tables and one difference.

use std::time::Instant;

use walbraid_tests::bed::Bed;

use crate::summary::Samples;

const ROUNDS: u32 = 3;
const CEILING_S: f64 = 5.0;

/// Tables per transaction. Many more would overflow the server's lock table.
const BATCH_TABLES: usize = 100;

/// Each table has eight columns, a sequence, three indexes, and a foreign key to the one before.
fn create_table(number: u32) -> String {
    let parent = number.saturating_sub(1);
    format!(
        "CREATE TABLE t{number} (
             id bigserial PRIMARY KEY, parent bigint REFERENCES t{parent},
             code varchar(20) NOT NULL UNIQUE, name text, price numeric(10, 2) CHECK (price >= 0),
             active boolean NOT NULL DEFAULT true, data jsonb, created timestamptz DEFAULT now());
         CREATE INDEX ON t{number} (parent);"
    )
}

pub(crate) async fn run(tables: u32) -> bool {
    let bed = Bed::new().await;
    let (publisher, subscriber) = bed.sessions().await;
    let statements = Vec::from_iter((0..tables).map(create_table));
    for batch in statements.chunks(BATCH_TABLES).map(<[String]>::concat) {
        tokio::join!(publisher.run(&batch), subscriber.run(&batch));
    }
    publisher.run("ALTER TABLE t0 ADD added int").await;
    bed.both("ANALYZE").await;
    let (pipeline, mut times) = (bed.not_set_up(&bed.config()), Samples::default());
    for round in 1..=ROUNDS {
        let started = Instant::now();
        let report = pipeline.exit_with(7, &["schema", "diff"]).await.stdout;
        let seconds = started.elapsed().as_secs_f64();
        assert!(report.contains("differs in 1 object."), "{report}");
        println!("round {round}: {seconds:.2} s");
        times.push(seconds);
    }
    let seconds = times.median();
    println!("schema diff {seconds:.2} s for {tables} tables (ceiling {CEILING_S} s)");
    seconds < CEILING_S
}

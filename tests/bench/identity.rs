//! `identity`: a table of a million rows without a key, REPLICA IDENTITY FULL, of which one
//! transaction updates a thousand.
//!
//! The subscriber has an index that tells no two rows apart; some of what it is over is NULL. The
//! figure is the time from COMMIT on the publisher until the transaction is seen on the subscriber,
//! at worst.
//!
//! It first prints the WAL that a change of a table with a key writes, with and without FULL.

use std::time::{Duration, Instant};

use walbraid_tests::bed::Bed;
use walbraid_tests::session::Session;

use crate::summary::Samples;

const ROWS: u32 = 1_000_000;
const UPDATES: u32 = 1_000;
const LONGEST: Duration = Duration::from_secs(600);
const CEILING_MS: f64 = 1_000.0;

const WAL_ROWS: u32 = 2_000;

/// Prints the WAL bytes of a change of one row. Each has its own transaction, and no checkpoint
/// lies between the load and the changes, so there are no full-page images.
async fn print_wal_cost(publisher: &Session) {
    for (rows, digests) in [("100-byte text", 3), ("8 kB TOASTed text", 256)] {
        for identity in ["DEFAULT", "FULL"] {
            publisher
                .run(&format!(
                    "CHECKPOINT; CREATE TABLE document (id int PRIMARY KEY, n int, body text)
                         WITH (autovacuum_enabled = off, toast.autovacuum_enabled = off);
                     ALTER TABLE document REPLICA IDENTITY {identity};
                     INSERT INTO document SELECT i, 0, (
                         SELECT string_agg(md5(i || ' ' || j), '')
                         FROM generate_series(1, {digests}) j)
                     FROM generate_series(1, {WAL_ROWS}) i"
                ))
                .await;
            for change in ["UPDATE document SET n = 1", "DELETE FROM document"] {
                let start = publisher.value("SELECT pg_current_wal_lsn()").await;
                for id in 1..=WAL_ROWS {
                    publisher.run(&format!("{change} WHERE id = {id}")).await;
                }
                let select =
                    format!("SELECT round((pg_current_wal_lsn() - '{start}') / {WAL_ROWS})");
                let bytes = publisher.value(&select).await;
                println!("WAL, {rows}, {identity}, {change}: {bytes} bytes");
            }
            publisher.run("DROP TABLE document").await;
        }
    }
}

/// Runs `rounds` rounds; true when none took longer than the ceiling.
pub(crate) async fn run(rounds: u32) -> bool {
    let bed = Bed::new().await.without(&["snapshot.mode"]);
    print_wal_cost(&bed.publisher().await).await;
    bed.both(&format!(
        "CREATE TABLE reading (device int, kind int, at timestamptz, value numeric, note text);
         ALTER TABLE reading REPLICA IDENTITY FULL;
         INSERT INTO reading
             SELECT i / 10, nullif(i % 5, 0), '2026-01-01'::timestamptz + i * interval '1 second',
                    i / 100.0, 'reading ' || i
             FROM generate_series(1, {ROWS}) i;
         CREATE INDEX ON reading (kind, device);
         CREATE TABLE mark (n int PRIMARY KEY); ANALYZE; CHECKPOINT"
    ))
    .await;
    let mut pipeline = bed.pipeline().await;
    let (publisher, subscriber) = bed.sessions().await;
    let mut samples = Samples::default();
    for round in 0..=rounds {
        let first = round * UPDATES / 10;
        publisher
            .run(&format!(
                "BEGIN; UPDATE reading SET value = value + 1
                 WHERE device >= {first} AND device < {first} + {UPDATES} / 10;
                 INSERT INTO mark VALUES ({round})"
            ))
            .await;
        let began = Instant::now();
        publisher.run("COMMIT").await;
        let seen = format!("SELECT count(*) > 0 FROM mark WHERE n = {round}");
        subscriber.await_true_within(&seen, LONGEST).await;
        let taken_ms = began.elapsed().as_secs_f64() * 1_000.0;
        println!("round {round}: {UPDATES} updates after {taken_ms:.0} ms");
        // The first one waits for the table to be looked at.
        if round > 0 {
            samples.push(taken_ms);
        }
    }
    bed.assert_equal().await;
    pipeline.terminate().await;
    let worst = samples.quantile(1.0);
    println!("identity {samples} ms (ceiling {CEILING_MS:.0} ms)");
    worst <= CEILING_MS
}

//! `snapshot`: the initial copy through Kafka, against a native subscription's initial sync.
//!
//! Both fill the same empty tables, with their default settings. The time runs from `setup` or
//! CREATE SUBSCRIPTION until every table is ready.

mod busy;
mod disturbed;

use std::time::{Duration, Instant};

use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
use walbraid_tests::process::peak_resident_bytes;
use walbraid_tests::session::Session;

use crate::summary::{Samples, Verdict};

const LARGE_ROWS: u32 = 3_000_000;
/// The name, whether `setup` creates the tables, the floor and the target of a measurement.
type CopyVariant = (&'static str, bool, f64, f64);
const LARGE: [CopyVariant; 2] = [
    ("snapshot large", false, 1.0, 1.1),
    ("snapshot large, created by setup", true, 1.15, 1.35),
];
const MANY: [CopyVariant; 1] = [("snapshot many", false, 0.8, 1.3)];
/// Single rounds vary by 30 %.
const ROUNDS_MIN: u32 = 3;
const SMALL_TABLES: u32 = 1_000;
const SMALL_ROWS: u32 = 1_000;
const CEILING_BYTES: u64 = 256_000_000;
const LONGEST: Duration = Duration::from_secs(3_600);
const POLL: Duration = Duration::from_millis(100);
const ALL_READY: &str = "SELECT bool_and(state = 'ready') FROM walbraid.table_sync";

/// Runs one part at `percent` of its size. `None` if there is no such part.
pub(crate) async fn run(part: &str, rounds: u32, percent: u32) -> Option<bool> {
    let scaled = |size: u32| (size.saturating_mul(percent) / 100).max(1);
    let several = rounds.max(ROUNDS_MIN);
    let large = async || compare(&LARGE, 1, scaled(LARGE_ROWS), several).await;
    let many = async || compare(&MANY, scaled(SMALL_TABLES), SMALL_ROWS, rounds).await;
    Some(match part {
        "both" => large().await & many().await,
        "large" => large().await,
        "many" => many().await,
        "memory" => {
            let (_, peak) = ours(&filled(1, 10 * scaled(LARGE_ROWS)).await, 1, false).await;
            is_within_ceiling(peak)
        }
        "lag" => disturbed::lag(filled(1, scaled(LARGE_ROWS)).await).await,
        "busy" => busy::resync(scaled(busy::ROWS), several).await,
        "kills" => disturbed::kills(scaled(50)).await,
        _ => return None,
    })
}

/// Tables `t0`, `t1`, … on both sides, with rows of about 100 bytes on the publisher.
async fn filled(tables: u32, rows: u32) -> Bed {
    let bed = Bed::new().await;
    let (publisher, subscriber) = bed.sessions().await;
    for table in 0..tables {
        let create = format!("CREATE TABLE t{table} (id int8, n int, at timestamptz, note text)");
        let key = format!("ALTER TABLE t{table} ADD PRIMARY KEY (id)");
        let fill = format!(
            "INSERT INTO t{table}
             SELECT i, i % 1000, now() + i * interval '1 s', repeat(md5(i::text), 2)
             FROM (SELECT generate_series(1, {rows})) g (i)"
        );
        publisher.run(&format!("{create}; {fill}; {key}")).await;
        subscriber.run(&format!("{create}; {key}")).await;
    }
    publisher.run("VACUUM ANALYZE").await;
    publisher.run("CHECKPOINT").await;
    println!("{tables} tables of {rows} rows");
    bed
}

async fn compare(variants: &[CopyVariant], tables: u32, rows: u32, rounds: u32) -> bool {
    let bed = filled(tables, rows).await;
    let mut walbraid = Vec::from_iter(variants.iter().map(|_| Samples::default()));
    let (mut postgres, mut worst) = (Samples::default(), 0);
    for _ in 0..rounds {
        postgres.push(native(&bed, tables).await);
        for (&(_, creates, ..), samples) in variants.iter().zip(&mut walbraid) {
            let (seconds, peak) = ours(&bed, tables, creates).await;
            samples.push(seconds);
            worst = worst.max(peak);
        }
    }
    let mut passed = is_within_ceiling(worst);
    for (&(name, _, floor, target), samples) in variants.iter().zip(&walbraid) {
        let verdict = Verdict {
            name,
            ratio: postgres.over(samples).median(),
            floor,
            target,
        };
        println!("{verdict}");
        passed &= verdict.passed();
    }
    passed
}

fn is_within_ceiling(peak: u64) -> bool {
    println!(
        "snapshot memory {} MB (ceiling {} MB)",
        peak / 1_000_000,
        CEILING_BYTES / 1_000_000
    );
    peak <= CEILING_BYTES
}

async fn native(bed: &Bed, tables: u32) -> f64 {
    let (subscriber, name, url) = (bed.subscriber().await, &bed.name, &bed.publisher_url);
    let began = Instant::now();
    subscriber
        .run(&format!(
            "CREATE SUBSCRIPTION {name} CONNECTION '{url}' PUBLICATION {PUBLICATION}"
        ))
        .await;
    // State "s" means synchronized. It can take an idle subscription a while to change it to "r".
    until_true(
        &subscriber,
        "SELECT bool_and(srsubstate IN ('s', 'r')) FROM pg_subscription_rel",
    )
    .await;
    let seconds = began.elapsed().as_secs_f64();
    println!("native {seconds:.1} s");
    subscriber.run(&format!("DROP SUBSCRIPTION {name}")).await;
    compare_and_empty(bed, tables).await;
    seconds
}

/// The time in seconds, and the higher of the two processes' peak memory.
async fn ours(bed: &Bed, tables: u32, creates: bool) -> (f64, u64) {
    let mut setup = vec!["setup"];
    if creates {
        let names = Vec::from_iter((0..tables).map(|table| format!("t{table}"))).join(", ");
        bed.run_on_subscriber(&format!("DROP TABLE {names}")).await;
        setup.push("--create-schema");
    }
    let began = Instant::now();
    let mut pipeline = start_after(bed, &setup).await;
    until_true(&bed.subscriber().await, ALL_READY).await;
    let seconds = began.elapsed().as_secs_f64();
    let pids = [pipeline.producer().pid(), pipeline.consumer().pid()];
    let [producer, consumer] = pids.map(|pid| peak_resident_bytes(pid).unwrap());
    println!(
        "walbraid {seconds:.1} s, producer {} MB, consumer {} MB",
        producer / 1_000_000,
        consumer / 1_000_000
    );
    pipeline.terminate().await;
    bed.publisher().await.until_free(&bed.name).await;
    pipeline.succeed(&["teardown", "--yes"]).await;
    compare_and_empty(bed, tables).await;
    (seconds, producer.max(consumer))
}

async fn start(bed: &Bed) -> Pipeline {
    start_after(bed, &["setup"]).await
}

async fn start_after(bed: &Bed, setup: &[&str]) -> Pipeline {
    let mut pipeline = bed.not_set_up(&bed.config());
    pipeline.succeed(setup).await;
    pipeline.start();
    allow_warnings(&mut pipeline);
    pipeline
}

/// A saturated machine causes warnings about slow servers.
fn allow_warnings(pipeline: &mut Pipeline) {
    pipeline.producer().expect_in_log("WARN");
    pipeline.consumer().expect_in_log("WARN");
}

async fn until_true(session: &Session, sql: &str) {
    let began = Instant::now();
    while !session.holds(sql).await {
        assert!(began.elapsed() < LONGEST, "timed out: {sql}");
        tokio::time::sleep(POLL).await;
    }
}

async fn compare_and_empty(bed: &Bed, tables: u32) {
    let (publisher, subscriber) = bed.sessions().await;
    for table in 0..tables {
        assert_same_rows(&publisher, &subscriber, &format!("t{table}")).await;
        subscriber.run(&format!("TRUNCATE t{table}")).await;
    }
    subscriber.run("CHECKPOINT").await;
}

/// Compares by a checksum that needs no sort.
async fn assert_same_rows(publisher: &Session, subscriber: &Session, table: &str) {
    let sql = format!("SELECT count(*), sum(hash_record_extended(t, 0)) FROM {table} t");
    let (wanted, found) = tokio::join!(publisher.rows(&sql), subscriber.rows(&sql));
    assert_eq!(wanted, found, "table {table} differs");
}

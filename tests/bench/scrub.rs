//! `scrub`: the cost of the background comparison with the default setting, and how soon it finds
//! a loss.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::scrub_reads::{KEY_SHAPES, READS_MAX, measure_reads};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Server;

use crate::machine::{self, Reading};
use crate::summary::Samples;
use crate::{latency, small};

const DEFAULT_PERCENT: u32 = 3;
const ROUND_SECONDS: u64 = 120;
const CPU_CEILING_PERCENT: f64 = 3.0;
const P99_EXCESS_MAX_MS: f64 = 5.0;
const SNAPSHOT_CEILING_S: f64 = 5.0;
const DDL_CEILING: Duration = Duration::from_secs(1);
const DETECTION_CEILING: Duration = Duration::from_secs(900);
const TABLES: u32 = 10_000;
const PAGES_ROWS: u32 = 1_000_000;
/// The time between two migrations or polls.
const INTERVAL: Duration = Duration::from_secs(1);

const SNAPSHOT_AGE: &str = "SELECT coalesce(max(extract(epoch FROM now() - xact_start)), 0)
                            FROM pg_stat_activity WHERE application_name = 'walbraid scrub'";

/// Returns `None` for an unknown part.
pub(crate) async fn run(part: &str, rounds: u32) -> Option<bool> {
    Some(match part {
        "load" => measure_load(rounds).await,
        "pass" => measure_pass().await,
        "tables" => measure_detection().await,
        "pages" => measure_pages().await,
        "all" => {
            let reads = measure_pages().await & measure_pass().await;
            reads & measure_detection().await & measure_load(rounds).await
        }
        _ => return None,
    })
}

async fn start_stream(bed: &Bed, percent: u32) -> Pipeline {
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", percent);
    // With `auto`, the rounds would also differ in their numbers of workers.
    config.set("consumer", "workers", 1);
    let pipeline = bed.pipeline_with(&config).await;
    pipeline.catch_up().await;
    pipeline
}

/// Each server's percentage of a core, and the p99 of the latency.
async fn measure_round(bed: &Bed, percent: u32, written: &mut u64) -> [f64; 3] {
    let mut pipeline = start_stream(bed, percent).await;
    let roots = [Server::Publisher, Server::Subscriber].map(|server| ("", bed.stack.pid(server)));
    let before = Reading::take();
    let latencies = latency::measure(bed, written, ROUND_SECONDS).await;
    let usage = machine::between(&before, &Reading::take(), &roots);
    let has_run = bed
        .subscriber()
        .await
        .holds("SELECT count(turn_at) > 0 FROM walbraid.scrub_tables")
        .await;
    assert_eq!(has_run, percent > 0);
    pipeline.terminate().await;
    pipeline.succeed(&["teardown", "--yes"]).await;
    let share = |side: usize| 100.0 * usage.named[side].1 / usage.elapsed.as_secs_f64();
    let figures = [share(0), share(1), latencies.quantile(0.99)];
    let quantiles = [0.5, 0.95, 0.98, 0.995, 0.999].map(|share| latencies.quantile(share));
    println!("scrub at {percent}%: publisher's and subscriber's CPU %, p99 ms: {figures:.2?}");
    println!("  p50, p95, p98, p99.5 and p99.9 in ms: {quantiles:.1?}");
    figures
}

async fn measure_load(rounds: u32) -> bool {
    let bed = small::open_bed().await;
    bed.both("VACUUM").await;
    let mut written = 0;
    let mut excesses: [Samples; 3] = Default::default();
    for round in 0..rounds as usize {
        let mut figures = [[0.0; 3]; 2];
        for mode in [round % 2, 1 - round % 2] {
            figures[mode] = measure_round(&bed, [0, DEFAULT_PERCENT][mode], &mut written).await;
        }
        for (at, excess) in excesses.iter_mut().enumerate() {
            excess.push(figures[1][at] - figures[0][at]);
        }
    }
    let gives_way = measure_locks(&bed, &mut written).await;
    let [publisher, subscriber, p99] = excesses.map(|one| one.median());
    println!(
        "scrub: publisher {publisher:+.1}% and subscriber {subscriber:+.1}% of a core (ceiling \
         {CPU_CEILING_PERCENT}%), p99 {p99:+.2} ms (ceiling +{P99_EXCESS_MAX_MS} ms)"
    );
    gives_way && publisher.max(subscriber) <= CPU_CEILING_PERCENT && p99 <= P99_EXCESS_MAX_MS
}

/// The slices follow each other closely here, so that DDL meets them.
async fn measure_locks(bed: &Bed, written: &mut u64) -> bool {
    bed.both("CREATE TABLE keyless AS TABLE stock; CREATE TABLE indexed (id int PRIMARY KEY)")
        .await;
    let mut pipeline = start_stream(bed, 90).await;
    let mut snapshot_s: f64 = 0.0;
    let mut ddl = Duration::ZERO;
    let watch = async {
        let sessions = [bed.publisher().await, bed.subscriber().await];
        for session in sessions.iter().cycle() {
            snapshot_s = snapshot_s.max(session.value(SNAPSHOT_AGE).await.parse().unwrap());
            sleep(Duration::from_millis(20)).await;
        }
    };
    let migrate = async {
        let session = bed.publisher().await;
        let commands = [
            "ALTER TABLE keyless ALTER amount SET DEFAULT 1",
            "ALTER TABLE stock ALTER amount SET DEFAULT 1",
            "CREATE INDEX CONCURRENTLY ON indexed (id)",
        ];
        for command in commands.iter().cycle() {
            sleep(INTERVAL).await;
            let began = Instant::now();
            session.run(command).await;
            ddl = ddl.max(began.elapsed());
        }
    };
    tokio::select! {
        _ = latency::measure(bed, written, latency::SECONDS) => {}
        () = watch => {}
        () = migrate => {}
    }
    pipeline.terminate().await;
    println!(
        "longest snapshot {snapshot_s:.1} s (ceiling {SNAPSHOT_CEILING_S} s), longest DDL \
         {ddl:.0?} (ceiling {DDL_CEILING:?})"
    );
    snapshot_s <= SNAPSHOT_CEILING_S && ddl < DDL_CEILING
}

/// The time until the query returns a row, if that is within `limit`.
async fn await_row(subscriber: &Session, select: &str, limit: Duration) -> Option<Duration> {
    let began = Instant::now();
    while began.elapsed() < limit {
        if !subscriber.rows(select).await.is_empty() {
            return Some(began.elapsed());
        }
        sleep(INTERVAL).await;
    }
    None
}

async fn measure_pages() -> bool {
    let mut most: f64 = 0.0;
    for shape in &KEY_SHAPES {
        let reads = measure_reads(shape, PAGES_ROWS).await;
        println!(
            "{}: {reads:.2} pages read for each page of the table",
            shape.name
        );
        most = most.max(reads);
    }
    println!("scrub: at most {most:.2} pages read for each page (ceiling {READS_MAX})");
    most <= READS_MAX
}

async fn measure_pass() -> bool {
    let bed = Bed::new().await.without(&["snapshot.mode"]);
    bed.both(
        "CREATE TABLE large AS SELECT id, id % 100 AS kind, lpad(id::text, 210) AS note
             FROM generate_series(1, 4000000) id;
         ALTER TABLE large ADD PRIMARY KEY (id)",
    )
    .await;
    bed.both("VACUUM ANALYZE").await;
    let subscriber = bed.subscriber().await;
    let size = subscriber
        .value("SELECT pg_relation_size('large') / 1000000")
        .await;
    let mut pipeline = start_stream(&bed, DEFAULT_PERCENT).await;
    let passed = "SELECT 1 FROM walbraid.scrubs WHERE compared_at IS NOT NULL";
    let time = await_row(&subscriber, passed, 4 * DETECTION_CEILING).await;
    pipeline.terminate().await;
    time.inspect(|time| println!("scrub: one pass of {size} MB took {time:.0?}"))
        .is_some()
}

async fn measure_detection() -> bool {
    let bed = Bed::new().await.without(&["snapshot.mode"]);
    bed.both(&format!(
        "DO $$ BEGIN FOR n IN 1..{TABLES} LOOP
             EXECUTE format('CREATE TABLE t%1$s (id int PRIMARY KEY, v int);
                             INSERT INTO t%1$s SELECT generate_series(1, 100), 0', n);
             IF n % 100 = 0 THEN COMMIT; END IF;
         END LOOP; END $$"
    ))
    .await;
    bed.both("ANALYZE").await;
    let subscriber = bed.subscriber().await;
    let mut pipeline = start_stream(&bed, DEFAULT_PERCENT).await;
    // The worst case is a table that has just had its turn.
    let compared = "SELECT relation::regclass FROM walbraid.scrub_tables WHERE pass > 0 LIMIT 1";
    await_row(&subscriber, compared, DETECTION_CEILING)
        .await
        .unwrap();
    let table = subscriber.value(compared).await;
    pipeline
        .consumer()
        .expect_in_log(event("table_out_of_sync").with(&table));
    subscriber.run(&format!("DELETE FROM {table}")).await;
    let time = await_row(
        &subscriber,
        "SELECT 1 FROM walbraid.out_of_sync",
        DETECTION_CEILING,
    )
    .await;
    pipeline.terminate().await;
    let found = time.map_or("not found".to_owned(), |time| {
        format!("found after {time:.0?}")
    });
    println!("scrub: an emptied table among {TABLES} was {found} (ceiling {DETECTION_CEILING:?})");
    time.is_some()
}

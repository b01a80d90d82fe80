//! `ddl`: what replicated DDL and sequences cost the stream and the publisher, how soon a new
//! column is on the subscriber, what a backfill costs in a transaction with DDL, and how far rows
//! lag during a concurrent index build.

use std::time::{Duration, Instant};

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Server;
use walbraid_tests::wait::moment;

use crate::backlog::watch;
use crate::machine::Reading;
use crate::summary::Samples;
use crate::{latency, small};

const TRANSACTIONS: u64 = 60_000;
const BACKFILL_ROWS: u32 = 400_000;
const TABLES: u32 = 1_000;
/// Tables per transaction. Many more would overflow the server's lock table.
const BATCH_TABLES: usize = 100;
/// How often each command runs. The first run warms the session, and does not count.
const REPEATS: u32 = 16;
const LONGEST: Duration = Duration::from_secs(120);
/// How long the subscriber computes the values of the concurrent index.
const BUILD_SECONDS: u64 = 20;
/// The lag is measured for this much longer, so that it includes the build's start and end.
const BUILD_MARGIN_SECONDS: u64 = 15;

const THROUGHPUT_FLOOR: f64 = 0.9;
const COMMAND_CEILING_MS: f64 = 10.0;
const VISIBLE_CEILING_MS: f64 = 1_000.0;
const BACKFILL_CEILING: f64 = 1.3;
const BUILD_LAG_CEILING_MS: f64 = 1_000.0;

/// `#` stands for the number of the repeat.
const COMMANDS: [&str; 8] = [
    "ALTER TABLE t# ADD added int NOT NULL DEFAULT 0",
    "CREATE INDEX ON t# (added)",
    "ALTER TABLE t# ADD CHECK (added >= 0)",
    "ALTER TABLE t# RENAME name TO title",
    "ALTER TABLE t# ALTER added TYPE bigint",
    "ALTER TABLE t# DROP added",
    "CREATE TABLE new# (id bigserial PRIMARY KEY, name text NOT NULL)",
    "DROP TABLE new#",
];

/// Returns whether all five figures are within their limits.
pub(crate) async fn run(rounds: u32, percent: u32) -> bool {
    let ratio = compare_throughput(rounds, TRANSACTIONS * u64::from(percent) / 100).await;
    let backfill = compare_backfills(rounds, BACKFILL_ROWS * percent / 100).await;
    let (build_s, build_lag_ms) = measure_index_build().await;
    let tables = (TABLES * percent / 100).max(REPEATS);
    let (plain, captured) = (create_tables(tables).await, create_tables(tables).await);
    let mut pipeline = captured
        .pipeline_with(&configure(&captured, "replicate"))
        .await;
    pipeline.finish().await;
    let extra_ms = compare_commands(&plain, &captured).await;
    let visible_ms = time_new_columns(&captured, &mut pipeline).await;
    println!(
        "ddl: throughput {ratio:.2}× (floor {THROUGHPUT_FLOOR}×); with {tables} tables, a command \
         takes {extra_ms:.1} ms more (ceiling {COMMAND_CEILING_MS} ms), and a new column is \
         visible within {visible_ms:.0} ms (ceiling {VISIBLE_CEILING_MS} ms)"
    );
    println!(
        "ddl: a backfill in a transaction with DDL takes {backfill:.2}× the CPU time of the \
         consumer and the subscriber (ceiling {BACKFILL_CEILING}×)"
    );
    println!(
        "ddl: during a concurrent index build of {build_s:.0} s, rows lag by at most \
         {build_lag_ms:.0} ms (ceiling {BUILD_LAG_CEILING_MS} ms)"
    );
    backfill <= BACKFILL_CEILING
        && build_lag_ms <= BUILD_LAG_CEILING_MS
        && ratio >= THROUGHPUT_FLOOR
        && extra_ms <= COMMAND_CEILING_MS
        && visible_ms <= VISIBLE_CEILING_MS
}

fn configure(bed: &Bed, mode: &str) -> Config {
    let mut config = bed.config();
    config
        .text("snapshot", "mode", "initial")
        .text("ddl", "mode", mode)
        .text("sequences", "mode", mode);
    config
}

/// The median rate of a backlog with both modes on, relative to both off.
async fn compare_throughput(rounds: u32, transactions: u64) -> f64 {
    let bed = small::open_bed().await;
    bed.both("ALTER TABLE sold ADD id bigserial").await;
    bed.run_on_subscriber("TRUNCATE stock").await;
    let mut pipeline = bed.pipeline_with(&configure(&bed, "replicate")).await;
    pipeline.finish().await;
    bed.both("VACUUM ANALYZE stock").await;
    let (publisher, mut written) = (bed.publisher().await, 0);
    let mut rates: [Samples; 2] = Default::default();
    for round in 1..=rounds {
        // Each mode goes first in every other round.
        for place in [round as usize % 2, (round as usize + 1) % 2] {
            let mode = ["off", "replicate"][place];
            let range = (written + 1, written + transactions);
            small::sell(&publisher, range.0, range.1).await;
            publisher.until_free(&bed.name).await;
            let mut pipeline = bed.not_set_up(&configure(&bed, mode));
            pipeline.start();
            let processes = [
                ("producer", pipeline.producer().pid()),
                ("consumer", pipeline.consumer().pid()),
            ];
            let rate = watch(&bed, range, &processes).await;
            println!("round {round}: {mode} {rate:.0} transactions/s");
            pipeline.terminate().await;
            rates[place].push(rate);
            written = range.1;
        }
    }
    bed.assert_equal().await;
    let [off, on] = &rates;
    println!("transactions/s: off {off}, replicate {on}");
    on.over(off).median()
}

/// The median CPU time of an UPDATE of all rows in a transaction with DDL, relative to one without.
async fn compare_backfills(rounds: u32, rows: u32) -> f64 {
    let bed = Bed::with_tables(
        "CREATE TABLE filled (id int PRIMARY KEY, amount int, note text)
         WITH (autovacuum_enabled = off)",
    )
    .await;
    let publisher = bed.publisher().await;
    let fill = format!("INSERT INTO filled SELECT i, 0, i FROM generate_series(1, {rows}) i");
    publisher.run(&fill).await;
    let mut pipeline = bed.pipeline_with(&configure(&bed, "replicate")).await;
    pipeline.catch_up().await;
    let roots = [pipeline.consumer().pid(), bed.stack.pid(Server::Subscriber)];
    let mut seconds: [Samples; 2] = Default::default();
    for round in 1..=rounds {
        let change = format!("ALTER TABLE filled ALTER amount SET DEFAULT {round};");
        for place in [round as usize % 2, (round as usize + 1) % 2] {
            bed.both("VACUUM ANALYZE filled").await;
            let (name, ddl) = [("without", ""), ("with", change.as_str())][place];
            let backfill = format!("{ddl} UPDATE filled SET amount = amount + 1");
            let before = Reading::take();
            publisher.run(&backfill).await;
            pipeline.catch_up().await;
            let after = Reading::take();
            let [consumer, subscriber] =
                roots.map(|pid| after.cpu_seconds(pid) - before.cpu_seconds(pid));
            println!(
                "round {round}: a backfill {name} DDL takes {consumer:.2} CPU seconds in the \
                 consumer and {subscriber:.2} in the subscriber"
            );
            seconds[place].push(consumer + subscriber);
        }
    }
    bed.assert_equal().await;
    pipeline.terminate().await;
    let [without, with] = &seconds;
    with.over(without).median()
}

/// The duration of a concurrent index build on a table that is being written to, and the longest
/// lag of those writes in milliseconds.
async fn measure_index_build() -> (f64, f64) {
    let bed = small::open_bed().await;
    bed.run_on_subscriber("TRUNCATE stock").await;
    // The rows with negative keys are never updated. Each keeps the subscriber busy for a second.
    let (publisher, subscriber) = bed.sessions().await;
    for (session, seconds) in [(&publisher, 0), (&subscriber, 1)] {
        let create = format!(
            "CREATE FUNCTION costly(id bigint) RETURNS bigint IMMUTABLE LANGUAGE plpgsql AS $$
             DECLARE done timestamptz := clock_timestamp() + interval '{seconds} s';
             BEGIN WHILE id < 0 AND clock_timestamp() < done LOOP END LOOP; RETURN id; END $$"
        );
        session.run(&create).await;
    }
    let fill =
        format!("INSERT INTO stock SELECT -i, 0, '' FROM generate_series(1, {BUILD_SECONDS}) i");
    publisher.run(&fill).await;
    let mut pipeline = bed.pipeline_with(&configure(&bed, "replicate")).await;
    pipeline.catch_up().await;
    let build = async {
        moment(Duration::from_secs(latency::WARM_UP_SECONDS + 2)).await;
        let create = "CREATE INDEX CONCURRENTLY by_cost ON stock (costly(id))";
        publisher.run(create).await;
        let began = Instant::now();
        let is_valid = "SELECT EXISTS (
            SELECT FROM pg_index WHERE indexrelid = to_regclass('by_cost') AND indisvalid)";
        subscriber.await_true_within(is_valid, LONGEST).await;
        (began, Instant::now())
    };
    let write = async {
        let lags = latency::measure(&bed, &mut 0, BUILD_SECONDS + BUILD_MARGIN_SECONDS).await;
        (lags, Instant::now())
    };
    let ((began, built), (lags, written)) = tokio::join!(build, write);
    assert!(built < written, "the build outlasted the measurement");
    pipeline.finish_equal(&bed).await;
    let seconds = (built - began).as_secs_f64();
    assert!(
        seconds >= BUILD_SECONDS as f64,
        "the build took {seconds} s"
    );
    (seconds, lags.quantile(1.0))
}

async fn create_tables(tables: u32) -> Bed {
    let bed = Bed::new().await;
    let create = |number| {
        format!(
            "CREATE TABLE t{number} (id bigserial PRIMARY KEY, code varchar(20) UNIQUE, name text,
                 price numeric(10, 2) CHECK (price >= 0), created timestamptz DEFAULT now());"
        )
    };
    let statements = Vec::from_iter((0..tables).map(create));
    let (publisher, subscriber) = bed.sessions().await;
    for batch in statements.chunks(BATCH_TABLES).map(<[String]>::concat) {
        tokio::join!(publisher.run(&batch), subscriber.run(&batch));
    }
    bed.both("ANALYZE").await;
    bed
}

async fn time_ms(session: &Session, sql: &str) -> f64 {
    let began = Instant::now();
    session.run(sql).await;
    began.elapsed().as_secs_f64() * 1_000.0
}

/// The capture's extra time for the median kind of command. No pipeline competes for the cores.
async fn compare_commands(plain: &Bed, captured: &Bed) -> f64 {
    let sessions = [plain.publisher().await, captured.publisher().await];
    let mut times: [[Samples; 2]; COMMANDS.len()] = Default::default();
    for repeat in 0..REPEATS {
        for (command, samples) in COMMANDS.iter().zip(&mut times) {
            let sql = command.replace('#', &repeat.to_string());
            for (session, samples) in sessions.iter().zip(samples) {
                let taken_ms = time_ms(session, &sql).await;
                if repeat > 0 {
                    samples.push(taken_ms);
                }
            }
        }
    }
    let mut extras = Samples::default();
    for (command, [without, with]) in COMMANDS.iter().zip(&times) {
        let (without, with) = (without.median(), with.median());
        println!("{without:5.1} ms without, {with:5.1} ms with the capture: {command}");
        extras.push(with - without);
    }
    extras.median()
}

/// The longest time from the COMMIT of an ADD COLUMN until the subscriber has the column.
async fn time_new_columns(bed: &Bed, pipeline: &mut Pipeline) -> f64 {
    let (publisher, subscriber) = bed.sessions().await;
    pipeline.start();
    pipeline.catch_up().await;
    let mut times = Samples::default();
    for number in 0..REPEATS {
        let add = format!("BEGIN; ALTER TABLE t{number} ADD later int DEFAULT 1");
        publisher.run(&add).await;
        let is_visible = format!(
            "SELECT count(*) = 1 FROM pg_attribute
             WHERE attrelid = 't{number}'::regclass AND attname = 'later'"
        );
        let began = Instant::now();
        publisher.run("COMMIT").await;
        subscriber.await_true_within(&is_visible, LONGEST).await;
        times.push(began.elapsed().as_secs_f64() * 1_000.0);
    }
    println!("ADD COLUMN is visible after {times} ms");
    pipeline.succeed(&["schema", "diff"]).await;
    pipeline.terminate().await;
    times.quantile(1.0)
}

//! One row of some tables is damaged on the subscriber, while the publisher writes and migrates.

use std::cell::Cell;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use walbraid_tests::proxy::Proxy;
use walbraid_tests::soak;
use walbraid_tests::wait::eventually;
use walbraid_tests::wait::moment;

use super::*;
use crate::ddl::replicating;

/// Each table's name, the type of `k`, the rest of its definition, and its number of rows. The
/// tables with 25,000 rows are too large for one query.
const TABLES: [(&str, &str, &str, u32); 9] = [
    ("by_text", "text", ", PRIMARY KEY (k))", 25_000),
    ("by_two", "text", ", PRIMARY KEY (k, n))", 25_000),
    ("by_two_in_order", "text", ", PRIMARY KEY (n, k))", 25_000),
    ("by_uuid", "uuid", ", PRIMARY KEY (k))", 25_000),
    (
        "keyless",
        "text",
        "); ALTER TABLE keyless REPLICA IDENTITY FULL",
        2_000,
    ),
    (
        "keyless_large",
        "text",
        "); ALTER TABLE keyless_large REPLICA IDENTITY FULL",
        25_000,
    ),
    ("large", "text", ", PRIMARY KEY (n))", 25_000),
    (
        "parted",
        "text",
        ", PRIMARY KEY (n)) PARTITION BY HASH (n);
         CREATE TABLE part0 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
         CREATE TABLE part1 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
        25_000,
    ),
    ("small", "text", ", PRIMARY KEY (n))", 50),
];

/// Each way to and from Kafka takes this long, so the stream lags by at least twice as much.
const KAFKA_DELAY: Duration = Duration::from_secs(2);

/// Writes only rows with negative numbers, so that no damage is overwritten. Migrates once in so
/// many `steps`.
async fn write_and_migrate(publisher: &Session, seed: u64, steps: usize, is_done: &Cell<bool>) {
    let mut random = StdRng::seed_from_u64(seed);
    for n in (1..).take_while(|_| !is_done.get()) {
        let (table, key_type, ..) = TABLES.choose(&mut random).unwrap();
        publisher
            .run(&format!(
            "INSERT INTO {table} (n, k) VALUES (-{n}, md5('-{n}')::{key_type});
             UPDATE small SET v = v + 1 WHERE n < 0; DELETE FROM small WHERE n = 30 - {n} AND n < 0"
        ))
            .await;
        if n % steps == 0 {
            let migrations = [
                format!("ALTER TABLE {table} ADD c{n} int DEFAULT {n}"),
                format!("ALTER TABLE {table} DROP w, ADD w int DEFAULT {n}"),
                format!("ALTER TABLE {table} RENAME w TO c{n}; ALTER TABLE {table} ADD w int"),
                format!("CREATE TABLE t{n} (id int PRIMARY KEY); INSERT INTO t{n} VALUES (1)"),
                format!("VACUUM FULL {table}"),
            ];
            publisher.run(migrations.choose(&mut random).unwrap()).await;
        }
        moment(Duration::from_millis(30)).await;
    }
}

/// Damages about two thirds of the tables, and returns their names.
async fn damage_tables(subscriber: &Session, seed: u64) -> Vec<&'static str> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut damaged = Vec::new();
    for (table, key_type, _, rows) in TABLES {
        let n = random.random_range(1..=rows);
        let copy = if table.starts_with("keyless") {
            "n, k".to_owned()
        } else {
            format!("0, md5('0')::{key_type}")
        };
        let damages = [
            format!("DELETE FROM {table} WHERE n = {n}"),
            format!("UPDATE {table} SET v = v + 1 WHERE n = {n}"),
            format!("INSERT INTO {table} (n, k) SELECT {copy} FROM {table} WHERE n = {n}"),
        ];
        if damaged.is_empty() || random.random_ratio(2, 3) {
            let damage = damages.choose(&mut random).unwrap();
            eprintln!("seed {seed}: {damage}");
            subscriber.run(damage).await;
            damaged.push(table);
        }
    }
    damaged
}

async fn repair_tables(pipeline: &Pipeline, subscriber: &Session, damaged: &[&str]) {
    assert_eq!(list_marks(subscriber).await, damaged.join(" "));
    for table in damaged {
        // A migration can make a repair fail.
        eventually("the table is repaired", async || {
            let repair = ["verify", "--repair", "--yes", "--table", table];
            pipeline.run(&repair).await.code == 0
        })
        .await;
    }
    assert_eq!(list_marks(subscriber).await, "");
}

/// Waits for the marks while the stream lags.
async fn await_marks_under_lag(subscriber: &Session, count: usize) {
    let are_marked = format!("SELECT count(*) >= {count} FROM walbraid.out_of_sync");
    until("the tables are marked", 10 * PATIENCE, async || {
        subscriber.holds(&are_marked).await.then_some(())
    })
    .await;
}

async fn play_seeds(bed: Bed, is_lagging: bool) {
    let (publisher, subscriber) = bed.sessions().await;
    for (table, key_type, rest, rows) in TABLES {
        bed.both(&format!(
            "CREATE TABLE {table} (n int, k {key_type}, v int DEFAULT 0, w int,
                                   pad char(150) DEFAULT '' {rest};
             INSERT INTO {table}
             SELECT n, md5(n::text)::{key_type} FROM generate_series(1, {rows}) n"
        ))
        .await;
    }
    publisher
        .run(&format!(
            "ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root)"
        ))
        .await;
    let mut config = replicating(&bed);
    config.text("snapshot", "mode", "as_needed");
    config.set("consumer", "scrub_percent", 60);
    let kafka = Proxy::to_kafka(&bed.topic.kafka).await;
    config.text("kafka", "bootstrap.servers", &kafka.address());
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect_event("table_out_of_sync");
    // The processes could not start with Kafka's delay.
    pipeline.catch_up().await;
    let is_done = Cell::new(false);
    let seeds = soak::seeds(if is_lagging { 3 } else { 10 });
    let damage = async {
        let mut marks = 0;
        for seed in seeds.clone() {
            if is_lagging {
                kafka.pass(KAFKA_DELAY);
                moment(2 * KAFKA_DELAY).await;
            }
            let damaged = damage_tables(&subscriber, seed).await;
            match is_lagging {
                true => await_marks_under_lag(&subscriber, damaged.len()).await,
                false => await_pass(&subscriber).await,
            }
            kafka.pass(Duration::ZERO);
            repair_tables(&pipeline, &subscriber, &damaged).await;
            marks += damaged.len();
        }
        is_done.set(true);
        marks
    };
    // A table is not compared while its migration is in flight.
    let steps = if is_lagging { 400 } else { 40 };
    let write = write_and_migrate(&publisher, *seeds.start(), steps, &is_done);
    let ((), marks) = tokio::join!(write, damage);
    // A false mark could have come and gone between two checks.
    assert!(pipeline.consumer().count_in_log("the scrub found") <= marks);
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn the_next_pass_names_the_damaged_tables_and_no_other() {
    play_seeds(Bed::new().await, false).await;
}

mod long {
    #[tokio::test]
    async fn steady_lag_hides_no_damage() {
        super::play_seeds(super::Bed::new().await.bare(), true).await;
    }
}

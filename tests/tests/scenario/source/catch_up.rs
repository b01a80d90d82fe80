//! Catching up through SQL gives the walsender's transactions. `WALBRAID_SEED=n` chooses the
//! history.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;

const TABLES: &str = "CREATE TABLE t0 (id serial PRIMARY KEY, v text);
    CREATE TABLE t1 (id serial PRIMARY KEY, v text);
    CREATE TABLE t2 (id serial PRIMARY KEY, v text)";

/// Each session writes to its own table, and leaves transactions open across the others' steps.
struct HistoryWriter {
    session: Session,
    table: String,
    gid: String,
    is_prepared: bool,
}

impl HistoryWriter {
    async fn step(&mut self, random: &mut StdRng) {
        let Self { table, gid, .. } = &*self;
        let rows = [1, 3, 40, 600][random.random_range(0..4)];
        let insert = format!("INSERT INTO {table} (v) SELECT generate_series(1, {rows})");
        let choice = random.random_range(0..20);
        if self.is_prepared {
            self.session.run(&format!("COMMIT PREPARED '{gid}'")).await;
            self.session.run("BEGIN").await;
        }
        let sql = match choice {
            0 => format!("{insert}; PREPARE TRANSACTION '{gid}'"),
            1 => "ROLLBACK AND CHAIN".to_owned(),
            2 => format!("SAVEPOINT s; {insert}; ROLLBACK TO s"),
            3 => format!(
                "SAVEPOINT s; SELECT pg_logical_emit_message(true, 'lost', '');
                {insert}; ROLLBACK TO s"
            ),
            4 => format!("SELECT pg_logical_emit_message({}, 'kept', '')", rows > 3),
            5 => format!(
                "ALTER TABLE {table} ADD c{} int; COMMIT AND CHAIN",
                random.random::<u32>()
            ),
            6 => format!("UPDATE {table} SET v = 'u' WHERE id % 17 = 0"),
            7 => format!("DELETE FROM {table} WHERE id % 3 > 0"),
            8..11 => insert,
            11..14 => "COMMIT AND CHAIN; CHECKPOINT".to_owned(),
            _ => format!("{insert}; COMMIT AND CHAIN"),
        };
        self.session.run(&sql).await;
        self.is_prepared = choice == 0;
    }
}

/// Returns an LSN after the history.
async fn write_history(bed: &Bed, random: &mut StdRng) -> String {
    let mut writers = Vec::new();
    for number in 0..3 {
        let session = bed.publisher().await;
        session.run("BEGIN").await;
        let (table, gid) = (format!("t{number}"), format!("{} {number}", bed.name));
        writers.push(HistoryWriter {
            session,
            table,
            gid,
            is_prepared: false,
        });
    }
    for _ in 0..80 {
        writers[random.random_range(0..3)].step(random).await;
    }
    for writer in writers {
        let prepared = format!("COMMIT PREPARED '{}'", writer.gid);
        writer
            .session
            .run(if writer.is_prepared {
                &prepared
            } else {
                "COMMIT"
            })
            .await;
    }
    // A younger backlog is left to the walsender.
    bed.publisher()
        .await
        .value("SELECT pg_current_wal_flush_lsn() FROM pg_sleep(1)")
        .await
}

async fn read_transactions(pipeline: &Pipeline) -> Vec<Value> {
    let printed = pipeline.succeed(&["tail", "--json"]).await.stdout;
    let mut all = Vec::from_iter(printed.lines().map(|line| line.parse::<Value>().unwrap()));
    // Routing reads the catalog as it is when the producer gets there.
    all.iter_mut().for_each(|one| drop(one["lane"].take()));
    all
}

async fn compare_sources(bed: Bed, lanes: u32, two_phase: bool, rounds: usize) {
    let seed = std::env::var("WALBRAID_SEED").map_or(42, |seed| seed.parse().unwrap());
    let mut random = StdRng::seed_from_u64(seed + u64::from(lanes));
    bed.both(TABLES).await;
    let memory = format!(
        "ALTER DATABASE {} SET logical_decoding_work_mem = '64kB'",
        bed.name
    );
    bed.run_on_publisher(&memory).await;
    let other = bed.with_copied_subscriber().await;
    let [mut config, plain] = [&bed, &other].map(|bed| {
        let mut config = bed.config();
        config
            .set("kafka", "partitions", lanes)
            .set("publisher", "two_phase", two_phase)
            .set("producer", "catch_up_bytes", 0)
            .text("snapshot", "mode", "initial")
            .text("ddl", "mode", "replicate");
        config
    });
    let (mut switching, mut reference) = (bed.set_up(&config).await, other.set_up(&plain).await);
    // The first copy must not hide a difference.
    switching.start();
    switching.finish().await;
    let (mut switches, mut end) = (0, String::new());
    for _ in 0..rounds {
        end = write_history(&bed, &mut random).await;
        config.set(
            "producer",
            "catch_up_bytes",
            random.random_range(1_000..60_000),
        );
        bed.write(&config, "walbraid");
        switching.start_producer();
        bed.until_confirmed(&end).await;
        let producer = switching.producer.take().unwrap();
        switches += producer.count_in_log(event("catch_up_started"));
        assert_eq!(producer.count_in_log(event("catch_up_refused")), 0);
        producer.terminate().await;
    }
    assert!(switches > 0, "no backlog was read through SQL");
    reference.start_producer();
    other.until_confirmed(&end).await;
    let (found, expected) = (
        read_transactions(&switching).await,
        read_transactions(&reference).await,
    );
    assert!(expected.len() > 20 * rounds, "{}", expected.len());
    for (found, expected) in found.iter().zip(&expected) {
        assert!(
            found == expected,
            "seed {seed}: the transactions at {} differ",
            expected["end_lsn"]
        );
    }
    assert_eq!(found.len(), expected.len());
    reference.terminate().await;
    switching.start();
    switching.finish_equal(&bed).await;
}

#[tokio::test]
async fn random_histories_are_the_same_through_sql_and_through_the_walsender() {
    compare_sources(Bed::new().await, 1, true, 2).await;
}

mod long {
    use walbraid_tests::process::signal_process;
    use walbraid_tests::soak;

    use super::*;

    #[tokio::test]
    async fn a_large_transaction_leaves_a_running_walsender_only_if_that_is_behind() {
        // A replication origin in any database keeps a large transaction on the walsender.
        let bed = Bed::on(Stack::own(18, 18).await).await;
        bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
        // So does streaming, because the producer measures a transaction by its Begin message.
        let mut config = bed.config().without(&["publisher.streaming"]);
        // An early status update could confirm a part of the first transaction.
        config.set("producer", "catch_up_bytes", 1_000_000).set(
            "producer",
            "status_interval_ms",
            15_000,
        );
        let mut pipeline = bed.pipeline_with(&config).await;
        let (publisher, writer) = (bed.publisher().await, bed.publisher().await);
        // Without a change, the stream has caught up before the walsender exists.
        publisher.run("INSERT INTO t DEFAULT VALUES").await;
        pipeline.catch_up().await;
        let insert = "INSERT INTO t SELECT FROM generate_series(1, 30000)";
        let walsender = format!(
            "SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{}'",
            bed.name
        );
        let pid = publisher.value(&walsender).await.parse().unwrap();
        signal_process(pid, "STOP");
        writer.run(insert).await;
        signal_process(pid, "CONT");
        pipeline.producer().await_event("catch_up_ended").await;

        writer.run(&format!("BEGIN; {insert}; {insert}")).await;
        publisher.run("INSERT INTO t DEFAULT VALUES").await;
        pipeline.catch_up().await;
        writer.run("COMMIT").await;
        pipeline.catch_up().await;
        assert_eq!(
            pipeline.producer().count_in_log(event("catch_up_started")),
            1
        );
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn every_drain_of_a_large_transaction_goes_through_sql_and_is_not_decoded_again() {
        let bed = Bed::on(Stack::own(18, 18).await).await.bare();
        bed.both("CREATE TABLE t (id serial PRIMARY KEY, v text)")
            .await;
        let mut config = bed.config();
        config.set("producer", "catch_up_bytes", 6_000_000);
        let mut pipeline = bed.set_up(&config).await;
        let publisher = bed.publisher().await;
        // This makes the slot's `catalog_xmin` old, as a busy server does.
        let use_xids = "DO $$ BEGIN FOR n IN 1..6000 LOOP
            PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$";
        let insert = "WITH added AS (
                INSERT INTO t (v) SELECT repeat('x', 400) FROM generate_series(1, 30000)
                RETURNING id)
            SELECT pg_current_wal_insert_lsn() FROM (SELECT count(*) FROM added) counted";
        for drain in 1..=3 {
            publisher.run(use_xids).await;
            let last_row = publisher.value(insert).await;
            pipeline.start_producer();
            let producer = pipeline.producer.take().unwrap();
            producer.await_event("catch_up_ended").await;
            let is_passed = format!(
                "SELECT restart_lsn > '{last_row}' FROM pg_replication_slots
                 WHERE slot_name = '{}'",
                bed.name
            );
            assert!(publisher.holds(&is_passed).await, "drain {drain}");
            producer.terminate().await;
        }
    }

    #[tokio::test]
    async fn random_histories_are_the_same_in_four_lanes() {
        compare_sources(Bed::new().await, 4, false, soak::count(3, 5)).await;
    }

    #[tokio::test]
    async fn random_histories_are_the_same_from_the_oldest_publisher() {
        compare_sources(Bed::on(Stack::own(14, 18).await).await.bare(), 1, false, 3).await;
    }

    #[tokio::test]
    async fn a_backlog_that_begins_with_unpublished_wal_is_read_through_sql() {
        let bed = Bed::on(Stack::own(18, 18).await).await;
        bed.both("CREATE TABLE t (id serial PRIMARY KEY, v text)")
            .await;
        let mut config = bed.config();
        config.set("producer", "catch_up_bytes", 1_000_000);
        let mut pipeline = bed.set_up(&config).await;
        let publisher = bed.publisher().await;
        // The second late transaction starts the batches, however fast the walsender is.
        for statement in [
            "INSERT INTO t DEFAULT VALUES",
            "INSERT INTO t DEFAULT VALUES",
            "CREATE MATERIALIZED VIEW other AS
             SELECT repeat('x', 1000) FROM generate_series(1, 8000)",
            "DROP MATERIALIZED VIEW other",
            "INSERT INTO t (v) SELECT repeat('x', 5000000) FROM generate_series(1, 2)",
            "INSERT INTO t SELECT FROM generate_series(1, 30000)",
        ] {
            publisher.run(statement).await;
        }
        let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
        publisher.run("SELECT pg_sleep(1)").await;
        pipeline.start_producer();
        let producer = pipeline.producer();
        producer.await_event("catch_up_ended").await;
        let log = producer.log().join("\n");
        let (_, position) = log.split_once("walsender again at ").unwrap();
        let is_in_lsn = |one: &char| one.is_ascii_hexdigit() || *one == '/';
        let position = String::from_iter(position.chars().take_while(is_in_lsn));
        let is_covered = format!("SELECT '{position}'::pg_lsn >= '{end}'");
        assert!(publisher.holds(&is_covered).await, "{log}");
        pipeline.start_consumer();
        pipeline.finish_equal(&bed).await;
    }
}

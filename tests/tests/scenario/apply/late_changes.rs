//! Eight workers split units of many transactions, each of which updates one counter.
//!
//! Rows also swap unique values, the consumer is killed, and a local DDL statement queues for a
//! table. Meanwhile a reader checks that the subscriber holds a prefix of the transactions.

use std::fmt::Write;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::soak;
use walbraid_tests::wait::eventually;
use walbraid_tests::watch::Watch;

const TRANSACTIONS: u32 = 4_000;
const ACCOUNTS: u32 = 2_000;

const TABLES: &str = "
    CREATE TABLE clock (id int PRIMARY KEY, n int, total int);
    INSERT INTO clock VALUES (1, 0, 0);
    CREATE TABLE entry (n int PRIMARY KEY, amount int);
    CREATE TABLE account (id int PRIMARY KEY, balance int);
    INSERT INTO account SELECT id, 0 FROM generate_series(1, 2000) id;
    CREATE TABLE mail (id int PRIMARY KEY, address int UNIQUE);
    INSERT INTO mail SELECT id, id FROM generate_series(1, 50) id";

const STALL: &str = "
    CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN PERFORM pg_sleep(0.002); RETURN NULL; END';
    CREATE TRIGGER stall AFTER UPDATE ON account FOR EACH ROW EXECUTE FUNCTION stall();
    ALTER TABLE account ENABLE REPLICA TRIGGER stall";

/// Transaction `n` inserts entry `n`, and sets the clock to `n`.
const IS_PREFIX: &str = "
    SELECT (n, n, total) = (SELECT count(*)::int, coalesce(max(n), 0), coalesce(sum(amount), 0)::int
                            FROM entry)
        AND total = (SELECT sum(balance) FROM account)
        AND (SELECT count(*) FROM mail WHERE address BETWEEN 1 AND 50) = 50
    FROM clock";

const CREATE_SLOT: &str = "
    SELECT pg_create_logical_replication_slot(
        current_database() || '_reader', 'test_decoding', temporary => true)";

/// Each transaction's clock and entry precede its account. A batch may reorder different tables,
/// but no change passes the account's trigger unless its unit is split. NULL without any account.
const IS_DECODED_IN_ORDER: &str = "
    SELECT bool_and(clocks = accounts AND entries = accounts) FROM (
        SELECT data,
            count(*) FILTER (WHERE data LIKE 'table public.clock:%') OVER so_far AS clocks,
            count(*) FILTER (WHERE data LIKE 'table public.entry:%') OVER so_far AS entries,
            count(*) FILTER (WHERE data LIKE 'table public.account:%') OVER so_far AS accounts
        FROM pg_logical_slot_get_changes(current_database() || '_reader', NULL, NULL)
            WITH ORDINALITY AS change (lsn, xid, data, place)
        WINDOW so_far AS (ORDER BY place)) counted
    WHERE data LIKE 'table public.account:%'";

fn build_load(seed: u64) -> String {
    let mut random = StdRng::seed_from_u64(seed);
    let mut addresses = Vec::from_iter(0..=50);
    let mut sql = "SET synchronous_commit = off;".to_owned();
    for n in 1..=TRANSACTIONS {
        let (account, amount) = (
            random.random_range(1..=ACCOUNTS),
            random.random_range(1..99),
        );
        write!(
            sql,
            "BEGIN; UPDATE clock SET n = {n}, total = total + {amount};
             INSERT INTO entry VALUES ({n}, {amount});
             UPDATE account SET balance = balance + {amount} WHERE id = {account};"
        )
        .unwrap();
        let [one, other]: [usize; 2] = std::array::from_fn(|_| random.random_range(1..=50));
        if one != other && random.random_ratio(1, 40) {
            addresses.swap(one, other);
            for (id, address) in [(one, 0), (other, addresses[other]), (one, addresses[one])] {
                write!(sql, "UPDATE mail SET address = {address} WHERE id = {id};").unwrap();
            }
        }
        sql += "COMMIT;";
    }
    sql
}

async fn await_transaction(bed: &Bed, number: u32) {
    let subscriber = bed.subscriber().await;
    let query = format!("SELECT n >= {number} FROM clock");
    eventually("the transaction is applied", async || {
        subscriber.value(&query).await == "t"
    })
    .await;
}

/// Sets up a stream, and writes the load to Kafka.
async fn write_backlog(bed: &Bed, seed: u64) -> Pipeline {
    bed.run_on_publisher(TABLES).await;
    let mut config = bed.config();
    config
        .set("consumer", "workers", 8)
        .set("consumer", "group", 32)
        .text("consumer", "parallel_safe", "public.account");
    let mut pipeline = bed.set_up(&config).await;
    bed.run_on_subscriber(STALL).await;
    pipeline.start_producer();
    bed.run_on_publisher(&build_load(seed)).await;
    pipeline
}

/// The counts that the stopped consumer has saved.
async fn read_explained(pipeline: &Pipeline) -> Value {
    let explain = pipeline.succeed(&["explain", "--json"]).await.json();
    explain["lanes"][0].clone()
}

#[tokio::test]
async fn split_units_show_only_prefixes_through_kills_and_local_ddl() {
    for seed in soak::seeds(10) {
        eprintln!("seed {seed}");
        let bed = Bed::new().await;
        let mut pipeline = write_backlog(&bed, seed).await;
        let watch = Watch::start(&bed.subscriber_url, IS_PREFIX).await;
        pipeline.start_consumer();
        let subscriber = bed.subscriber().await;
        for step in 1..=3 {
            await_transaction(&bed, step * TRANSACTIONS / 6).await;
            let index = format!("CREATE INDEX local_{step} ON account (balance)");
            subscriber.run(&index).await;
            pipeline.restart_consumer().await;
        }
        await_transaction(&bed, TRANSACTIONS).await;
        watch.finish().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }
}

#[tokio::test]
async fn a_hot_row_delays_only_its_own_changes_unless_a_slot_reads_them() {
    for has_slot in [false, true] {
        let bed = Bed::new().await;
        let mut pipeline = write_backlog(&bed, 1).await;
        let subscriber = bed.subscriber().await;
        if has_slot {
            subscriber.run(CREATE_SLOT).await;
        }
        pipeline.start_consumer();
        await_transaction(&bed, TRANSACTIONS).await;
        pipeline.terminate().await;
        let lane = read_explained(&pipeline).await;
        let late_share = lane["changes"]["late_share"].as_f64().unwrap();
        assert!((0.25..0.5).contains(&late_share), "{lane}");
        if has_slot {
            assert_eq!(subscriber.value(IS_DECODED_IN_ORDER).await, "t");
        }
        let serial_share = lane["serial_time_share"].as_f64().unwrap();
        assert_eq!(serial_share > 0.9, has_slot, "{lane}");
    }
}

#[tokio::test]
async fn a_slot_that_appears_among_split_units_reads_the_changes_in_order() {
    let bed = Bed::new().await;
    let mut pipeline = write_backlog(&bed, 1).await;
    let subscriber = bed.subscriber().await;
    let set_stall = async |seconds: f32| {
        let sql = format!(
            "CREATE OR REPLACE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
                 'BEGIN PERFORM pg_sleep({seconds}); RETURN NULL; END'"
        );
        subscriber.run(&sql).await;
    };
    // The backlog must outlast the slot's creation.
    set_stall(0.02).await;
    pipeline.start_consumer();
    await_transaction(&bed, TRANSACTIONS / 10).await;
    subscriber.run(CREATE_SLOT).await;
    set_stall(0.0).await;
    await_transaction(&bed, TRANSACTIONS).await;
    bed.assert_equal().await;
    pipeline.terminate().await;
    assert_eq!(subscriber.value(IS_DECODED_IN_ORDER).await, "t");
}

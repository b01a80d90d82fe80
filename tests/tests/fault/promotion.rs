//! The publisher is killed under writes, migrations, copies and prepared transactions.
//!
//! Every row names its transaction. After the promotion, the publisher is started again only to
//! tell, through a `test_decoding` slot, which transactions had committed at the named LSN.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::task::JoinSet;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::wait::moment;

const TABLES: &str = "
CREATE TABLE accounts (tenant int PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
CREATE TABLE orders (id serial PRIMARY KEY, tenant int, amount int,
                     tx bigint DEFAULT txid_current());
CREATE TABLE items (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, tenant int,
                    order_id int REFERENCES orders, tx bigint DEFAULT txid_current());
CREATE TABLE migrations (id serial PRIMARY KEY, name text, tx bigint DEFAULT txid_current());
INSERT INTO accounts SELECT generate_series(0, 15)";

/// The columns and tables that migrations have added, except those of `items`.
const ADDED: &str = "
SELECT attname::text FROM pg_attribute WHERE attrelid = 'orders'::regclass AND attname ~ '^m[0-9]'
UNION ALL SELECT relname FROM pg_class WHERE relkind = 'r' AND relname ~ '^m[0-9]' ORDER BY 1";

/// Writes until the server is gone. The last word of a gid is the transaction's outcome.
async fn write_orders(session: Session, name: String, mut random: StdRng) -> Option<()> {
    loop {
        let (tenant, amount) = (random.random_range(0..16), random.random_range(1..100));
        let order = format!(
            "BEGIN;
             WITH o AS (INSERT INTO orders (tenant, amount) VALUES ({tenant}, {amount}) RETURNING *)
             INSERT INTO items (tenant, order_id) SELECT tenant, id FROM o, generate_series(1, 3);
             UPDATE accounts SET balance = balance + {amount} WHERE tenant = {tenant};
             SELECT txid_current()"
        );
        let xid = session.try_rows(&order).await.ok()?.pop()?.pop()??;
        let pause = Duration::from_millis(random.random_range(0..30));
        if random.random_bool(0.7) {
            session.batch_execute("COMMIT").await.ok()?;
            moment(pause).await;
            continue;
        }
        let outcome = if random.random_bool(0.7) {
            "COMMIT"
        } else {
            "ROLLBACK"
        };
        let gid = format!("'{name} {xid} {outcome}'");
        session
            .batch_execute(&format!("PREPARE TRANSACTION {gid}"))
            .await
            .ok()?;
        moment(2 * pause).await;
        session
            .batch_execute(&format!("{outcome} PREPARED {gid}"))
            .await
            .ok()?;
    }
}

async fn migrate(session: Session, copies: bool, mut random: StdRng) -> Option<()> {
    for number in 0.. {
        let name = format!("m{number}");
        let logged = format!("INSERT INTO migrations (name) VALUES ('{name}')");
        let sql = match random.random_range(0..2 + u32::from(copies)) {
            0 => format!("ALTER TABLE orders ADD {name} int DEFAULT {number}; {logged}"),
            1 => format!(
                "CREATE TABLE {name} (id serial PRIMARY KEY); INSERT INTO {name} DEFAULT VALUES;
                 {logged}"
            ),
            _ => format!("ALTER TABLE items ADD {name} uuid DEFAULT gen_random_uuid()"),
        };
        session.batch_execute(&sql).await.ok()?;
        moment(Duration::from_millis(random.random_range(200..1_200))).await;
    }
    None
}

async fn start(bed: &Bed, lanes: u32, order: &str) -> Pipeline {
    let publisher = bed.publisher().await;
    publisher.run(TABLES).await;
    let slot = format!(
        "SELECT pg_create_logical_replication_slot('{}_o', 'test_decoding')",
        bed.name
    );
    publisher.run(&slot).await;
    let mut config = bed.config();
    config
        .set("publisher", "two_phase", true)
        .set("kafka", "partitions", lanes)
        .text("lanes", "order", order)
        .text("lanes", "key", "tenant");
    let mut pipeline = bed.not_set_up(&config);
    pipeline.succeed(&["setup", "--create-schema=all"]).await;
    pipeline.start();
    pipeline.producer().expect_in_log("");
    pipeline.consumer().expect_in_log("");
    pipeline.catch_up().await;
    pipeline
}

/// Promotes as a user would: decides on what is prepared, and accepts the other obstacles. Returns
/// the last report, and the transactions that were committed.
async fn promote(pipeline: &Pipeline) -> (Value, Vec<String>) {
    let (mut options, mut committed) =
        (vec!["promote".to_owned(), "--json".to_owned()], Vec::new());
    for _ in 0..4 {
        let outcome = pipeline
            .run(&Vec::from_iter(options.iter().map(String::as_str)))
            .await;
        assert!(
            matches!(outcome.code, 0 | 8),
            "{}{}",
            outcome.stdout,
            outcome.stderr
        );
        let report: Value = serde_json::from_str(&outcome.stdout).unwrap();
        if report["safe"] == true {
            return (report, committed);
        }
        for obstacle in report["obstacles"].as_array().unwrap() {
            let kind = obstacle["kind"].as_str().unwrap();
            let name = obstacle["name"].as_str().unwrap_or_default();
            options.push(match (kind, &Vec::from_iter(name.split(' '))[..]) {
                ("prepared", [_, xid, "COMMIT"]) => {
                    committed.push((*xid).to_owned());
                    format!("--commit-prepared={name}")
                }
                ("prepared", _) => format!("--rollback-prepared={name}"),
                ("gap", _) => "--accept=gap".to_owned(),
                ("mark" | "copy", ["public.items"]) => format!("--accept={kind}:{name}"),
                _ => panic!("unexpected obstacle: {report:#}"),
            });
        }
    }
    panic!("the promotion does not become safe: {options:?}");
}

/// Lists in the publisher's table `history` the transactions that must have arrived.
async fn recall_history(bed: &Bed, lsn: &str, committed: &[String]) -> Session {
    let publisher = bed.publisher().await;
    let pending =
        "SELECT format('%s PREPARED %L', split_part(gid, ' ', 3), gid) FROM pg_prepared_xacts";
    for row in publisher.rows(pending).await {
        publisher.run(row[0].as_ref().unwrap()).await;
    }
    let (name, committed) = (&bed.name, committed.join(","));
    publisher
        .run(&format!(
            "CREATE TEMP TABLE history AS
             SELECT xid::text::bigint AS tx
             FROM pg_logical_slot_peek_changes('{name}_o', NULL, NULL)
             WHERE starts_with(data, 'COMMIT') AND lsn <= '{lsn}'
             UNION SELECT unnest('{{{committed}}}'::bigint[])"
        ))
        .await;
    publisher
}

async fn assert_history(publisher: &Session, subscriber: &Session, report: &Value) {
    let obstacles = report["obstacles"].as_array().unwrap();
    let is_accepted = |field: &str, value: &str| obstacles.iter().any(|one| one[field] == value);
    for table in ["orders", "migrations", "items"] {
        if is_accepted("name", &format!("public.{table}")) {
            continue;
        }
        let columns = format!(
            "SELECT string_agg(attname, ',') FROM pg_attribute
             WHERE attrelid = '{table}'::regclass AND attnum > 0"
        );
        let select = format!("SELECT {} FROM {table}", subscriber.value(&columns).await);
        let expected = format!("{select} WHERE tx IN (TABLE history) ORDER BY id");
        let expected = publisher.rows(&expected).await;
        let mut found = subscriber.rows(&format!("{select} ORDER BY id")).await;
        found.retain(|row| !is_accepted("kind", "gap") || expected.contains(row));
        assert!(!expected.is_empty() || table == "migrations");
        assert!(
            found == expected,
            "{table}: {} rows for {}: {report:#}",
            found.len(),
            expected.len()
        );
    }
    let logged = subscriber
        .rows("SELECT name FROM migrations ORDER BY name COLLATE \"C\"")
        .await;
    assert_eq!(subscriber.rows(ADDED).await, logged);
    let is_balanced = "SELECT bool_and(balance = (SELECT coalesce(sum(amount), 0) FROM orders o
                                                  WHERE o.tenant = a.tenant)) FROM accounts a";
    subscriber.assert_true(is_balanced).await;
    let inserts = "SELECT string_agg(format('INSERT INTO %I DEFAULT VALUES', tablename), ';')
                   FROM pg_tables WHERE schemaname = 'public' AND tablename <> 'accounts'";
    subscriber.run(&subscriber.value(inserts).await).await;
}

async fn await_quiet_topic(bed: &Bed, lanes: u32) {
    loop {
        let before = bed.topic.written(lanes.cast_signed()).await;
        moment(Duration::from_secs(2)).await;
        if bed.topic.written(lanes.cast_signed()).await == before {
            return;
        }
    }
}

/// Without copies, and with a producer that survives, no obstacle may need to be accepted.
async fn lose_publisher(stack: &Stack, lanes: u32, order: &str, is_rough: bool) {
    let seed = std::env::var("WALBRAID_SEED").map_or(rand::random(), |text| text.parse().unwrap());
    eprintln!("seed {seed}: {lanes} lanes in {order} order, rough: {is_rough}");
    let mut random = StdRng::seed_from_u64(seed);
    let bed = Bed::on(stack.between(stack, stack))
        .await
        .unwatched("the publisher's own history is the witness");
    let mut pipeline = start(&bed, lanes, order).await;
    let mut clients = JoinSet::new();
    for _ in 0..4 {
        let own = StdRng::from_rng(&mut random);
        clients.spawn(write_orders(bed.publisher().await, bed.name.clone(), own));
    }
    clients.spawn(migrate(
        bed.publisher().await,
        is_rough,
        StdRng::from_rng(&mut random),
    ));
    moment(Duration::from_millis(random.random_range(3_000..6_000))).await;
    if random.random_bool(0.5) {
        pipeline.kill_consumer().await;
        moment(Duration::from_millis(random.random_range(0..2_000))).await;
    }
    assert!(clients.try_join_next().is_none(), "a client has failed");
    if is_rough && random.random_bool(0.5) {
        pipeline.kill_producer().await;
    }
    stack.kill(Server::Publisher).await;
    clients.join_all().await;
    // Until a surviving producer has delivered what it has read, the lanes can have a real gap.
    if !is_rough {
        await_quiet_topic(&bed, lanes).await;
    }

    let (report, committed) = promote(&pipeline).await;
    assert!(
        is_rough || report["obstacles"] == serde_json::json!([]),
        "{report:#}"
    );
    if let Some(consumer) = &mut pipeline.consumer {
        consumer.stops(31).await;
    }
    stack.start(Server::Publisher).await;
    let lsn = report["complete_lsn"].as_str().unwrap();
    let publisher = recall_history(&bed, lsn, &committed).await;
    assert_history(&publisher, &bed.subscriber().await, &report).await;
    if let Some(producer) = pipeline.producer.take() {
        producer.kill().await;
    }
}

#[tokio::test]
async fn a_promotion_equals_the_history_of_a_killed_publisher_in_one_lane() {
    let stack = Stack::own(18, 18).await;
    lose_publisher(&stack, 1, "total", false).await;
    lose_publisher(&stack, 1, "total", true).await;
}

#[tokio::test]
async fn a_promotion_equals_the_history_of_a_killed_publisher_in_four_lanes() {
    let stack = Stack::own(18, 18).await;
    lose_publisher(&stack, 4, "dependency", false).await;
    lose_publisher(&stack, 4, "dependency", true).await;
    lose_publisher(&stack, 4, "total", true).await;
}

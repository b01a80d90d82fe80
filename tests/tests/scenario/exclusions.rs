//! What the user hides never reaches Kafka. Every hidden value has the text `secret`.

pub(crate) mod stock_reader;

use serde_json::{Value, json};
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;

use self::stock_reader::StockReader;
use crate::ddl::commands::assert_has;

const TABLES: &str = "
    CREATE TABLE orders (
        id serial PRIMARY KEY, note text, card text NOT NULL DEFAULT 'secret default',
        upper_card text GENERATED ALWAYS AS (upper(card)) STORED);
    ALTER PUBLICATION walbraid SET (publish_generated_columns = stored);
    CREATE TABLE logins (id serial PRIMARY KEY, password text);
    INSERT INTO orders (note, card) VALUES ('plain', 'secret');
    INSERT INTO logins (password) VALUES ('secret')";

async fn create_tables(bed: &Bed) {
    let tables = TABLES.replace("walbraid", walbraid_tests::bed::PUBLICATION);
    bed.run_on_publisher(&tables).await;
}

/// A replica with the default features.
fn configure_whole_replica(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .remove_section("registry")
        .text("publisher", "streaming", "auto")
        .text("snapshot", "mode", "initial")
        .text("sequences", "mode", "replicate")
        .text("ddl", "mode", "replicate");
    config
}

/// The same without the hidden data of [`TABLES`].
fn configure_replica(bed: &Bed) -> Config {
    let mut config = configure_whole_replica(bed);
    config
        .text("publisher", "exclude_tables", "public.logins,public.old_*")
        .text("publisher", "exclude_columns", "public.*.card");
    config
}

async fn read_status(pipeline: &Pipeline) -> Value {
    let status = pipeline.run(&["status", "--json", "--strict"]).await;
    status.expect(0).stdout.parse().unwrap()
}

#[tokio::test]
async fn excluded_data_stays_on_the_publisher_while_the_application_migrates() {
    let bed = Bed::new().await.bare();
    create_tables(&bed).await;
    let (publisher, subscriber) = bed.sessions().await;
    let pipeline = bed.set_up(&configure_replica(&bed)).await;
    let reader = StockReader::start(&bed);
    let process = Process::start(&pipeline.config, &["run"]);
    pipeline.catch_up().await;
    for sql in [
        "INSERT INTO orders (note) VALUES ('plain'); UPDATE logins SET password = 'secret 2'",
        "ALTER TABLE orders RENAME card TO pan; UPDATE orders SET pan = 'secret 3'",
        "ALTER TABLE orders ALTER pan SET DEFAULT 'secret 4', ADD CHECK (pan <> 'secret 5')",
        "CREATE INDEX ON orders (pan); COMMENT ON COLUMN orders.pan IS 'secret 6'",
        "ALTER TABLE logins RENAME TO accounts; INSERT INTO accounts (password) VALUES ('secret')",
        "ALTER TABLE orders ADD account int REFERENCES accounts; UPDATE orders SET account = 1",
        "CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)",
        "ALTER TABLE orders ADD tail text GENERATED ALWAYS AS (pan || 'secret 7') STORED;
         CREATE INDEX ON orders (tail)",
        "CREATE VIEW paid AS SELECT id FROM orders WHERE pan <> 'secret 8';
         CREATE MATERIALIZED VIEW outer_view AS TABLE paid; CREATE INDEX ON outer_view (id);
         CREATE VIEW users AS SELECT count(*) FROM accounts;
         CREATE VIEW notes AS SELECT note FROM orders;
         CREATE FUNCTION count_paid() RETURNS bigint RETURN (SELECT count(*) FROM paid)",
        "COMMENT ON VIEW paid IS 'secret 9'; GRANT SELECT ON paid TO PUBLIC",
        "ALTER VIEW paid RENAME TO settled; DROP VIEW users",
        "CREATE TABLE gifts (id int PRIMARY KEY,
             short text GENERATED ALWAYS AS (card || 'secret') STORED, card text);
         INSERT INTO gifts (id, card) VALUES (1, 'secret')",
        "CREATE TABLE coupons (
             id int PRIMARY KEY, code text, short text GENERATED ALWAYS AS (left(code, 6)) STORED);
         CREATE VIEW codes AS SELECT code FROM coupons",
        "ALTER TABLE coupons RENAME code TO card; INSERT INTO coupons VALUES (1, 'secret')",
        "ALTER TABLE later RENAME TO old_later; ALTER INDEX later_pkey RENAME TO old_later_pkey;
         CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (2)",
    ] {
        publisher.run(sql).await;
    }
    pipeline.catch_up().await;
    let rows = "SELECT string_agg(t::text, ' ' ORDER BY id) FROM orders t";
    assert_eq!(subscriber.value(rows).await, "(1,plain,1) (2,plain,1)");
    let columns = "SELECT string_agg(table_name || '.' || column_name, ' ' ORDER BY table_name)
        FROM information_schema.columns WHERE table_schema = 'public' AND table_name <> 'orders'";
    subscriber
        .assert_value(columns, "coupons.id gifts.id later.id notes.note")
        .await;
    let excluded = json!([
        "public.accounts",
        "public.coupons.card",
        "public.coupons.short",
        "public.gifts.card",
        "public.gifts.short",
        "public.old_later",
        "public.orders.pan",
        "public.orders.tail",
        "public.orders.upper_card"
    ]);
    assert_eq!(read_status(&pipeline).await["excluded"], excluded);
    pipeline.succeed(&["check"]).await;
    pipeline.succeed(&["schema", "diff"]).await;
    let verified = pipeline.succeed(&["verify"]).await;
    assert!(!(verified.stdout + &verified.stderr).contains("not compared"));
    let rehearsal = pipeline.run(&["cutover", "--check"]).await;
    let report = rehearsal.stdout + &rehearsal.stderr;
    assert_has(
        &report,
        &[
            "public.accounts is excluded",
            "public.orders.pan is excluded",
        ],
    );
    process.terminate().await;
    reader.assert_no_secret(&bed).await;
}

mod long {
    use walbraid_tests::process::run;
    use walbraid_tests::text::AssertText;

    use super::*;
    use crate::export::alone;
    use crate::export::reader::assert_adds_up;

    #[tokio::test]
    async fn what_stops_being_excluded_is_copied() {
        let bed = Bed::new().await.bare();
        create_tables(&bed).await;
        let pipeline = bed.set_up(&configure_replica(&bed)).await;
        let process = Process::start(&pipeline.config, &["run"]);
        pipeline.catch_up().await;
        process.terminate().await;
        bed.write(&configure_whole_replica(&bed), "walbraid");
        pipeline.succeed(&["schema", "apply", "--yes"]).await;
        let process = Process::start(&pipeline.config, &["run"]);
        bed.run_on_publisher("INSERT INTO orders (note) VALUES ('later')")
            .await;
        pipeline.catch_up_equal(&bed).await;
        process.kill().await;
    }

    #[tokio::test]
    async fn an_exclusion_that_would_not_work_is_refused_before_setup() {
        let bed = Bed::new().await.bare();
        create_tables(&bed).await;
        let create = "CREATE TABLE root (id int PRIMARY KEY) PARTITION BY LIST (id);
            CREATE TABLE part PARTITION OF root DEFAULT;
            CREATE PUBLICATION roots FOR ALL TABLES WITH (publish_via_partition_root)";
        bed.run_on_publisher(create).await;
        for (key, pattern, expected) in [
            ("exclude_tables", "public.login", "matches no table"),
            ("exclude_columns", "orders.card", "matches no column"),
            (
                "exclude_columns",
                "public.orders.id",
                "part of the table's key",
            ),
            (
                "exclude_tables",
                "public.part",
                "published as table public.root",
            ),
        ] {
            let mut config = configure_replica(&bed);
            config
                .text("publisher", "publication", "roots")
                .text("publisher", key, pattern);
            let pipeline = bed.not_set_up(&config);
            assert_has(&pipeline.fail(2, &["setup"]).await, &[expected]);
            assert_has(&pipeline.run(&["check"]).await.stdout, &[expected]);
        }
        let tables = "CREATE TABLE orders (id int PRIMARY KEY, note text, card text NOT NULL);
            CREATE TABLE root (id int PRIMARY KEY); CREATE TABLE part (id int PRIMARY KEY)";
        bed.run_on_subscriber(tables).await;
        let refusal = bed
            .not_set_up(&configure_replica(&bed))
            .run(&["setup"])
            .await;
        assert!(
            refusal.code != 0 && refusal.stderr.contains("card"),
            "{}",
            refusal.stderr
        );
        assert!(!bed.topic.exists().await);
    }

    #[tokio::test]
    async fn the_producer_masks_values_for_an_export_that_is_the_only_reader() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        let people = "CREATE TABLE people (email text PRIMARY KEY, name text, pin int);
            INSERT INTO people VALUES ('secret', 'a secret', 1)";
        publisher.run(people).await;
        let mut config = alone(&bed);
        config
            .text("export", "hash_columns", "*.people.email,*.people.pin")
            .text("export", "hash_salt", "salt")
            .text("export", "truncate_columns", "public.people.name=3");
        let pipeline = bed.set_up(&config).await;
        let process = Process::start(&pipeline.config, &["run"]);
        pipeline.catch_up().await;
        publisher.run("UPDATE people SET name = 'b secret'").await;
        pipeline.catch_up().await;
        let masked = "SELECT concat_ws(' ', 'u', encode(sha256('saltsecret'), 'hex'), 'b s',
            encode(sha256('salt1'), 'hex'))";
        let events = crate::export::events(&bed, "people").await;
        assert_eq!(events.last(), Some(&publisher.value(masked).await));
        process.terminate().await;
    }

    #[tokio::test]
    async fn an_export_stops_at_a_hidden_name_that_no_catalog_has_shown_and_loses_nothing() {
        let bed = Bed::new().await.bare_stream();
        create_tables(&bed).await;
        let mut config = alone(&bed);
        config.text("export", "exclude_columns", "public.*.pin*");
        let mut pipeline = bed.produce_with(&config).await;
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        pipeline.catch_up().await;
        let migration = "CREATE TABLE cards (id int PRIMARY KEY, pin text);
            INSERT INTO cards VALUES (1, 'a'); ALTER TABLE cards RENAME pin TO code;
            INSERT INTO cards VALUES (2, 'b')";
        bed.run_on_publisher(migration).await;
        let refusal = || event("export_stopped").with("of table public.cards, which is hidden");
        exporter
            .expect_in_log(refusal())
            .wait_for_log(refusal())
            .await;
        exporter.kill().await;

        bed.write(&alone(&bed), "walbraid");
        pipeline.restart_producer().await;
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        exporter.expect_event("export_incomplete");
        pipeline.catch_up().await;
        assert_adds_up(&bed, &["cards"]).await;
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_filtered_stream_refuses_other_readers_and_repairs_what_becomes_wanted() {
        let bed = Bed::new().await.bare_stream();
        create_tables(&bed).await;
        let publisher = bed.publisher().await;
        let mut config = alone(&bed);
        config
            .text("export", "include_tables", "public.orders")
            .text("export", "exclude_columns", "public.orders.*card");
        let mut pipeline = bed.produce_with(&config).await;
        let exporter = Process::start(&pipeline.config, &["export"]);
        pipeline.catch_up().await;
        exporter.terminate().await;

        let mut replica = bed.config();
        replica.text("snapshot", "mode", "initial");
        let [mut wider, mut same] = [alone(&bed), config.clone()];
        for other in [&mut wider, &mut same] {
            other.text("export", "topic_prefix", &format!("{}_b", bed.name));
        }
        for other in [replica, wider] {
            let refusal = run(&bed.write(&other, "other"), &["setup"]).await.stops(2);
            assert_has(&refusal, &["has only what its export needs"]);
        }
        let same = bed.write(&same, "other");
        run(&same, &["setup"]).await.expect(0);
        run(&same, &["teardown", "--yes"]).await.expect(0);

        // The former producer still hides these.
        let writes = "UPDATE logins SET password = 'b'; INSERT INTO orders (card) VALUES ('c');
            DELETE FROM orders WHERE id = 1; SELECT pg_logical_emit_message(true, 'app', 'd')";
        publisher.run(writes).await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_insert_lsn()").await)
            .await;
        bed.write(
            alone(&bed).text("export", "message_prefixes", "app"),
            "walbraid",
        );
        pipeline.restart_producer().await;
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        exporter.expect_event("export_incomplete");
        let marks = pipeline.succeed(&["wait", "--timeout", "55"]).await.stderr;
        marks.assert_has(&["withheld a message"]);
        marks.assert_lacks(&["orders"]);
        assert_adds_up(&bed, &["orders", "logins"]).await;
        pipeline.terminate_with(exporter).await;
    }
}

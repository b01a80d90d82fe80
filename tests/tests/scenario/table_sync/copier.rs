//! The producer's table copies, as they appear in the side topics.

mod client;

use serde_json::json;
use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;

use self::client::Client;

const TABLES: &str = r#"
    CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TABLE "a.""b'\" (id positive PRIMARY KEY, gone int, "v'" varchar(9), at timestamptz,
                            twice int GENERATED ALWAYS AS (id * 2) STORED);
    ALTER TABLE "a.""b'\" DROP gone;
    INSERT INTO "a.""b'\" VALUES (1, E'é\t\n', '2020-01-02 03:04+01'), (2, NULL, NULL);
    CREATE TABLE empty (id int);
    CREATE TABLE columnless AS SELECT FROM generate_series(1, 2);
    CREATE TABLE parent AS SELECT 1 AS id;
    CREATE TABLE child (v int) INHERITS (parent);
    INSERT INTO child VALUES (2, 3);
    CREATE TABLE root (id int, v text) PARTITION BY LIST (id);
    CREATE TABLE leaf PARTITION OF root DEFAULT;
    CREATE TABLE swapped (v text, id int);
    ALTER TABLE root ATTACH PARTITION swapped FOR VALUES IN (2);
    INSERT INTO root VALUES (1, 'a'), (2, 'b');
    CREATE TABLE by_leaf (id int) PARTITION BY LIST (id);
    CREATE TABLE own_name PARTITION OF by_leaf DEFAULT;
    INSERT INTO by_leaf VALUES (7);
    CREATE TABLE huge AS SELECT repeat('x', 2500000);
    CREATE TABLE secret AS SELECT 1;
    CREATE TYPE mood AS ENUM ('sad');
    CREATE TABLE typed AS SELECT 'sad'::mood, secret FROM secret;
    CREATE PUBLICATION a FOR TABLE "a.""b'\", empty, columnless, parent, by_leaf, huge, typed;
    CREATE PUBLICATION b FOR TABLE root WITH (publish_via_partition_root)"#;

const FROM_15: &str = "
    CREATE TABLE filtered AS SELECT id, 'hidden' AS a, -id AS b FROM generate_series(1, 5) id;
    CREATE TABLE unfiltered AS SELECT generate_series(1, 2) AS id;
    ALTER PUBLICATION a ADD TABLE filtered (b, id) WHERE (id = 1), unfiltered WHERE (id = 1);
    ALTER PUBLICATION b ADD TABLE filtered (id, b) WHERE (id > 4), unfiltered";

const FROM_18: &str = "
    CREATE TABLE computed (id int, s int GENERATED ALWAYS AS (id * 2) STORED,
                           v int GENERATED ALWAYS AS (id * 3) VIRTUAL);
    INSERT INTO computed VALUES (4);
    ALTER PUBLICATION b SET (publish_generated_columns = stored);
    ALTER PUBLICATION b ADD TABLE computed";

/// The test requests the copies in place of a consumer.
fn configure(bed: &Bed) -> Config {
    bed.config().without(&["snapshot.mode"])
}

async fn copy_every_kind_of_table(bed: &Bed) {
    let publisher = bed.publisher().await;
    let version: u32 = publisher
        .value("SHOW server_version_num")
        .await
        .parse()
        .unwrap();
    let huge = "x".repeat(2_500_000);
    let mut expected = vec![
        (
            "a.\"b'\\",
            vec!["1\té\\t\\n\t2020-01-02 02:04:00+00", "2\t\\N\t\\N"],
        ),
        ("empty", vec![]),
        ("columnless", vec!["", ""]),
        ("parent", vec!["1"]),
        ("child", vec!["2\t3"]),
        ("root", vec!["1\ta", "2\tb"]),
        ("own_name", vec!["7"]),
        ("huge", vec![&huge]),
        ("typed", vec!["sad\t(1)"]),
    ];
    publisher.run(TABLES).await;
    if version >= 150_000 {
        publisher.run(FROM_15).await;
        expected.extend([
            ("filtered", vec!["1\t-1", "5\t-5"]),
            ("unfiltered", vec!["1", "2"]),
        ]);
    }
    if version >= 180_000 {
        publisher.run(FROM_18).await;
        expected.push(("computed", vec!["4\t8"]));
    }
    publisher
        .run(&format!(
            "ALTER DATABASE {} SET DateStyle = German",
            bed.name
        ))
        .await;
    let mut pipeline = bed
        .set_up(configure(bed).text("publisher", "publication", "a,b"))
        .await;
    let client = Client::new(bed).await;
    let tables: Vec<&str> = expected.iter().map(|(table, _)| *table).collect();
    let unpublished = ["secret", "leaf", "by_leaf", "absent"];
    client.send("unknown type", &["empty"]).await;
    client
        .send("request", &[&tables[..], &unpublished].concat())
        .await;
    pipeline.start_producer();

    let copies = client.copies(&tables).await;
    let first = &copies[0].0.copies[0];
    for ((history, rows), (table, expected)) in copies.iter().zip(&expected) {
        assert!(
            rows == expected,
            "{version} {table}: {:.200}",
            rows.join("|")
        );
        assert_eq!(history.copies[0]["lsn"], first["lsn"], "{table}");
    }
    let columns = &first["definition"]["columns"];
    assert_eq!(columns[0], json!(["id", "pg_catalog.int4", -1, true]));
    assert_eq!(columns[1], json!(["v'", "pg_catalog.varchar", 13, false]));
    client
        .histories(&unpublished, |one| one.failure["kind"] == "not_published")
        .await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_copy_has_exactly_the_published_rows_and_columns() {
    copy_every_kind_of_table(&Bed::new().await).await;
}

mod long {
    use walbraid_tests::process::Process;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::trouble::SLOT_IN_USE;

    use super::*;

    /// `slow` is small on disk, so it is read before the padded tables. It takes a minute at
    /// 10 kB/s.
    const SLOW: &str = "
        CREATE TABLE tiny AS SELECT 1;
        CREATE TABLE slow AS SELECT repeat('x', 3000) FROM generate_series(1, 200)";

    fn padded(table: &str, rows: u32) -> String {
        format!(
            "CREATE TABLE {table} WITH (fillfactor = 10) AS
                 SELECT id, 0 AS v FROM generate_series(1, {rows}) id;"
        )
    }

    #[tokio::test]
    async fn every_version_is_copied() {
        for version in soak::versions(&[14, 19], &[15, 16, 17]) {
            copy_every_kind_of_table(&Bed::on(Stack::own(version, version).await).await.bare())
                .await;
        }
    }

    #[tokio::test]
    async fn ddl_after_the_snapshot_or_a_kill_restarts_only_unfinished_tables() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let typed = ["relabeled", "shifted", "widened"];
        let plain = ["rewritten", "replaced", "readded", "root", "untouched"];
        let tables = [&plain[..], &typed].concat();
        for table in ["rewritten", "replaced", "readded", "leaf", "untouched"] {
            publisher.run(&padded(table, 400)).await;
        }
        publisher
            .run(
                "CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE pair AS (a int, b int);
                 CREATE TYPE single AS (a int);
                 CREATE TABLE queue (id int); ALTER TABLE untouched ADD job queue",
            )
            .await;
        let columns = ["mood[] DEFAULT '{sad}'", "pair DEFAULT (1, 2)", "single"];
        for (table, column) in typed.iter().zip(columns) {
            let add = format!("ALTER TABLE {table} ADD w {column}");
            publisher.run(&(padded(table, 400) + &add)).await;
        }
        publisher.run(SLOW).await;
        publisher
            .run(
                "CREATE TABLE root (id int, v int) PARTITION BY LIST (v);
                 ALTER TABLE root ATTACH PARTITION leaf DEFAULT;
                 ALTER PUBLICATION everything SET (publish_via_partition_root)",
            )
            .await;
        let mut config = configure(&bed);
        config
            .set("snapshot", "workers", 1)
            .set("snapshot", "max_bytes_per_second", 10_000);
        let mut pipeline = bed.set_up(&config).await;
        let client = Client::new(&bed).await;
        client
            .send("request", &[&tables[..], &["slow"]].concat())
            .await;
        pipeline.start_producer();
        client
            .histories(&tables, |one| !one.copies.is_empty())
            .await;
        publisher
            .run(
                "ALTER TABLE rewritten ALTER id TYPE bigint;
                 ALTER TABLE replaced RENAME TO old; CREATE TABLE replaced AS TABLE old LIMIT 5;
                 ALTER TABLE readded DROP v, ADD v int;
                 ALTER TABLE root DETACH PARTITION leaf;
                 ALTER TYPE mood RENAME VALUE 'sad' TO 'glad';
                 ALTER TYPE pair DROP ATTRIBUTE a; ALTER TYPE single ADD ATTRIBUTE b int;
                 TRUNCATE queue; INSERT INTO untouched VALUES (0, 0)",
            )
            .await;
        client.send("release", &["slow"]).await;
        let attempts_and_rows = async |tables: &[&str]| -> Vec<_> {
            let copies = client.copies(tables).await;
            copies
                .iter()
                .map(|(history, rows)| (history.copies.len(), rows.len()))
                .collect()
        };
        assert_eq!(
            attempts_and_rows(&plain).await,
            [(2, 400), (2, 5), (2, 400), (2, 0), (1, 400)]
        );
        assert_eq!(attempts_and_rows(&typed).await, [(2, 400); 3]);

        client.send("request", &["slow"]).await;
        client
            .histories(&["slow"], |one| one.copies.len() == 2)
            .await;
        client.send("request", &["tiny"]).await;
        client.copies(&["tiny"]).await;
        pipeline.kill_producer().await;
        let mut unlimited = Process::start(&bed.write(&configure(&bed), "unlimited"), &["produce"]);
        unlimited.expect(&[SLOT_IN_USE]);
        assert_eq!(
            attempts_and_rows(&["slow", "tiny"]).await,
            [(3, 200), (1, 1)]
        );
        unlimited.terminate().await;
    }

    #[tokio::test]
    async fn ranges_outlast_timeouts_and_leave_kafka_once_every_subscriber_is_done() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(&(padded("large", 200_000) + SLOW)).await;
        let mut pipeline = bed
            .set_up(configure(&bed).set("snapshot", "max_bytes_per_second", 400_000))
            .await;
        pipeline.spawn_producer().await_event("lanes_claimed").await;
        for kind in ["statement", "transaction", "idle_in_transaction_session"] {
            publisher
                .run(&format!(
                    "ALTER DATABASE {} SET {kind}_timeout = '2s'",
                    bed.name
                ))
                .await;
        }
        let first = Client::new(&bed).await;
        first.send("request", &["large"]).await;
        let (history, rows) = first.copies(&["large"]).await.remove(0);
        let mut expected: Vec<_> = (1..=200_000).map(|id| format!("{id}\t0")).collect();
        expected.sort();
        assert!(rows == expected && history.copies.len() == 1, "{history:?}");

        let second = first.another();
        second.send("request", &["tiny"]).await;
        second.copies(&["tiny"]).await;
        first.send("release", &["large"]).await;
        first.until_retained(1).await;
        assert_eq!(second.copies(&["tiny"]).await[0].1, ["1"]);
        second.send("leave", &["tiny"]).await;
        first.until_retained(0).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_missing_privilege_is_reported_and_its_hint_fixes_it() {
        // The role may not install the capture.
        let bed = Bed::new().await.without(&["ddl.mode"]);
        let (publisher, role) = (bed.publisher().await, &bed.name);
        publisher
            .run(&format!(
                "CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret';
                 CREATE TABLE denied AS SELECT 1; CREATE TABLE by_column AS SELECT 1 AS id;
                 CREATE TABLE policed AS SELECT 1; ALTER TABLE policed ENABLE ROW LEVEL SECURITY;
                 GRANT SELECT ON policed TO {role}; GRANT SELECT (id) ON by_column TO {role}"
            ))
            .await;
        let address = bed.publisher_url.split_once('@').unwrap().1;
        let url = format!("postgres://{role}:secret@{address}");
        let mut pipeline = bed
            .set_up(configure(&bed).text("publisher", "url", &url))
            .await;
        let (client, tables) = (Client::new(&bed).await, ["denied", "policed", "by_column"]);
        client.send("request", &tables).await;
        pipeline.spawn_producer().expect_event("table_read_failed");
        for refused in client
            .histories(&tables[..2], |one| one.failure["kind"] == "denied")
            .await
        {
            let hint = refused.failure["hint"].as_str().unwrap();
            publisher.run(hint.split_once(": ").unwrap().1).await;
        }
        for (_, rows) in client.copies(&tables).await {
            assert_eq!(rows, ["1"]);
        }
        pipeline.terminate().await;
        publisher
            .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
            .await;
    }
}

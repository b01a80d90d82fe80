//! `verify` finds and repairs differences, raises no false alarms, and never blocks the stream.

mod conversions;
mod scrub;

use serde_json::{Value, json};
use walbraid_tests::bed::{Bed, Pipeline};

/// The report's tables by name.
async fn verify(pipeline: &Pipeline, options: &[&str], code: i32) -> Value {
    let report = pipeline
        .exit_with(code, &[&["verify", "--json"], options].concat())
        .await
        .json();
    assert_eq!(report["equal"], code == 0);
    let tables = report["tables"].as_array().unwrap().iter();
    tables
        .map(|one| {
            (
                one["table"].as_str().unwrap().replace("public.", ""),
                one.clone(),
            )
        })
        .collect()
}

#[tokio::test]
async fn values_without_a_zone_are_compared_and_repaired_in_the_subscribers_zone() {
    let bed = Bed::new().await;
    let (publisher, subscriber) = bed.sessions().await;
    let table = "CREATE TABLE t (id int PRIMARY KEY, at timestamp, day date, list timestamp[])";
    publisher.run(table).await;
    let zoned = table.replace("timestamp", "timestamptz");
    subscriber.run(&zoned.replace("date", "timestamptz")).await;
    let zone = format!("ALTER DATABASE {} SET TimeZone = 'America/Lima'", bed.name);
    subscriber.run(&zone).await;
    let mut pipeline = bed.pipeline().await;
    let rows = "INSERT INTO t SELECT id, '2026-01-01 12:00', '2026-01-01', '{2026-01-01,NULL}'
                FROM generate_series(1, 3) id; INSERT INTO t VALUES (4)";
    publisher.run(rows).await;
    pipeline.catch_up().await;
    verify(&pipeline, &[], 0).await;
    pipeline.expect_damage();
    subscriber
        .run("DELETE FROM t WHERE id = 1; UPDATE t SET list = '{}' WHERE id = 2")
        .await;
    let report = verify(&pipeline, &["--repair", "--yes"], 0).await;
    assert_eq!(report["t"]["repaired"], 2);
    let same = "SELECT count(*) = 3 FROM t WHERE at = '2026-01-01 17:00+00'";
    subscriber.assert_true(same).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_stream_at_rest_is_compared_and_repaired() {
    let bed = Bed::new().await.without(&["snapshot.mode"]);
    bed.both(
        r#"CREATE TABLE keyed (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, "it's" text,
                               size int GENERATED ALWAYS AS (length("it's")) STORED);
           INSERT INTO keyed ("it's") VALUES ('a'), (NULL), ('c\');
           CREATE TABLE keyless (v json); ALTER TABLE keyless REPLICA IDENTITY FULL;
           INSERT INTO keyless VALUES ('1'), ('1'), ('1'), ('2'), (NULL)"#,
    )
    .await;
    let pipeline = bed.set_up(&bed.config()).await;
    let subscriber = bed.subscriber().await;
    let damage = r#"UPDATE keyed SET "it's" = '' WHERE id = 2; DELETE FROM keyed WHERE id = 3;
                    INSERT INTO keyed DEFAULT VALUES;
                    UPDATE keyless SET v = '2' WHERE ctid < '(0,3)'"#;
    subscriber.run(damage).await;
    let refused = pipeline.exit_with(2, &["verify", "--repair"]).await;
    assert!(refused.stdout.contains("changed id=\"2\""), "{refused:?}");
    let report = verify(&pipeline, &[], 7).await;
    let row =
        |kind, rows, key: &str, value| json!({"kind": kind, "rows": rows, "key": {key: value}});
    let keyed =
        [("extra", "4"), ("changed", "2"), ("missing", "3")].map(|(k, v)| row(k, 1, "id", v));
    assert_eq!(report["keyed"]["differences"], json!(keyed));
    let keyless = [row("extra", 2, "v", "2"), row("missing", 2, "v", "1")];
    assert_eq!(report["keyless"]["differences"], json!(keyless));
    assert_eq!(
        verify(&pipeline, &["--repair", "--yes"], 0).await["keyless"]["repaired"],
        4
    );
    bed.assert_equal().await;
    pipeline.fail(2, &["verify", "--table", "absent"]).await;
}

mod long {
    use std::cell::Cell;
    use std::time::Duration;

    use walbraid_tests::bank;
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::wait::moment;

    use super::*;

    async fn under_load(bed: &Bed, work: impl Future<Output = ()>) {
        let is_done = Cell::new(false);
        let write = async |table: u32| {
            let session = bed.publisher().await;
            while !is_done.get() {
                let id = rand::random_range(1..=20);
                session
                    .run(&format!(
                        "UPDATE hot{table} SET n = n + 1 WHERE id = {id};
                         INSERT INTO history VALUES ({id})"
                    ))
                    .await;
                moment(Duration::from_millis(50)).await;
            }
        };
        let work = async {
            work.await;
            is_done.set(true);
        };
        tokio::join!(write(1), write(1), write(2), work);
    }

    async fn start(bed: Bed, partitions: u32, order: &str) -> (Bed, Pipeline) {
        bed.both(
            "CREATE TABLE hot1 (id int PRIMARY KEY, n int); CREATE TABLE history (id int);
             CREATE TABLE hot2 (LIKE hot1 INCLUDING ALL)",
        )
        .await;
        let fill = "INSERT INTO hot1 SELECT generate_series(1, 30), 0; INSERT INTO hot2 TABLE hot1";
        bed.run_on_publisher(fill).await;
        let mut config = bed.config();
        if partitions > 1 {
            config
                .set("kafka", "partitions", partitions)
                .text("lanes", "key", "id")
                .text("lanes", "order", order);
        }
        let pipeline = bed.pipeline_with(&config).await;
        pipeline.catch_up().await;
        (bed, pipeline)
    }

    async fn verify_and_repair_under_load(partitions: u32, order: &str, runs: u32) {
        let (bed, mut pipeline) = start(Bed::new().await, partitions, order).await;
        pipeline
            .consumer()
            .expect_in_log("update_missing")
            .expect_in_log("lock");
        under_load(&bed, async {
            for _ in 0..runs {
                verify(&pipeline, &[], 0).await;
            }
            pipeline.expect_damage();
            let damage = "UPDATE hot2 SET n = -1 WHERE id = 25; DELETE FROM hot1 WHERE id = 1;
                          INSERT INTO history VALUES (1)";
            bed.run_on_subscriber(damage).await;
            let report = verify(&pipeline, &["--repair", "--yes"], 0).await;
            for table in ["hot1", "hot2", "history"] {
                assert_eq!(report[table]["repaired"], 1, "{report:#}");
            }
        })
        .await;
        pipeline.finish_equal(&bed).await;
    }

    #[tokio::test]
    async fn repeated_runs_under_load_report_nothing_and_busy_rows_are_repaired() {
        verify_and_repair_under_load(1, "total", soak::count(3, 20)).await;
    }

    #[tokio::test]
    async fn several_lanes_are_aligned_in_either_order() {
        verify_and_repair_under_load(3, "total", soak::count(1, 4)).await;
        verify_and_repair_under_load(3, "dependency", soak::count(1, 4)).await;
    }

    #[tokio::test]
    async fn the_stream_continues_if_verify_freezes_while_it_pauses_the_consumer() {
        const HELD: &str = "SELECT EXISTS (SELECT FROM walbraid.holds
                                           WHERE request ->> 'phase' IN ('Pause', 'Advance'))";
        let (bed, mut pipeline) = start(Bed::new().await, 1, "total").await;
        let subscriber = bed.subscriber().await;
        // Only a change that arrives shows that the producer holds the slot.
        bed.run_on_publisher("UPDATE hot1 SET n = 0").await;
        pipeline.catch_up().await;
        under_load(&bed, async {
            // Without a producer, verify cannot get past the phase in which it holds.
            pipeline.producer().pause();
            let mut frozen = Process::start(&pipeline.config, &["verify"]);
            subscriber.await_true(HELD).await;
            frozen.pause();
            pipeline.producer().resume();
            pipeline.catch_up().await;
            frozen.resume();
            pipeline.restart_consumer().await;
            assert_eq!(frozen.end().await, 0, "{:?}", frozen.log());
        })
        .await;
        pipeline.terminate().await;
        bed.run_on_publisher("DELETE FROM hot1").await;
        let message = pipeline.fail(3, &["verify", "--timeout", "3"]).await;
        assert!(message.contains("same LSN"), "{message}");
    }

    #[tokio::test]
    async fn filters_types_collations_and_a_truncate_cause_no_false_alarm() {
        let bed = Bed::new().await.without(&["snapshot.mode"]);
        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run(
                "CREATE TABLE t (k text COLLATE \"C\" PRIMARY KEY, i int, n numeric(6, 2), f real,
                                 j json, c char(3), b bool, at timestamp, secret text);
             CREATE TABLE parted (id int PRIMARY KEY, pad text) PARTITION BY RANGE (id);
             CREATE TABLE low PARTITION OF parted FOR VALUES FROM (0) TO (1000);
             CREATE TABLE high PARTITION OF parted DEFAULT;
             CREATE TABLE archive (id int); CREATE TABLE zapped (id int);
             DROP PUBLICATION everything;
             CREATE PUBLICATION everything FOR TABLE parted, zapped,
                 t (k, i, n, f, j, c, b, at) WHERE (k <> 'x') WITH (publish_via_partition_root);
             CREATE PUBLICATION inserts FOR TABLE archive WITH (publish = 'insert')",
            )
            .await;
        subscriber
            .run(&format!(
                "CREATE COLLATION folded (provider = icu, locale = '@colStrength=secondary',
                                      deterministic = false);
             CREATE TABLE t (own int, at timestamptz, b text, c char(5), j jsonb, f float8,
                             n numeric(9, 4), i int8, k text COLLATE folded PRIMARY KEY);
             CREATE TABLE parted (id int8 PRIMARY KEY, pad text);
             CREATE TABLE archive AS SELECT 1 AS id; CREATE TABLE zapped (id int);
             ALTER DATABASE {} SET DateStyle = German",
                bed.name
            ))
            .await;
        let mut config = bed.config();
        config.set("publisher", "publication", r#"["everything", "inserts"]"#);
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.consumer().expect_event("table_out_of_sync");
        publisher
            .run(
                "INSERT INTO t SELECT unnest('{a,B,ä,x}'::text[]),
                                      1, 1.5, 0.1, '[1,2]', 'c', true, now();
             INSERT INTO parted SELECT generate_series(1, 3000), repeat('x', 500);
             INSERT INTO zapped VALUES (1)",
            )
            .await;
        pipeline.catch_up().await;
        let truncate = async {
            let reading = "SELECT EXISTS (SELECT FROM pg_stat_activity
                           WHERE datname = current_database() AND query = 'ROLLBACK TO chunk')";
            publisher.await_true(reading).await;
            publisher
                .run("CLUSTER t USING t_pkey; ALTER TABLE zapped ALTER id TYPE int USING id + 0")
                .await;
            publisher
                .run("TRUNCATE parted; INSERT INTO parted VALUES (1), (2000)")
                .await;
        };
        let (report, ()) = tokio::join!(verify(&pipeline, &["--max-rate", "1"], 0), truncate);
        assert_eq!(report["t"]["publisher_rows"], 3);
        assert_eq!(report["archive"]["status"], "skipped");
        verify(&pipeline, &["--table", "archive"], 7).await;
        verify(&pipeline, &["--table", "archive", "--ignore-extra"], 0).await;

        subscriber.run(
            "UPDATE t SET n = 1.5001, own = 7 WHERE k = 'a'; UPDATE t SET k = 'b' WHERE k = 'B';
             DELETE FROM parted",
        ).await;
        let report = verify(&pipeline, &["--repair", "--yes"], 0).await;
        assert_eq!(
            [&report["t"]["repaired"], &report["parted"]["repaired"]],
            [3, 2]
        );
        subscriber
            .assert_true("SELECT own = 7 AND n = 1.5 FROM t WHERE k = 'a'")
            .await;
        subscriber.run("DROP TABLE zapped").await;
        assert_eq!(verify(&pipeline, &[], 26).await["t"]["status"], "equal");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn open_and_prepared_transactions_versions_and_encodings_do_not_matter() {
        let bed = Bed::on(Stack::own(19, 14).await).await;
        let admin = Session::open(&bed.stack.addresses.subscriber_url).await;
        let name = &bed.name;
        admin.run(&format!("DROP DATABASE {name}")).await;
        admin
            .run(&format!(
                "CREATE DATABASE {name} TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'"
            ))
            .await;
        bed.both(bank::SCHEMA).await;
        let mut pipeline = bed
            .pipeline_with(bed.config().set("publisher", "two_phase", true))
            .await;
        let (publisher, open) = (bed.publisher().await, bed.publisher().await);
        bank::open(&publisher).await;
        open.run("BEGIN; INSERT INTO pending VALUES (1)").await;
        publisher
            .run("BEGIN; UPDATE account SET owner = 'Zoë'; PREPARE TRANSACTION 'p'")
            .await;
        verify(&pipeline, &[], 0).await;
        let refusal = pipeline
            .exit_with(8, &["cutover", "--quiet-period", "0"])
            .await
            .stdout;
        refusal.assert_has(&[
            "'p' has uncommitted changes to public.account",
            "changes to public.pending",
        ]);
        publisher.run("COMMIT PREPARED 'p'").await;
        verify(&pipeline, &[], 0).await;
        pipeline.expect_damage();
        bed.run_on_subscriber("UPDATE account SET owner = 'Zoé' WHERE id = 1")
            .await;
        assert_eq!(
            verify(&pipeline, &["--repair", "--yes"], 0).await["account"]["repaired"],
            1
        );
        let printed = pipeline
            .succeed(&["tail", "--table", "account"])
            .await
            .stdout;
        assert!(printed.contains("\nprepare ") && printed.contains("\ncommit_prepared "));
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn commits_that_become_visible_out_of_order_are_aligned() {
        let bed = Bed::on(Stack::own(14, 19).await).await;
        bed.both("CREATE TABLE t (id int)").await;
        let mut pipeline = bed.pipeline().await;
        let write = async |settings: &str, statement: &str| {
            let session = bed.publisher().await;
            session.run(settings).await;
            loop {
                session.run(statement).await;
            }
        };
        let (slow, insert) = (
            "SET commit_delay = 30000; SET commit_siblings = 0",
            "INSERT INTO t VALUES (1)",
        );
        let paced = "INSERT INTO t SELECT 2 FROM pg_sleep(0.002)";
        let runs = async {
            for _ in 0..3 {
                verify(&pipeline, &[], 0).await;
            }
        };
        tokio::select! {
            () = runs => {}
            () = write(slow, insert) => {}
            () = write("SET synchronous_commit = off", paced) => {}
        }
        a_commit_that_waits_for_a_standby_is_not_undone(&bed, &mut pipeline).await;
    }

    async fn a_commit_that_waits_for_a_standby_is_not_undone(bed: &Bed, pipeline: &mut Pipeline) {
        let (admin, writer) = (bed.publisher().await, bed.publisher().await);
        let role = &bed.name;
        admin
            .run(&format!(
                "CREATE USER {role} REPLICATION IN ROLE auth_trust; GRANT SELECT ON t TO {role};
                 ALTER ROLE postgres SET synchronous_commit = local"
            ))
            .await;
        let url = bed
            .publisher_url
            .replace("//postgres@", &format!("//{role}@"));
        let unprivileged = format!("--set=publisher.url={url}");
        let name_standby = async |name: &str| {
            admin
                .run(&format!(
                    "ALTER SYSTEM SET synchronous_standby_names = '{name}'"
                ))
                .await;
            admin.run("SELECT pg_reload_conf()").await;
        };
        name_standby("nobody").await;
        let is_done = Cell::new(false);
        let write = async {
            while !is_done.get() {
                writer.run("INSERT INTO t VALUES (3)").await;
            }
        };
        let check = async {
            let waits = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')";
            admin.await_true(waits).await;
            pipeline.catch_up().await;
            // A running consumer would remember the transaction.
            pipeline.terminate().await;
            pipeline.exit_with(3, &["verify", "--timeout=3"]).await;
            let report = pipeline
                .exit_with(7, &["verify", &unprivileged])
                .await
                .stdout;
            assert!(report.contains("synchronous standby"), "{report}");
            let repair = ["verify", "--repair", "--yes", "--timeout=3", &unprivileged];
            pipeline.exit_with(3, &repair).await;
            is_done.set(true);
            name_standby("").await;
        };
        tokio::join!(write, check);
        verify(pipeline, &[], 0).await;
    }

    #[tokio::test]
    async fn a_two_way_stream_reports_only_the_differences_that_persist() {
        let bed = Bed::new().await.without(&["snapshot.mode"]);
        bed.both("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1), (2)")
            .await;
        let mut pipeline = bed
            .pipeline_with(bed.config().text("publisher", "origin", "none"))
            .await;
        let publisher = bed.publisher().await;
        bed.run_on_subscriber("UPDATE t SET n = 1").await;
        for (id, code, texts) in [
            (1, 7, [" 1 changed", "changed id=\"2\"", "two-way"]),
            (
                2,
                0,
                ["2 rows", "1 were in flight", "equal: 1 table, 2 rows"],
            ),
        ] {
            let mut process = Process::start(&pipeline.config, &["verify"]);
            process.await_event("differences_rechecked").await;
            // This has the effect of the opposite stream.
            publisher
                .run(&format!("UPDATE t SET n = 1 WHERE id = {id}"))
                .await;
            assert_eq!(process.end().await, code, "{:?}", process.log());
            for text in texts {
                process.wait_for_log(text).await;
            }
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn values_that_hash_alike_in_an_index_are_differences() {
        let bed = Bed::new().await.without(&["snapshot.mode"]);
        bed.both(
            "CREATE DOMAIN code AS varchar(9) COLLATE \"POSIX\" CHECK (VALUE <> '');
             CREATE TABLE t (id int PRIMARY KEY, i int8, j int2, a text, b code, c char(3),
                             d bpchar, u uuid, n numeric);
             INSERT INTO t SELECT generate_series(0, 20), 1, 0, 'a', 'bc', '', 'd', NULL, 1.0",
        )
        .await;
        let pipeline = bed.set_up(&bed.config()).await;
        let changes = [
            "i = 4294967296",
            "i = 0, j = 1",
            "j = NULL",
            "a = 'ab', b = 'c'",
            "a = 'a '",
            "b = NULL",
            "c = NULL",
            "c = 'c'",
            "d = 'd '",
            "u = repeat('0', 32)::uuid",
            "n = 1.00",
        ];
        let subscriber = bed.subscriber().await;
        for (id, change) in changes.iter().enumerate() {
            subscriber
                .run(&format!("UPDATE t SET {change} WHERE id = {id}"))
                .await;
        }
        assert_eq!(
            verify(&pipeline, &[], 7).await["t"]["changed"],
            changes.len()
        );
    }

    #[tokio::test]
    async fn cutover_refuses_writes_and_differences_and_then_sets_the_sequences() {
        let bed = Bed::new().await.without(&["sequences.mode"]);
        let (bed, mut pipeline) = start(bed, 1, "total").await;
        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run(
                "CREATE SEQUENCE \"it's\" INCREMENT -1; CREATE SEQUENCE ahead;
             CREATE SEQUENCE ids; ALTER TABLE hot1 ALTER id SET DEFAULT nextval('ids')",
            )
            .await;
        pipeline.catch_up().await;
        publisher
            .run("SELECT setval('\"it''s\"', -40), nextval('ahead'), nextval('ids')")
            .await;
        pipeline.expect_damage();
        subscriber
            .run("SELECT setval('ahead', 99); DELETE FROM hot2 WHERE id = 30")
            .await;
        under_load(&bed, async {
            let refusal = pipeline.exit_with(8, &["cutover"]).await.stdout;
            assert!(refusal.contains("still takes writes"), "{refusal}");
        })
        .await;
        let command = ["cutover", "--verify", "--quiet-period", "0"];
        let refusal = pipeline.exit_with(8, &command).await.stdout;
        assert!(refusal.contains("missing id=\"30\""), "{refusal}");
        subscriber.run("INSERT INTO hot2 VALUES (30, 0)").await;
        let messages = async {
            loop {
                // The cutover ends this session when it closes the publisher.
                let emit = "SELECT pg_logical_emit_message(true, 'not', 'a write')";
                let _ = publisher.try_rows(emit).await;
                moment(Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            done = pipeline.run(&command) => assert!(done.expect(0).stdout.contains("It is safe")),
            () = messages => {}
        }
        let next = "SELECT (nextval('\"it''s\"'), nextval('ahead'), nextval('ids'))";
        // The publisher's next value of `ids` is the key of one of the 30 rows.
        assert_eq!(subscriber.value(next).await, "(-41,100,31)");
        pipeline.await_end().await;
    }
}

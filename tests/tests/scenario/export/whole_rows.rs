//! `export.whole_rows`: the exported tables have REPLICA IDENTITY FULL, and keep their keys.

mod long {
    use std::collections::BTreeSet;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::clients::Client;
    use walbraid_tests::stack::Stack;

    use crate::ddl::assert_same;
    use crate::ddl::commands::assert_has;
    use crate::debezium::topics::EventTopics;
    use crate::export::services::read_gauge;
    use crate::export::{read_marks, start, wait, with_subscriber};
    use crate::teardown::leaving::InitializedStream;

    const FULL_TABLES: &str = "SELECT coalesce(string_agg(relname, ' ' ORDER BY relname), '')
        FROM pg_class WHERE relreplident = 'f' AND relnamespace = 'public'::regnamespace";

    /// Each table's identity, with its index and the comment on its row type.
    const IDENTITIES: &str = "
        SELECT relname, relreplident, obj_description(reltype, 'pg_type'),
            (SELECT indkey FROM pg_index WHERE indrelid = c.oid AND indisreplident)
        FROM pg_class c WHERE relkind IN ('r', 'p') AND relnamespace = 'public'::regnamespace
        ORDER BY 1";

    /// The identity of `indexed` is not its first unique index by name.
    const KEYED_TABLES: &str = "
        CREATE TABLE keyed (a int, b int, body text, PRIMARY KEY (b, a));
        CREATE TABLE indexed (a int NOT NULL UNIQUE, b int NOT NULL UNIQUE, body text);
        ALTER TABLE indexed REPLICA IDENTITY USING INDEX indexed_b_key";

    const OTHER_TABLES: &str = "
        COMMENT ON TYPE keyed IS 'of the user';
        CREATE TABLE chosen (id int PRIMARY KEY); ALTER TABLE chosen REPLICA IDENTITY FULL;
        CREATE TABLE keyless (id int);
        CREATE TABLE parent (id int PRIMARY KEY) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF parent FOR VALUES IN (1);
        CREATE TABLE skip_1 (id int PRIMARY KEY); CREATE TABLE outbox (id int PRIMARY KEY)";

    /// Each migration, and the tables besides the first ones that have FULL after it.
    const MIGRATIONS: &[(&str, &str)] = &[
        ("CREATE TABLE t (id int PRIMARY KEY, a int)", " t"),
        ("ALTER TABLE t REPLICA IDENTITY DEFAULT", " t"),
        ("ALTER TABLE t RENAME TO skip_2", ""),
        ("ALTER TABLE skip_2 RENAME TO t", " t"),
        ("ALTER TABLE t DROP CONSTRAINT t_pkey", " t"),
        ("ALTER TABLE t ADD PRIMARY KEY (id)", " t"),
        (
            "CREATE TABLE u PARTITION OF parent FOR VALUES IN (2)",
            " t u",
        ),
        ("DROP TABLE u; REINDEX TABLE indexed", " t"),
        ("COMMENT ON TYPE indexed IS NULL", " t"),
        ("ALTER INDEX indexed_b_key RENAME TO renamed", " t"),
    ];

    /// A table loses FULL while a publication omits one of its columns.
    const OBSTACLES_OF_18: &[(&str, &str)] = &[
        (
            "ALTER TABLE t ADD c int GENERATED ALWAYS AS (a) STORED",
            " t",
        ),
        ("ALTER TABLE t DROP c", " t"),
        ("CREATE PUBLICATION other FOR TABLE t (id)", ""),
        ("ALTER PUBLICATION other SET TABLE t", " t"),
        ("ALTER TABLE t ADD b int GENERATED ALWAYS AS (a) STORED", ""),
        ("ALTER TABLE t DROP b", " t"),
        (
            "ALTER TABLE t ADD b int GENERATED ALWAYS AS (a) VIRTUAL",
            "",
        ),
    ];

    async fn check_script_and_capture(bed: &Bed, obstacles: &[(&str, &str)]) {
        let (programs, publisher) = (Client::find("psql").await, bed.publisher().await);
        let options = [
            "--goal=replica,export",
            "--owner=postgres",
            "--set=export.exclude_tables=public.skip_*",
            "--set=export.outbox_tables=public.outbox",
        ];
        let stream = InitializedStream::new(bed, &programs, &bed.name, &options).await;
        publisher.run(KEYED_TABLES).await;
        publisher.run(OTHER_TABLES).await;
        let before = publisher.rows(IDENTITIES).await;
        let first = "chosen indexed keyed keyless part";
        for _ in 0..2 {
            stream.run_script("publisher", &[]).await.expect(0);
            assert_eq!(publisher.value(FULL_TABLES).await, first);
        }
        for (migration, others) in MIGRATIONS.iter().chain(obstacles) {
            publisher.run(migration).await;
            let full = publisher.value(FULL_TABLES).await;
            assert_eq!(full, format!("{first}{others}"), "{migration}");
            let table = if migration.ends_with("skip_2") {
                "skip_2"
            } else {
                "t"
            };
            publisher.run(&format!("DELETE FROM {table}")).await;
        }
        publisher.run("DROP TABLE t").await;

        // The second export keeps its table when the first one gives it up.
        let second = "--set=export.topic_prefix=second";
        let only_keyed = [second, "--set=export.include_tables=public.keyed"];
        let off = "--set=export.whole_rows=false";
        for (options, expected) in [
            (&only_keyed[..], first),
            (&[off], "chosen keyed keyless"),
            (&[second, off], "chosen keyless"),
            (&[], first),
        ] {
            stream.run_script("publisher", options).await.expect(0);
            assert_eq!(publisher.value(FULL_TABLES).await, expected, "{options:?}");
        }
        stream.run_script("publisher", &["--undo"]).await.expect(0);
        assert_eq!(publisher.rows(IDENTITIES).await, before);
    }

    #[tokio::test]
    async fn the_script_and_the_capture_keep_whole_rows_and_the_undo_restores_the_identities() {
        check_script_and_capture(&Bed::new().await.bare(), OBSTACLES_OF_18).await;
    }

    #[tokio::test]
    async fn whole_rows_work_on_14() {
        check_script_and_capture(&Bed::on(Stack::own(14, 14).await).await, &[]).await;
    }

    #[tokio::test]
    async fn whole_rows_end_the_placeholders_of_a_running_stream_and_keep_its_keys() {
        let bed = Bed::bare_with(KEYED_TABLES).await;
        let (publisher, subscriber) = bed.sessions().await;
        let body = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 500) i)";
        let mut config = with_subscriber(&bed);
        config
            .text("ddl", "mode", "replicate")
            .text("metrics", "listen", "127.0.0.1:0")
            .set("export", "partitions", 3);
        let pipeline = bed.set_up(&config).await;
        let process = start(&pipeline, "run");
        wait(&pipeline).await;
        let update = "UPDATE keyed SET a = a; UPDATE indexed SET a = a + 10";
        for table in ["keyed", "indexed"] {
            let insert = format!("INSERT INTO {table} VALUES (1, 2, {body}), (3, 4, 'short')");
            publisher.run(&insert).await;
        }
        publisher.run(update).await;
        wait(&pipeline).await;
        assert_eq!(read_gauge(&process, "placeholders_total").await, 2);
        let report = pipeline.succeed(&["check"]).await.stdout;
        assert_has(
            &report,
            &["placeholders in 2 exported tables: public.indexed, public.keyed"],
        );

        let whole = "--set=export.whole_rows=true";
        let report = pipeline.run(&["check", whole]).await;
        assert_ne!(report.code, 0);
        assert_has(&report.stdout, &["FULL is missing on 2 exported tables"]);
        pipeline.succeed(&["setup", whole]).await;
        let report = pipeline.succeed(&["check", whole]).await.stdout;
        assert!(!report.contains("does not follow"), "{report}");
        publisher.run(update).await;
        wait(&pipeline).await;
        assert_same(&bed, &pipeline).await;
        // The subscriber still finds a row by a unique index, and not by all columns.
        subscriber
            .run("UPDATE indexed SET body = 'local' WHERE b = 4")
            .await;
        publisher
            .run("DELETE FROM keyed; DELETE FROM indexed")
            .await;
        wait(&pipeline).await;
        assert_same(&bed, &pipeline).await;
        assert_eq!(read_gauge(&process, "placeholders_total").await, 2);
        assert!(read_marks(&pipeline).await.is_empty());
        process.terminate().await;

        let events = EventTopics::new(&bed, &bed.name).read().await;
        let keys = events
            .iter()
            .map(|one| (&one.topic, one.partition, &one.key));
        assert_eq!(BTreeSet::from_iter(keys).len(), 4);
        let count_bodies = |side: &str| {
            let bodies = events
                .iter()
                .filter_map(|one| one.value[side]["body"].as_str());
            bodies.filter(|text| text.len() == 16_000).count()
        };
        assert_eq!((count_bodies("before"), count_bodies("after")), (4, 4));
    }
}

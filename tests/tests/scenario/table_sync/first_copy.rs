//! Binary chunks, and keys and indexes that wait for the load.

mod long {
    use rdkafka::Message;
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::topic::Topic;
    use walbraid_tests::wait::{PATIENCE, until};

    const KEYS: &str = "SELECT string_agg(conname, ' ' ORDER BY conname) FROM pg_constraint
                        WHERE connamespace = 'public'::regnamespace AND contype <> 'n'";

    /// The offsets of the control messages that contain `text`.
    async fn find_control_messages(bed: &Bed, text: &str) -> Vec<i64> {
        let control = Topic {
            name: format!("{}.control", bed.topic.name),
            ..bed.topic.clone()
        };
        let mut records = control.records().await;
        records.retain(|one| String::from_utf8_lossy(one.payload().unwrap()).contains(text));
        Vec::from_iter(records.iter().map(Message::offset))
    }

    #[tokio::test]
    async fn only_tables_with_identical_portable_types_are_copied_in_binary() {
        let bed = Bed::new().await.bare();
        let types = "CREATE TYPE phase AS ENUM ('new', 'payé'); CREATE TYPE kind AS (n int)";
        bed.run_on_publisher(types).await;
        let types = "CREATE TYPE phase AS ENUM ('new', 'payé'); CREATE TYPE kind AS ENUM ('(1)')";
        bed.run_on_subscriber(types).await;
        bed.both(
            "CREATE TABLE same (id int PRIMARY KEY, t text[], n numeric, p phase, last int2);
             CREATE TABLE other_kind (id int PRIMARY KEY, v kind);
             CREATE TABLE empty (id int PRIMARY KEY);
             CREATE TABLE named (id int PRIMARY KEY, v regclass);
             CREATE TABLE retyped (id int PRIMARY KEY, v int)",
        )
        .await;
        bed.run_on_publisher(
            "INSERT INTO same SELECT g, '{é,NULL}', g / 7.0, 'payé', -1
             FROM generate_series(1, 30000) g; INSERT INTO other_kind VALUES (1, '(1)');
             INSERT INTO named VALUES (1, 'same'); INSERT INTO retyped VALUES (1, 5)",
        )
        .await;
        let mut pipeline = bed
            .set_up(bed.config().text("snapshot", "mode", "initial"))
            .await;
        pipeline
            .spawn_consumer()
            .expect_event("table_copy_failed")
            .expect_in_log("retyped");
        let first_request = until("the copies are requested", PATIENCE, async || {
            let requests = find_control_messages(&bed, r#""type":"request""#).await;
            requests.get(4).map(|_| requests[0])
        })
        .await;
        // A producer that has read only a request would start a copy as text.
        let accepted = find_control_messages(&bed, "accept_binary").await;
        assert!(
            accepted.len() == 5 && accepted[4] < first_request,
            "{accepted:?}"
        );
        // The bytes of an integer would be a valid float.
        bed.run_on_subscriber("ALTER TABLE retyped ALTER v TYPE float4")
            .await;
        pipeline.start_producer();
        let (subscriber, ready) = (
            bed.subscriber().await,
            "SELECT bool_and(state = 'ready') FROM walbraid.table_sync",
        );
        subscriber.await_true(ready).await;
        // The comparison needs types of the same kind.
        let convert = "ALTER TYPE kind RENAME TO former_kind; CREATE TYPE kind AS (n int);
                       ALTER TABLE other_kind ALTER v TYPE kind USING v::text::kind";
        subscriber.run(convert).await;
        bed.assert_equal().await;
        assert_eq!(find_control_messages(&bed, "is_binary").await.len(), 3);
        pipeline.terminate().await;
    }

    /// Holds each CREATE INDEX at advisory lock 1 and each validation at lock 2, before its commit.
    const HOLD_STATEMENTS: &str = "
        CREATE FUNCTION hold() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            SET LOCAL lock_timeout = 0;
            PERFORM pg_advisory_xact_lock_shared(CASE
                WHEN TG_TAG = 'CREATE INDEX' THEN 1
                WHEN current_query() !~ 'ADD CONSTRAINT' THEN 2 END);
        END $$;
        CREATE EVENT TRIGGER hold ON ddl_command_end EXECUTE FUNCTION hold();
        ALTER EVENT TRIGGER hold ENABLE ALWAYS;
        SELECT pg_advisory_lock(1), pg_advisory_lock(2)";

    #[tokio::test]
    async fn indexes_and_foreign_keys_are_built_together_and_resume_after_a_kill() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        let schema = "CREATE TABLE a (id int PRIMARY KEY, v int, w int);
            CREATE INDEX ON a (v); CREATE INDEX ON a (w); INSERT INTO a VALUES (1, 1, 1);
            CREATE TABLE b (id int PRIMARY KEY REFERENCES a); INSERT INTO b VALUES (1);
            ALTER TABLE a ADD FOREIGN KEY (v) REFERENCES b, ADD FOREIGN KEY (w) REFERENCES b";
        publisher.run(schema).await;
        let mut pipeline = bed.not_set_up(bed.config().text("snapshot", "mode", "initial"));
        pipeline.succeed(&["setup", "--create-schema"]).await;
        subscriber.run(HOLD_STATEMENTS).await;
        pipeline.start();
        for lock in [1, 2] {
            let held = format!("pg_locks WHERE objid = {lock} AND classid = 0 AND NOT granted");
            let are_held = format!("SELECT count(*) = 2 FROM {held}");
            subscriber.await_true(&are_held).await;
            let killed = subscriber
                .value(&format!("SELECT array_agg(pid)::text FROM {held}"))
                .await;
            pipeline.restart_consumer().await;
            let is_resumed = format!("SELECT count(*) > 0 FROM {held} AND pid <> ALL ('{killed}')");
            subscriber.await_true(&is_resumed).await;
            let unlock = format!("SELECT pg_advisory_unlock({lock})");
            subscriber.run(&unlock).await;
        }
        pipeline.catch_up().await;
        let valid = format!("{KEYS} AND convalidated");
        let indexes = "SELECT count(*) FROM pg_indexes WHERE schemaname = 'public'";
        for query in [valid.as_str(), indexes] {
            assert_eq!(subscriber.value(query).await, publisher.value(query).await);
        }
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn foreign_keys_that_involve_partitions_are_validated_separately() {
        let bed = Bed::new().await.bare();
        let schema = "CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id);
            CREATE TABLE leaf PARTITION OF p DEFAULT;
            CREATE TABLE c (id int PRIMARY KEY REFERENCES p, v int REFERENCES leaf);
            ALTER TABLE leaf ADD FOREIGN KEY (id) REFERENCES c";
        bed.run_on_publisher(schema).await;
        let mut pipeline = bed.not_set_up(bed.config().text("snapshot", "mode", "initial"));
        pipeline.succeed(&["setup", "--create-schema"]).await;
        let subscriber = bed.subscriber().await;
        let stored = "SELECT count(*) = 3 FROM walbraid.deferred_ddl WHERE statement ~ 'VALIDATE'";
        subscriber.assert_true(stored).await;
        pipeline.start();
        pipeline.catch_up().await;
        let valid = "SELECT count(*) = 3 FROM pg_constraint
            WHERE connamespace = 'public'::regnamespace AND contype = 'f' AND conparentid = 0
                AND convalidated";
        subscriber.assert_true(valid).await;
        pipeline.terminate().await;
    }

    async fn set_up_late_key(bed: &Bed, option: &str) -> Pipeline {
        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run(
                "CREATE TABLE large (id int PRIMARY KEY, v char(900)) WITH (fillfactor = 10);
             INSERT INTO large SELECT generate_series(1, 1100), '';
             CREATE TABLE child (id int PRIMARY KEY REFERENCES large); ANALYZE large",
            )
            .await;
        let mut config = bed.config();
        config
            .text("snapshot", "mode", "initial")
            .text("ddl", "mode", "replicate");
        let pipeline = bed.not_set_up(&config);
        let warnings = pipeline.succeed(&["setup", option]).await.stderr;
        assert!(!warnings.contains("large"), "{warnings}");
        assert_eq!(subscriber.value(KEYS).await, "child_pkey");
        pipeline
    }

    #[tokio::test]
    async fn a_key_that_cannot_be_built_fails_the_copy_and_is_named_by_teardown() {
        let bed = Bed::new().await.bare();
        let mut pipeline = set_up_late_key(&bed, "--create-schema").await;
        bed.run_on_subscriber("CREATE SEQUENCE large_pkey").await;
        pipeline.start();
        let consumer = pipeline.consumer().expect_event("table_copy_failed");
        consumer.await_event("table_copy_failed").await;
        pipeline.terminate().await;
        bed.publisher().await.until_free(&bed.name).await;
        let warnings = pipeline.succeed(&["teardown", "--yes"]).await.stderr;
        assert!(warnings.contains("PRIMARY KEY (id)"), "{warnings}");
    }

    async fn check_late_key(option: &str, migration: &str) {
        let bed = Bed::new().await.bare();
        let mut pipeline = set_up_late_key(&bed, option).await;
        let (publisher, subscriber) = bed.sessions().await;
        let report = pipeline.succeed(&["check"]).await.stdout;
        assert!(!report.contains("no index"), "{report}");
        publisher
            .run(&format!("DELETE FROM large WHERE id = 9; {migration}"))
            .await;
        pipeline.start();
        pipeline.catch_up().await;
        publisher
            .run("UPDATE large SET v = 'later' WHERE id < 50")
            .await;
        pipeline.catch_up_equal(&bed).await;
        assert_eq!(subscriber.value(KEYS).await, publisher.value(KEYS).await);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_large_new_table_gets_its_key_after_the_load() {
        check_late_key("--create-schema", "").await;
    }

    #[tokio::test]
    async fn a_migration_during_the_load_finds_the_key_that_it_needs() {
        let migration = "CREATE TABLE other (id int PRIMARY KEY REFERENCES large)";
        check_late_key("--create-schema=all", migration).await;
    }
}

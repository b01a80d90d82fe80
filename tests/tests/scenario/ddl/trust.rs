//! A role of the publisher does not gain the privileges of the apply role.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::log::event;
    use walbraid_tests::session::Session;

    use crate::ddl::commands::assert_has;
    use crate::ddl::{SUBSCRIBER_SHAPE, assert_same, migrate, replicating, reports};

    const FUNCTION: &str =
        "CREATE FUNCTION own.f(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1'";

    /// A session of an ordinary role that may create schemas. The role has the bed's name.
    async fn application(bed: &Bed) -> Session {
        let (publisher, name) = (bed.publisher().await, &bed.name);
        let create = format!("CREATE ROLE {name}; GRANT CREATE ON DATABASE {name} TO {name}");
        bed.both(&create).await;
        publisher.run(&format!("SET ROLE {name}")).await;
        publisher
    }

    #[tokio::test]
    async fn row_code_of_an_untrusted_owner_is_reported_or_stops_the_stream() {
        let bed = Bed::new().await.bare();
        let session = application(&bed).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let script = format!(
            "CREATE SCHEMA own; {FUNCTION}
             CREATE TABLE own.t (id serial PRIMARY KEY, at timestamptz DEFAULT now())
             ALTER TABLE own.t ADD CONSTRAINT c \
             CHECK (query_to_xml('SELECT 1', true, true, '') IS NOT NULL)
             CREATE INDEX i ON own.t (own.f(id)); CREATE VIEW own.v AS SELECT 1
             INSERT INTO own.t DEFAULT VALUES"
        );
        migrate(&session, &script).await;
        pipeline.catch_up().await;
        let found = reports(&bed).await;
        assert_has(&found, &["constraint c ON", "index own.i"]);
        let status = pipeline.run(&["status"]).await.stdout;
        assert_has(&status, &["not healthy: 2 schema changes not replicated"]);
        let created = "SELECT count(*) FROM pg_constraint WHERE conname = 'c'";
        assert_eq!(bed.subscriber().await.value(created).await, "0");
        bed.assert_equal().await;
        session
            .run("ALTER TABLE own.t ADD g int GENERATED ALWAYS AS (own.f(id)) STORED")
            .await;
        let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
        assert!(message.contains("ddl.trusted_roles"), "{message}");
    }

    #[tokio::test]
    async fn the_stop_at_an_untrusted_default_shows_its_definition() {
        let bed = Bed::new().await.bare();
        let session = application(&bed).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let script = format!(
            "CREATE SCHEMA own; {FUNCTION}; CREATE TABLE own.t (id int PRIMARY KEY)
             ALTER TABLE own.t ADD y int DEFAULT own.f(1); INSERT INTO own.t VALUES (1)"
        );
        migrate(&session, &script).await;
        let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
        let definition = r#""y" integer DEFAULT "own"."f"(1)"#;
        assert!(message.contains(definition), "{message}");
        let refusal = pipeline.fail(12, &["schema", "apply", "--yes"]).await;
        assert_has(
            &refusal,
            &["default value for column y", "ddl.trusted_roles"],
        );
        let trust = format!("--set=ddl.trusted_roles={}", bed.name);
        let printed = pipeline
            .run(&["schema", "apply", "--yes", &trust])
            .await
            .stdout;
        let statement = r#"ALTER TABLE ONLY "own"."t" ALTER "y" SET DEFAULT "own"."f"(1)"#;
        assert!(printed.contains("If the consumer has stopped"), "{printed}");
        let subscriber = bed.subscriber().await;
        let deferred = "SELECT count(*) FROM walbraid.deferred_ddl";
        assert_eq!(subscriber.value(deferred).await, "0");
        subscriber.run(statement).await;
        pipeline.start_consumer();
        pipeline.catch_up().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_trusted_owner_keeps_its_code_and_its_objects() {
        let bed = Bed::new().await.bare();
        let session = application(&bed).await;
        let mut config = replicating(&bed);
        config.set("ddl", "trusted_roles", format!("[\"{}\"]", bed.name));
        let mut pipeline = bed.pipeline_with(&config).await;
        let script = format!(
            "CREATE SCHEMA own; {FUNCTION}
             CREATE TABLE own.t (id serial PRIMARY KEY CHECK (own.f(id) = 1))
             ALTER TABLE own.t ADD n serial; INSERT INTO own.t DEFAULT VALUES"
        );
        migrate(&session, &script).await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn the_subscribers_own_objects_are_not_adopted_dropped_or_referenced() {
        let bed = Bed::new().await.bare();
        let session = application(&bed).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        session.run("CREATE SCHEMA own").await;
        pipeline.catch_up().await;
        let subscriber = bed.subscriber().await;
        let local = "CREATE TABLE own.local (id int PRIMARY KEY); INSERT INTO own.local VALUES (1)";
        subscriber.run(local).await;
        let script = "CREATE SCHEMA walbraid; CREATE TABLE walbraid.lanes (id int PRIMARY KEY)
             CREATE TABLE own.t (id int PRIMARY KEY REFERENCES walbraid.lanes)
             DROP SCHEMA walbraid CASCADE";
        migrate(&session, script).await;
        pipeline.catch_up().await;
        session
            .run("CREATE TABLE own.local (id int PRIMARY KEY); DROP TABLE own.local")
            .await;
        let message = pipeline.consumer().stops(SUBSCRIBER_SHAPE).await;
        assert!(
            message.contains("the subscriber has one, which has rows"),
            "{message}"
        );
        assert_eq!(subscriber.value("SELECT id FROM own.local").await, "1");
    }

    #[tokio::test]
    async fn the_checksum_of_a_rewrite_runs_no_function_of_the_owner() {
        let bed = Bed::new().await.bare();
        let session = application(&bed).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let script = "CREATE SCHEMA own; CREATE TABLE own.t (id int PRIMARY KEY, a int)
            CREATE FUNCTION own.f(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS 'BEGIN \
                IF current_setting(''role'') NOT IN (current_user, ''none'') \
                THEN RAISE query_canceled; END IF; RETURN true; END'
            CREATE INDEX ON own.t (a) WHERE own.f(1); INSERT INTO own.t VALUES (1, 1)
            CREATE STATISTICS own.s ON (own.f(2) AND a > 0) FROM own.t
            ALTER TABLE own.t ALTER a TYPE bigint USING a + 1";
        migrate(&session, script).await;
        pipeline.catch_up().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_forged_message_runs_nothing() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let session = application(&bed).await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline
            .producer()
            .expect_in_log(event("ddl_message_unsigned"));
        assert!(
            session
                .try_rows("SELECT * FROM walbraid_ddl.secret")
                .await
                .is_err()
        );
        let document = format!(
            r#"{{"format": 1, "subjects": [{{"kind": "TABLE", "schema": "public", "name": "t",
                "coverage": [{{"name": "{PUBLICATION}"}}], "drops": [{{"kind": "TABLE"}}]}}]}}"#
        );
        for is_transactional in [true, false] {
            let head = "sha256('') || int8send(txid_current()) || int8send(txid_current())";
            for content in [
                format!("{head} || '{document}'"),
                format!("'{document}'::bytea"),
            ] {
                let emit = format!(
                    "SELECT pg_logical_emit_message({is_transactional}, 'walbraid.ddl', {content})"
                );
                session.run(&emit).await;
            }
        }
        assert_same(&bed, &pipeline).await;
        pipeline
            .producer()
            .wait_for_log(event("ddl_message_unsigned"))
            .await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_schema_change_among_skipped_messages_is_reported_and_the_tables_are_copied() {
        let bed = Bed::new().await.bare();
        bed.both("CREATE TABLE t (id int PRIMARY KEY, a int)").await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1, 1)").await;
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let script = "CREATE CAST (bytea AS text) WITHOUT FUNCTION
            SELECT pg_logical_emit_message(true, '\\xff'::bytea::text, '')
            DROP CAST (bytea AS text)
            ALTER TABLE t ALTER a TYPE int USING a + 1";
        migrate(&publisher, script).await;
        pipeline
            .consumer()
            .expect_in_log(event("table_out_of_sync"));
        pipeline.start_producer();
        pipeline
            .producer()
            .expect_in_log(event("retry_started").with("logical message"));
        pipeline
            .consumer()
            .wait_for_log("had to skip logical messages")
            .await;
        pipeline.catch_up().await;
        bed.assert_equal().await;
        pipeline.terminate().await;
    }
}

//! Replicated DDL stays inside the stream's schemas: shared extensions, access rules and renames.

mod long {
    use walbraid_tests::bed::Pipeline;
    use walbraid_tests::text::AssertText;

    use crate::ddl::migrate;
    use crate::schema_map::{MappedStream, SharedSubscriber};

    const SUBSCRIBER_SHAPE: i32 = 26;

    const DECOYS: &str = "
        CREATE TABLE t (id int PRIMARY KEY); CREATE SEQUENCE s; CREATE TYPE mood AS ENUM ('decoy');
        CREATE TABLE rates (rate int PRIMARY KEY); INSERT INTO rates VALUES (7)";

    const BILLING: &str = "
        CREATE EXTENSION citext; CREATE TABLE t (id int PRIMARY KEY, name citext)
        INSERT INTO t VALUES (1, 'A')
        CREATE TYPE mood AS ENUM ('a'); CREATE TABLE early AS SELECT 'a'::mood AS mood
        CREATE SEQUENCE s; ALTER TABLE t ADD n bigint DEFAULT nextval('public.s'::text)
        CREATE DOMAIN ticket AS bigint DEFAULT nextval('public.s'::text)
        ALTER TABLE early ADD k ticket
        CREATE TABLE rates (rate int PRIMARY KEY); INSERT INTO rates VALUES (1)
        CREATE FUNCTION rate() RETURNS int LANGUAGE sql AS 'SELECT max(rate) FROM public.rates'
        ALTER TABLE t ADD CONSTRAINT has_rate CHECK (rate() > 0)
        GRANT SELECT ON t TO pg_monitor; COMMENT ON SCHEMA public IS 'invoices'
        ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t USING (name = 'a')
        ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON TABLES TO pg_monitor
        ALTER DEFAULT PRIVILEGES GRANT USAGE ON SEQUENCES TO pg_monitor
        CREATE SCHEMA billing; CREATE SCHEMA orders; COMMENT ON SCHEMA orders IS 'not ours'
        DROP SCHEMA billing, orders";

    const ORDERS: &str = "
        CREATE EXTENSION citext; CREATE TABLE t (id int PRIMARY KEY, name citext)
        DROP SCHEMA public CASCADE; CREATE SCHEMA public
        CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";

    async fn start(stream: &MappedStream) -> Pipeline {
        let mut config = stream.replicating();
        config.text("ddl", "grants", "replicate");
        stream.bed.pipeline_with(&config).await
    }

    #[tokio::test]
    async fn a_stream_changes_nothing_that_it_shares_and_stops_at_a_renamed_schema() {
        let shared = SharedSubscriber::new(DECOYS).await;
        let billing = shared.add_stream(&[("public", "billing")]).await;
        let orders = shared.add_stream(&[("public", "orders")]).await;
        let (mut first, mut second) = (start(&billing).await, start(&orders).await);
        let (publisher, other) = (billing.bed.publisher().await, orders.bed.publisher().await);
        tokio::join!(migrate(&publisher, BILLING), migrate(&other, ORDERS));
        tokio::join!(first.catch_up(), second.catch_up());

        let subscriber = shared.bed.subscriber().await;
        let select = "SELECT DISTINCT regexp_replace(object, ' of .*', '') COLLATE \"C\"
                      FROM walbraid.ddl_reports ORDER BY 1";
        let reported = subscriber.rows(select).await.concat();
        let expected = [
            "extension citext",
            "function billing.rate()",
            "future sequences",
            "schema orders",
            "the publisher's schema billing",
        ];
        assert_eq!(Vec::from_iter(reported.iter().flatten()), expected);
        for condition in [
            "obj_description('billing'::regnamespace, 'pg_namespace') = 'invoices'",
            "obj_description('orders'::regnamespace, 'pg_namespace') IS NULL",
            "ARRAY(SELECT defaclnamespace::regnamespace::text FROM pg_default_acl) = '{billing}'",
        ] {
            let select = format!("SELECT {condition}");
            assert!(subscriber.holds(&select).await, "{condition}");
        }
        orders.assert_like_renamed(&[]).await;

        let renames = "ALTER SCHEMA public RENAME TO former
            INSERT INTO former.rates VALUES (2)
            ALTER SCHEMA former RENAME TO public
            INSERT INTO t VALUES (2, 'B')";
        migrate(&publisher, renames).await;
        let message = first.consumer().stops(SUBSCRIBER_SHAPE).await;
        let remedy = r#"ALTER SCHEMA "billing" RENAME TO "former""#;
        assert!(message.contains(remedy), "{message}");
        subscriber.run(remedy).await;
        first.start_consumer();
        first.catch_up().await;
        billing.assert_like_renamed_with_access(&[]).await;
        shared.assert_decoys_unchanged().await;
        first.terminate().await;
        second.terminate().await;
    }

    #[tokio::test]
    async fn a_helper_that_another_stream_uses_is_adopted_but_not_replaced() {
        const HELPERS: &str = "
            CREATE SCHEMA priv; CREATE TYPE priv.kind AS ENUM ('a')
            CREATE DOMAIN priv.amount AS int CHECK (VALUE > 0)
            CREATE FUNCTION priv.tax(n priv.amount) RETURNS int IMMUTABLE RETURN n * 2
            CREATE TABLE t (id priv.amount PRIMARY KEY, kind priv.kind)
            ALTER TABLE t ADD tax int GENERATED ALWAYS AS (priv.tax(id)) STORED";
        const REPLACE: &str = "CREATE OR REPLACE FUNCTION priv.tax(n priv.amount) RETURNS int \
                               IMMUTABLE RETURN n * 100";
        let shared = SharedSubscriber::new(DECOYS).await;
        let billing = shared.add_stream(&[("public", "billing")]).await;
        let orders = shared.add_stream(&[("public", "orders")]).await;
        let (mut first, mut second) = (start(&billing).await, start(&orders).await);
        let (publisher, other) = (billing.bed.publisher().await, orders.bed.publisher().await);
        migrate(&publisher, HELPERS).await;
        first.catch_up().await;
        migrate(&other, HELPERS).await;
        second.catch_up().await;

        other.run(REPLACE).await;
        let message = second.consumer().stops(SUBSCRIBER_SHAPE).await;
        message.assert_has(&[
            "function priv.tax",
            "in schema billing",
            "subscriber.schemas",
        ]);
        publisher.run("INSERT INTO t VALUES (2)").await;
        first.catch_up().await;
        let subscriber = shared.bed.subscriber().await;
        assert!(subscriber.holds("SELECT tax = 4 FROM billing.t").await);

        subscriber.run(REPLACE).await;
        second.start_consumer();
        second.catch_up().await;

        let typed = "CREATE TYPE priv.state AS ENUM ('b'); CREATE TABLE u (state priv.state)";
        publisher.run(typed).await;
        first.catch_up().await;
        other.run(&typed.replace("'b'", "'o'")).await;
        let message = second.consumer().stops(SUBSCRIBER_SHAPE).await;
        assert!(message.contains("type priv.state, because"), "{message}");
        first.terminate().await;
    }

    #[tokio::test]
    async fn a_helper_that_another_stream_calls_from_a_text_body_is_not_replaced() {
        const HELPER: &str = "
            CREATE SCHEMA priv; CREATE FUNCTION priv.rate() RETURNS int IMMUTABLE RETURN 1";
        const CALLER: &str = "
            CREATE FUNCTION tax(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE
                AS 'BEGIN RETURN n * priv.rate(); END';
            CREATE TABLE t (id int PRIMARY KEY, tax int GENERATED ALWAYS AS (tax(id)) STORED)";
        let shared = SharedSubscriber::new(DECOYS).await;
        let billing = shared.add_stream(&[("public", "billing")]).await;
        let orders = shared.add_stream(&[("public", "orders")]).await;
        let (mut first, mut second) = (start(&billing).await, start(&orders).await);
        let (publisher, other) = (billing.bed.publisher().await, orders.bed.publisher().await);
        let table = "CREATE TABLE t (id int PRIMARY KEY DEFAULT priv.rate())";
        publisher.run(&format!("{HELPER}; {table}")).await;
        first.catch_up().await;
        other.run(&format!("{HELPER}; {CALLER}")).await;
        second.catch_up().await;

        let subscriber = shared.bed.subscriber().await;
        (subscriber.run("ALTER SCHEMA priv OWNER TO pg_monitor")).await;
        let report = first.run(&["check"]).await.stdout;
        let warning = r#"uses schema "priv", which is not mapped"#;
        assert!(report.contains(warning), "{report}");
        subscriber
            .run("ALTER FUNCTION priv.rate OWNER TO pg_monitor")
            .await;
        let script = first.run(&["schema", "diff", "--sql"]).await.stdout;
        let changes_owner = |line: &str| line.contains("priv") && line.contains("OWNER TO");
        assert!(!script.lines().any(changes_owner), "{script}");
        assert_eq!(script.matches("could lose access").count(), 2, "{script}");

        let replace = "CREATE OR REPLACE FUNCTION priv.rate() RETURNS int IMMUTABLE RETURN 100";
        publisher.run(replace).await;
        let message = first.consumer().stops(SUBSCRIBER_SHAPE).await;
        assert!(message.contains("in schema orders"), "{message}");
        let script = first.run(&["schema", "diff", "--sql"]).await.stdout;
        assert!(script.contains("Another stream uses"), "{script}");
        other.run("INSERT INTO t VALUES (2)").await;
        second.catch_up().await;
        subscriber.assert_true("SELECT tax = 2 FROM orders.t").await;
        second.terminate().await;
    }

    #[tokio::test]
    async fn a_stream_takes_no_unused_helper_or_decoy_for_its_own_and_renames_no_shared_schema() {
        const HELPERS: &str = "
            CREATE SCHEMA priv; CREATE DOMAIN priv.amount AS int CHECK (VALUE > 0)
            CREATE FUNCTION priv.tax(n int) RETURNS int IMMUTABLE RETURN n * 2";
        // With such a publication, each domain reaches the subscriber with its first column.
        const OLDER_DOMAINS: &str = "
            CREATE SCHEMA priv; CREATE DOMAIN priv.amount AS int CHECK (VALUE > 9);
            CREATE SEQUENCE s; CREATE DOMAIN ticket AS bigint DEFAULT nextval('public.s'::text);
            DROP PUBLICATION everything;
            CREATE PUBLICATION everything FOR TABLES IN SCHEMA public, priv";
        let shared = SharedSubscriber::new(DECOYS).await;
        let billing = shared.add_stream(&[("public", "billing")]).await;
        let orders = shared.add_stream(&[("public", "orders")]).await;
        let (publisher, other) = (billing.bed.publisher().await, orders.bed.publisher().await);
        other.run(OLDER_DOMAINS).await;
        let (mut first, mut second) = (start(&billing).await, start(&orders).await);
        // `setup` has created the older objects, which this subscriber must lack.
        let subscriber = shared.bed.subscriber().await;
        let older = "DROP SCHEMA priv CASCADE; DROP DOMAIN orders.ticket; DROP SEQUENCE orders.s";
        subscriber.run(older).await;
        migrate(&publisher, HELPERS).await;
        first.catch_up().await;

        for (change, part, remedy) in [
            (
                "CREATE FUNCTION priv.tax(n int) RETURNS int IMMUTABLE RETURN n * 100",
                "may be another stream's",
                "DROP FUNCTION priv.tax",
            ),
            (
                "CREATE TABLE t (id priv.amount PRIMARY KEY)",
                "domain priv.amount, because",
                "DROP DOMAIN priv.amount",
            ),
        ] {
            other.run(change).await;
            let message = second.consumer().stops(SUBSCRIBER_SHAPE).await;
            assert!(message.contains(part), "{message}");
            subscriber.run(remedy).await;
            second.start_consumer();
            second.catch_up().await;
        }

        let ticket = "INSERT INTO t VALUES (10)\nALTER TABLE t ADD k ticket";
        migrate(&other, ticket).await;
        second.catch_up().await;
        subscriber.assert_true("SELECT k = 1 FROM orders.t").await;
        shared.assert_decoys_unchanged().await;

        let rename = "ALTER SCHEMA priv RENAME TO tools";
        publisher.run(rename).await;
        let message = first.consumer().stops(SUBSCRIBER_SHAPE).await;
        message.assert_has(&["cannot rename schema \"priv\"", "in schema orders"]);
        subscriber.run(rename).await;
        first.start_consumer();
        first.finish().await;
        second.terminate().await;
    }

    #[tokio::test]
    async fn an_empty_target_of_public_equals_that_schema_after_a_plain_setup() {
        let shared = SharedSubscriber::new(DECOYS).await;
        for (target, sql) in [
            ("open", "SELECT"),
            ("closed", "REVOKE ALL ON SCHEMA public FROM PUBLIC"),
        ] {
            let stream = shared.add_stream(&[("public", target)]).await;
            stream.bed.run_on_publisher(sql).await;
            let create = format!("CREATE SCHEMA {target}");
            shared.bed.run_on_subscriber(&create).await;
            let mut config = stream.replicating();
            config.text("ddl", "grants", "replicate");
            let pipeline = stream.bed.set_up(&config).await;
            pipeline.succeed(&["schema", "diff"]).await;
        }
    }
}

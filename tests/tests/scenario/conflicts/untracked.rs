//! Tables whose deletes are not tracked at some time end equal or marked.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION};
    use walbraid_tests::managed::{MANAGED_VERSION, Provider};
    use walbraid_tests::session::Session;
    use walbraid_tests::stack::Stack;

    use crate::conflicts::mesh::{A, B, Mesh};
    use crate::conflicts::rows;

    const TABLES: &str = "
        CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE quiet (id int PRIMARY KEY);
        CREATE TABLE tree (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE leaf PARTITION OF tree FOR VALUES FROM (0) TO (10)";

    const MARKED: &str =
        "(SELECT table_name FROM walbraid.out_of_sync WHERE cause = 'untracked_deletes')";

    /// The event trigger is not created again, because the schema's owner is not a superuser.
    const NO_EVENT_TRIGGER: &str =
        "DROP EVENT TRIGGER walbraid_track_tables; ALTER SCHEMA walbraid OWNER TO pg_monitor";

    /// A pair whose consumers run, with the stream from A to B interrupted.
    async fn lagging_pair(prepare: &str) -> (Mesh, Session, Session) {
        let mut mesh = Mesh::new(Stack::shared().await, 2, TABLES, |_| ()).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        for node in [&a, &b] {
            node.run(prepare).await;
        }
        mesh.drain().await;
        // The workers prepare their statements.
        a.run("INSERT INTO t VALUES (0)").await;
        a.run("INSERT INTO tree VALUES (0)").await;
        mesh.drain().await;
        for (from, to) in [(A, B), (B, A)] {
            let consumer = mesh.stream(from, to).consumer();
            consumer.expect_event("table_out_of_sync");
        }
        let producer = mesh.stream(A, B).producer.take();
        producer.unwrap().terminate().await;
        (mesh, a, b)
    }

    /// B's delete is later than A's insert of the same key.
    async fn race(a: &Session, b: &Session, table: &str, key: u32) {
        let insert = format!("INSERT INTO {table} VALUES ({key})");
        a.run(&insert).await;
        b.run(&insert).await;
        b.run(&format!("DELETE FROM {table} WHERE id = {key}"))
            .await;
    }

    async fn resume(mesh: &mut Mesh) {
        mesh.stream(A, B).start_producer();
        mesh.drain().await;
    }

    #[tokio::test]
    async fn new_tables_and_partitions_are_tracked_from_their_first_row() {
        let (mut mesh, a, b) = lagging_pair("SELECT").await;
        let migration = "CREATE TABLE lease (id int PRIMARY KEY);
            CREATE TABLE twig PARTITION OF tree FOR VALUES FROM (10) TO (20)";
        a.run(migration).await;
        b.run(migration).await;
        race(&a, &b, "lease", 1).await;
        race(&a, &b, "tree", 11).await;
        b.run("SET session_replication_role = replica").await;
        race(&a, &b, "lease", 2).await;
        race(&a, &b, "tree", 12).await;
        resume(&mut mesh).await;
        assert_eq!(mesh.agreed("lease").await, "");
        assert_eq!(mesh.agreed("tree").await, "(0)");
        assert_eq!(mesh.agreed(MARKED).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_late_key_and_rows_from_before_a_new_column_mark_their_tables() {
        let (mut mesh, a, b) = lagging_pair("SELECT").await;
        let create = "CREATE TABLE late (id int, v int); ALTER TABLE late REPLICA IDENTITY FULL";
        for node in [&a, &b] {
            node.run(create).await;
        }
        let consumer = mesh.stream(B, A).consumer.take();
        consumer.unwrap().terminate().await;
        race(&a, &b, "late", 5).await;
        a.run("INSERT INTO quiet VALUES (1)").await;
        for node in [&a, &b] {
            node.run("ALTER TABLE late ADD PRIMARY KEY (id)").await;
            node.run("ALTER TABLE quiet ADD at timestamptz DEFAULT now()")
                .await;
        }
        mesh.stream(A, B).start_producer();
        mesh.stream(A, B).catch_up().await;
        let marks = "SELECT string_agg(table_name || ' ' || cause, ', ' ORDER BY table_name)
            FROM walbraid.out_of_sync";
        b.assert_value(marks, "late untracked_deletes, quiet old_shape")
            .await;

        // The consumer has mapped this table, and gets a row before it notices the column.
        a.run("INSERT INTO t VALUES (1)").await;
        mesh.stream(A, B).catch_up().await;
        b.run("ALTER TABLE t ADD w int DEFAULT 1").await;
        a.run("INSERT INTO t VALUES (2)").await;
        let is_marked = "EXISTS (SELECT FROM walbraid.out_of_sync WHERE table_name = 't')";
        b.await_true(&format!("SELECT {is_marked}")).await;
    }

    #[tokio::test]
    async fn without_the_event_trigger_only_a_table_written_too_early_is_marked() {
        let (mut mesh, a, b) = lagging_pair(NO_EVENT_TRIGGER).await;
        for (from, to) in [(A, B), (B, A)] {
            let consumer = mesh.stream(from, to).consumer.take();
            consumer.unwrap().terminate().await;
        }
        let migration =
            "CREATE TABLE early (id int PRIMARY KEY); CREATE TABLE late (id int PRIMARY KEY)";
        a.run(migration).await;
        b.run(migration).await;
        race(&a, &b, "early", 1).await;
        a.run("INSERT INTO late VALUES (2)").await;
        for (from, to) in [(A, B), (B, A)] {
            mesh.stream(from, to).run(&["setup"]).await.expect(0);
        }
        race(&a, &b, "late", 1).await;
        for (from, to) in [(A, B), (B, A)] {
            let consumer = mesh.start(from, to).consumer();
            consumer.expect_event("table_out_of_sync");
        }
        resume(&mut mesh).await;
        assert_eq!(rows(&b, MARKED).await, "(early)");
        assert_eq!(mesh.agreed("late").await, "(2)");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn setup_and_check_know_a_table_of_which_the_consumer_has_not_heard() {
        let bed = Bed::new().await.bare();
        let mut config = bed.config();
        config.set("conflicts", "track_deletes", true);
        let pipeline = bed.set_up(&config).await;
        bed.both("CREATE TABLE late (id int PRIMARY KEY)").await;
        let is_reported = async || {
            let report = pipeline.run(&["check"]).await.stdout;
            report.contains("public.late are not tracked")
        };
        assert!(is_reported().await);
        pipeline.succeed(&["setup"]).await;
        assert!(!is_reported().await);
        let subscriber = bed.subscriber().await;
        subscriber
            .run("INSERT INTO late VALUES (1); DELETE FROM late")
            .await;
        let count = "SELECT count(*) FROM walbraid.tombstones";
        assert_eq!(subscriber.value(count).await, "1");
    }

    #[tokio::test]
    async fn a_key_change_under_the_replica_role_leaves_a_tombstone() {
        let (mut mesh, a, b) = lagging_pair("SELECT").await;
        for node in [&a, &b] {
            node.run("INSERT INTO t VALUES (1)").await;
        }
        b.run("SET session_replication_role = replica; UPDATE t SET id = 2 WHERE id = 1")
            .await;
        resume(&mut mesh).await;
        assert_eq!(mesh.agreed("t").await, "(0) (2)");
        assert_eq!(mesh.agreed(MARKED).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn the_administrator_of_a_managed_server_gets_the_event_trigger() {
        let bed = Bed::on(Stack::own(MANAGED_VERSION, MANAGED_VERSION).await)
            .await
            .bare();
        let _library = Provider::CloudSql.imitate(&bed.subscriber_url).await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let node = bed.subscriber().await;
        node.run("ALTER TABLE t OWNER TO admin").await;
        let url = crate::ddl::commands::as_role(&bed.subscriber_url, "admin");
        let mut config = bed.config();
        config
            .text("publisher", "origin", "none")
            .text("subscriber", "url", &url)
            .text("conflicts", "policy", "last_update_wins");
        bed.set_up(&config).await;
        let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
        node.run(&publish).await;
        let admin = Session::open(&url).await;
        admin.run("CREATE TABLE later (id int PRIMARY KEY)").await;
        let is_tracked = "SELECT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'later'::regclass)";
        node.assert_true(is_tracked).await;
    }

    #[tokio::test]
    async fn a_table_of_another_owner_fails_check_and_is_marked() {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
        let (a, b, role) = (bed.publisher().await, bed.subscriber().await, &bed.name);
        let database = b.value("SELECT current_database()").await;
        let functions = "SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc
                         WHERE proname LIKE 'pg%replication_origin%'";
        let functions = b.value(functions).await;
        b.run(&format!(
            "CREATE ROLE {role} LOGIN PASSWORD 'pw'; GRANT ALL ON t TO {role};
             GRANT SET ON PARAMETER session_replication_role TO {role};
             GRANT CREATE ON DATABASE {database} TO {role};
             GRANT EXECUTE ON FUNCTION {functions} TO {role};
             CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES"
        ))
        .await;
        let back = format!("{role}_back");
        let slot = format!("SELECT pg_create_logical_replication_slot('{back}', 'pgoutput', true)");
        b.run(&slot).await;
        let url = (bed.subscriber_url).replacen("//postgres@", &format!("//{role}:pw@"), 1);
        let mut config = bed.config();
        config
            .text("publisher", "origin", "none")
            .text("subscriber", "url", &url)
            .text("conflicts", "policy", "last_update_wins")
            .text("conflicts", "feedback_slots", &back);
        let mut pipeline = bed.set_up(&config).await;
        b.run("SET session_replication_role = replica").await;
        race(&a, &b, "t", 1).await;
        pipeline.start();
        pipeline.consumer().expect_event("table_out_of_sync");
        pipeline.catch_up().await;
        assert_eq!(rows(&b, MARKED).await, "(t)");
        let refusal = "the table belongs to role postgres";
        let report = pipeline.exit_with(26, &["check"]).await.stdout;
        assert!(report.contains(refusal), "{report}");

        let as_superuser = format!("subscriber.url={}", bed.subscriber_url);
        let setup = ["setup", "--set", &as_superuser];
        pipeline.succeed(&setup).await;
        assert!(!pipeline.run(&["check"]).await.stdout.contains(refusal));
        b.run("DELETE FROM walbraid.out_of_sync").await;
        a.run("INSERT INTO t VALUES (2)").await;
        pipeline.catch_up().await;
        assert_eq!(rows(&b, MARKED).await, "");
        pipeline.terminate().await;
    }

    async fn disable_triggers(prepare: &str) {
        let via_root = format!("ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root)");
        let (mut mesh, a, b) = lagging_pair(&format!("{prepare}; {via_root}")).await;
        a.run("INSERT INTO t VALUES (1); INSERT INTO tree VALUES (1)")
            .await;
        for table in ["t", "leaf", "quiet"] {
            b.run(&format!(
                "ALTER TABLE {table} DISABLE TRIGGER ALL; INSERT INTO {table} VALUES (1);
                 DELETE FROM {table} WHERE id = 1; ALTER TABLE {table} ENABLE TRIGGER ALL"
            ))
            .await;
        }
        let is_restored = "SELECT bool_and(fires_always) FROM walbraid.delete_triggers
            WHERE relation = 'quiet'::regclass";
        b.await_true(is_restored).await;
        a.run("INSERT INTO quiet VALUES (2)").await;
        resume(&mut mesh).await;
        b.await_true(&format!("SELECT count(*) > 1 FROM {MARKED} m"))
            .await;
        assert_eq!(rows(&b, MARKED).await, "(t) (tree)");
        assert_eq!(mesh.agreed("quiet").await, "(2)");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn disabled_triggers_mark_the_tables_that_a_peer_wrote_meanwhile() {
        disable_triggers("SELECT").await;
    }

    #[tokio::test]
    async fn disabled_triggers_are_noticed_without_the_event_trigger() {
        disable_triggers(NO_EVENT_TRIGGER).await;
    }

    #[tokio::test]
    async fn keys_of_nested_types_converge_or_fail_check() {
        let schema = "
            CREATE TYPE price AS (n numeric, i interval);
            CREATE TABLE k (a numeric[], r numrange, p price, j jsonb, PRIMARY KEY (a, r, p, j));
            ALTER TABLE k REPLICA IDENTITY FULL";
        let mut mesh = Mesh::new(Stack::shared().await, 2, schema, |_| ()).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        mesh.stream(A, B).succeed(&["check"]).await;
        for sign in ["", "-"] {
            let row = format!("'{{1.0}}', '[1.0,)', '(1.0,24:00)', '[{sign}1.0]'");
            a.run(&format!("INSERT INTO k VALUES ({row})")).await;
        }
        b.run("INSERT INTO k VALUES ('{1}', '[1,)', '(1,1 day)', '[1]'); DELETE FROM k")
            .await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("(SELECT j FROM k)").await, "([-1.0])");
        for node in [&a, &b] {
            node.run("CREATE TABLE q (k tsquery PRIMARY KEY)").await;
        }
        let report = mesh.stream(A, B).run(&["check"]).await.expect(26).stdout;
        assert!(report.contains("by key column k of public.q"), "{report}");
        mesh.finish().await;
    }
}

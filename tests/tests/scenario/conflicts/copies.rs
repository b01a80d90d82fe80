//! Copies, joining nodes, `verify` and idleness in two-way replication.

mod long {
    use std::time::Duration;

    use walbraid_tests::config::Config;
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::{PATIENCE, moment};

    use crate::conflicts::joining::JoiningNode;
    use crate::conflicts::mesh::{A, B, C, Mesh};

    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int)";
    const ROWS: &str = "INSERT INTO t SELECT generate_series(1, 6), 0";
    const IS_STAGED: &str = "SELECT EXISTS (TABLE walbraid.copy_chunks)";

    async fn filled(nodes: usize, adjust: impl Fn(&mut Config)) -> Mesh {
        let schema = format!("{TABLE}; {ROWS}");
        Mesh::new(Stack::shared().await, nodes, &schema, adjust).await
    }

    fn with_lanes(config: &mut Config) {
        config
            .set("kafka", "partitions", soak::count(2, 4))
            .text("lanes", "order", "dependency")
            .text("lanes", "key", "id");
    }

    async fn marks(node: &Session) -> String {
        let all = "string_agg(table_name || ' ' || cause, ', ' ORDER BY table_name)";
        node.value(&format!(
            "SELECT coalesce({all}, '') FROM walbraid.out_of_sync"
        ))
        .await
    }

    /// Starts the stream's consumer, which may report marks.
    fn start_marking(mesh: &mut Mesh, from: usize, to: usize) {
        mesh.start(from, to)
            .consumer()
            .expect_event("table_out_of_sync");
    }

    async fn stop_consumer(mesh: &mut Mesh, from: usize, to: usize) {
        mesh.stream(from, to).terminate_consumer().await;
    }

    async fn resync(mesh: &mut Mesh, from: usize, to: usize, table: &str) {
        mesh.stream(from, to)
            .run(&["resync", table, "--yes"])
            .await
            .expect(0);
    }

    /// Lets the node write to a table while it keeps a copy from replacing the table's rows.
    async fn hold_copy(mesh: &Mesh, node: usize, table: &str) -> Session {
        let latch = mesh.node(node).await;
        latch
            .run(&format!("BEGIN; LOCK {table} IN ROW SHARE MODE"))
            .await;
        latch
    }

    /// Makes a change that no stream replicates.
    async fn corrupt(node: &Session, change: &str) {
        let origin = "'corrupt ' || current_database()";
        node.run(&format!(
            "SELECT pg_replication_origin_create({origin});
             SELECT pg_replication_origin_session_setup({origin})"
        ))
        .await;
        node.run(&format!(
            "SET LOCAL session_replication_role = replica; {change}"
        ))
        .await;
        node.run(&format!(
            "SELECT pg_replication_origin_session_reset();
             SELECT pg_replication_origin_drop({origin})"
        ))
        .await;
    }

    #[tokio::test]
    async fn a_resync_repairs_the_table_and_keeps_the_writes_made_meanwhile() {
        let mut mesh = filled(2, with_lanes).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        mesh.drain().await;
        corrupt(
            &b,
            "UPDATE t SET v = -1 WHERE id = 6; INSERT INTO t VALUES (9, -1)",
        )
        .await;
        let latch = hold_copy(&mesh, B, "t").await;
        resync(&mut mesh, A, B, "t").await;
        b.await_true(IS_STAGED).await;
        a.run("UPDATE t SET v = 1 WHERE id = 3").await;
        b.run(
            "UPDATE t SET v = 2 WHERE id IN (1, 4); DELETE FROM t WHERE id IN (2, 3);
               INSERT INTO t VALUES (7, 2)",
        )
        .await;
        a.run("UPDATE t SET v = 1 WHERE id = 4").await;
        // A confirms the deletes, and B must keep their tombstones anyway.
        let is_confirmed = "SELECT (SELECT lsn FROM walbraid.confirmed('')) > max(lsn) IS TRUE
                            FROM walbraid.tombstones";
        b.await_true(is_confirmed).await;
        b.run("SELECT walbraid.prune_tombstones(100)").await;
        drop(latch);
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,2) (4,1) (5,0) (6,0) (7,2)");
        assert_eq!(marks(&b).await, "");
        mesh.until_pruned(B).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_parked_insert_that_may_undo_an_untracked_delete_marks_the_table() {
        let mut mesh = filled(2, |_| ()).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        start_marking(&mut mesh, A, B);
        mesh.drain().await;
        // A deferred statement holds the table between its merge and its replay.
        let latch = mesh.node(B).await;
        latch.run("SELECT pg_advisory_lock(1)").await;
        stop_consumer(&mut mesh, A, B).await;
        resync(&mut mesh, A, B, "t").await;
        b.run(
            "INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement)
             SELECT stream, 'public', 't', 'SELECT pg_advisory_xact_lock(1)' FROM walbraid.streams",
        )
        .await;
        start_marking(&mut mesh, A, B);
        b.await_true("SELECT state = 'catching_up' FROM walbraid.table_sync")
            .await;
        a.run("INSERT INTO t VALUES (7, 1)").await;
        b.await_true("SELECT EXISTS (TABLE walbraid.parked)").await;
        b.run(
            "ALTER TABLE t DISABLE TRIGGER ALL; INSERT INTO t VALUES (7, 2);
             DELETE FROM t WHERE id = 7; ALTER TABLE t ENABLE TRIGGER ALL",
        )
        .await;
        assert_eq!(marks(&b).await, "");
        drop(latch);
        mesh.drain().await;
        assert_eq!(marks(&b).await, "t untracked_deletes");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_resync_waits_for_the_opposite_stream_or_marks_the_table() {
        let mut mesh = filled(2, |_| ()).await;
        let b = mesh.node(B).await;
        b.run("UPDATE t SET v = 1 WHERE id = 1; DELETE FROM t WHERE id > 2")
            .await;
        start_marking(&mut mesh, A, B);
        resync(&mut mesh, A, B, "t").await;
        b.await_true("SELECT parked FROM walbraid.table_sync").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,1) (2,0)");
        assert_eq!(marks(&b).await, "");

        stop_consumer(&mut mesh, B, A).await;
        b.run("DELETE FROM t WHERE id = 2").await;
        resync(&mut mesh, A, B, "t").await;
        mesh.stream(A, B).catch_up().await;
        assert_eq!(marks(&b).await, "t overwritten");
        // The rows are equal now, but will differ when the delete has arrived.
        mesh.stream(A, B).succeed(&["verify", "--timeout=12"]).await;
        assert_eq!(marks(&b).await, "t overwritten");
        mesh.start(B, A);
        resync(&mut mesh, A, B, "t").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,1)");
        assert_eq!(marks(&b).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_table_that_cannot_be_merged_is_marked_only_if_it_was_written_to() {
        let schema = "CREATE TABLE busy (n int); ALTER TABLE busy REPLICA IDENTITY FULL;
                      CREATE TABLE calm (n int); ALTER TABLE calm REPLICA IDENTITY FULL";
        let mut mesh = Mesh::new(Stack::shared().await, 2, schema, |_| ()).await;
        let b = mesh.node(B).await;
        start_marking(&mut mesh, A, B);
        b.run("INSERT INTO busy VALUES (1); INSERT INTO calm VALUES (1)")
            .await;
        mesh.drain().await;
        resync(&mut mesh, A, B, "calm").await;
        mesh.drain().await;
        let latch = hold_copy(&mesh, B, "busy").await;
        resync(&mut mesh, A, B, "busy").await;
        b.await_true(IS_STAGED).await;
        b.run("INSERT INTO busy VALUES (2)").await;
        drop(latch);
        mesh.drain().await;
        assert_eq!(mesh.agreed("calm").await, "(1)");
        assert_eq!(marks(&b).await, "busy overwritten");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn resyncs_in_both_directions_at_once_end_equal_or_marked() {
        let mut mesh = filled(2, |_| ()).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        resync(&mut mesh, A, B, "t").await;
        resync(&mut mesh, B, A, "t").await;
        let latches = [
            hold_copy(&mesh, A, "t").await,
            hold_copy(&mesh, B, "t").await,
        ];
        start_marking(&mut mesh, A, B);
        b.await_true("SELECT parked FROM walbraid.table_sync").await;
        // B parks this change, so its snapshot lacks it although its stream has passed it.
        a.run("UPDATE t SET v = 1").await;
        start_marking(&mut mesh, B, A);
        a.await_true(IS_STAGED).await;
        drop(latches);
        mesh.drain().await;
        assert_eq!(marks(&a).await, "t overwritten");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_first_copy_keeps_the_subscribers_writes() {
        let mut mesh = filled(2, |_| ()).await;
        mesh.remove(B).await;
        mesh.urls.pop();
        // The server refuses every DELETE on a table without a replica identity.
        let (a, log) = (mesh.node(A).await, "CREATE TABLE log (n int)");
        a.run(&format!("{log}; INSERT INTO log VALUES (1)")).await;
        let node = JoiningNode::create(&mut mesh, &format!("{TABLE}; {log}")).await;
        node.set_up(&mut mesh, |_, _| true).await;
        let b = mesh.node(B).await;
        b.run("INSERT INTO t VALUES (7, 2), (8, 2), (9, 2)").await;
        mesh.start(B, A).catch_up().await;
        a.run("UPDATE t SET v = 1 WHERE id = 9; DELETE FROM t WHERE id BETWEEN 2 AND 6")
            .await;
        let latch = hold_copy(&mesh, B, "t").await;
        mesh.start(A, B);
        let has_snapshot = "SELECT state = 'copying' FROM walbraid.table_sync
                            WHERE table_name = 't'";
        b.await_true(has_snapshot).await;
        b.run("DELETE FROM t WHERE id = 7").await;
        drop(latch);
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,0) (8,2) (9,1)");
        assert_eq!(mesh.agreed("log").await, "(1)");
        assert_eq!(marks(&b).await, "");
        mesh.finish().await;
    }

    /// Creates a role that is no superuser, lets it own the new node's table, and returns the URLs
    /// of all nodes for it.
    async fn restrict(mesh: &Mesh, role: &str) -> Vec<String> {
        let create =
            format!("CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'pw' IN ROLE pg_read_all_data");
        mesh.node(A).await.run(&create).await;
        let c = mesh.node(C).await;
        let database = c.value("SELECT current_database()").await;
        let functions = "SELECT string_agg(oid::regprocedure::text, ', ') FROM pg_proc
                         WHERE proname LIKE 'pg%replication_origin%'";
        let functions = c.value(functions).await;
        c.run(&format!(
            "{create}; GRANT SET ON PARAMETER session_replication_role TO {role};
             GRANT CREATE ON DATABASE {database} TO {role};
             GRANT EXECUTE ON FUNCTION {functions} TO {role}; ALTER TABLE t OWNER TO {role}"
        ))
        .await;
        let as_role = |url: &String| url.replacen("//postgres@", &format!("//{role}:pw@"), 1);
        mesh.urls.iter().map(as_role).collect()
    }

    #[tokio::test]
    async fn a_node_joins_and_leaves_while_the_others_write() {
        let mut mesh = filled(2, with_lanes).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        mesh.drain().await;
        let node = JoiningNode::create(&mut mesh, TABLE).await;
        let role = mesh.beds[0].name.clone();
        let (urls, c) = (restrict(&mesh, &role).await, mesh.node(C).await);
        node.set_up(&mut mesh, |(from, to), config| {
            with_lanes(config);
            if to == C {
                config
                    .text("publisher", "url", &urls[from])
                    .text("subscriber", "url", &urls[to]);
            }
            true
        })
        .await;
        b.run("UPDATE t SET v = 2 WHERE id = 1; DELETE FROM t WHERE id = 2")
            .await;
        let latch = hold_copy(&mesh, C, "t").await;
        for (from, to) in [(A, C), (B, C), (C, A), (C, B)] {
            mesh.start(from, to);
        }
        // The copy first waits for the lanes of all six streams.
        c.await_true_within(IS_STAGED, 3 * PATIENCE).await;
        b.run("UPDATE t SET v = 2 WHERE id IN (3, 4)").await;
        a.run("UPDATE t SET v = 1 WHERE id IN (4, 5, 6)").await;
        // These reach C only after the copy, and after A's older changes of the same rows.
        stop_consumer(&mut mesh, B, C).await;
        b.run("UPDATE t SET v = 2 WHERE id = 5; DELETE FROM t WHERE id = 6")
            .await;
        drop(latch);
        mesh.stream(A, C).catch_up().await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,2) (3,2) (4,1) (5,2)");
        assert_eq!(marks(&c).await, "");
        c.run("UPDATE t SET v = 3 WHERE id = 1; DELETE FROM t WHERE id = 3")
            .await;
        mesh.stream(A, C).succeed(&["verify"]).await;

        mesh.drain().await;
        mesh.remove(C).await;
        mesh.urls.pop();
        a.run("DELETE FROM t WHERE id = 4").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,3) (5,2)");
        mesh.until_pruned(A).await;
        mesh.until_pruned(B).await;
        for node in [&a, &c] {
            node.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
                .await;
        }
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_node_joins_through_the_topic_of_another_subscriber() {
        let mut mesh = filled(2, |_| ()).await;
        mesh.drain().await;
        let node = JoiningNode::create(&mut mesh, TABLE).await;
        let (slot, topic) = (mesh.beds[0].name.clone(), mesh.beds[0].topic.name.clone());
        node.set_up(&mut mesh, |pair, config| {
            if pair == (C, A) {
                config.text("conflicts", "feedback_slots", &slot);
            }
            pair != (A, C)
        })
        .await;
        let (bed, mut config) = node.config(&mesh, (A, C));
        config
            .text("publisher", "slot", &slot)
            .text("kafka", "topic", &topic);
        let shared = bed.set_up(&config).await;
        mesh.streams.insert((A, C), shared);
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        b.run("UPDATE t SET v = 2 WHERE id < 3; DELETE FROM t WHERE id > 3")
            .await;
        a.run("UPDATE t SET v = 1 WHERE id = 2").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,2) (2,1) (3,0)");
        assert_eq!(marks(&mesh.node(C).await).await, "");
        mesh.stream(A, C).succeed(&["verify"]).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_node_that_joins_in_the_wrong_order_is_refused_or_marked() {
        let mut mesh = filled(2, |_| ()).await;
        mesh.drain().await;
        let node = JoiningNode::create(&mut mesh, TABLE).await;
        node.set_up(&mut mesh, |pair, _| pair == (A, C)).await;
        let (bed, config) = node.config(&mesh, (B, C));
        let refusal = bed
            .not_set_up(&config)
            .run(&["setup", "--copy", "true"])
            .await
            .stops(2);
        assert!(refusal.contains("node of a mesh"), "{refusal}");

        mesh.start(A, C).catch_up().await;
        mesh.node(B).await.run("DELETE FROM t WHERE id = 1").await;
        node.set_up(&mut mesh, |pair, _| pair != (A, C)).await;
        let c = mesh.node(C).await;
        assert_eq!(marks(&c).await, "t joined");
        start_marking(&mut mesh, B, C);
        mesh.drain().await;
        mesh.stream(B, C).run(&["verify"]).await.expect(7);
        resync(&mut mesh, B, C, "t").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(2,0) (3,0) (4,0) (5,0) (6,0)");
        assert_eq!(marks(&c).await, "");
        mesh.finish().await;
    }

    /// `late` is a stream other than the one from A to B, and is started during `verify`.
    async fn verify_waits_for(mesh: &mut Mesh, late: (usize, usize)) {
        mesh.drain().await;
        stop_consumer(mesh, late.0, late.1).await;
        let many = "INSERT INTO t SELECT generate_series(max(id) + 1, max(id) + 21000) FROM t";
        mesh.node(late.0).await.run(many).await;
        for (pair, stream) in &mesh.streams {
            if pair.0 == late.0 && *pair != late {
                stream.catch_up().await;
            }
        }
        let error = mesh
            .stream(A, B)
            .run(&["verify", "--timeout=12"])
            .await
            .stops(3);
        assert!(error.contains("did not catch up"), "{error}");
        let mut verify = Process::start(&mesh.stream(A, B).config, &["verify"]);
        verify.await_event("differences_rechecked").await;
        mesh.start(late.0, late.1);
        assert_eq!(verify.end().await, 0, "{:?}", verify.log());
    }

    #[tokio::test]
    async fn verify_waits_for_the_streams_of_a_third_node() {
        let mut mesh = filled(3, |_| ()).await;
        verify_waits_for(&mut mesh, (C, A)).await;
        verify_waits_for(&mut mesh, (C, B)).await;
        corrupt(&mesh.node(B).await, "DELETE FROM t WHERE id = 1").await;
        mesh.stream(A, B).run(&["verify"]).await.expect(7);
        mesh.finish().await;
    }

    #[tokio::test]
    async fn verify_waits_for_the_opposite_stream_without_tombstones() {
        let mut mesh = filled(2, |config| {
            config.remove_section("conflicts");
        })
        .await;
        verify_waits_for(&mut mesh, (B, A)).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_migration_reaches_two_other_nodes_once() {
        let mut mesh = filled(3, |config| {
            config.text("ddl", "mode", "replicate");
        })
        .await;
        mesh.drain().await;
        let migrations = [
            "ALTER TABLE t ADD w int DEFAULT 7; UPDATE t SET v = v + 1; DELETE FROM t WHERE id > 1",
            "CREATE TABLE u (id int PRIMARY KEY); INSERT INTO u VALUES (1); CREATE INDEX ON t (w)",
            "ALTER TABLE t RENAME v TO x; UPDATE t SET x = x + 1",
        ];
        for (node, migration) in migrations.into_iter().enumerate() {
            mesh.node(node).await.run(migration).await;
            mesh.stream(node, (node + 1) % 3)
                .run(&["verify"])
                .await
                .expect(0);
            mesh.drain().await;
        }
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,2,7)");
        assert_eq!(mesh.agreed("u").await, "(1)");
        for node in [A, B, C] {
            let node = mesh.node(node).await;
            let indexes = "SELECT count(*) FROM pg_indexes WHERE tablename = 't'";
            assert_eq!(node.value(indexes).await, "2");
            assert_eq!(marks(&node).await, "");
            node.assert_true("SELECT NOT EXISTS (TABLE walbraid.ddl_reports)")
                .await;
        }
        mesh.finish().await;
    }

    #[tokio::test]
    async fn an_idle_pair_writes_no_heartbeats_until_somebody_waits() {
        let mut mesh = filled(2, with_lanes).await;
        mesh.node(A).await.run("DELETE FROM t WHERE id = 1").await;
        mesh.drain().await;
        mesh.until_pruned(A).await;
        mesh.until_pruned(B).await;
        // Other tests write WAL on the same servers, and each 4 MB of it causes a heartbeat.
        let unexplained = async |mesh: &Mesh| {
            let mut total = 0;
            for node in [A, B] {
                let wal = "SELECT ((pg_current_wal_lsn() - '0/0') / 4194304)::bigint";
                total -= mesh
                    .node(node)
                    .await
                    .value(wal)
                    .await
                    .parse::<i64>()
                    .unwrap();
                total += mesh.beds[node].topic.records().await.len() as i64;
            }
            total
        };
        moment(Duration::from_secs(5)).await;
        let before = unexplained(&mesh).await;
        // One heartbeat a second would add 32 records to the first lanes.
        moment(Duration::from_secs(16)).await;
        let added = unexplained(&mesh).await - before;
        assert!(added <= 4, "the idle streams wrote {added} records");
        assert_eq!(mesh.stream(A, B).lane().await["state"], "running");
        for command in [["wait", "--timeout=20"], ["verify", "--timeout=20"]] {
            mesh.stream(B, A).succeed(&command).await;
        }
        mesh.finish().await;
    }
}

//! Two-way and mesh replication under `last_update_wins`.

mod long {
    use std::time::Duration;

    use futures_util::future::join_all;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::PUBLICATION;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::text::AssertText;
    use walbraid_tests::wait::moment;

    use crate::conflicts::groups::{NEW_KEYS, TRAIL, was_grouped, write_backlogs};
    use crate::conflicts::mesh::{A, B, C, Mesh};
    use crate::conflicts::{brief, recorded, skip_error};

    const ONE_ROW: &str = "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)";

    async fn mesh(nodes: usize, schema: &str) -> Mesh {
        Mesh::new(Stack::shared().await, nodes, schema, |_| ()).await
    }

    #[tokio::test]
    async fn a_migration_of_one_node_arrives_and_is_not_sent_back() {
        let mut mesh = Mesh::new(Stack::shared().await, 2, ONE_ROW, |config| {
            config.text("ddl", "mode", "replicate");
        })
        .await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        mesh.drain().await;
        a.run("ALTER TABLE t ADD w int DEFAULT 7; CREATE TABLE u (id int PRIMARY KEY)")
            .await;
        mesh.drain().await;
        b.run("ALTER TABLE t RENAME v TO x; UPDATE t SET w = 8; INSERT INTO u VALUES (1), (2)")
            .await;
        mesh.drain().await;
        a.run("DELETE FROM u WHERE id = 1").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,1,8)");
        assert_eq!(mesh.agreed("u").await, "(2)");
        for node in [&a, &b] {
            let is_clean = "SELECT NOT EXISTS (TABLE walbraid.ddl_reports)
                AND NOT EXISTS (TABLE walbraid.out_of_sync)
                AND EXISTS (SELECT FROM pg_trigger WHERE tgrelid = 'u'::regclass)";
            node.assert_true(is_clean).await;
        }
        a.run("CREATE TABLE numbered (id serial PRIMARY KEY)").await;
        mesh.drain().await;
        let reported = b.value("SELECT object FROM walbraid.ddl_reports").await;
        assert_eq!(reported, "a range for sequence public.numbered_id_seq");
        // Equal schemas do not settle it.
        let stream = mesh.stream(A, B);
        stream.run(&["schema", "apply", "--yes"]).await;
        let diff = stream.run(&["schema", "diff"]).await.stdout;
        assert!(diff.contains(&reported), "{diff}");
        assert!(
            !b.holds("SELECT is_compared FROM walbraid.ddl_reports")
                .await
        );
        mesh.finish().await;
    }

    /// Fails if pruning, which the consumer does every second, removes the node's one tombstone.
    async fn assert_kept(node: &Session) {
        let pruned = "SELECT walbraid.prune_tombstones(100) = 0
            AND NOT EXISTS (SELECT FROM walbraid.tombstones WHERE lsn IS NULL)";
        node.await_true(pruned).await;
        node.assert_value("SELECT count(*) FROM walbraid.tombstones", "1")
            .await;
    }

    /// B has replayed the delete, but its earlier update has not reached A.
    async fn update_of_a_vacuumed_row(stack: Stack) {
        let mut mesh = Mesh::new(stack, 2, ONE_ROW, |_| ()).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        mesh.stream(B, A).terminate().await;
        mesh.start(B, A);
        b.run("UPDATE t SET v = 2").await;
        let xid = a
            .value("DELETE FROM t RETURNING pg_current_xact_id()::xid")
            .await;
        mesh.start(A, B).catch_up().await;
        assert_eq!(mesh.agreed("t").await, "");
        a.run("VACUUM FULL t").await;
        assert_kept(&a).await;
        mesh.stream(B, A).start_producer();
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "");
        assert_eq!(
            brief(&recorded(mesh.stream(B, A)).await),
            ["t update_deleted skipped"]
        );
        assert_eq!(
            brief(&recorded(mesh.stream(A, B)).await),
            ["t delete_origin_differs applied"]
        );
        let names_the_delete = format!(
            "SELECT (local_origin, local_xid, local_commit_time)
                = ('local', {xid}, pg_xact_commit_timestamp('{xid}')) FROM walbraid.conflicts"
        );
        a.assert_true(&names_the_delete).await;
        mesh.until_pruned(A).await;
        mesh.until_pruned(B).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn replay_of_the_delete_is_not_enough_to_prune() {
        update_of_a_vacuumed_row(Stack::shared().await).await;
    }

    #[tokio::test]
    async fn update_deleted_on_the_oldest_version() {
        update_of_a_vacuumed_row(Stack::own(14, 16).await).await;
    }

    /// A has applied everything from B, but B has not replayed the delete.
    #[tokio::test]
    async fn being_caught_up_is_not_enough_to_prune() {
        let mut mesh = mesh(2, ONE_ROW).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        a.run("DELETE FROM t").await;
        // A report without the token of A's request must be ignored.
        let report = serde_json::json!({"report": {"token": "guess", "streams": [{
            "node": a.value("SELECT walbraid.node_of(NULL)").await,
            "slot": mesh.beds[0].name,
            "lsn": "FFFF/0",
        }]}});
        b.run(&format!(
            "SELECT pg_logical_emit_message(true, 'walbraid.feedback', '{report}')"
        ))
        .await;
        mesh.start(B, A).catch_up().await;
        assert_kept(&a).await;
        b.run("UPDATE t SET v = 2").await;
        // For all that walbraid can see, this transaction already has its commit time.
        b.run("BEGIN; INSERT INTO t VALUES (2, 2)").await;
        for _ in 0..3 {
            mesh.drain().await;
            assert_kept(&a).await;
        }
        b.run("COMMIT").await;
        mesh.until_pruned(A).await;
        assert_eq!(mesh.agreed("t").await, "(1,2) (2,2)");
        assert_eq!(
            brief(&recorded(mesh.stream(B, A)).await),
            ["t update_deleted applied"]
        );
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_silent_peer_holds_tombstones_only_for_max_retention() {
        let mut mesh = Mesh::new(Stack::shared().await, 2, ONE_ROW, |config| {
            config.text("conflicts", "max_retention", "1s");
        })
        .await;
        mesh.stream(B, A).terminate().await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        b.run("UPDATE t SET v = 2").await;
        b.run("INSERT INTO t VALUES (2, 2)").await;
        b.run("INSERT INTO t VALUES (3, 3)").await;
        a.run("INSERT INTO t VALUES (3, 0); DELETE FROM t").await;
        mesh.start(B, A)
            .consumer()
            .expect_event("tombstones_expired");
        mesh.until_pruned(A).await;
        mesh.stream(B, A).start_producer();
        for error in ["the row may have been deleted", "inserting into public.t"] {
            skip_error(mesh.stream(B, A), 40, error).await;
            mesh.stream(B, A)
                .consumer()
                .expect_event("tombstones_expired");
        }
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(2,2)");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn changes_overtake_each_other_in_a_mesh_and_a_peer_is_removed() {
        let mut mesh = mesh(3, ONE_ROW).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        for (from, to) in [(A, B), (B, A), (B, C), (C, A), (C, B)] {
            mesh.start(from, to);
        }
        a.run("INSERT INTO t VALUES (2, 2), (3, 3), (4, 4)").await;
        mesh.stream(A, B).catch_up().await;
        b.run("DELETE FROM t WHERE id = 2; UPDATE t SET v = 0, id = 2 * id - 3 WHERE id > 2")
            .await;
        mesh.stream(B, C).catch_up().await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1,1) (3,0) (5,0)");
        mesh.until_pruned(A).await;

        mesh.stream(B, C).terminate().await;
        b.run("DELETE FROM t WHERE id = 1").await;
        mesh.stream(B, A).catch_up().await;
        assert_kept(&a).await;
        assert_kept(&b).await;
        mesh.remove(C).await;
        mesh.until_pruned(A).await;
        mesh.until_pruned(B).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn toast_values_truncations_and_time_zones_converge() {
        let schema = "
            CREATE TABLE doc (id int PRIMARY KEY, v int, body text);
            ALTER TABLE doc REPLICA IDENTITY FULL, ALTER body SET STORAGE EXTERNAL;
            INSERT INTO doc VALUES (1, 1, repeat('a', 9000)), (2, 1, repeat('b', 9000));
            CREATE TABLE log (v int);
            CREATE EXTENSION citext; CREATE DOMAIN amount numeric;
            CREATE TABLE spelled (c citext, n amount, i interval, f float8, j jsonb,
                                  PRIMARY KEY (c, n, i, f, j));
            ALTER TABLE spelled REPLICA IDENTITY FULL;
            CREATE TABLE queue (id int PRIMARY KEY); INSERT INTO queue VALUES (1);
            CREATE TABLE day (c char(4), at timestamptz, v int, PRIMARY KEY (at, c));
            INSERT INTO day VALUES ('é', '2001-02-03 04:05+00', 1)";
        let mut mesh = mesh(2, schema).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        mesh.stream(A, B).succeed(&["check"]).await;
        a.run("INSERT INTO spelled VALUES ('A', 1.0, '1 day', '-0', '[1.0]')")
            .await;
        b.run("INSERT INTO spelled VALUES ('a', 1.00, '24 hours', 0, '[1]'); DELETE FROM spelled")
            .await;
        a.run("UPDATE doc SET body = repeat('z', 9000); DELETE FROM doc WHERE id = 2")
            .await;
        b.run("UPDATE doc SET v = 2; UPDATE day SET v = 2; INSERT INTO log VALUES (1)")
            .await;
        a.run("SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'German'; DELETE FROM day")
            .await;
        a.run("TRUNCATE log, queue; INSERT INTO log VALUES (2)")
            .await;
        b.run("INSERT INTO queue VALUES (3)").await;
        mesh.drain().await;
        let docs = "(SELECT v, left(body, 1), length(body) FROM doc)";
        assert_eq!(mesh.agreed(docs).await, "(2,a,9000) (2,b,9000)");
        assert_eq!(mesh.agreed("day").await, "");
        assert_eq!(mesh.agreed("spelled").await, "");
        // An echo would duplicate rows in this table, which has no key.
        mesh.drain().await;
        assert_eq!(mesh.agreed("log").await, "(2)");
        assert_eq!(mesh.agreed("queue").await, "(3)");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_delete_that_left_no_tombstone_is_not_undone() {
        let mut mesh = mesh(2, ONE_ROW).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        a.run("ALTER TABLE t DISABLE TRIGGER ALL").await;
        let report = mesh.stream(B, A).run(&["check"]).await.stdout;
        assert!(report.contains("public.t are not tracked"), "{report}");
        b.run("UPDATE t SET v = 2").await;
        a.run("DELETE FROM t").await;
        mesh.start(B, A)
            .consumer()
            .expect_in_log("conflict=update_missing")
            .expect_event("table_out_of_sync");
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "");
        let marked = a.value("SELECT cause FROM walbraid.out_of_sync").await;
        assert_eq!(marked, "update_missing");
        let enabled =
            "SELECT bool_and(tgenabled <> 'D') FROM pg_trigger WHERE tgrelid = 't'::regclass";
        a.assert_true(enabled).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn check_reports_partial_publications_and_an_identity_that_is_not_the_key() {
        let schema = "
            CREATE TABLE t (id int PRIMARY KEY, v int NOT NULL UNIQUE);
            ALTER TABLE t REPLICA IDENTITY USING INDEX t_v_key;
            CREATE TABLE u (id int PRIMARY KEY, v int)";
        let mut mesh = mesh(2, schema).await;
        for pipeline in mesh.streams.values_mut() {
            pipeline.terminate().await;
        }
        let replace = format!(
            "DROP PUBLICATION {PUBLICATION};
             CREATE PUBLICATION {PUBLICATION} FOR TABLE u (id) WITH (publish = 'insert')"
        );
        mesh.node(B).await.run(&replace).await;
        let report = mesh.stream(A, B).run(&["check"]).await.expect(26).stdout;
        report.assert_has(&[
            "public.t: its replica identity is not its primary key",
            "public.t can differ between nodes: the subscriber does not publish it",
            "public.u can differ between nodes: the nodes publish different columns",
        ]);
        let report = mesh.stream(B, A).run(&["check"]).await.stdout;
        assert!(report.contains("the publication omits"), "{report}");
        mesh.finish().await;
    }

    fn random_change(random: &mut StdRng) -> String {
        let (id, other) = (random.random_range(0..40), random.random_range(0..40));
        let value = random.random_range(0..1_000_000);
        match random.random_range(0..10) {
            0..4 => format!("INSERT INTO t VALUES ({id}, {value}) ON CONFLICT DO NOTHING"),
            4..7 => format!("UPDATE t SET v = {value} WHERE id = {id}"),
            7 => format!("UPDATE t SET id = {other} WHERE id = {id}"),
            _ => format!("DELETE FROM t WHERE id = {id}"),
        }
    }

    async fn write_randomly(url: &str, gid: &str, seed: u64) {
        let (session, mut random) = (Session::open(url).await, StdRng::seed_from_u64(seed));
        session
            .run("SET lock_timeout = 100; SET synchronous_commit = off")
            .await;
        for number in 0..150 {
            let changes = [random_change(&mut random), random_change(&mut random)].join("; ");
            let end = match number % 10 {
                0 => format!("PREPARE TRANSACTION '{gid} {seed}'"),
                _ => "COMMIT".to_owned(),
            };
            // A key change can collide, and a lock can time out.
            match session.try_rows(&format!("BEGIN; {changes}; {end}")).await {
                Ok(_) if number % 10 != 0 => {}
                Ok(_) => {
                    session
                        .run(&format!("COMMIT PREPARED '{gid} {seed}'"))
                        .await;
                }
                Err(_) => session.run("ROLLBACK").await,
            }
            moment(Duration::from_millis(random.random_range(0..10))).await;
        }
    }

    async fn random_writes_converge(nodes: usize, partitions: u32, order: &str) {
        let seed = u64::from(rand::random::<u32>());
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let schema = format!("{ONE_ROW}; {TRAIL}");
        let mut mesh = Mesh::new(Stack::shared().await, nodes, &schema, |config| {
            config
                .set("publisher", "two_phase", true)
                .set("consumer", "workers", 2);
            config.set("consumer", "lock_timeout_ms", 200);
            config
                .set("kafka", "partitions", partitions)
                .text("lanes", "order", order);
            if partitions > 1 {
                config.text("lanes", "key", "id");
            }
        })
        .await;
        let (urls, gid) = (mesh.urls.clone(), mesh.beds[0].name.clone());
        mesh.drain().await;
        for _ in 0..soak::count(2, 3) {
            let writers = join_all(
                urls.iter()
                    .map(|url| write_randomly(url, &gid, random.random())),
            );
            let from = random.random_range(0..nodes);
            let to = (from + random.random_range(1..nodes)) % nodes;
            let kills = async {
                moment(Duration::from_millis(random.random_range(0..800))).await;
                mesh.stream(from, to).kill_consumer().await;
                mesh.start(from, to);
                mesh.stream(to, from).restart_producer().await;
            };
            tokio::join!(writers, kills);
            mesh.drain().await;
            assert_ne!(mesh.agreed("t").await, "");
        }
        write_backlogs(&mut mesh, &mut random, 40, NEW_KEYS).await;
        mesh.drain().await;
        assert_ne!(mesh.agreed("t").await, "");
        assert!(nodes == 2 || !was_grouped(&mesh.node(B).await, A).await);
        assert!(!recorded(mesh.stream(A, B)).await.is_empty());
        mesh.until_pruned(A).await;
        mesh.finish().await;
    }

    #[tokio::test]
    async fn random_writes_with_kills_converge_on_two_nodes() {
        random_writes_converge(2, 3, "dependency").await;
    }

    #[tokio::test]
    async fn random_writes_with_kills_converge_on_three_nodes() {
        random_writes_converge(3, 1, "total").await;
    }
}

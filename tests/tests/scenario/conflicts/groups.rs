//! Groups of transactions under `last_update_wins`.

use futures_util::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;
use walbraid_tests::session::Session;

use super::mesh::Mesh;

/// Each transaction of a backlog adds one row to this table.
pub(super) const TRAIL: &str = "CREATE TABLE trail (id bigint PRIMARY KEY, node int)";

/// Changes a key or inserts a row. The new key may be one that another node uses or has deleted.
pub(super) const NEW_KEYS: &str = "
    UPDATE t SET id = other WHERE id = one AND kind > 0.7 AND other NOT IN (SELECT id FROM t);
    INSERT INTO t VALUES (other, one) ON CONFLICT DO NOTHING";

/// Commits `count` transactions. Each runs `body`, in which `n` is its number.
async fn write_transactions(session: &Session, node: usize, count: u32, body: &str) {
    session.run("SET synchronous_commit = off").await;
    let block = format!(
        "DO $$ DECLARE one int; other int; kind float8; BEGIN FOR n IN 1..{count} LOOP
             INSERT INTO trail VALUES (txid_current() * 10 + {node}, {node}); {body}; COMMIT;
         END LOOP; END $$"
    );
    session.run(&block).await;
    // A synchronous commit flushes the earlier ones.
    session
        .run("RESET synchronous_commit; SELECT pg_logical_emit_message(true, 'flush', '')")
        .await;
}

/// Stops the consumers, and has all nodes write to the same keys of `t` at once. Each transaction
/// ends with the statement `extra`.
pub(super) async fn write_backlogs(mesh: &mut Mesh, random: &mut StdRng, count: u32, extra: &str) {
    let consumers = mesh.streams.values_mut();
    let consumers = consumers.filter_map(|pipeline| pipeline.consumer.take());
    join_all(consumers.map(|consumer| consumer.terminate())).await;
    let body = format!(
        "FOR step IN 1..20 LOOP
             one := random() * 300; other := random() * 300; kind := random();
             IF kind < 0.3 THEN
                 DELETE FROM t WHERE id = one AND (id < 100 OR kind < 0.03);
                 INSERT INTO t SELECT one, other WHERE one < 100 ON CONFLICT DO NOTHING;
             ELSE
                 UPDATE t SET v = other WHERE id = one;
             END IF;
         END LOOP; {extra}"
    );
    let (mesh, body) = (&*mesh, body.as_str());
    let writers = (0..mesh.urls.len()).map(|node| {
        let seed: f64 = random.random();
        async move {
            let session = mesh.node(node).await;
            session.run(&format!("SELECT setseed({seed})")).await;
            write_transactions(&session, node, count, body).await;
        }
    });
    join_all(writers).await;
}

/// Whether two transactions of the node `writer` share the value of `columns` in this database.
async fn is_shared(session: &Session, writer: usize, columns: &str) -> bool {
    let query = format!(
        "SELECT count(DISTINCT ({columns})::text) < count(*) FROM trail WHERE node = {writer}"
    );
    session.holds(&query).await
}

/// Whether transactions of the node `writer` have shared a commit in this database.
pub(super) async fn was_grouped(session: &Session, writer: usize) -> bool {
    is_shared(session, writer, "xmin").await
}

mod long {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::session::Session;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::{PATIENCE, until};

    use super::{NEW_KEYS, TRAIL, is_shared, was_grouped, write_backlogs, write_transactions};
    use crate::conflicts::joining::JoiningNode;
    use crate::conflicts::mesh::{A, B, C, Mesh};
    use crate::conflicts::rows;

    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, v int)";

    /// Whether transactions of the node `writer` have shared a statement.
    async fn was_folded(session: &Session, writer: usize) -> bool {
        is_shared(session, writer, "xmin, cmin").await
    }

    async fn seeded_pair() -> (Mesh, StdRng) {
        let seed = std::env::var("WALBRAID_SEED").ok();
        let seed = seed.and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
        eprintln!("seed {seed}");
        let schema = format!("{TABLE}; {TRAIL}; INSERT INTO t SELECT generate_series(0, 300), 0");
        let mut mesh = Mesh::new(Stack::shared().await, 2, &schema, |config| {
            config.set("consumer", "workers", 1);
        })
        .await;
        mesh.drain().await;
        (mesh, StdRng::seed_from_u64(seed))
    }

    async fn assert_converges(mesh: &mut Mesh) {
        mesh.drain().await;
        mesh.agreed("t").await;
        assert_ne!(mesh.agreed("trail").await, "");
        for node in 0..mesh.urls.len() {
            let session = mesh.node(node).await;
            assert_eq!(rows(&session, "walbraid.out_of_sync").await, "");
        }
    }

    /// Also requires that the nodes have applied more groups since `saved` was last updated.
    async fn assert_groups_converge(mesh: &mut Mesh, saved: &mut u32) {
        assert_converges(mesh).await;
        let before = std::mem::take(saved);
        for node in [A, B] {
            let count = "SELECT count(*) - count(DISTINCT xmin::text) FROM trail";
            let commits: u32 = mesh.node(node).await.value(count).await.parse().unwrap();
            *saved += commits;
        }
        assert!(*saved > before, "no transactions shared a commit");
    }

    #[tokio::test]
    async fn groups_converge_with_key_changes_truncations_and_a_copy() {
        let (mut mesh, mut random) = seeded_pair().await;
        let (a, b, mut saved_commits) = (mesh.node(A).await, mesh.node(B).await, 0);
        write_backlogs(&mut mesh, &mut random, 200, "NULL").await;
        assert_groups_converge(&mut mesh, &mut saved_commits).await;
        assert!(was_folded(&a, B).await && was_folded(&b, A).await);
        write_backlogs(&mut mesh, &mut random, 100, NEW_KEYS).await;
        assert_groups_converge(&mut mesh, &mut saved_commits).await;

        let truncate = format!("{NEW_KEYS}; IF n = 80 THEN TRUNCATE t; END IF");
        write_backlogs(&mut mesh, &mut random, 100, &truncate).await;
        assert_groups_converge(&mut mesh, &mut saved_commits).await;

        write_backlogs(&mut mesh, &mut random, 60, NEW_KEYS).await;
        let resync = ["resync", "t", "--yes"];
        mesh.stream(A, B).succeed(&resync).await;
        write_backlogs(&mut mesh, &mut random, 60, "NULL").await;
        assert_groups_converge(&mut mesh, &mut saved_commits).await;
        mesh.until_pruned(A).await;
        mesh.finish().await;
    }

    /// B still groups while only A reads the topic of C. When B joins that topic, the row of C is
    /// newer than the row of A, but can be older than its group.
    #[tokio::test]
    async fn a_node_that_joins_with_older_rows_is_refused_or_marked() {
        let (mut mesh, mut random) = seeded_pair().await;
        let node = JoiningNode::create(&mut mesh, &format!("{TABLE}; {TRAIL}")).await;
        let (a, b, c) = (mesh.node(A).await, mesh.node(B).await, mesh.node(C).await);
        node.set_up(&mut mesh, |pair, _| pair == (C, A)).await;
        let consumer = mesh.stream(A, B).consumer.take().unwrap();
        consumer.terminate().await;
        let change = "INSERT INTO t SELECT 1000, 1 WHERE n = 100";
        write_transactions(&a, A, 100, change).await;
        c.run("INSERT INTO t VALUES (1000, 3)").await;
        let change = format!(
            "UPDATE t SET v = n WHERE id = {}",
            random.random_range(0..300)
        );
        write_transactions(&a, A, 100, &change).await;
        mesh.drain().await;
        assert!(was_grouped(&b, A).await);
        assert_eq!(a.value("SELECT v FROM t WHERE id = 1000").await, "3");

        let (bed, config) = node.config(&mesh, (A, C));
        let refusal = bed.not_set_up(&config).run(&["setup"]).await.stops(2);
        assert!(refusal.contains("already has rows"), "{refusal}");

        let (first, _) = node.config(&mesh, (C, A));
        let (bed, mut config) = node.config(&mesh, (C, B));
        config
            .text("publisher", "slot", &first.name)
            .text("kafka", "topic", &first.topic.name);
        let shared = bed.set_up(&config).await;
        mesh.streams.insert((C, B), shared);
        let consumer = mesh.start(C, B).consumer();
        consumer.expect_event("table_out_of_sync");
        c.run("INSERT INTO trail VALUES (0, 2)").await;
        mesh.drain().await;
        let marks = "(SELECT table_name, cause FROM walbraid.out_of_sync)";
        assert_eq!(rows(&b, marks).await, "(t,joined)");
        assert_eq!(rows(&a, marks).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_node_that_joins_waits_for_the_group_in_flight_and_ends_grouping() {
        let (mut mesh, mut random) = seeded_pair().await;
        let (b, group) = (mesh.node(B).await, mesh.node(B).await);
        write_backlogs(&mut mesh, &mut random, 100, "NULL").await;
        assert_converges(&mut mesh).await;
        assert!(was_grouped(&b, A).await);
        b.run("DELETE FROM trail").await;
        mesh.drain().await;

        write_backlogs(&mut mesh, &mut random, 40, "NULL").await;
        let node = JoiningNode::create(&mut mesh, &format!("{TABLE}; {TRAIL}")).await;
        let begin = "SELECT walbraid.begin_group(now(), 1000)";
        group.run(&format!("BEGIN; {begin}")).await;
        let in_flight = async {
            let is_awaited = format!(
                "SELECT count(*) > 0 FROM pg_stat_activity WHERE {} = ANY (pg_blocking_pids(pid))",
                group.value("SELECT pg_backend_pid()").await
            );
            b.await_true(&is_awaited).await;
            group.run("COMMIT").await;
        };
        tokio::join!(node.set_up(&mut mesh, |_, _| true), in_flight);
        assert!(group.try_rows(begin).await.is_err());
        assert_converges(&mut mesh).await;

        write_backlogs(&mut mesh, &mut random, 40, NEW_KEYS).await;
        assert_converges(&mut mesh).await;
        assert!(!was_grouped(&b, A).await && !was_grouped(&b, C).await);
        mesh.finish().await;
    }

    /// A one-way stream whose consumer is not running. Both sides have the rows 1 to 40.
    async fn stopped_stream(bed: &Bed) -> Pipeline {
        bed.both(&format!("{TABLE}; {TRAIL}")).await;
        let mut config = bed.config();
        config
            .text("conflicts", "policy", "last_update_wins")
            .set("consumer", "workers", 1);
        let mut pipeline = bed.pipeline_with(&config).await;
        let fill = "INSERT INTO t SELECT generate_series(1, 40), 0";
        bed.run_on_publisher(fill).await;
        pipeline.catch_up().await;
        pipeline.terminate_consumer().await;
        pipeline
    }

    async fn start_behind(bed: &Bed, pipeline: &mut Pipeline) {
        let publisher = bed.publisher().await;
        let end = publisher.value("SELECT pg_current_wal_lsn()").await;
        bed.until_confirmed(&end).await;
        pipeline.start_consumer();
    }

    /// A replication origin lets the publisher commit with any time.
    #[tokio::test]
    async fn a_net_change_competes_with_its_own_time_and_a_group_waits_for_the_clock() {
        let bed = Bed::new().await.bare();
        let mut pipeline = stopped_stream(&bed).await;
        let (publisher, subscriber) = bed.sessions().await;
        let origin = |call: &str| format!("SELECT pg_replication_origin_{call}('{}');", bed.name);
        publisher
            .run(&(origin("create") + &origin("session_setup")))
            .await;
        subscriber
            .run(
                "UPDATE t SET v = -1 WHERE id <= 4; INSERT INTO t VALUES (50, -1), (51, -1);
                 DELETE FROM t WHERE id IN (5, 6, 50, 51)",
            )
            .await;
        // Transactions up to 150 are older than the local writes, and the rest are in the future.
        let skewed = |changes: &str| {
            format!(
                "PERFORM pg_replication_origin_xact_setup('0/1', clock_timestamp()
                     + CASE WHEN n <= 150 THEN interval '-1 hour' ELSE '3 s' END);
                 UPDATE t SET v = n WHERE id BETWEEN 11 AND 40; {changes}"
            )
        };
        let changes =
            "UPDATE t SET v = n WHERE (n, id) IN ((150, 1), (150, 5), (151, 2), (151, 6));
                       DELETE FROM t WHERE (n, id) IN ((150, 3), (151, 4))";
        write_transactions(&publisher, A, 200, &skewed(changes)).await;
        start_behind(&bed, &mut pipeline).await;
        subscriber
            .await_true("SELECT count(*) = 200 FROM trail")
            .await;
        let is_past = "SELECT max(pg_xact_commit_timestamp(xmin)) < clock_timestamp() FROM trail";
        subscriber.assert_true(is_past).await;
        let contested = "(SELECT * FROM t WHERE id NOT BETWEEN 7 AND 40)";
        let settled = "(1,-1) (2,151) (3,-1) (6,151)";
        assert_eq!(rows(&subscriber, contested).await, settled);
        assert!(was_folded(&subscriber, A).await);
        let conflicts = "SELECT count(*) FROM walbraid.conflicts";
        assert_eq!(subscriber.value(conflicts).await, "6");

        pipeline.terminate_consumer().await;
        let inserts = "INSERT INTO t SELECT n - 100, n WHERE n IN (150, 151)";
        write_transactions(&publisher, A, 200, &skewed(inserts)).await;
        start_behind(&bed, &mut pipeline).await;
        subscriber
            .await_true("SELECT count(*) = 400 FROM trail")
            .await;
        let settled = "(1,-1) (2,151) (3,-1) (51,151) (6,151)";
        assert_eq!(rows(&subscriber, contested).await, settled);
        let reset = format!(
            "SELECT pg_replication_origin_session_reset(); {}",
            origin("drop")
        );
        publisher.run(&reset).await;
        pipeline.terminate().await;
    }

    /// No transaction changes both rows, so only a group can deadlock with the application. A
    /// worker that has waited for `deadlock_timeout` would leave the application as the victim.
    #[tokio::test]
    async fn a_group_does_not_make_the_application_a_deadlock_victim() {
        let bed = Bed::new().await.bare();
        let mut pipeline = stopped_stream(&bed).await;
        let (application, observer) = (bed.subscriber().await, bed.subscriber().await);
        let change = "UPDATE t SET v = n WHERE id = CASE n WHEN 301 THEN 2 ELSE 1 END";
        write_transactions(&bed.publisher().await, A, 600, change).await;
        application
            .run("BEGIN; UPDATE t SET v = -2 WHERE id = 2")
            .await;
        start_behind(&bed, &mut pipeline).await;
        let has_waited = format!(
            "SELECT count(*) > 0 FROM pg_locks
             WHERE waitstart < now() - 1.2 * current_setting('deadlock_timeout')::interval
                 AND {} = ANY (pg_blocking_pids(pid))",
            application.value("SELECT pg_backend_pid()").await
        );
        observer.await_true(&has_waited).await;
        application
            .run("UPDATE t SET v = -1 WHERE id = 1; COMMIT")
            .await;
        pipeline.catch_up().await;
        let first = "(SELECT * FROM t WHERE id <= 2)";
        assert_eq!(rows(&observer, first).await, "(1,-1) (2,-2)");

        // Without the lock, the same transactions share their commits.
        pipeline.terminate_consumer().await;
        write_transactions(&bed.publisher().await, B, 600, change).await;
        start_behind(&bed, &mut pipeline).await;
        pipeline.catch_up().await;
        assert!(was_grouped(&observer, B).await);
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_group_barely_waits_and_yields_to_a_session_that_waits_for_it() {
        let bed = Bed::new().await.bare();
        let mut pipeline = stopped_stream(&bed).await;
        let (group, application) = (bed.subscriber().await, bed.subscriber().await);
        let (begin, review) = (
            "BEGIN; SELECT walbraid.begin_group(now(), 1000); UPDATE t SET v = 1 WHERE id = 1",
            "SELECT walbraid.yield_to_waiters()",
        );
        group.run(begin).await;
        group.run("SET deadlock_timeout = 2").await;
        assert_eq!(group.value("SHOW lock_timeout").await, "1ms");
        group.run(review).await;
        let yielded = until("the group yields", PATIENCE, async || {
            group.try_rows(review).await.err()
        });
        tokio::join!(application.run("UPDATE t SET v = 2 WHERE id = 1"), yielded);
        group.run("ROLLBACK").await;
        assert_eq!(group.value("SELECT v FROM t WHERE id = 1").await, "2");
        pipeline.terminate().await;
    }
}

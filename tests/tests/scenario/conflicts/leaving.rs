//! Removing a node that was lost, and waiting without the publisher.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::stack::Stack;

    use crate::conflicts::mesh::{A, B, C, Mesh};
    use crate::conflicts::rows;

    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

    const MARKS: &str = "(SELECT table_name, cause FROM walbraid.out_of_sync)";

    #[tokio::test]
    async fn a_stream_that_may_not_have_drained_leaves_marks_in_a_mesh() {
        let mut mesh = Mesh::new(Stack::shared().await, 3, TABLE, |_| ()).await;
        let (a, b, c) = (mesh.node(A).await, mesh.node(B).await, mesh.node(C).await);
        c.run("INSERT INTO t VALUES (1)").await;
        mesh.start(C, A).catch_up().await;
        // A has the row and B never gets it. Without its slot, A cannot prove that it has all.
        for (to, flags) in [(B, &["--yes"][..]), (A, &["--yes", "--without-slot"])] {
            let mut stream = mesh.streams.remove(&(C, to)).unwrap();
            stream.terminate().await;
            let teardown = stream.run(&[&["teardown"], flags].concat()).await;
            let log = teardown.expect(0).stderr;
            assert!(log.contains("may not have drained"), "{log}");
        }
        for node in [&a, &b] {
            assert_eq!(rows(node, MARKS).await, "(t,undrained)");
        }
        b.run("INSERT INTO t VALUES (1)").await;
        for (from, to) in [(A, B), (B, A)] {
            let consumer = mesh.start(from, to).consumer();
            consumer.expect_event("table_out_of_sync");
        }
        mesh.stream(A, B).succeed(&["verify"]).await;
        assert_eq!(rows(&b, MARKS).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn unread_messages_leave_no_mark() {
        let mut mesh = Mesh::new(Stack::shared().await, 3, TABLE, |_| ()).await;
        let c = mesh.node(C).await;
        c.run("INSERT INTO t VALUES (1)").await;
        mesh.start(C, A).catch_up().await;
        let mut stream = mesh.streams.remove(&(C, A)).unwrap();
        stream.terminate_consumer().await;
        c.run("SELECT pg_logical_emit_message(true, 'note', 'unread')")
            .await;
        let end = c.value("SELECT pg_current_wal_flush_lsn()").await;
        let confirmed = format!(
            "SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots
             WHERE slot_name = '{}'",
            mesh.beds[4].name
        );
        c.await_true(&confirmed).await;
        stream.terminate().await;
        let log = stream.run(&["teardown", "--yes"]).await.expect(0).stderr;
        assert!(!log.contains("unapplied"), "{log}");
        assert_eq!(rows(&mesh.node(A).await, MARKS).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn wait_says_at_once_that_it_cannot_wake_the_producer() {
        let bed = Bed::bare_with(TABLE).await;
        let mut config = bed.config();
        config.text("publisher", "origin", "none");
        let mut pipeline = bed.set_up(&config).await;
        let wait = ["wait", "--lsn", "FFFF/0", "--timeout", "1"];
        let remedy = "Set publisher.url";
        assert!(!pipeline.exit_with(3, &wait).await.stderr.contains(remedy));
        config.remove_section("publisher");
        config.text("publisher", "origin", "none");
        pipeline.config = bed.write(&config, "consumer");
        let log = pipeline.exit_with(3, &wait).await.stderr;
        assert!(log.contains(remedy), "{log}");
    }
}

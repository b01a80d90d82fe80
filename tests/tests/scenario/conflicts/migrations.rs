//! A migration that a peer's rows cross marks its table.

mod long {
    use walbraid_tests::log::event;
    use walbraid_tests::stack::Stack;

    use crate::conflicts::mesh::{A, B, Mesh};
    use crate::conflicts::rows;

    const CREATE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

    const MARKS: &str = "(SELECT DISTINCT table_name, cause FROM walbraid.out_of_sync)";

    async fn running_pair(ddl_mode: Option<&str>) -> Mesh {
        let mut mesh = Mesh::new(Stack::shared().await, 2, CREATE, |config| {
            if let Some(mode) = ddl_mode {
                config.text("ddl", "mode", mode);
            }
        })
        .await;
        for (from, to) in [(A, B), (B, A)] {
            let consumer = mesh.start(from, to).consumer();
            consumer.expect_event("table_out_of_sync");
        }
        mesh.drain().await;
        mesh
    }

    #[tokio::test]
    async fn a_table_that_is_recreated_before_the_peer_has_dropped_it_is_marked() {
        let mut mesh = running_pair(Some("replicate")).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        let producer = mesh.stream(B, A).producer.take();
        producer.unwrap().terminate().await;
        b.run(&format!("DROP TABLE t; {CREATE}")).await;
        // This row is newer than B's table, and A drops it.
        a.run("INSERT INTO t VALUES (1)").await;
        mesh.stream(A, B).catch_up().await;
        mesh.stream(B, A).start_producer();
        mesh.drain().await;
        assert_eq!([rows(&a, "t").await, rows(&b, "t").await], ["", "(1)"]);
        assert_eq!(rows(&b, MARKS).await, "(t,recreated)");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_name_is_free_once_the_peer_has_confirmed_the_drop() {
        let mut mesh = running_pair(Some("replicate")).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        b.run("DROP TABLE t").await;
        let is_free = "SELECT NOT EXISTS (TABLE walbraid.tracking_starts)
            AND NOT EXISTS (TABLE walbraid.tombstones)";
        for node in [&a, &b] {
            node.await_true(is_free).await;
        }
        b.run(&format!("{CREATE}; INSERT INTO t VALUES (1)")).await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1)");
        assert_eq!(mesh.agreed(MARKS).await, "");
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_concurrent_index_is_not_sent_back_and_lets_the_peer_write() {
        let mut mesh = running_pair(Some("replicate")).await;
        let (a, b, reader) = (mesh.node(A).await, mesh.node(B).await, mesh.node(B).await);
        a.run("INSERT INTO t VALUES (1)").await;
        mesh.drain().await;
        reader
            .run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT")
            .await;
        a.run("CREATE INDEX CONCURRENTLY i ON t (id)").await;
        b.await_true("SELECT to_regclass('i') IS NOT NULL").await;
        b.run("INSERT INTO t VALUES (2)").await;
        reader.run("COMMIT").await;
        mesh.drain().await;
        b.run("INSERT INTO t VALUES (3)").await;
        mesh.drain().await;
        assert_eq!(mesh.agreed("t").await, "(1) (2) (3)");
        let is_valid = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'i'::regclass";
        b.assert_true(is_valid).await;
        let back = mesh.stream(B, A).consumer();
        assert_eq!(
            back.count_in_log(event("ddl_applied").with("CREATE INDEX")),
            0
        );
        mesh.finish().await;
    }

    #[tokio::test]
    async fn a_row_that_waited_for_a_new_column_marks_its_table() {
        let mut mesh = running_pair(None).await;
        let (a, b) = (mesh.node(A).await, mesh.node(B).await);
        let migration = mesh.node(B).await;
        a.run("INSERT INTO t VALUES (0)").await;
        mesh.drain().await;
        // The first row gets a plain INSERT. The second follows a later local delete of another
        // key, which makes the consumer check each row.
        for (key, column) in [(1, "v"), (2, "w")] {
            migration.run("BEGIN; LOCK t IN SHARE MODE").await;
            a.run(&format!("INSERT INTO t VALUES ({key})")).await;
            let waits = "SELECT count(*) > 0 FROM pg_locks WHERE relation = 't'::regclass
                AND mode = 'RowExclusiveLock' AND NOT granted";
            b.await_true(waits).await;
            if key == 2 {
                migration.run("DELETE FROM t WHERE id = 0").await;
            }
            let add = format!("ALTER TABLE t ADD {column} timestamptz DEFAULT now()");
            migration.run(&format!("{add}; COMMIT")).await;
            mesh.stream(A, B).catch_up().await;
            assert_eq!(rows(&b, MARKS).await, "(t,old_shape)", "{column}");
            a.run(&add).await;
            a.run(&format!("UPDATE t SET {column} = NULL")).await;
            mesh.drain().await;
            b.run("DELETE FROM walbraid.out_of_sync").await;
        }
        mesh.finish().await;
    }
}

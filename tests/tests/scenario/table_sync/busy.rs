//! The replay of parked changes: folding, its failures, and tables that change faster than it.

mod long {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::log::event;
    use walbraid_tests::session::Session;
    use walbraid_tests::wait::moment;

    use crate::table_sync::{assert_synchronized, block_writes, initial, resync, until_table};

    /// Resyncs `t`, and holds it between its load and its replay until the session is dropped.
    async fn hold_replay(bed: &Bed) -> (Pipeline, Session) {
        let (subscriber, mut config) = (bed.subscriber().await, initial(bed));
        let mut pipeline = bed.set_up(config.text("snapshot", "mode", "never")).await;
        resync(&pipeline, "public.t").await;
        subscriber
            .run(
                "CREATE TABLE latch ();
                 INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement)
                 SELECT stream, 'public', 't', 'LOCK public.latch' FROM walbraid.streams",
            )
            .await;
        let latch = block_writes(bed, "latch").await;
        pipeline.start();
        until_table(&subscriber, "t", "state = 'catching_up'").await;
        (pipeline, latch)
    }

    /// Commits `statement` once for each `i` from 1 to `count`.
    async fn repeat(publisher: &Session, count: u32, statement: &str) {
        publisher.run("SET synchronous_commit = off").await;
        let body = format!("FOR i IN 1..{count} LOOP {statement}; COMMIT; END LOOP");
        publisher.run(&format!("DO $$ BEGIN {body}; END $$")).await;
    }

    async fn until_parked(bed: &Bed, transactions: u32) {
        let count = "count(DISTINCT commit_lsn)";
        let sql = format!("SELECT {count} = {transactions} FROM walbraid.parked");
        bed.subscriber().await.await_true(&sql).await;
    }

    #[tokio::test]
    async fn a_table_that_changes_faster_than_its_replay_becomes_ready() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 0)")
            .await;
        // Each change takes 50 ms until the table is ready, and must follow the one before it.
        subscriber
            .run(
                "CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                     ASSERT NEW.n = OLD.n + 1;
                     PERFORM pg_sleep(0.05) FROM walbraid.table_sync WHERE state <> 'ready';
                     RETURN NEW;
                 END $$;
                 CREATE TRIGGER slowly BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION slowly();
                 ALTER TABLE t ENABLE ALWAYS TRIGGER slowly",
            )
            .await;
        let (mut pipeline, latch) = hold_replay(&bed).await;
        // This backlog alone takes longer than the lanes wait for a silent loader.
        repeat(&publisher, 400, "UPDATE t SET n = n + 1").await;
        until_parked(&bed, 400).await;
        let is_ready = AtomicBool::new(false);
        let load = async {
            while !is_ready.load(Ordering::Relaxed) {
                repeat(&publisher, 3, "UPDATE t SET n = n + 1").await;
                moment(Duration::from_millis(100)).await;
            }
        };
        let copy = async {
            drop(latch);
            pipeline.consumer().await_event("lanes_paused").await;
            until_table(&subscriber, "t", "state = 'ready'").await;
            is_ready.store(true, Ordering::Relaxed);
        };
        tokio::join!(load, copy);
        assert_synchronized(&bed, &pipeline).await;
        assert_eq!(pipeline.consumer().count_in_log(event("lanes_paused")), 1);
    }

    #[tokio::test]
    async fn parked_changes_are_folded() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both(
            "CREATE TABLE t (id int PRIMARY KEY, n int);
             INSERT INTO t SELECT generate_series(0, 9), 0",
        )
        .await;
        let (pipeline, latch) = hold_replay(&bed).await;
        repeat(&publisher, 2_000, "UPDATE t SET n = i").await;
        until_parked(&bed, 2_000).await;
        drop(latch);
        assert_synchronized(&bed, &pipeline).await;
        // Sessions report their statistics when they end.
        let updates = "SELECT n_tup_upd FROM pg_stat_user_tables WHERE relname = 't'";
        let has_ended = "SELECT count(*) = 0 FROM pg_stat_activity
                         WHERE datname = current_database() AND application_name LIKE '% copy'";
        subscriber.await_true(has_ended).await;
        let updates: u32 = subscriber.value(updates).await.parse().unwrap();
        assert!((10..10_000).contains(&updates), "{updates} of 20,000");
    }

    #[tokio::test]
    async fn a_missing_row_in_a_fold_or_a_large_transaction_marks_the_table() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = bed.sessions().await;
        bed.both(
            "CREATE TABLE t (id int PRIMARY KEY, v text);
             INSERT INTO t SELECT generate_series(1, 40000), ''",
        )
        .await;
        let (mut pipeline, latch) = hold_replay(&bed).await;
        pipeline
            .consumer()
            .expect_event("row_missing")
            .expect_event("table_out_of_sync");
        subscriber.run("DELETE FROM t WHERE id = 30000").await;
        publisher
            .run("UPDATE t SET v = 'folded' WHERE id BETWEEN 29000 AND 31000")
            .await;
        // This one exceeds the replay's memory, so its retry must read it again.
        publisher
            .run("UPDATE t SET v = v || repeat('x', 200)")
            .await;
        publisher.run("DELETE FROM t WHERE id = 30000").await;
        until_parked(&bed, 3).await;
        drop(latch);
        until_table(&subscriber, "t", "state = 'ready'").await;
        bed.assert_equal().await;
        let cause = "SELECT cause FROM walbraid.out_of_sync";
        assert_eq!(subscriber.value(cause).await, "update_missing");
        let conflicts = "SELECT string_agg(conflict_type, ' ' ORDER BY id) FROM walbraid.conflicts";
        subscriber
            .assert_value(conflicts, "update_missing update_missing delete_missing")
            .await;
    }
}

//! Schema changes of tables that are being copied.

mod long {
    use std::collections::HashSet;

    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::log::event;
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::{assert_same, migrate, replicating};
    use crate::schema_diff::create_schema::long::{bed, create};

    const SCHEMA: &str = "
        CREATE TABLE parents (id int PRIMARY KEY, a int);
        CREATE TABLE children (id int PRIMARY KEY, parent int REFERENCES parents, b int);
        CREATE INDEX children_b ON children (b);
        INSERT INTO parents SELECT i, i % 3 FROM generate_series(1, 20000) i;
        INSERT INTO children SELECT i, i, i FROM generate_series(1, 20000) i";

    const MIGRATION: &str = "
        ALTER TABLE parents ADD c text DEFAULT 'c'; UPDATE parents SET a = id
        ALTER TABLE parents ADD UNIQUE (a)
        ALTER TABLE children ADD FOREIGN KEY (b) REFERENCES parents (a)
        ALTER INDEX children_b RENAME TO by_b
        ALTER TABLE children RENAME parent TO mother
        ALTER TABLE children RENAME TO kids; DELETE FROM kids WHERE id < 10";

    /// A stream after `setup --create-schema`, whose processes have not started.
    async fn set_up_with_schema() -> (Bed, Pipeline) {
        let pg_dump = Client::find("pg_dump").await;
        let bed = bed(&pg_dump).await.bare();
        bed.publisher().await.run(SCHEMA).await;
        let pipeline = bed.not_set_up(&replicating(&bed));
        create(&pg_dump, &pipeline).await.expect(0);
        (bed, pipeline)
    }

    #[tokio::test]
    async fn a_migration_before_the_first_copy_ends_with_equal_tables() {
        let (bed, mut pipeline) = set_up_with_schema().await;
        migrate(&bed.publisher().await, MIGRATION).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_change_of_a_table_does_not_run_the_deferred_statements_of_others() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        // The check must follow the load, and its statement contains the other table's name.
        let schema = "CREATE TABLE note (id int PRIMARY KEY);
            CREATE TABLE notes (id int PRIMARY KEY); INSERT INTO notes VALUES (0);
            ALTER TABLE notes ADD CHECK (id > 0) NOT VALID";
        publisher.run(schema).await;
        let mut pipeline = bed.not_set_up(&replicating(&bed));
        pipeline.run(&["setup", "--create-schema"]).await.expect(0);
        publisher.run("ALTER TABLE note ADD body text").await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// A stream without a producer, in which `t` awaits a copy and a new column. The lanes reach
    /// that column only after `blocker` has ended its transaction.
    async fn hold_schema_change(bed: &Bed, blocker: &Session) -> Pipeline {
        bed.both("CREATE TABLE slow (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY)")
            .await;
        let mut pipeline = bed.pipeline_with(&replicating(bed)).await;
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let resync = ["resync", "--yes", "public.t"];
        pipeline.run(&resync).await.expect(0);
        let is_parked = "SELECT bool_and(parked) FROM walbraid.table_sync WHERE table_name = 't'";
        until("the table is parked", PATIENCE, async || {
            blocker.holds(is_parked).await.then_some(())
        })
        .await;
        blocker.run("BEGIN; INSERT INTO slow VALUES (1)").await;
        let script = "INSERT INTO slow VALUES (1)
            ALTER TABLE t ADD a int; INSERT INTO t VALUES (1, 1)";
        migrate(&bed.publisher().await, script).await;
        pipeline
    }

    async fn assert_only_delayed(bed: &Bed, mut pipeline: Pipeline, blocker: &Session) {
        let consumer = pipeline.consumer();
        consumer.wait_for_log(event("table_copy_delayed")).await;
        let failures = "SELECT sum(failures) FROM walbraid.table_sync";
        assert_eq!(bed.subscriber().await.value(failures).await, "0");
        blocker.run("ROLLBACK").await;
        assert_same(bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_copy_that_is_ahead_of_a_schema_change_does_not_count_as_failed() {
        let bed = Bed::new().await.bare();
        let blocker = bed.subscriber().await;
        let mut pipeline = hold_schema_change(&bed, &blocker).await;
        pipeline.start_producer();
        assert_only_delayed(&bed, pipeline, &blocker).await;
    }

    /// A publisher's session with an open transaction, which delays a copy's snapshot.
    async fn delay_snapshot(bed: &Bed) -> Session {
        let session = bed.publisher().await;
        session.run("BEGIN; SELECT pg_current_xact_id()").await;
        session
    }

    async fn wait_until_awaited(session: &Session) {
        let is_awaited = "SELECT count(*) > 0 FROM pg_locks
            WHERE NOT granted AND transactionid = pg_current_xact_id()::xid";
        until("the snapshot waits", PATIENCE, async || {
            session.holds(is_awaited).await.then_some(())
        })
        .await;
    }

    /// The loader handles the producer's messages after each poll of its stored requests.
    async fn wait_for_loader_polls(subscriber: &Session) {
        const POLLS: usize = 20;
        let last_poll = "SELECT query_start FROM pg_stat_activity
            WHERE datname = current_database() AND application_name ~ 'copy control$'";
        let mut polls = HashSet::new();
        until("the loader has polled", PATIENCE, async || {
            polls.insert(subscriber.value(last_poll).await);
            (polls.len() > POLLS).then_some(())
        })
        .await;
    }

    #[tokio::test]
    async fn a_withdrawn_copy_that_is_ahead_of_a_schema_change_does_not_count_as_failed() {
        let bed = Bed::new().await.bare();
        let blocker = bed.subscriber().await;
        let mut pipeline = hold_schema_change(&bed, &blocker).await;
        // The loader's first step waits for this lock when it reads the table's definition.
        // A new session also waits for it, if the server must rebuild its cache of the catalog.
        let (subscriber, observer) = (bed.subscriber().await, bed.subscriber().await);
        subscriber.run("BEGIN; LOCK pg_catalog.pg_range").await;
        pipeline.consumer().expect_in_log(event("retry_started"));

        // A snapshot waits twice for running transactions. It does not wait for the rename.
        let first = delay_snapshot(&bed).await;
        pipeline.start_producer();
        wait_until_awaited(&first).await;
        let second = delay_snapshot(&bed).await;
        first.run("COMMIT").await;
        wait_until_awaited(&second).await;
        first.run("BEGIN; ALTER TABLE t RENAME TO u").await;
        second.run("COMMIT").await;
        let loader = "pid IN (SELECT pid FROM pg_stat_activity WHERE application_name ~ 'copy$')";
        wait_for_blocked(&observer, loader).await;
        first.run("COMMIT").await;

        let producer = pipeline.producer.as_ref().unwrap();
        producer.wait_for_log(event("table_read_canceled")).await;
        wait_for_loader_polls(&observer).await;
        subscriber.run("COMMIT").await;
        assert_only_delayed(&bed, pipeline, &blocker).await;
    }

    #[tokio::test]
    async fn a_migration_during_a_resync_ends_with_equal_tables() {
        let (bed, mut pipeline) = set_up_with_schema().await;
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let resync = ["resync", "--yes", "public.parents", "public.children"];
        pipeline.run(&resync).await.expect(0);
        migrate(&bed.publisher().await, MIGRATION).await;
        pipeline.start_producer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_migration_on_its_way_does_not_make_a_resync_restart_the_stream() {
        let (bed, mut pipeline) = set_up_with_schema().await;
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        migrate(&publisher, MIGRATION).await;
        let start = "SELECT start_lsn FROM walbraid.streams";
        let earlier_start = subscriber.value(start).await;
        let mut resync = Process::start(&pipeline.config, &["resync", "--all", "--yes"]);
        let is_waiting = "SELECT count(*) > 0 FROM pg_stat_activity
            WHERE application_name = 'walbraid resync' AND query ~ 'pg_logical_emit_message'";
        until("the command waits for the stream", PATIENCE, async || {
            publisher.holds(is_waiting).await.then_some(())
        })
        .await;
        pipeline.start_producer();
        assert_eq!(resync.end().await, 0);
        assert_eq!(subscriber.value(start).await, earlier_start);
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// Holds the INSERT of row 1 at advisory lock 1, and that of row 2 at lock 2.
    const HOLD_ROWS: &str = "
        CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
            AS 'BEGIN PERFORM pg_advisory_xact_lock_shared(NEW.id); RETURN NEW; END';
        CREATE TRIGGER hold BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION hold();
        ALTER TABLE t ENABLE ALWAYS TRIGGER hold;
        SELECT pg_advisory_lock(1), pg_advisory_lock(2)";

    async fn wait_for_blocked(session: &Session, lock: &str) {
        let is_blocked = format!(
            "SELECT count(*) > 0 FROM pg_locks JOIN pg_database d ON d.oid = database
             WHERE datname = current_database() AND NOT granted AND {lock}"
        );
        until(lock, PATIENCE, async || {
            session.holds(&is_blocked).await.then_some(())
        })
        .await;
    }

    #[tokio::test]
    async fn parked_changes_do_not_reach_a_table_that_takes_over_their_tables_name() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        let subscriber = bed.subscriber().await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        let schema = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);
            CREATE TABLE u (id int PRIMARY KEY, token float8)";
        publisher.run(schema).await;
        pipeline.catch_up().await;
        subscriber.run(HOLD_ROWS).await;

        // The load of an automatic copy waits at row 1, while further rows are parked.
        let rewrite = "ALTER TABLE t ADD token float8 DEFAULT random()";
        publisher.run(rewrite).await;
        wait_for_blocked(&subscriber, "objid = 1").await;
        let insert =
            "DO 'BEGIN FOR i IN 2..201 LOOP INSERT INTO t VALUES (i); COMMIT; END LOOP; END'";
        publisher.run(insert).await;
        let are_parked = "SELECT count(DISTINCT commit_lsn) = 200 FROM walbraid.parked";
        until("the rows are parked", PATIENCE, async || {
            subscriber.holds(are_parked).await.then_some(())
        })
        .await;
        // A new loader knows of all these rows, so it applies them without pausing the lanes.
        pipeline.restart_consumer().await;
        subscriber.run("SELECT pg_advisory_unlock(1)").await;

        // The swap commits between the first unit of parked changes and the second.
        wait_for_blocked(&subscriber, "objid = 2").await;
        let swap =
            "ALTER TABLE t RENAME TO swap; ALTER TABLE u RENAME TO t; ALTER TABLE swap RENAME TO u";
        publisher.run(swap).await;
        wait_for_blocked(&subscriber, "mode = 'AccessExclusiveLock'").await;
        subscriber.run("SELECT pg_advisory_unlock(2)").await;
        pipeline.catch_up().await;
        subscriber.run("DROP FUNCTION hold CASCADE").await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// The test's transaction does what a schema change does with a statement that waits.
    #[tokio::test]
    async fn a_statement_that_a_schema_change_has_run_is_not_repeated() {
        let create = "CREATE INDEX made ON public.side (id)";
        for (command, has_index) in [("DROP INDEX made", false), ("SELECT", true)] {
            let bed = Bed::new().await.bare();
            bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
            let mut pipeline = bed.set_up(&replicating(&bed)).await;
            let subscriber = bed.subscriber().await;
            let defer = format!(
                "CREATE TABLE side (id int);
                 INSERT INTO walbraid.deferred_ddl (stream, statement)
                 SELECT stream, '{create}' FROM walbraid.streams"
            );
            subscriber.run(&defer).await;
            subscriber.run("BEGIN; LOCK side").await;
            pipeline.start_producer();
            pipeline.start_consumer();
            let is_waiting = "SELECT EXISTS (
                SELECT FROM pg_locks WHERE pg_backend_pid() = ANY (pg_blocking_pids(pid))
                    AND relation = 'side'::regclass AND mode = 'ShareLock')";
            until("the loader waits for its lock", PATIENCE, async || {
                subscriber.holds(is_waiting).await.then_some(())
            })
            .await;
            let change = format!("{create}; DELETE FROM walbraid.deferred_ddl; {command}; COMMIT");
            subscriber.run(&change).await;
            pipeline.catch_up().await;
            pipeline.terminate().await;
            let exists = "SELECT to_regclass('made') IS NOT NULL";
            assert_eq!(subscriber.holds(exists).await, has_index, "{command}");
        }
    }
}

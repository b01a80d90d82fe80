//! Schema changes of tables that are being copied.

mod long {
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::clients::Client;
    use walbraid_tests::log::event;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::create_schema::long::{bed, create};
    use crate::ddl::{assert_same, migrate, replicating};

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
        let bed = bed(&pg_dump).await;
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
        let bed = Bed::new().await;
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

    #[tokio::test]
    async fn a_copy_that_is_ahead_of_a_schema_change_does_not_count_as_failed() {
        let bed = Bed::new().await;
        bed.both("CREATE TABLE slow (id int PRIMARY KEY); CREATE TABLE t (id int PRIMARY KEY)")
            .await;
        let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let resync = ["resync", "--yes", "public.t"];
        pipeline.run(&resync).await.expect(0);
        let (blocker, subscriber) = (bed.subscriber().await, bed.subscriber().await);
        let is_parked = "SELECT bool_and(parked) FROM walbraid.table_sync WHERE table_name = 't'";
        until("the table is parked", PATIENCE, async || {
            subscriber.holds(is_parked).await.then_some(())
        })
        .await;
        blocker.run("BEGIN; INSERT INTO slow VALUES (1)").await;
        let script = "INSERT INTO slow VALUES (1)
            ALTER TABLE t ADD a int; INSERT INTO t VALUES (1, 1)";
        migrate(&bed.publisher().await, script).await;
        pipeline.start_producer();
        let consumer = pipeline.consumer();
        consumer.wait_for_log(event("table_copy_delayed")).await;
        let failures = "SELECT sum(failures) FROM walbraid.table_sync";
        assert_eq!(subscriber.value(failures).await, "0");
        blocker.run("ROLLBACK").await;
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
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
}

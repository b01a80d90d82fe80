//! Schema changes of tables that are being copied.

mod long {
    use walbraid_tests::bed::Bed;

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

    #[tokio::test]
    async fn a_migration_before_the_first_copy_ends_with_equal_tables() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher.run(SCHEMA).await;
        let mut pipeline = bed.not_set_up(&replicating(&bed));
        pipeline.run(&["setup", "--create-schema"]).await.expect(0);
        migrate(&publisher, MIGRATION).await;
        pipeline.start_producer();
        pipeline.start_consumer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_migration_during_a_resync_ends_with_equal_tables() {
        let bed = Bed::new().await;
        let publisher = bed.publisher().await;
        publisher.run(SCHEMA).await;
        let mut pipeline = bed.not_set_up(&replicating(&bed));
        pipeline.run(&["setup", "--create-schema"]).await.expect(0);
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.catch_up().await;
        pipeline.producer.take().unwrap().terminate().await;
        let resync = ["resync", "--yes", "public.parents", "public.children"];
        pipeline.run(&resync).await.expect(0);
        migrate(&publisher, MIGRATION).await;
        pipeline.start_producer();
        assert_same(&bed, &pipeline).await;
        pipeline.terminate().await;
    }
}

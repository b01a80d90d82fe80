//! The recipes for a subscriber whose replicated tables also take an application's writes.

use super::inventory::RecipeName;

pub(super) const RECIPES: &[RecipeName] = &[
    ("docs/guides/two-way.md", "INCREMENT 10"),
    ("docs/guides/two-way.md", "expired_deletes"),
    ("docs/guides/sequences.md", "OWNED BY"),
    (
        "docs/reference/prepared-transactions.md",
        "rollback_prepared",
    ),
    ("docs/operations/backups.md", "DROP TRIGGER"),
];

mod long {
    use walbraid_tests::application::Application;
    use walbraid_tests::bed::Bed;
    use walbraid_tests::clients::Client;

    use super::RECIPES;
    use crate::backups::MIGRATION_SCHEMAS;
    use crate::recipes::runner::RecipeRunner;

    /// The first number is above the recipe's own.
    const ORDERS: &str = "CREATE TABLE orders (id serial PRIMARY KEY);
                          SELECT setval('orders_id_seq', 6000003)";

    /// A second stream into the database, and an orphan with the same gid in each stream.
    const ORPHANS: &str = "
        INSERT INTO walbraid.streams (stream, incarnation, state, publisher_system_identifier,
            publisher_database, slot, topic, start_lsn)
        VALUES ('other', gen_random_uuid(), 'ready', '1', 'other', 'other', 'other', '0/1');
        INSERT INTO walbraid.lanes (stream, lane) VALUES ('other', 0);
        INSERT INTO walbraid.prepared
        SELECT id, 'orphan', 1, '0/1', '0/2', now(), 0, 0 FROM walbraid.lanes";

    async fn interleave_sequence(runner: &RecipeRunner, bed: &Bed) {
        let own = runner.read(
            "OWNED BY",
            &[("…", "orders_id_seq"), ("table.column", "orders.id")],
        );
        let own = format!("SET lock_timeout = '200ms'; {own}");
        runner.run_sql(&bed.subscriber_url, &own).await;
        let interleave = runner.read("INCREMENT 10", &[]);
        runner.run_sql(&bed.subscriber_url, &interleave).await;
        let is_apart = "SELECT next % 10 = 1 AND next > 6000003 FROM nextval('orders_id_seq') next";
        assert!(bed.subscriber().await.holds(is_apart).await);
    }

    async fn remove_orphan(runner: &RecipeRunner, bed: &Bed) {
        let subscriber = bed.subscriber().await;
        subscriber.run(ORPHANS).await;
        let remove = runner.read("rollback_prepared", &[("…", "orphan"), ("shop", &bed.name)]);
        runner.run_sql(&bed.subscriber_url, &remove).await;
        let left = "SELECT stream FROM walbraid.prepared JOIN walbraid.lanes ON id = lane_id";
        assert_eq!(subscriber.value(left).await, "other");
        subscriber
            .run("DELETE FROM walbraid.streams WHERE stream = 'other'")
            .await;
    }

    #[tokio::test]
    async fn a_node_that_takes_writes_is_prepared_and_cleaned_beside_the_application() {
        let bed = Bed::new().await.bare();
        let runner = RecipeRunner::new(Client::find("pg_dump").await, RECIPES);
        let (url, subscriber) = (&bed.subscriber_url, bed.subscriber().await);
        bed.both(ORDERS).await;
        Application::install(&bed.publisher_url, "public").await;
        let mut application = Application::install(url, "public").await;
        let work = "INSERT INTO orders DEFAULT VALUES";
        application.start_with(url, work).await;
        interleave_sequence(&runner, &bed).await;

        let mut config = bed.config();
        config.set("conflicts", "track_deletes", true);
        application.await_batch_job().await;
        let pipeline = bed.set_up(&config).await;
        let is_tracked = "SELECT count(DISTINCT relation) = 5 FROM walbraid.delete_triggers";
        subscriber.assert_true(is_tracked).await;
        runner
            .run_sql(url, &runner.read("expired_deletes", &[]))
            .await;
        remove_orphan(&runner, &bed).await;
        application.await_batch_job().await;
        pipeline.succeed(&["teardown", "--yes"]).await;
        application.assert_definitions_unchanged().await;

        // Without its processes, the database is like a restored copy.
        pipeline.succeed(&["setup"]).await;
        subscriber.assert_true(is_tracked).await;
        subscriber.run(MIGRATION_SCHEMAS).await;
        runner.run_sql(url, &runner.read("DROP TRIGGER", &[])).await;
        let is_removed = "SELECT count(*) = 0 FROM pg_namespace WHERE nspname ~ '^walbraid'";
        subscriber.assert_true(is_removed).await;
        application.stop().await;
        application.assert_definitions_unchanged().await;
        runner.finish();
    }
}

//! The recipes for a subscriber that keeps the rows which the application purges.

use super::inventory::RecipeName;

pub(super) const RECIPES: &[RecipeName] = &[
    ("docs/guides/archive.md", "ALTER PUBLICATION"),
    ("docs/guides/archive.md", "walbraid verify"),
    ("docs/guides/archive.md", "SET SCHEMA"),
];

mod long {
    use walbraid_tests::application::Application;
    use walbraid_tests::bed::Bed;
    use walbraid_tests::clients::Client;

    use super::RECIPES;
    use crate::ddl::commands::assert_has;
    use crate::ddl::{migrate, replicating};
    use crate::recipes::runner::RecipeRunner;

    const SCHEMA: &str = "
        CREATE PUBLICATION walbraid_shop FOR TABLES IN SCHEMA public;
        CREATE TABLE events (id int PRIMARY KEY, cents int) PARTITION BY RANGE (id);
        CREATE TABLE early PARTITION OF events FOR VALUES FROM (0) TO (50);
        CREATE TABLE late PARTITION OF events FOR VALUES FROM (50) TO (200);
        INSERT INTO events SELECT g, g FROM generate_series(1, 100) g;
        CREATE TABLE visits (id serial PRIMARY KEY); INSERT INTO visits DEFAULT VALUES";

    const HISTORY: &str = "DELETE FROM events WHERE id % 2 = 0; TRUNCATE visits
        DROP TABLE early
        ALTER TABLE events ADD token uuid DEFAULT gen_random_uuid()
        ALTER TABLE events ALTER cents TYPE numeric(12, 2)
        CREATE INDEX ON events (cents)";

    #[tokio::test]
    async fn an_archive_keeps_its_rows_through_migrations_and_dropped_partitions() {
        for is_via_root in [false, true] {
            let bed = Bed::new().await.bare();
            let runner = RecipeRunner::new(Client::find("pg_dump").await, RECIPES);
            let (publisher, subscriber) = bed.sessions().await;
            let option = format!("publish_via_partition_root = {is_via_root}");
            let publish = format!("ALTER PUBLICATION walbraid_shop SET ({option})");
            publisher
                .run(&format!("{SCHEMA}; {publish}; DROP PUBLICATION everything"))
                .await;
            publisher.run("CREATE SCHEMA shop").await;
            let mut application = Application::install(&bed.publisher_url, "shop").await;
            application.start(&bed.publisher_url).await;
            runner
                .run_sql(&bed.publisher_url, &runner.read("ALTER PUBLICATION", &[]))
                .await;
            let mut config = replicating(&bed);
            let mut pipeline =
                bed.not_set_up(config.text("publisher", "publication", "walbraid_shop"));
            config.write(&runner.locate("walbraid.toml"));
            pipeline.succeed(&["setup", "--create-schema=all"]).await;
            pipeline.start();
            pipeline.catch_up().await;
            application.stop().await;
            migrate(&publisher, HISTORY).await;
            pipeline.catch_up().await;
            subscriber
                .assert_value("SELECT sum(cents) FROM events", "5050.00")
                .await;
            runner
                .run_shell(&runner.read("walbraid verify", &[]), &[])
                .await;
            pipeline.succeed(&["schema", "diff"]).await;
            pipeline.succeed(&["status", "--strict"]).await;

            publisher.run("DROP TABLE visits").await;
            assert_has(&pipeline.consumer().stops(26).await, &["it is an archive"]);
            runner
                .run_sql(&bed.subscriber_url, &runner.read("SET SCHEMA", &[]))
                .await;
            pipeline.start_consumer();
            pipeline.catch_up().await;
            assert_eq!(subscriber.value("SELECT id FROM retired.visits").await, "1");
            pipeline.terminate().await;
            runner.finish();
        }
    }
}

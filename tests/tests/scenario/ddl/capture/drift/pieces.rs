//! The drift check compares large schemas in pieces, and what is gone is forgotten.

mod long {
    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;
    use walbraid_tests::wait::{PATIENCE, until};

    use crate::ddl::capture::drift::{wait_for_drift, watching};

    /// Three pieces of wide tables, each of which references its predecessor. The first and the
    /// last need unpublished objects.
    const SCHEMA: &str = "
        CREATE SCHEMA side; CREATE TYPE side.mood AS ENUM ('a'); CREATE TABLE side.idle (id int);
        CREATE FUNCTION side.inner() RETURNS int RETURN 1;
        CREATE FUNCTION side.outer() RETURNS int RETURN side.inner();
        CREATE TABLE t10 (id int PRIMARY KEY, a int DEFAULT side.outer(), b int);
        DO $$ BEGIN FOR n IN 11..40 LOOP
            EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY REFERENCES t%s, %s)', n, n - 1,
                (SELECT string_agg(format('c%s int', c), ', ') FROM generate_series(1, 200) c));
        END LOOP; END $$;
        CREATE TABLE z (id int PRIMARY KEY, mood side.mood, whole t10);
        CREATE VIEW locked AS SELECT 1 AS one";

    #[tokio::test]
    async fn pieces_find_what_a_whole_comparison_finds_and_skip_what_is_unchanged() {
        let bed = Bed::new().await.bare();
        bed.both(SCHEMA).await;
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let tables = String::from_iter((10..=40).map(|number| format!("t{number}, ")));
        let listed = format!("CREATE PUBLICATION listed FOR TABLE {tables} z");
        publisher.run(&listed).await;
        let mut config = watching(&bed);
        config.text("publisher", "publication", "listed");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.consumer().expect_in_log(event("schema_drift"));
        pipeline.catch_up().await;
        let by_hand = "CREATE OR REPLACE FUNCTION side.inner() RETURNS int RETURN 2;
            ALTER TYPE side.mood ADD VALUE 'b'; ALTER TABLE side.idle ADD x int;
            ALTER TABLE t10 DROP a, ADD a int; ALTER TABLE t10 ALTER a SET DEFAULT side.outer();
            ALTER TABLE t25 DROP CONSTRAINT t25_id_fkey; ALTER TABLE t40 ALTER c7 SET DEFAULT 7";
        subscriber.run(by_hand).await;
        let mut objects = vec![
            "default public.t40.c7",
            "enum side.mood",
            "foreign key t25_id_fkey ON public.t25",
            "function side.inner()",
            "table public.t10",
        ];
        wait_for_drift(&pipeline, &objects).await;
        let diff = pipeline.run(&["schema", "diff", "--json"]).await.stdout;
        let diff: serde_json::Value = diff.parse().unwrap();
        assert_eq!(diff["differences"].as_array().unwrap().len(), 5, "{diff}");

        // A comparison that described the view again would wait for this lock.
        let holder = bed.publisher().await;
        holder.run("BEGIN; LOCK locked").await;
        subscriber
            .run("ALTER TABLE t40 ALTER c7 DROP DEFAULT")
            .await;
        objects.remove(0);
        wait_for_drift(&pipeline, &objects).await;
        holder.run("ROLLBACK").await;

        // Nothing needs the functions or stores the row type any longer.
        let migration = "ALTER TABLE z DROP whole; ALTER TABLE t10 ALTER a DROP DEFAULT";
        publisher.run(migration).await;
        wait_for_drift(&pipeline, &objects[..2]).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn reports_and_rows_go_with_their_object_and_not_before() {
        let bed = Bed::new().await.bare();
        let (publisher, subscriber) = (bed.publisher().await, bed.subscriber().await);
        let mut pipeline = bed.pipeline_with(&watching(&bed)).await;
        pipeline.consumer().expect_in_log(event("schema_drift"));
        for name in ["dropped", "renamed", "one_sided"] {
            let create = format!(
                "CREATE TABLE {name} (id int PRIMARY KEY);
                 CREATE RULE r AS ON DELETE TO {name} DO ALSO NOTIFY gone"
            );
            publisher.run(&create).await;
        }
        pipeline.catch_up().await;
        subscriber.run("DROP TABLE one_sided").await;
        let migration = "DROP TABLE dropped; CREATE TABLE dropped (id int PRIMARY KEY);
            ALTER TABLE renamed RENAME TO kept";
        publisher.run(migration).await;
        pipeline.catch_up().await;
        let subjects = "SELECT string_agg(subject ->> 'name', ', ' ORDER BY object)
                        FROM walbraid.ddl_reports WHERE kind = 'not_replicated'";
        wait_for_drift(&pipeline, &["table public.one_sided"]).await;
        assert_eq!(subscriber.value(subjects).await, "one_sided, kept");

        publisher.run("DROP TABLE kept, one_sided").await;
        pipeline.catch_up().await;
        pipeline.restart_consumer().await;
        let is_forgotten = "SELECT NOT EXISTS (TABLE walbraid.ddl_reports)
            AND ARRAY(SELECT relation FROM walbraid.found_empty) = ARRAY['dropped'::regclass::oid]";
        until("only the new table has a row", PATIENCE, async || {
            subscriber.holds(is_forgotten).await.then_some(())
        })
        .await;
        pipeline.terminate().await;
    }
}

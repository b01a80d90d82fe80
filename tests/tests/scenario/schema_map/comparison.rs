//! `schema diff`, `schema apply` and drift see only their stream's schemas, under the new names.

mod long {
    use serde_json::Value;
    use walbraid_tests::bed::Pipeline;

    use crate::ddl::capture::drift::wait_for_drift;
    use crate::ddl::commands::assert_has;
    use crate::schema_map::SharedSubscriber;

    /// The tables have the publishers' names, and other columns.
    const DECOYS: &str = "
        CREATE EXTENSION citext; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (-1);
        CREATE SCHEMA orders; CREATE TABLE orders.orders (id int PRIMARY KEY, total int);
        CREATE SCHEMA analysts; CREATE VIEW analysts.report AS SELECT id FROM t";

    const BILLING: &str = "
        CREATE TYPE mood AS ENUM ('a');
        CREATE TABLE t (id serial PRIMARY KEY, mood mood, note text);
        CREATE VIEW v AS SELECT id FROM t; INSERT INTO t (mood, note) VALUES ('a', 'kept')";

    const SHOP: &str = "
        CREATE SCHEMA orders; CREATE TABLE orders.orders (id int PRIMARY KEY, total int)";

    const APPLY: [&str; 4] = ["schema", "apply", "--yes", "--allow-drop"];

    /// With two tables, PostgreSQL prints `orders.id`, where `orders` is not the schema.
    fn write_view(schema: &str, tables: &str) -> String {
        format!(
            "CREATE OR REPLACE VIEW {schema}.pairs AS SELECT orders.id
             FROM {tables}.orders JOIN {tables}.orders other ON other.total = orders.total"
        )
    }

    async fn read_diff(pipeline: &Pipeline, code: i32) -> Value {
        let diff = pipeline.run(&["schema", "diff", "--json"]).await;
        diff.expect(code).stdout.parse().unwrap()
    }

    #[tokio::test]
    async fn each_stream_compares_and_repairs_only_its_own_schemas() {
        let shared = SharedSubscriber::new(DECOYS).await;
        let subscriber = shared.bed.subscriber().await;
        let billing = shared.add_stream(&[("public", "billing")]).await;
        let shop = shared.add_stream(&[("orders", "shop")]).await;
        billing.bed.run_on_publisher(BILLING).await;
        let view = write_view("orders", "orders");
        let tables = format!("{SHOP}; {view}");
        shop.bed.run_on_publisher(&tables).await;

        // The view cannot be translated, so it gets no statement.
        let second = shop.bed.not_set_up(&shop.config());
        let output = second.run(&APPLY).await.expect(7).stdout;
        assert_has(
            &output,
            &["CREATE TABLE \"shop\".", "left: view shop.pairs"],
        );
        assert!(!output.contains(" VIEW "), "{output}");
        let diff = read_diff(&second, 7).await;
        assert_eq!(diff["not_translated"][0]["name"], "shop.pairs", "{diff}");
        subscriber.run(&write_view("shop", "orders")).await;
        let text = second.run(&["schema", "diff"]).await.expect(7).stdout;
        let expected = ["table orders.orders", "not translated: view shop.pairs"];
        assert_has(&text, &expected);
        assert!(!text.contains("schema apply` changes"), "{text}");
        subscriber.run(&write_view("shop", "shop")).await;
        let text = second.run(&["schema", "diff"]).await.expect(0).stdout;
        assert_has(&text, &["The schemas are equal."]);
        second.run(&["setup"]).await.expect(0);

        let mut config = billing.replicating();
        config.set("ddl", "drift_interval_ms", 100);
        config.set("ddl", "accepted_drift", r#"["index billing.local_*"]"#);
        billing.bed.not_set_up(&config).run(&APPLY).await.expect(0);
        let mut first = billing.bed.pipeline_with(&config).await;
        first.consumer().expect_event("schema_drift");
        first.catch_up().await;
        let by_hand = "
            CREATE UNIQUE INDEX local_id ON billing.t (id);
            CREATE UNIQUE INDEX extra ON billing.t (id);
            CREATE UNIQUE INDEX extra ON shop.orders (id); ALTER TABLE billing.t DROP note;
            ALTER TABLE billing.t ALTER mood TYPE text";
        subscriber.run(by_hand).await;
        let drifted = [
            "column billing.t.mood",
            "column billing.t.note",
            "index billing.extra",
        ];
        wait_for_drift(&first, &drifted).await;
        let text = first.run(&["schema", "diff"]).await.expect(7).stdout;
        assert_has(
            &text,
            &["type is billing.mood on the publisher and text on"],
        );
        first.run(&APPLY).await.expect(0);
        first.catch_up().await;
        wait_for_drift(&first, &[]).await;
        first.terminate().await;
        // The repair has kept the accepted index.
        subscriber.run("DROP INDEX billing.local_id").await;
        billing.assert_like_renamed(&[]).await;

        let diff = read_diff(&second, 7).await;
        assert_eq!(diff["differences"][0]["name"], "shop.extra", "{diff}");
        assert_eq!(diff["differences"].as_array().unwrap().len(), 1, "{diff}");
        subscriber
            .assert_true("SELECT to_regtype('citext') IS NOT NULL")
            .await;
        shared.assert_decoys_unchanged().await;
    }
}

//! Rows, copies and sequences under a schema map, without replicated DDL.

mod long {
    use walbraid_tests::bed::Pipeline;

    use crate::recovery::on_error::await_gauge;
    use crate::schema_map::SharedSubscriber;

    /// The enum makes the copy of `t` text, while that of `plain` is binary.
    fn create_tables(schemas: &[&str]) -> String {
        let create = |schema: &&str| {
            format!(
                "CREATE SCHEMA IF NOT EXISTS {schema};
                 CREATE TYPE {schema}.mood AS ENUM ('ok');
                 CREATE TABLE {schema}.t (id serial PRIMARY KEY, note text, mood {schema}.mood);
                 CREATE TABLE {schema}.plain (id int PRIMARY KEY);
                 CREATE SEQUENCE {schema}.ticket;"
            )
        };
        schemas.iter().map(create).collect()
    }

    /// Inserts a different number of rows into each schema of the publisher.
    fn insert_rows() -> String {
        let insert = |(schema, count): (&str, u32)| {
            format!(
                "WITH new AS (INSERT INTO {schema}.t (note, mood)
                              SELECT '{schema}', 'ok' FROM generate_series(1, {count}) RETURNING id)
                 INSERT INTO {schema}.plain TABLE new;"
            )
        };
        [("public", 1), ("a", 2), ("b", 3)].map(insert).concat()
    }

    #[tokio::test]
    async fn swapped_schemas_get_their_copies_lanes_prepared_transactions_and_sequences() {
        let shared = SharedSubscriber::new(&create_tables(&["public"])).await;
        let pairs = [("public", "billing"), ("a", "b"), ("b", "a")];
        let stream = shared.add_stream(&pairs).await;
        let (publisher, subscriber) = stream.bed.sessions().await;
        publisher.run(&create_tables(&["public", "a", "b"])).await;
        subscriber.run(&create_tables(&["billing", "a", "b"])).await;
        publisher.run(&insert_rows()).await;
        let has_two_phase = "SELECT current_setting('server_version_num')::int >= 150000";
        let has_two_phase = publisher.holds(has_two_phase).await;
        let mut config = stream.config();
        config
            .text("snapshot", "mode", "initial")
            .text("sequences", "mode", "replicate")
            .set("kafka", "partitions", 2)
            .set("publisher", "two_phase", has_two_phase);
        let mut pipeline = stream.bed.set_up(&config).await;

        // The lock keeps the copies open, so that the lanes park the next rows.
        let blocker = stream.bed.subscriber().await;
        blocker.run("BEGIN; LOCK a.t, b.t IN EXCLUSIVE MODE").await;
        pipeline.start();
        let has_begun = "SELECT count(*) = 2 FROM walbraid.table_sync
                         WHERE table_name = 't' AND table_schema <> 'billing'
                           AND state <> 'pending'";
        subscriber.await_true(has_begun).await;
        publisher.run(&insert_rows()).await;
        let is_parked = "SELECT count(DISTINCT table_id) >= 2 FROM walbraid.parked";
        subscriber.await_true(is_parked).await;
        drop(blocker);
        pipeline.catch_up().await;

        let (rows, gid) = (insert_rows(), format!("{} swap", stream.bed.name));
        let prepare = format!("BEGIN; {rows} PREPARE TRANSACTION '{gid}'");
        publisher.run(&prepare).await;
        publisher.run("UPDATE a.t SET note = 'changed'").await;
        publisher.run("DELETE FROM b.plain WHERE id = 1").await;
        publisher.run(&format!("COMMIT PREPARED '{gid}'")).await;
        let last = "TRUNCATE a.plain; SELECT setval('a.ticket', 70), setval('public.ticket', 90)";
        publisher.run(last).await;
        pipeline.catch_up().await;
        let has_sequences = "SELECT (SELECT last_value = 70 FROM b.ticket)
                                AND (SELECT last_value = 90 FROM billing.ticket)
                                AND (SELECT last_value >= 9 FROM a.t_id_seq)";
        subscriber.await_true(has_sequences).await;
        let is_clean = "SELECT NOT is_called AND NOT EXISTS (TABLE walbraid.out_of_sync)
                        FROM a.ticket";
        subscriber.assert_true(is_clean).await;
        pipeline.terminate().await;
        stream.assert_like_renamed(&[]).await;
        shared.assert_decoys_unchanged().await;
    }

    #[tokio::test]
    async fn a_sequence_of_another_stream_is_not_set_after_a_failed_lookup() {
        let shared = SharedSubscriber::new("").await;
        let billing = shared.add_stream(&[("public", "billing")]).await;
        let orders = shared.add_stream(&[("public", "orders")]).await;
        let (publisher, subscriber) = (orders.bed.publisher().await, shared.bed.subscriber().await);
        subscriber.run(&create_tables(&["billing", "orders"])).await;
        let namesake = "CREATE SCHEMA billing; CREATE SEQUENCE billing.ticket";
        publisher
            .run(&(create_tables(&["public"]) + namesake))
            .await;
        let _neighbor = billing.bed.set_up(&billing.config()).await;
        let mut config = orders.config();
        config
            .text("sequences", "mode", "replicate")
            .text("metrics", "listen", "127.0.0.1:0")
            .set("producer", "heartbeat_interval_ms", 600_000)
            .set("producer", "heartbeat_idle_interval_ms", 600_000);
        let mut pipeline = orders.bed.pipeline_with(&config).await;
        pipeline.consumer().expect_in_log("");
        publisher.run("SELECT setval('public.ticket', 80)").await;
        subscriber
            .await_true("SELECT last_value = 80 FROM orders.ticket")
            .await;

        // The lookup fails while the other stream's map is invalid, which ends its session.
        let store = |source: &str| {
            format!(
                "UPDATE walbraid.streams SET source_schemas = '{{{source}}}'
                 WHERE target_schemas = '{{billing}}'"
            )
        };
        let catalog_session = "SELECT pid FROM pg_stat_activity
            WHERE datname = current_database() AND application_name LIKE '% catalogue'";
        let pid = subscriber.value(catalog_session).await;
        subscriber.run(&store("pg_catalog")).await;
        publisher.run("SELECT setval('billing.ticket', 70)").await;
        let has_ended = format!("SELECT count(*) = 0 FROM pg_stat_activity WHERE pid = {pid}");
        subscriber.await_true(&has_ended).await;
        publisher.run("SELECT setval('public.ticket', 90)").await;
        await_gauge(pipeline.consumer(), "sequences_pending", 2).await;
        // No record follows the repair.
        subscriber.run(&store("public")).await;
        subscriber
            .await_true("SELECT last_value = 90 FROM orders.ticket")
            .await;
        let is_untouched = "SELECT NOT is_called FROM billing.ticket";
        subscriber.assert_true(is_untouched).await;
        pipeline.terminate().await;
    }

    fn start_consumer(pipeline: &mut Pipeline) {
        pipeline.spawn_consumer().expect_event("table_out_of_sync");
    }

    async fn assert_stops(pipeline: &mut Pipeline, text: &str) {
        let message = pipeline.consumer().stops(26).await;
        assert!(message.contains(text), "{message}");
    }

    #[tokio::test]
    async fn a_name_that_cannot_be_translated_stops_the_stream_until_the_hint_is_followed() {
        let create = |schema: &str| {
            format!("CREATE SCHEMA IF NOT EXISTS {schema}; CREATE TABLE {schema}.t (id int);")
        };
        let shared = SharedSubscriber::new(&["public", "other"].map(create).concat()).await;
        let stream = shared.add_stream(&[("public", "billing")]).await;
        let (publisher, subscriber) = stream.bed.sessions().await;
        publisher.run(&create("public")).await;
        subscriber
            .run(&["billing", "ledger"].map(create).concat())
            .await;
        let mut config = stream.config();
        let mut pipeline = stream.bed.set_up(&config).await;
        pipeline.start_producer();
        start_consumer(&mut pipeline);

        subscriber
            .run("CREATE TABLE billing.links (tables regclass[])")
            .await;
        let links = "CREATE TABLE links (tables regclass[]); INSERT INTO links VALUES ('{t}')";
        publisher.run(links).await;
        assert_stops(&mut pipeline, "type to text").await;
        subscriber
            .run("ALTER TABLE billing.links ALTER tables TYPE text")
            .await;
        start_consumer(&mut pipeline);

        let rows = "INSERT INTO billing.t VALUES (1); INSERT INTO public.t VALUES (2)";
        publisher.run(&(create("billing") + rows)).await;
        assert_stops(&mut pipeline, r#""pg_unmapped_billing".*"#).await;
        publisher.run("ALTER SCHEMA billing RENAME TO ledger").await;
        config.text("consumer", "exclude_tables", "pg_unmapped_billing.*");
        stream.bed.write(&config, "walbraid");
        start_consumer(&mut pipeline);
        pipeline.succeed(&["resync", "ledger.t", "--yes"]).await;
        let has_rows = "SELECT ARRAY(TABLE ledger.t) = '{1}' AND ARRAY(TABLE billing.t) = '{2}'
                           AND (SELECT tables = '{public.t}' FROM billing.links)";
        subscriber.await_true(has_rows).await;
        pipeline.catch_up().await;

        publisher.run("ALTER SCHEMA public RENAME TO other").await;
        // Older servers go on sending the former name until the table itself changes.
        publisher
            .run("ALTER TABLE other.t REPLICA IDENTITY FULL")
            .await;
        publisher.run("INSERT INTO other.t VALUES (3)").await;
        assert_stops(&mut pipeline, r#""other".*"#).await;
        publisher.run("ALTER SCHEMA other RENAME TO public").await;
        let excluded = r#"["pg_unmapped_billing.*", "other.*"]"#;
        config.set("consumer", "exclude_tables", excluded);
        stream.bed.write(&config, "walbraid");
        start_consumer(&mut pipeline);
        pipeline.succeed(&["resync", "billing.t", "--yes"]).await;
        let is_repaired = "SELECT ARRAY(TABLE billing.t ORDER BY 1) = '{2,3}'";
        subscriber.await_true(is_repaired).await;
        pipeline.terminate().await;
        shared.assert_decoys_unchanged().await;
    }
}

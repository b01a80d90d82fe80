//! The commands use the subscriber's names, and leave decoys and the other stream alone.

mod long {
    use serde_json::json;
    use walbraid_tests::bed::Pipeline;

    use crate::promote::{self, await_topic};
    use crate::schema_map::{MappedStream, SharedSubscriber};

    const OBJECTS: &str = "
        CREATE TYPE mood AS ENUM ('good');
        CREATE FUNCTION twice(n int) RETURNS int IMMUTABLE RETURN n * 2;
        CREATE SEQUENCE ticket;
        CREATE TABLE t (id serial PRIMARY KEY, mood mood DEFAULT 'good', note text,
            doubled int GENERATED ALWAYS AS (twice(id)) STORED);
        CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE leaf PARTITION OF parted DEFAULT;
        CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM t;
        INSERT INTO t (note) VALUES ('a'), ('b'); INSERT INTO parted VALUES (1)";

    const CUTOVER: [&str; 4] = ["cutover", "--verify", "--quiet-period", "0"];

    async fn start(stream: &MappedStream, sequences: &str) -> Pipeline {
        stream.bed.run_on_publisher(OBJECTS).await;
        let mut config = stream.replicating();
        config.text("sequences", "mode", sequences);
        promote::start(&stream.bed, &config).await
    }

    async fn inspect_and_repair(billing: &MappedStream, pipeline: &Pipeline) {
        let status = pipeline.run(&["status", "--json"]).await.json();
        assert_eq!(status["schema_map"], json!({"public": "billing"}));
        let checked = pipeline.succeed(&["check"]).await.stdout;
        assert!(!checked.contains("mood"), "{checked}");
        for command in [
            &["verify", "--table", "public.t"][..],
            &["resync", "--yes", "public.t"],
            &["mark-synced", "public.t"],
            &["conflicts", "--table", "public.t"],
        ] {
            let refusal = pipeline.fail(2, command).await;
            assert!(refusal.contains("name: billing.t"), "{refusal}");
        }

        let subscriber = billing.bed.subscriber().await;
        let damage = "UPDATE billing.t SET note = 'x' WHERE id = 1; DELETE FROM billing.parted";
        subscriber.run(damage).await;
        let verify = ["verify", "--table", "billing.t"];
        let found = pipeline.exit_with(7, &verify).await.stdout;
        assert!(!found.contains("were not compared"), "{found}");
        let repair = [&verify[..], &["--repair", "--yes"]].concat();
        pipeline.succeed(&repair).await;
        let resync = ["resync", "--yes", "billing.parted"];
        let requested = pipeline.succeed(&resync).await.stdout;
        assert!(requested.contains("billing.leaf"), "{requested}");
        pipeline.catch_up().await;
    }

    /// A function's body in a string keeps the schema name, and so reads the decoy.
    async fn refuse_view_of_decoy(billing: &MappedStream, pipeline: &Pipeline) {
        let publisher = billing.bed.publisher().await;
        let create = "
            CREATE FUNCTION tally() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM public.t';
            CREATE MATERIALIZED VIEW tallied AS SELECT tally()";
        publisher.run(create).await;
        let report = pipeline.exit_with(8, &CUTOVER).await.stdout;
        assert!(report.contains("tally() keeps the publisher's"), "{report}");
        let accepting = [&CUTOVER[..], &["--accept=schema:map"]].concat();
        let report = pipeline.exit_with(8, &accepting).await.stdout;
        assert!(report.contains("this stream's: public.t."), "{report}");
        let is_filled = "SELECT ispopulated FROM pg_matviews WHERE matviewname = 'tallied'";
        assert!(!billing.bed.subscriber().await.holds(is_filled).await);
        let repair = "
            CREATE OR REPLACE FUNCTION tally() RETURNS bigint RETURN (SELECT count(*) FROM t)";
        publisher.run(repair).await;
    }

    #[tokio::test]
    async fn clients_are_switched_only_once_the_other_names_are_accepted() {
        let subscriber = SharedSubscriber::new(OBJECTS).await;
        let billing = subscriber.add_stream(&[("public", "billing")]).await;
        let mut pipeline = start(&billing, "replicate").await;
        pipeline.consumer().expect_event("retry_started");
        // The switch ends the producer's session to drop the slot.
        pipeline.producer().expect_event("retry_started");
        let commands = ["pause", "switch", "resume"];
        let commands = commands.map(|step| format!("--set=cutover.{step}_command=true"));
        let mut switch = vec!["cutover", "--switch", "--set=cutover.pause_limit=60s"];
        switch.extend(commands.iter().map(String::as_str));
        let refused = pipeline.exit_with(8, &switch).await.stdout;
        assert!(refused.contains("[--accept schema:map]"), "{refused}");

        let insert = "INSERT INTO t (note) VALUES ('c')";
        billing.bed.run_on_publisher(insert).await;
        switch.push("--accept=schema:map");
        pipeline.succeed(&switch).await;
        let client = billing.bed.subscriber().await;
        client.run("SET search_path = billing").await;
        client
            .assert_value(&format!("{insert} RETURNING id > 3"), "t")
            .await;
        assert_eq!(client.value("SELECT count(*) FROM t").await, "4");
        subscriber.assert_decoys_unchanged().await;
    }

    #[tokio::test]
    async fn one_stream_is_repaired_and_cut_over_and_the_other_is_promoted() {
        let subscriber = SharedSubscriber::new(OBJECTS).await;
        let billing = subscriber.add_stream(&[("public", "billing")]).await;
        let orders = subscriber.add_stream(&[("public", "orders")]).await;
        let (mut first, mut second) =
            tokio::join!(start(&billing, "off"), start(&orders, "replicate"));
        inspect_and_repair(&billing, &first).await;

        let (source, target) = (
            billing.bed.publisher().await,
            billing.bed.subscriber().await,
        );
        source
            .run("INSERT INTO t (note) VALUES ('c'); SELECT setval('ticket', 70)")
            .await;
        let refusal = first.run(&["cutover", "--reverse"]).await.stops(2);
        assert!(refusal.contains("subscriber.schemas"), "{refusal}");
        source.run("BEGIN; INSERT INTO parted VALUES (2)").await;
        let refused = first.run(&CUTOVER).await.expect(8).stdout;
        assert!(refused.contains("still takes writes"), "{refused}");
        source.run("COMMIT").await;
        refuse_view_of_decoy(&billing, &first).await;
        let report = first.run(&CUTOVER).await.expect(0).stdout;
        assert!(report.contains("search_path"), "{report}");
        assert!(!report.contains("orders"), "{report}");
        let state = "SELECT (s.last_value, k.last_value, (TABLE billing.total))
                     FROM billing.t_id_seq s, billing.ticket k";
        assert_eq!(target.value(state).await, "(3,70,3)");

        let insert = "INSERT INTO t (note) VALUES ('d'), ('e')";
        orders.bed.run_on_publisher(insert).await;
        await_topic(&orders.bed).await;
        second.terminate_producer().await;
        second.terminate_consumer().await;
        let promote = ["promote", &orders.bed.lose_publisher()];
        let report = second.run(&promote).await.expect(0).stdout;
        assert!(report.contains("search_path"), "{report}");
        assert!(!report.contains("billing"), "{report}");
        let is_advanced = "SELECT nextval('orders.t_id_seq') > 1000
            AND nextval('orders.ticket') > 1000 AND (TABLE orders.total) = 4";
        target.assert_true(is_advanced).await;
        assert_eq!(target.value(state).await, "(3,70,3)");

        first.await_end().await;
        target
            .assert_value("SELECT sum(id) FROM billing.parted", "3")
            .await;
        subscriber.assert_decoys_unchanged().await;
    }
}

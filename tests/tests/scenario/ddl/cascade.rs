//! The readers of a subscriber get what the application did on the publisher.

mod long {
    use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
    use walbraid_tests::config::Config;
    use walbraid_tests::log::event;
    use walbraid_tests::oracle::differences;

    use crate::ddl::commands::as_role;
    use crate::ddl::{migrate, replicating, reports};

    const MIGRATION: &str = include_str!("cascade.sql");

    const OUTBOX: &str = "CREATE TABLE outbox (id int PRIMARY KEY) PARTITION BY HASH (id);
        CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE outbox_1 PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1)";

    const EVENTS: &str = "INSERT INTO outbox SELECT generate_series(1, 600); DELETE FROM outbox";

    fn configure_trust(bed: &Bed, owner: &str) -> Config {
        let mut config = replicating(bed);
        config.text("ddl", "grants", "replicate");
        config.set("ddl", "trusted_roles", format!("[\"{owner}\"]"));
        config
    }

    async fn assert_only_a_slot_ends_folding(bed: &Bed, pipeline: &Pipeline) {
        let publisher = bed.publisher().await;
        let middle = bed.subscriber().await;
        publisher.run(EVENTS).await;
        pipeline.catch_up().await;
        assert!(
            middle
                .holds("SELECT pg_relation_size('outbox_0') = 0")
                .await
        );

        let slot = format!("{}_reader", bed.name);
        let create =
            format!("SELECT pg_create_logical_replication_slot('{slot}', 'test_decoding', true)");
        middle.run(&create).await;
        publisher.run(EVENTS).await;
        pipeline.catch_up().await;
        // A slot returns only flushed changes.
        let flush =
            "SET synchronous_commit = on; SELECT pg_logical_emit_message(true, 'flush', '')";
        middle.run(flush).await;
        let has_all_in_order = format!(
            "SELECT ARRAY(SELECT generate_series(1, 600)) = ARRAY(
                 SELECT substring(data FROM '[0-9]+$')::int
                 FROM pg_logical_slot_get_changes('{slot}', NULL, NULL)
                 WHERE data LIKE 'table public.outbox%INSERT%')"
        );
        assert!(middle.holds(&has_all_in_order).await);
    }

    #[tokio::test]
    async fn a_cascade_gets_each_outbox_row_and_the_owners_migrations() {
        let bed = Bed::new().await.bare();
        let mut next = Bed::new().await.bare();
        next.publisher_url.clone_from(&bed.subscriber_url);
        let name = &bed.name;
        let owner = format!("{name}_owner");
        bed.both(&format!("CREATE ROLE {owner}")).await;
        let prepare = |database: &str| {
            format!(
                "GRANT CREATE ON DATABASE {database} TO {owner};
                 GRANT CREATE ON SCHEMA public TO {owner}; SET ROLE {owner}; {OUTBOX}"
            )
        };
        bed.both(&prepare(name)).await;
        next.subscriber().await.run(&prepare(&next.name)).await;
        let middle = format!(
            "CREATE ROLE {name} LOGIN PASSWORD 'secret' IN ROLE {owner};
             LOCK TABLE pg_parameter_acl IN SHARE ROW EXCLUSIVE MODE;
             GRANT SET ON PARAMETER session_replication_role TO {name};
             CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES"
        );
        bed.subscriber().await.run(&middle).await;
        let mut config = configure_trust(&bed, &owner);
        config.text("subscriber", "url", &as_role(&bed.subscriber_url, name));
        let mut first = bed.pipeline_with(&config).await;
        first
            .consumer()
            .expect_in_log(event("origins_not_permitted"));
        first.catch_up().await;
        assert_only_a_slot_ends_folding(&bed, &first).await;

        let mut second = next.pipeline_with(&configure_trust(&next, &owner)).await;
        second.catch_up().await;
        let script = format!("SET ROLE {owner}\n{MIGRATION}");
        migrate(&bed.publisher().await, &script).await;
        first.catch_up().await;
        second.catch_up().await;
        assert_eq!(reports(&bed).await, "");
        assert_eq!(reports(&next).await, "");
        let last = next.subscriber().await;
        assert_eq!(last.value("SELECT m FROM shop.moods").await, "glad");
        let mut found = differences(&next.publisher().await, &last, PUBLICATION).await;
        // The middle server also publishes its own stream's state, which is never replicated.
        found.retain(|table| !table.starts_with("walbraid."));
        assert_eq!(found, Vec::<String>::new());
        assert_eq!(
            last.value("SELECT count(*) FROM walbraid.out_of_sync")
                .await,
            "0"
        );
        second.run(&["schema", "diff"]).await.expect(0);
        second.terminate().await;
        first.terminate().await;
    }
}

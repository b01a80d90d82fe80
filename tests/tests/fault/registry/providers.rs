//! A provider's registry that is full, read-only or without paging, and a provider without one.

mod long {
    use serde_json::Value;
    use walbraid_tests::bed::Bed;
    use walbraid_tests::front::Front;
    use walbraid_tests::log::event;
    use walbraid_tests::process::{Process, run};
    use walbraid_tests::registry::list_subjects;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::trouble::CARRYING;
    use walbraid_tests::wait::eventually;

    const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";
    const FULL: &str = r#"{"error_code":403,"message":"Schema Limit Exceeded"}"#;
    const READ_ONLY: &str = r#"{"error_code":42205,"message":"Subject is in read-only mode"}"#;

    #[tokio::test]
    async fn a_producer_names_a_full_registry_and_continues_when_it_has_room() {
        let bed = Bed::with_tables(TABLE).await.watched();
        let registry = Front::of(&bed.stack.addresses.registry_url).await;
        let mut config = bed.config();
        config.text("registry", "url", &registry.url);
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.catch_up().await;
        pipeline.producer().expect(&[CARRYING]);
        registry.answer("POST", ".public.t/", 422, FULL.to_owned());
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        let written = publisher.value("SELECT pg_current_wal_lsn()").await;
        let waiting = event("retry_started").with("registry is full");
        pipeline.producer().wait_for_log(waiting).await;
        let reason = pipeline.reason_of("stopped").await;
        assert!(reason.contains("registry is full"), "{reason}");

        registry.pass();
        bed.until_confirmed(&written).await;
        pipeline.reason_of("running").await;
        pipeline.catch_up_equal(&bed).await;
        pipeline.producer().recovers(CARRYING, 1..=1).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn an_exporter_names_a_read_only_subject_and_continues_when_it_is_writable() {
        let bed = Bed::new().await.unwatched("there is no subscriber");
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        let registry = Front::of(&bed.stack.addresses.registry_url).await;
        let mut config = bed.config();
        config
            .remove_section("subscriber")
            .text("registry", "url", &registry.url)
            .text("export", "topic_prefix", &bed.name)
            .text("export", "snapshot", "never");
        let mut pipeline = bed.set_up(&config).await;
        registry.answer("POST", ".public.t-value/", 422, READ_ONLY.to_owned());
        pipeline.start_producer();
        let mut exporter = Process::start(&pipeline.config, &["export"]);
        exporter.expect_in_log("registry is read-only");
        publisher.run("INSERT INTO t VALUES (1)").await;
        eventually("status names the cause", async || {
            let status = pipeline.succeed(&["status", "--json"]).await;
            let export = status.stdout.parse::<Value>().unwrap()["export"].take();
            let is_named = export["stop"].to_string().contains("registry is read-only");
            is_named && export["state"] == "retrying"
        })
        .await;

        registry.pass();
        pipeline.catch_up().await;
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn teardown_needs_no_paging_and_only_soft_deletes_on_apicurio() {
        let stack = Stack::with_empty_registry().await;
        let bed = Bed::on(stack)
            .await
            .unwatched("only the teardown meets a fault");
        bed.both(TABLE).await;
        let url = &bed.stack.addresses.registry_url;
        let registry = Front::of(url).await;
        let mut config = bed.config();
        config.text("registry", "url", &registry.url);
        let envelope = format!("{}-value", bed.topic.name);
        let table = format!("{}.public.t", bed.topic.name);
        let publisher = bed.publisher().await;
        let mut pipeline = bed.pipeline_with(&config).await;
        publisher.run("INSERT INTO t VALUES (1)").await;
        pipeline.finish().await;
        publisher.until_free(&bed.name).await;
        registry.refuse("", "offset=", 400);
        let report = pipeline.succeed(&["teardown", "--yes"]).await.stdout;
        registry.refused(1).await;
        let with_deleted = list_subjects(url, &bed.topic.name).await;
        for subject in [table, envelope] {
            let line = format!("removed subject \"{subject}\"");
            assert!(report.contains(&line), "{report}");
            assert!(with_deleted.contains(&subject), "{with_deleted:?}");
        }
    }

    #[tokio::test]
    async fn without_a_registry_a_hidden_roster_keeps_the_shared_slot() {
        let kafka = SecuredKafka::start(1).await;
        let bed = Bed::new().await.unwatched("no row is written");
        let second = Bed::new().await.unwatched("no row is written");
        bed.both(TABLE).await;
        second.run_on_subscriber(TABLE).await;
        let mut config = bed.config();
        kafka.configure(config.remove_section("registry"), "admin");
        let mut first = bed.pipeline_with(&config).await;
        first.catch_up().await;
        let checked = first.run(&["check"]).await.expect(0).stdout;
        assert!(!checked.contains("registry: "), "{checked}");
        first.terminate().await;
        bed.publisher().await.until_free(&bed.name).await;
        let mut joining = config.clone();
        joining
            .text("subscriber", "url", &second.subscriber_url)
            .text("kafka", "group.id", "second");
        second.run_setup(&joining).await;

        for operation in ["READ", "WRITE", "DELETE", "DESCRIBE_CONFIGS"] {
            kafka
                .allow("alice", "topic", &bed.topic.name, operation)
                .await;
        }
        let group = format!("walbraid.{}", bed.name);
        kafka.allow("alice", "group", &group, "READ").await;
        kafka.configure(&mut config, "alice");
        let without = bed.write(&config, "without");
        // A registry that the stream does not use proves nothing.
        config.text("registry", "url", &bed.stack.addresses.registry_url);
        for file in [without, bed.write(&config, "unused")] {
            let refused = run(&file, &["teardown", "--yes"]).await.stops(38);
            assert!(refused.contains("cannot tell whether"), "{refused}");
        }
        let report = first.run(&["teardown", "--yes"]).await.expect(0).stdout;
        assert!(report.contains("they serve group \"second\""), "{report}");
    }

    #[tokio::test]
    async fn the_first_join_needs_the_registry_that_the_stream_uses() {
        let bed = Bed::new().await.unwatched("no row is written");
        let second = Bed::new().await.unwatched("no row is written");
        bed.both(TABLE).await;
        second.run_on_subscriber(TABLE).await;
        let mut first = bed.pipeline().await;
        first.catch_up().await;
        let mut joining = bed.config();
        joining
            .text("subscriber", "url", &second.subscriber_url)
            .text("kafka", "group.id", &second.name);
        let without = second.not_set_up(joining.clone().remove_section("registry"));
        let refused = without.run(&["setup"]).await.expect(2).stderr;
        assert!(refused.contains("uses a schema registry"), "{refused}");
        second.run_setup(&joining).await;
        first.terminate().await;
    }
}

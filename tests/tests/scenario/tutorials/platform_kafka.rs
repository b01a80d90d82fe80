//! The tutorials on a platform team's Kafka, without a schema registry.
//!
//! The broker has an authorizer and a topic policy. It gets exactly the topics and ACLs that `init
//! --print-kafka` prints, so its user can neither create nor delete a topic.

mod long {
    use std::fs;

    use serde_json::Value;
    use walbraid_tests::log::event;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::topic::Topic;
    use walbraid_tests::wait::eventually;

    use crate::ddl::commands::assert_has;
    use crate::export::reader::{FoldingReader, assert_adds_up};
    use crate::tutorials::reader::{TutorialBed, TutorialReader};
    use crate::tutorials::{WORK, assert_no_leftovers, await_exit, switch, upgrade};

    /// Two rules of the policy apply to this name.
    const TOPIC: &str = "serverless.capped.shop";
    const REVERSE: &str = "walbraid --config walbraid.reverse.toml";
    const THIRD: &str = "walbraid --config third.toml";
    const COMPLETE: &str = "The switch is complete.";
    const CUTOVER: &str = r#"
[cutover]
switch_command = "true $TARGET_HOST $TARGET_PORT $TARGET_DBNAME"
pause_limit = "50s"
"#;
    const DROP_IDLE_SLOTS: &str =
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active";
    /// The rows of the three tables in `application.sql`.
    const ROWS: usize = 60;
    const COUNT_ROWS: &str = "SELECT (SELECT count(*) FROM customers)
        + (SELECT count(*) FROM orders) + (SELECT count(*) FROM visits)";

    /// Opens a tutorial whose `init` names the broker and no registry.
    async fn open_page(kafka: &SecuredKafka, page: &str, user: &str) -> TutorialReader {
        let mut reader = TutorialReader::open(page, None).await;
        let service = &kafka.service;
        if let TutorialBed::Separate(bed) = &mut reader.bed {
            service.address("plain").clone_into(&mut bed.topic.kafka);
        }
        let options = format!(
            "{} --set kafka.topic={TOPIC} --set kafka.security.protocol=sasl_plaintext \
             --set kafka.sasl.mechanisms=SCRAM-SHA-512 \
             --set kafka.sasl.username={user} --set 'kafka.sasl.password_file={}'",
            service.address("secured"),
            service.write(user, &format!("{user}-secret")),
        );
        reader.adapt("kafka.example:9092", &options);
        if page == "events.md" {
            let registry = "--registry http://registry.example:8081";
            reader.adapt(registry, "--set export.format=json");
        }
        reader
    }

    /// Follows a tutorial with the printed topics and ACLs, until its stream has caught up.
    async fn start_tutorial(kafka: &SecuredKafka, page: &str) -> TutorialReader {
        start_stream(kafka, open_page(kafka, page, "alice").await).await
    }

    async fn start_stream(kafka: &SecuredKafka, mut reader: TutorialReader) -> TutorialReader {
        reader.follow_until("walbraid.publisher.sql").await;
        let config = fs::read_to_string(reader.locate("walbraid.toml")).unwrap();
        assert!(!config.contains("[registry]"), "{config}");
        let script = run_command(&reader, "walbraid init --print-kafka").await;
        for operation in ["Create", "Delete", "All"] {
            let grant = format!("--operation {operation}");
            assert!(!script.contains(&grant), "{script}");
        }
        kafka.apply_commands("alice", &script).await;
        reader.follow_until("walbraid wait").await;
        run_command(&reader, "walbraid check").await;
        reader
    }

    /// Returns the output of a command that must succeed.
    async fn run_command(reader: &TutorialReader, command: &str) -> String {
        reader.type_command(command).await.expect(0).stdout
    }

    /// Expects a refusal, and empties the partitions that its hint lists. Returns the output.
    async fn empty_as_advised(reader: &TutorialReader, command: &str) -> String {
        let refused = reader.type_command(command).await;
        assert_ne!(refused.code, 0);
        let output = refused.stdout + &refused.stderr;
        let (_, rest) = output.split_once("`echo '").unwrap();
        let offsets: Value = serde_json::from_str(rest.split_once('\'').unwrap().0).unwrap();
        for entry in offsets["partitions"].as_array().unwrap() {
            let topic = Topic {
                kafka: reader.bed.topic.kafka.clone(),
                name: entry["topic"].as_str().unwrap().to_owned(),
            };
            let partition = entry["partition"].as_i64().unwrap();
            topic.empty(partition.try_into().unwrap()).await;
        }
        output
    }

    /// Migrates the application's schema on the server of `url`, and changes some rows.
    async fn deploy_release(reader: &TutorialReader, url: &str, release: u32) {
        let application = reader.open_application(url).await;
        application.run(&upgrade(release)).await;
        application.run(WORK).await;
    }

    /// A second export marks its tables, because their topics have the events of the first.
    async fn stop_second_export(reader: &mut TutorialReader) {
        let cause = "an earlier export";
        assert_has(&run_command(reader, "walbraid status").await, &[cause]);
        let mut process = reader.background.take().unwrap();
        process.expect_in_log(event("export_incomplete").with(cause));
        process.terminate().await;
    }

    /// A recovery makes no slot until the topic is emptied.
    async fn recover_from_lost_slot(reader: &mut TutorialReader) {
        reader.background.take().unwrap().terminate().await;
        let publisher = reader.bed.publisher().await;
        let slots = "SELECT slot_name FROM pg_replication_slots";
        eventually("the slot is dropped", async || {
            publisher.run(DROP_IDLE_SLOTS).await;
            publisher.rows(slots).await.is_empty()
        })
        .await;
        let application = reader.open_application(&reader.bed.publisher_url).await;
        application.run(WORK).await;

        let resync = "walbraid resync --all --yes";
        let refusal = empty_as_advised(reader, resync).await;
        assert_has(&refusal, &["Nothing was changed"]);
        assert!(publisher.rows(slots).await.is_empty());
        assert_has(&run_command(reader, resync).await, &["created slot"]);
        reader.start("walbraid run");
        run_command(reader, "walbraid wait --timeout 100").await;
        reader.assert_equal().await;
    }

    /// A second setup reuses the emptied topic, and exports each row again.
    async fn set_up_export_again(reader: &mut TutorialReader) {
        let mut events = FoldingReader::new(&reader.bed);
        events.read().await;
        let script = "psql postgres://admin@db1.example/shop -f walbraid.publisher.sql";
        run_command(reader, script).await;
        let refusal = empty_as_advised(reader, "walbraid setup").await;
        assert!(!refusal.contains("created "), "{refusal}");
        run_command(reader, "walbraid setup").await;
        reader.start("walbraid run");
        run_command(reader, "walbraid wait --timeout 100").await;
        let rows = reader.bed.publisher().await.value(COUNT_ROWS).await;
        assert_eq!(events.read().await.to_string(), rows);
        stop_second_export(reader).await;
    }

    #[tokio::test]
    async fn a_replica_needs_only_the_printed_topics_and_acls() {
        let kafka = SecuredKafka::with_policy(&[]).await;
        let mut reader = start_tutorial(&kafka, "replica.md").await;
        deploy_release(&reader, &reader.bed.publisher_url, 1).await;
        run_command(&reader, "walbraid wait --timeout 100").await;
        reader.assert_equal().await;
        recover_from_lost_slot(&mut reader).await;
        let report = reader.follow_until("walbraid teardown").await.stdout;
        let kept = reader.localize(&format!("kept topic \"{TOPIC}.control\""));
        assert_has(&report, &["removed slot", &kept]);
        reader.finish().await;
    }

    #[tokio::test]
    async fn an_export_needs_only_the_printed_topics_and_acls() {
        let kafka = SecuredKafka::with_policy(&[]).await;
        let mut reader = start_tutorial(&kafka, "events.md").await;
        let application = reader.open_application(&reader.bed.publisher_url).await;
        application.run(WORK).await;
        run_command(&reader, "walbraid wait --timeout 100").await;
        assert_adds_up(&reader.bed, &["orders", "visits"]).await;
        let report = reader.follow_until("walbraid teardown").await.stdout;
        assert_has(&report, &["removed slot", "removed the export's state"]);
        let repeated = run_command(&reader, "walbraid teardown").await;
        assert_has(&repeated, &["nothing to remove"]);
        // A teardown that still finds the export in the list of subscribers names that topic.
        assert!(report.contains(".subscribers") && !repeated.contains(".subscribers"));
        set_up_export_again(&mut reader).await;
        run_command(&reader, "walbraid teardown --yes").await;
        reader.finish().await;
    }

    #[tokio::test]
    async fn a_migration_needs_only_the_printed_topics_and_acls() {
        let kafka = SecuredKafka::with_policy(&[]).await;
        let mut reader = start_tutorial(&kafka, "migration.md").await;
        deploy_release(&reader, &reader.bed.publisher_url, 1).await;
        let reversed = reader.follow_cutover().await;
        assert_has(&reversed.stdout, &["removed   stream", "kept      topic"]);
        await_exit(&mut reader).await;
        deploy_release(&reader, &reader.bed.subscriber_url, 2).await;
        reader.follow_cutover().await;
        reader.assert_equal().await;
        reader.finish().await;
        assert_no_leftovers(&reader).await;
    }

    #[tokio::test]
    async fn a_switch_and_the_switch_back_need_only_the_printed_topics_and_acls() {
        let kafka = SecuredKafka::with_policy(&[]).await;
        let mut reader = start_tutorial(&kafka, "migration.md").await;
        let file = reader.locate("walbraid.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap() + CUTOVER).unwrap();
        run_command(&reader, "walbraid cutover --switch --reverse --check").await;
        let switched = run_command(&reader, "walbraid cutover --switch --reverse").await;
        assert_has(&switched, &[COMPLETE, "kept      topic"]);
        switch::await_exit(&mut reader).await;

        reader.start(&format!("{REVERSE} run"));
        deploy_release(&reader, &reader.bed.subscriber_url, 1).await;
        run_command(&reader, &format!("{REVERSE} wait --timeout 100")).await;

        // A switch back with a reverse stream reuses the first stream's topic, once it is emptied.
        let back = format!("{REVERSE} cutover --switch --reverse=third.toml");
        empty_as_advised(&reader, &back).await;
        assert!(!reader.locate("third.toml").exists());
        assert_has(&run_command(&reader, &back).await, &[COMPLETE]);
        switch::await_exit(&mut reader).await;
        assert!(switch::is_open(&reader.bed.publisher_url).await);

        reader.start(&format!("{THIRD} run"));
        deploy_release(&reader, &reader.bed.publisher_url, 2).await;
        run_command(&reader, &format!("{THIRD} wait --timeout 100")).await;
        run_command(&reader, &format!("{THIRD} verify")).await;
        let last = run_command(&reader, &format!("{THIRD} cutover --switch --verify")).await;
        assert_has(&last, &[COMPLETE]);
        switch::await_exit(&mut reader).await;
        assert!(switch::is_open(&reader.bed.subscriber_url).await);
        run_command(&reader, &format!("{THIRD} teardown")).await;
        reader.assert_equal().await;
    }

    #[tokio::test]
    async fn a_moved_export_needs_only_the_printed_topics_and_acls() {
        let kafka = SecuredKafka::with_policy(&[]).await;
        let mut reader = open_page(&kafka, "migration.md", "alice").await;
        let goal = "--goal migration,export --set export.format=json";
        reader.adapt("--goal migration", goal);
        let mut reader = start_stream(&kafka, reader).await;
        let cutover = "walbraid cutover --quiet-period 0 --move-export walbraid.toml";
        run_command(&reader, cutover).await;
        switch::await_exit(&mut reader).await;
        let application = reader.open_application(&reader.bed.subscriber_url).await;
        application.run(WORK).await;
        let moved = "walbraid --config walbraid.moved.toml";
        reader.start(&format!("{moved} run"));
        run_command(&reader, &format!("{moved} wait --timeout 100")).await;
        let new = reader.bed.subscriber().await;
        let mut events = FoldingReader::new(&reader.bed);
        events.read().await;
        assert_eq!(events.find_difference(&new, "orders").await, None);
        reader.background.take().unwrap().terminate().await;
        let report = run_command(&reader, &format!("{moved} teardown --yes")).await;
        assert_has(&report, &["removed slot", "removed the export's state"]);
    }

    #[tokio::test]
    async fn a_new_export_reuses_the_topics_that_the_broker_cannot_delete() {
        let kafka = SecuredKafka::with_policy(&["delete.topic.enable=false"]).await;
        let mut reader = open_page(&kafka, "events.md", "admin").await;
        let report = reader.follow_until("walbraid teardown").await.stdout;
        assert_has(&report, &["removed the records of topic", "kept topic"]);
        assert!(!report.contains("removed topic"), "{report}");
        // The teardown has removed the capture.
        let script = "psql postgres://admin@db1.example/shop -f walbraid.publisher.sql";
        run_command(&reader, script).await;
        let mut events = FoldingReader::new(&reader.bed);
        assert_eq!(events.read().await, ROWS);
        run_command(&reader, "walbraid setup").await;
        reader.start("walbraid run");
        run_command(&reader, "walbraid wait --timeout 100").await;
        assert_eq!(events.read().await, ROWS);
        stop_second_export(&mut reader).await;
    }
}

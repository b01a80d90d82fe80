//! The export beside replication, and under the rules of Kafka and the registry.

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::{Process, await_listener};
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::{PATIENCE, eventually, until};

use crate::export::{TABLE, await_state, events, start, status, wait, with_subscriber};

fn name_topic(bed: &Bed, name: String) -> Topic {
    let kafka = bed.topic.kafka.clone();
    Topic { kafka, name }
}

/// The body of a successful response from the process's listener.
async fn fetch(process: &Process, path: &str) -> String {
    let url = await_listener(process).await;
    let client = reqwest::Client::builder().no_proxy().build().unwrap();
    let response = client.get(format!("{url}/{path}")).send().await.unwrap();
    response.error_for_status().unwrap().text().await.unwrap()
}

pub(super) async fn read_gauge(process: &Process, name: &str) -> i64 {
    let (text, series) = (
        fetch(process, "metrics").await,
        format!("walbraid_export_{name}{{"),
    );
    let line = text.lines().find(|line| line.starts_with(&series)).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn an_error_of_the_export_leaves_replication_running_and_can_be_waited_for() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(TABLE).await;
    let mut config = with_subscriber(&bed);
    config.text("metrics", "listen", "127.0.0.1:0");
    let pipeline = bed.set_up(&config).await;
    let mut process = start(&pipeline, "run");
    process.expect_event("export_stopped");
    wait(&pipeline).await;

    let foreign = name_topic(&bed, format!("{}_public_t", bed.name));
    foreign.create(1).await;
    publisher.run("INSERT INTO t VALUES (1, 'a')").await;
    let collision = format!("collides with topic \"{}\"", foreign.name);
    let stopped = || event("export_stopped").with(&collision);
    process.wait_for_log(stopped()).await;
    publisher.run("INSERT INTO t VALUES (2, 'b')").await;
    subscriber.await_true("SELECT count(*) = 2 FROM t").await;
    assert_eq!(fetch(&process, "health").await, "ok\n");
    assert_eq!(read_gauge(&process, "stopped").await, 1);
    assert_eq!(read_gauge(&process, "active").await, 0);
    assert_eq!(status(&pipeline).await["state"], "stopped");
    pipeline.exit_with(4, &["status", "--check"]).await;

    let waiting = bed.write(config.text("export", "on_error", "wait"), "waiting");
    let mut exporter = Process::start(&waiting, &["export"]);
    exporter.expect_event("export_stopped");
    exporter.wait_for_log(stopped()).await;
    let attempts = exporter.count_in_log(event("export_started"));
    eventually("it has tried twice more", async || {
        assert_eq!(read_gauge(&exporter, "active").await, 0);
        exporter.count_in_log(event("export_started")) >= attempts + 2
    })
    .await;
    let waiting = status(&pipeline).await;
    assert_eq!(waiting["state"], "stopped");
    assert_eq!(waiting["stop"]["is_waiting"], true);

    foreign.delete().await;
    exporter.await_event("export_resumed").await;
    wait(&pipeline).await;
    assert_eq!(events(&bed, "t").await, ["c 1 a", "c 2 b"]);
    await_state(&pipeline, "running").await;
    assert_eq!(read_gauge(&exporter, "stopped").await, 0);
    assert_eq!(exporter.count_in_log(event("export_stopped")), 1);
    exporter.terminate().await;
    process.terminate().await;
}

mod long {
    use rdkafka::ClientConfig;
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
    use walbraid_tests::front::Front;
    use walbraid_tests::process::run;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::text::AssertText;

    use super::*;
    use crate::export::{MARKED, alone, topic};

    fn name_state_topic(bed: &Bed) -> Topic {
        name_topic(bed, format!("{}.export.{}", bed.topic.name, bed.name))
    }

    async fn create_table(bed: &Bed) {
        let statements = format!("{TABLE}; INSERT INTO t VALUES (1, 'a')");
        bed.run_on_publisher(&statements).await;
    }

    #[tokio::test]
    async fn a_colliding_topic_and_a_state_topic_that_loses_records_are_refused() {
        let bed = Bed::new().await.bare();
        create_table(&bed).await;
        let pipeline = bed.not_set_up(alone(&bed).text("export", "on_error", "wait"));
        let assert_refused = async |text: &str| {
            let message = pipeline.fail(21, &["setup"]).await;
            assert!(message.contains(text), "{message}");
            let report = pipeline.exit_with(21, &["check"]).await.stdout;
            assert!(report.contains(text), "{report}");
        };
        let foreign = name_topic(&bed, format!("{}.public_t", bed.name));
        foreign.create(1).await;
        eventually("it exists", async || foreign.exists().await).await;
        assert_refused("collides with topic").await;
        foreign.delete().await;

        let state = name_state_topic(&bed);
        state.create(1).await;
        eventually("it exists", async || state.exists().await).await;
        assert_refused("is not compacted").await;
        state.delete().await;

        // The exporter notices a later change, and continues once that is undone.
        pipeline.succeed(&["setup"]).await;
        let mut process = start(&pipeline, "run");
        process.expect_event("export_stopped");
        wait(&pipeline).await;
        state.configure("cleanup.policy", "compact,delete").await;
        let refusal = event("export_stopped").with("also deletes old records");
        process.wait_for_log(refusal).await;
        await_state(&pipeline, "stopped").await;
        state.configure("cleanup.policy", "compact").await;
        await_state(&pipeline, "running").await;
        process.terminate().await;
    }

    #[tokio::test]
    async fn a_topic_with_earlier_events_or_with_moved_keys_marks_its_table() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        for table in ["empty", "new", "used"] {
            let create =
                format!("CREATE TABLE {table} (id int PRIMARY KEY); INSERT INTO {table} SELECT 1");
            publisher.run(&create).await;
        }
        topic(&bed, "empty").create(3).await;
        let used = topic(&bed, "used");
        used.create(3).await;
        let producer: BaseProducer = (ClientConfig::new().set("bootstrap.servers", &used.kafka))
            .create()
            .unwrap();
        let record = BaseRecord::<str, str>::to(&used.name).partition(2);
        producer.send(record.payload("earlier")).unwrap();
        producer.flush(PATIENCE).unwrap();

        let pipeline = bed.set_up(&alone(&bed)).await;
        let mut process = start(&pipeline, "run");
        process.expect_event("export_incomplete");
        let warnings = wait(&pipeline).await;
        assert_eq!(warnings.matches(MARKED).count(), 1, "{warnings}");
        assert!(warnings.contains("public.used"), "{warnings}");
        assert_eq!(events(&bed, "new").await, ["r 1"]);
        topic(&bed, "new").grow(2).await;
        let mark = "public.new may be incomplete: its topic got more partitions";
        let mark = event("export_incomplete").with(mark);
        process.wait_for_log(mark).await;
        process.terminate().await;
    }

    #[tokio::test]
    async fn only_a_confirmed_answer_of_the_registry_marks_the_tables() {
        let bed = Bed::new().await.bare();
        create_table(&bed).await;
        let (publisher, front) = (
            bed.publisher().await,
            Front::of(&bed.stack.addresses.registry_url).await,
        );
        let mut config = alone(&bed);
        let mut pipeline = bed.set_up(config.text("export", "format", "avro")).await;
        pipeline.start_producer();
        let proxied = bed.write(config.text("registry", "url", &front.url), "proxied");
        let mut exporter = Process::start(&proxied, &["export"]);
        exporter.expect_event("retry_started");
        wait(&pipeline).await;
        // The exporter compares a schema only after a commit.
        let write_until_refused = async || {
            let write = until("the registry is asked", PATIENCE, async || {
                publisher.run("UPDATE t SET v = v").await;
                None::<()>
            });
            tokio::select! { () = write => {}, () = front.refused(1) => {} }
        };
        let is_marked = async || {
            publisher.run("UPDATE t SET v = v").await;
            wait(&pipeline).await.contains(MARKED)
        };
        assert!(!is_marked().await);

        front.answer("GET", "/schemas/ids/", 404, "no route".to_owned());
        write_until_refused().await;
        assert!(!is_marked().await);

        let unknown = r#"{"error_code":40403,"message":"Schema not found"}"#;
        front.answer("GET", "/schemas/ids/", 404, unknown.to_owned());
        write_until_refused().await;
        front.pass();
        assert!(!is_marked().await);

        // A new schema needs the registry, so the export waits for it.
        front.answer("", "", 404, "no route".to_owned());
        let migration = "ALTER TABLE t ADD w int; INSERT INTO t VALUES (2)";
        publisher.run(migration).await;
        front.refused(3).await;
        front.pass();
        assert!(!is_marked().await);

        front.answer("GET", "/schemas/ids/", 404, unknown.to_owned());
        write_until_refused().await;
        exporter.expect_event("export_incomplete");
        let mark = event("export_incomplete").with("registry lost");
        exporter.wait_for_log(mark).await;
        front.pass();
        assert!(is_marked().await);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn an_exporter_that_stays_in_its_group_without_progress_is_stalled() {
        let bed = Bed::new().await.bare();
        create_table(&bed).await;
        let mut config = alone(&bed);
        config.set("kafka", "session.timeout.ms", 240_000);
        let mut pipeline = bed.produce_with(&config).await;
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.pause();
        bed.run_on_publisher("INSERT INTO t VALUES (2, 'b')").await;
        await_state(&pipeline, "stalled").await;
        let report = pipeline.succeed(&["status"]).await.stdout;
        report.assert_has(&["is not healthy", "has made no progress"]);
        exporter.resume();
        wait(&pipeline).await;
        await_state(&pipeline, "running").await;
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn wait_sees_a_request_behind_an_open_kafka_transaction() {
        let bed = Bed::new().await.bare();
        create_table(&bed).await;
        let mut pipeline = bed.set_up(&alone(&bed)).await;
        pipeline.start_producer();
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        exporter.terminate().await;
        let exported = status(&pipeline).await;
        let lsn = exported["exported_lsn"].as_str().unwrap();

        // An exporter that is killed during a commit leaves such a transaction.
        let state = name_state_topic(&bed);
        let killed: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", &state.kafka)
            .set("transactional.id", &state.name)
            .set("transaction.timeout.ms", "600000")
            .create()
            .unwrap();
        killed.init_transactions(PATIENCE).unwrap();
        killed.begin_transaction().unwrap();
        let record = BaseRecord::<str, str>::to(&state.name).key("progress");
        killed.send(record).unwrap();
        killed.flush(PATIENCE).unwrap();
        pipeline.succeed(&["export", "--again", "t"]).await;
        let early = pipeline
            .run(&["wait", "--lsn", lsn, "--timeout", "5"])
            .await;
        assert!(early.stderr.contains("not caught up"), "{early:?}");

        let exporter = start(&pipeline, "export");
        let command = ["wait", "--lsn", lsn, "--timeout", "55"];
        pipeline.succeed(&command).await;
        assert_eq!(events(&bed, "t").await, ["r 1 a", "r 1 a"]);
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn the_documented_acls_suffice_for_the_exporter_and_its_commands() {
        let (bed, kafka) = tokio::join!(async { Bed::new().await.bare() }, SecuredKafka::start(1));
        create_table(&bed).await;
        let mut config = alone(&bed);
        config.set("export", "transaction_metadata", true);
        config.text("export", "topic_prefix", "alice");
        kafka.configure(&mut config, "admin");
        let mut pipeline = bed.produce_with(&config).await;
        let main = &bed.topic.name;
        let mut state = name_topic(&bed, format!("{main}.export.alice"));
        for (resource, name, operations) in [
            ("topic", main.clone(), "READ"),
            ("topic", format!("{main}.snapshot"), "READ"),
            ("topic", format!("{main}.control"), "READ WRITE"),
            ("topic", state.name.clone(), "READ WRITE DELETE"),
            ("group", state.name.clone(), "READ"),
            ("transactional_id", state.name.clone(), "WRITE"),
            ("topic", "alice.".to_owned(), "READ WRITE CREATE"),
        ] {
            for operation in operations.split(' ') {
                kafka.allow("alice", resource, &name, operation).await;
            }
        }
        kafka.configure(&mut config, "alice");
        let alice = bed.write(&config, "alice");

        state.kafka = kafka.service.address("plain").to_owned();
        state.configure("cleanup.policy", "delete").await;
        let refusal = run(&alice, &["export"]).await.stops(21);
        assert!(refusal.contains("is not compacted"), "{refusal}");
        state.configure("cleanup.policy", "compact").await;

        let exporter = Process::start(&alice, &["export"]);
        run(&alice, &["wait", "--timeout", "55"]).await.expect(0);
        run(&alice, &["export", "--again", "t"]).await.expect(0);
        bed.run_on_publisher("UPDATE t SET v = 'b'").await;
        run(&alice, &["wait", "--timeout", "55"]).await.expect(0);
        run(&alice, &["status", "--check"]).await.expect(0);
        exporter.terminate().await;
        assert!(super::super::read_marks(&pipeline).await.is_empty());
        run(&alice, &["teardown", "--export-only"]).await.expect(0);

        // Without setup and the list of subscribers, nothing shows that the stream has not moved.
        state.create(1).await;
        state.configure("cleanup.policy", "compact").await;
        let mut exporter = Process::start(&alice, &["export"]);
        let mark = event("export_incomplete").with("may not read the list of subscribers");
        exporter
            .expect_in_log(mark.clone())
            .wait_for_log(mark)
            .await;
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_broker_that_cannot_create_its_transaction_log_is_reported_as_such() {
        let (bed, kafka) = tokio::join!(
            async { Bed::new().await.bare() },
            SecuredKafka::without_transaction_log()
        );
        create_table(&bed).await;
        let mut config = alone(&bed);
        kafka.configure(&mut config, "admin");
        let report = bed.not_set_up(&config).run(&["check"]).await.expect(2);
        report.stdout.assert_has(&[
            "cannot create its transaction log",
            "transaction.state.log.replication.factor",
        ]);
    }
}

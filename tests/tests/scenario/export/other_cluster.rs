//! A stream with an outbox moves to another Kafka cluster, as `high-availability.md` describes.

mod long {
    use std::ops::RangeInclusive;
    use std::time::Duration;

    use rdkafka::producer::{FutureProducer, FutureRecord};
    use rdkafka::{ClientConfig, Message};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::committed::CommittedReader;
    use walbraid_tests::config::Config;
    use walbraid_tests::process::run;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::service::Service;
    use walbraid_tests::topic::Topic;
    use walbraid_tests::wait::{PATIENCE, until};
    use walbraid_tests::workspace::root;

    use crate::export::outbox::{OUTBOX, read_outbox, with_outbox};
    use crate::export::{
        TABLE, alone, events, read_marks, start, start_marking, topic, wait, with_subscriber,
    };

    const MIRROR_PATIENCE: Duration = Duration::from_secs(240);

    async fn emit(bed: &Bed, numbers: RangeInclusive<u64>) {
        let publisher = bed.publisher().await;
        for number in numbers {
            let change = format!(
                "INSERT INTO t VALUES ({number}, 'a');
                 INSERT INTO outbox VALUES ({number}, 'a', 'k', '{number}'); DELETE FROM outbox"
            );
            publisher.run(&change).await;
        }
    }

    /// Runs the stream for the events 1 to 5, stops it by the guide, and emits 6 to 12.
    async fn run_and_drain(bed: &Bed, config: &Config, has_subscriber: bool) -> Pipeline {
        bed.both(&format!("{TABLE}; {OUTBOX}")).await;
        let mut pipeline = bed.set_up(config).await;
        pipeline.start_producer();
        if has_subscriber {
            pipeline.start_consumer();
        }
        let exporter = start(&pipeline, "export");
        wait(&pipeline).await;
        emit(bed, 1..=5).await;
        wait(&pipeline).await;
        pipeline.terminate_producer().await;
        let publisher = bed.publisher().await;
        publisher.until_free(&bed.name).await;
        let select = format!(
            "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '{}'",
            bed.name
        );
        let lsn = publisher.value(&select).await;
        pipeline
            .succeed(&["wait", "--lsn", &lsn, "--timeout", "55"])
            .await;
        pipeline.terminate_with(exporter).await;
        emit(bed, 6..=12).await;
        pipeline
    }

    /// Points the bed and the configuration file at a cluster. Returns the former one.
    fn change_cluster(bed: &mut Bed, config: &mut Config, address: &str) -> String {
        bed.write(
            config.text("kafka", "bootstrap.servers", address),
            "walbraid",
        );
        std::mem::replace(&mut bed.topic.kafka, address.to_owned())
    }

    fn name_topic(kafka: &str, name: &str) -> Topic {
        Topic {
            kafka: kafka.to_owned(),
            name: name.to_owned(),
        }
    }

    async fn count_committed(topic: &Topic) -> usize {
        let count = |count: &mut usize, _| {
            *count += 1;
            true
        };
        CommittedReader::open(topic).read(0, count).await
    }

    /// Runs MirrorMaker with the guide's settings until it has caught up. If it is to copy
    /// `aborted` records of the outbox, it reads uncommitted ones.
    async fn mirror_topics(bed: &Bed, target: &str, aborted: usize) {
        let guide = root().join("docs/operations/high-availability.md");
        let guide = std::fs::read_to_string(guide).unwrap();
        let block = guide
            .split("```")
            .find_map(|one| one.strip_prefix("properties"));
        let main = &bed.topic.name;
        let prefix = &bed.name;
        let isolation = if aborted > 0 {
            "read_uncommitted"
        } else {
            "read_committed"
        };
        let properties = block
            .unwrap()
            .replace("read_committed", isolation)
            .replace("old-kafka:9092", &bed.topic.kafka)
            .replace("new-kafka:9092", target)
            .replace("walbraid.shop", main)
            .replace("shop[.]", &format!("{prefix}[.]"))
            .replace("outbox.event", &format!("{prefix}.outbox"));
        let _mirror = Service::start("mirror", &[&properties]).await;
        for name in [
            main.clone(),
            format!("{main}.control"),
            format!("{main}.snapshot"),
            format!("{main}.export.{prefix}"),
            format!("{prefix}.public.t"),
            format!("{prefix}.public.cut"),
            format!("{prefix}.outbox.a"),
        ] {
            let mut expected = count_committed(&name_topic(&bed.topic.kafka, &name)).await;
            if name.contains(".outbox.") {
                expected += aborted;
            }
            let copy = name_topic(target, &name);
            until(
                &format!("{name} is mirrored"),
                MIRROR_PATIENCE,
                async || {
                    (copy.exists().await && count_committed(&copy).await >= expected).then_some(())
                },
            )
            .await;
        }
    }

    #[tokio::test]
    async fn after_mirror_maker_each_event_arrives_once_and_only_a_damaged_topic_is_marked() {
        let target = SecuredKafka::start(1).await;
        let mut bed = Bed::new().await.bare();
        bed.both("CREATE TABLE cut (id int PRIMARY KEY); INSERT INTO cut VALUES (1), (2)")
            .await;
        let mut config = with_outbox(with_subscriber(&bed), &bed);
        let mut pipeline = run_and_drain(&bed, &config, true).await;
        let outbox = format!("{}.outbox.a", bed.name);
        name_topic(&bed.topic.kafka, &outbox)
            .write_aborted_record()
            .await;
        mirror_topics(&bed, target.service.address("plain"), 0).await;
        let former = change_cluster(&mut bed, &mut config, target.service.address("plain"));
        topic(&bed, "cut").delete_before(1).await;

        pipeline.succeed(&["setup"]).await;
        pipeline.start();
        let exporter = start_marking(&pipeline, "export");
        emit(&bed, 13..=13).await;
        wait(&pipeline).await;
        bed.assert_equal().await;
        assert_eq!(read_outbox(&bed).await["a k"], Vec::from_iter(1..=13_u64));
        let inserts = Vec::from_iter((1..=13).map(|id| format!("c {id} a")));
        assert_eq!(events(&bed, "t").await, inserts);
        assert_eq!(
            Vec::from_iter(read_marks(&pipeline).await.into_keys()),
            ["cut"]
        );
        pipeline.terminate_with(exporter).await;
        bed.topic.kafka = former;
    }

    /// Runs the stream on the empty cluster, which must get every event that the slot has kept.
    async fn assert_continued(bed: &Bed, pipeline: &mut Pipeline) {
        pipeline.start_producer();
        let exporter = start_marking(pipeline, "export");
        emit(bed, 13..=13).await;
        wait(pipeline).await;
        assert_eq!(read_outbox(bed).await["a k"], Vec::from_iter(6..=13_u64));
        let marked = Vec::from_iter(read_marks(pipeline).await.into_keys());
        assert_eq!(marked, ["messages", "outbox", "t"]);
        pipeline.terminate_with(exporter).await;
        bed.publisher().await.until_free(&bed.name).await;
    }

    #[tokio::test]
    async fn a_drained_stream_continues_with_its_slot_on_an_empty_cluster() {
        let target = SecuredKafka::start(1).await;
        let address = target.service.address("plain");
        let mut bed = Bed::new().await.bare();
        let mut config = with_outbox(with_subscriber(&bed), &bed);
        config
            .set("kafka", "partitions", 2)
            .remove_section("registry");
        let mut pipeline = run_and_drain(&bed, &config, true).await;
        let former = change_cluster(&mut bed, &mut config, address);
        bed.topic.create(2).await;
        let refused = pipeline.exit_with(2, &["resync", "--all"]).await.stderr;
        assert!(refused.contains("discards the outbox events"), "{refused}");

        // Until a producer runs, the subscriber can go back.
        for cluster in [address, former.as_str(), address] {
            change_cluster(&mut bed, &mut config, cluster);
            let report = pipeline.succeed(&["setup"]).await.stdout;
            assert!(report.contains("position of the subscriber"), "{report}");
        }
        pipeline.start_consumer();
        assert_continued(&bed, &mut pipeline).await;
        bed.assert_equal().await;
        change_cluster(&mut bed, &mut config, &former);
        pipeline.exit_with(32, &["produce"]).await;
    }

    #[tokio::test]
    async fn an_export_without_a_subscriber_moves_and_is_torn_down() {
        let target = SecuredKafka::start(1).await;
        let mut bed = Bed::new().await.bare();
        let mut config = with_outbox(alone(&bed), &bed);
        let mut pipeline = run_and_drain(&bed, &config, false).await;
        let former = change_cluster(&mut bed, &mut config, target.service.address("plain"));
        pipeline.succeed(&["setup"]).await;
        assert_continued(&bed, &mut pipeline).await;
        pipeline.succeed(&["teardown"]).await;
        let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
        assert_eq!(bed.publisher().await.value(slots).await, "0");
        bed.topic.kafka = former;
    }

    /// Runs the stream until it has caught up, and returns the mark of its outbox.
    async fn read_outbox_mark(pipeline: &mut Pipeline) -> String {
        pipeline.start_producer();
        let exporter = start_marking(pipeline, "export");
        wait(pipeline).await;
        let mark = read_marks(pipeline).await.remove("outbox").unwrap();
        pipeline.terminate_with(exporter).await;
        mark
    }

    #[tokio::test]
    async fn an_export_without_its_state_marks_the_outbox_that_it_repeats() {
        let bed = Bed::new().await.bare();
        let config = with_outbox(alone(&bed), &bed);
        let mut pipeline = run_and_drain(&bed, &config, false).await;
        let state = format!("{}.export.{}", bed.topic.name, bed.name);
        name_topic(&bed.topic.kafka, &state).delete().await;
        pipeline.succeed(&["setup"]).await;
        let mark = read_outbox_mark(&mut pipeline).await;
        assert!(mark.contains("before this export began"), "{mark}");
    }

    /// Leaves what a mirror does that is killed before it has stored its position.
    async fn copy_first_record(source: &Topic, target: &str) {
        name_topic(target, &source.name).create(1).await;
        let keep = |first: &mut Option<_>, record| first.replace(record).is_some();
        let first = CommittedReader::open(source)
            .read(None, keep)
            .await
            .unwrap();
        let producer: FutureProducer = ClientConfig::new()
            .set("bootstrap.servers", target)
            .create()
            .unwrap();
        let record = FutureRecord::to(&source.name)
            .key(first.key().unwrap())
            .payload(first.payload().unwrap())
            .timestamp(first.timestamp().to_millis().unwrap());
        producer.send(record, PATIENCE).await.unwrap();
    }

    #[tokio::test]
    async fn a_mirrored_aborted_event_is_found_before_the_last_hundred() {
        let target = SecuredKafka::start(1).await;
        let address = target.service.address("plain");
        let mut bed = Bed::new().await.bare();
        bed.both("CREATE TABLE cut (id int PRIMARY KEY)").await;
        bed.both("INSERT INTO cut SELECT generate_series(1, 100)")
            .await;
        let outbox = name_topic(&bed.topic.kafka, &format!("{}.outbox.a", bed.name));
        outbox.create(1).await;
        outbox.write_aborted_record().await;
        let producer: FutureProducer = ClientConfig::new()
            .set("bootstrap.servers", &outbox.kafka)
            .create()
            .unwrap();
        for number in 0..100 {
            let payload = number.to_string();
            let record = FutureRecord::to(&outbox.name).key("k").payload(&payload);
            producer.send(record, PATIENCE).await.unwrap();
        }
        let mut config = with_outbox(with_subscriber(&bed), &bed);
        let mut pipeline = run_and_drain(&bed, &config, true).await;
        copy_first_record(&topic(&bed, "cut"), address).await;
        mirror_topics(&bed, address, 1).await;
        let former = change_cluster(&mut bed, &mut config, address);
        pipeline.start_consumer();
        let mark = read_outbox_mark(&mut pipeline).await;
        assert!(mark.contains("has an event twice"), "{mark}");
        let marks = read_marks(&pipeline).await;
        assert_eq!((marks.get("cut"), marks.get("t")), (Some(&mark), None));
        bed.topic.kafka = former;
    }

    #[tokio::test]
    async fn a_second_export_that_moves_without_setup_marks_its_tables() {
        let target = SecuredKafka::start(1).await;
        let address = target.service.address("plain");
        for has_registry in [true, false] {
            let mut bed = Bed::new().await.bare();
            let mut config = with_outbox(with_subscriber(&bed), &bed);
            if !has_registry {
                config.remove_section("registry");
            }
            let mut pipeline = run_and_drain(&bed, &config, true).await;
            let mut second = config.clone();
            second
                .text("export", "topic_prefix", &format!("{}.second", bed.name))
                .remove_section("subscriber");
            let mut reader = bed.set_up(&second).await;

            let former = change_cluster(&mut bed, &mut config, address);
            pipeline.succeed(&["setup"]).await;
            pipeline.start_producer();
            reader.config = bed.write(second.text("kafka", "bootstrap.servers", address), "reader");
            let exporter = start_marking(&reader, "export");
            exporter.await_event("export_started").await;
            wait(&reader).await;
            let marks = read_marks(&reader).await;
            assert_eq!(Vec::from_iter(marks.keys()), ["messages", "outbox", "t"]);
            assert!(marks["outbox"].contains("stream had moved"), "{marks:?}");
            pipeline.terminate_with(exporter).await;
            bed.topic.kafka = former;
        }
    }

    #[tokio::test]
    async fn a_second_export_is_marked_and_an_undrained_subscriber_is_refused() {
        let target = SecuredKafka::start(1).await;
        let address = target.service.address("plain");
        let mut bed = Bed::new().await.bare();
        let mut config = with_outbox(with_subscriber(&bed), &bed);
        config.remove_section("registry");
        let pipeline = run_and_drain(&bed, &config, true).await;
        let mut second = config.clone();
        second
            .text("export", "topic_prefix", &format!("{}.second", bed.name))
            .remove_section("subscriber");
        let other = Bed::new().await.bare();
        other.run_on_subscriber(&format!("{TABLE}; {OUTBOX}")).await;
        let mut further = other.config();
        further
            .text("publisher", "url", &bed.publisher_url)
            .text("publisher", "slot", &bed.name)
            .text("kafka", "topic", &bed.topic.name)
            .remove_section("registry");
        for reader in [&further, &second, &config, &further, &second] {
            let outcome = run(&bed.write(reader, "reader"), &["setup"]).await;
            let report = outcome.expect(0).stdout;
            assert!(!report.contains("position"), "{report}");
        }

        let former = change_cluster(&mut bed, &mut config, address);
        pipeline.succeed(&["setup"]).await;
        let file = bed.write(second.text("kafka", "bootstrap.servers", address), "reader");
        let report = run(&file, &["setup"]).await.expect(0).stdout;
        assert!(report.contains("marks its tables"), "{report}");
        let file = bed.write(
            further.text("kafka", "bootstrap.servers", address),
            "reader",
        );
        let refusal = run(&file, &["setup"]).await.expect(34).stderr;
        assert!(refusal.contains("but must reach"), "{refusal}");
        bed.topic.kafka = former;
    }
}

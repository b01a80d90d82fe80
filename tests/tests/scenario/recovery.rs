//! `resync --all` restarts a stream that cannot continue.

pub(crate) mod on_error;
mod schema;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::trouble::LANE;

/// Without a key, a repeated change shows as an extra row.
const TABLES: &str = "CREATE TABLE keyed (id int PRIMARY KEY); CREATE TABLE keyless (id int)";
const CHANGE: &str = "
    INSERT INTO keyed SELECT coalesce(max(id), 0) + generate_series(1, 2) FROM keyed;
    DELETE FROM keyed WHERE id = (SELECT min(id) FROM keyed);
    INSERT INTO keyless VALUES (1)";
const RESYNC: &[&str] = &["resync", "--all", "--yes"];

async fn flowing(bed: &Bed, config: &Config) -> Pipeline {
    bed.both(TABLES).await;
    let pipeline = bed.pipeline_with(config).await;
    converges(bed, &pipeline).await;
    pipeline
}

async fn converges(bed: &Bed, pipeline: &Pipeline) {
    bed.run_on_publisher(CHANGE).await;
    pipeline.catch_up_equal(bed).await;
}

async fn lose_slot(bed: &Bed, pipeline: &mut Pipeline) {
    pipeline.terminate_producer().await;
    let publisher = bed.publisher().await;
    publisher.until_free(&bed.name).await;
    publisher
        .run(&format!("SELECT pg_drop_replication_slot('{}')", bed.name))
        .await;
    publisher.run(CHANGE).await;
}

async fn advises_resync(pipeline: &Pipeline, command: &str, code: i32) {
    let stderr = pipeline.exit_with(code, &[command]).await.stderr;
    assert!(
        stderr.contains("walbraid resync --all"),
        "{command}: {stderr}"
    );
}

#[tokio::test]
async fn a_lost_slot_is_replaced_under_a_running_consumer() {
    let bed = Bed::new().await.bare();
    let mut pipeline = flowing(&bed, &bed.config()).await;
    pipeline
        .consumer()
        .expect(&[LANE])
        .expect_event("foreign_record");
    lose_slot(&bed, &mut pipeline).await;
    advises_resync(&pipeline, "produce", 17).await;
    pipeline.succeed(RESYNC).await;
    pipeline.start_producer();
    converges(&bed, &pipeline).await;
    pipeline.terminate().await;
}

mod long {
    use futures_util::future::try_join_all;
    use rdkafka::message::{Header, Headers, OwnedHeaders};
    use rdkafka::producer::{FutureProducer, FutureRecord};
    use rdkafka::{ClientConfig, Message};
    use walbraid_tests::bed::PUBLICATION;
    use walbraid_tests::oracle;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::wait::PATIENCE;

    use super::*;

    const INCARNATION: &str = "SELECT incarnation FROM walbraid.streams";

    /// Checks streaming after the copy too.
    async fn recovers(bed: &Bed, pipeline: &mut Pipeline) {
        pipeline.succeed(RESYNC).await;
        if pipeline.producer.is_none() {
            pipeline.start_producer();
        }
        if pipeline.consumer.is_none() {
            pipeline.start_consumer();
        }
        converges(bed, pipeline).await;
        converges(bed, pipeline).await;
    }

    async fn expire_unread(bed: &Bed) {
        let publisher = bed.publisher().await;
        publisher.run(CHANGE).await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_flush_lsn()").await)
            .await;
        bed.topic.delete_before(bed.topic.end_after(1).await).await;
    }

    #[tokio::test]
    async fn an_expired_or_deleted_topic() {
        let bed = Bed::new().await.bare();
        let (mut pipeline, subscriber) =
            (flowing(&bed, &bed.config()).await, bed.subscriber().await);
        let first = subscriber.value(INCARNATION).await;
        pipeline.terminate_consumer().await;
        expire_unread(&bed).await;
        recovers(&bed, &mut pipeline).await;
        assert_eq!(
            subscriber.value(INCARNATION).await,
            first,
            "the slot was sound"
        );

        pipeline.terminate_consumer().await;
        expire_unread(&bed).await;
        bed.run_on_publisher(CHANGE).await;
        advises_resync(&pipeline, "consume", 34).await;
        pipeline.terminate().await;
        bed.topic.delete_before(bed.topic.end_after(1).await).await;
        recovers(&bed, &mut pipeline).await;
        assert_ne!(subscriber.value(INCARNATION).await, first);

        pipeline.terminate().await;
        bed.topic.delete().await;
        advises_resync(&pipeline, "produce", 20).await;
        advises_resync(&pipeline, "consume", 20).await;
        pipeline.exit_with(2, &["resync", "--all"]).await;
        assert!(
            !bed.topic.exists().await,
            "nothing changes without confirmation"
        );
        recovers(&bed, &mut pipeline).await;
        pipeline.terminate().await;
    }

    async fn write_foreign_records(bed: &Bed, count: usize) {
        let writer = connect_writer(bed);
        let send = |_| {
            let record = FutureRecord::to(&bed.topic.name).partition(0);
            writer.send(record.key("other").payload("text"), PATIENCE)
        };
        try_join_all((0..count).map(send)).await.unwrap();
    }

    fn connect_writer(bed: &Bed) -> FutureProducer {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", &bed.topic.kafka);
        client.create().unwrap()
    }

    /// A repair would write rows that the consumer then applies again, or hide a loss.
    #[tokio::test]
    async fn a_backlog_that_is_buried_or_expired_does_not_count_as_drained() {
        let bed = Bed::new().await.bare();
        let mut pipeline = flowing(&bed, &bed.config()).await;
        pipeline.terminate_consumer().await;
        let publisher = bed.publisher().await;
        publisher.run(CHANGE).await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_flush_lsn()").await)
            .await;
        pipeline.terminate().await;
        publisher.until_free(&bed.name).await;

        // The newest record of the stream is a notice, and no record near it has a position.
        write_foreign_records(&bed, 300).await;
        let mistyped = ["produce", "--set", "publisher.slot=mistyped"];
        pipeline.exit_with(17, &mistyped).await;
        let repair = ["verify", "--repair", "--yes"];
        let error = pipeline.exit_with(4, &repair).await.stderr;
        assert!(error.contains("unapplied transactions"), "{error}");

        bed.topic.empty(0).await;
        let error = pipeline.exit_with(34, &repair).await.stderr;
        assert!(error.contains("walbraid resync --all"), "{error}");
        let rows = "SELECT count(*) FROM keyless";
        assert_eq!(bed.subscriber().await.value(rows).await, "1");
    }

    #[tokio::test]
    async fn a_producer_with_a_mistyped_name_does_not_cost_the_stream_its_slot() {
        let bed = Bed::new().await.bare();
        let mut pipeline = flowing(&bed, &bed.config()).await;
        pipeline.terminate().await;
        bed.publisher().await.until_free(&bed.name).await;
        for (setting, code) in [
            ("publisher.slot=mistyped", 17),
            ("publisher.publication=mistyped", 15),
        ] {
            let start = ["produce", "--set", setting];
            pipeline.exit_with(code, &start).await;
            let plan = pipeline.exit_with(2, &["resync", "--all"]).await.stderr;
            assert!(plan.contains("needs confirmation"), "{setting}: {plan}");
            assert!(!plan.contains("will be recreated"), "{setting}: {plan}");
        }
    }

    /// The notice's hint recommends `resync --all` in each case.
    #[tokio::test]
    async fn the_remedy_of_a_notice_decides_whether_the_slot_is_replaced() {
        const REMEDY: &str = "walbraid.remedy";
        let bed = Bed::new().await.bare();
        let mut pipeline = flowing(&bed, &bed.config()).await;
        pipeline.terminate().await;
        let publisher = bed.publisher().await;
        publisher.run("DROP PUBLICATION everything").await;
        publisher.run(CHANGE).await;
        let create = "CREATE PUBLICATION everything FOR ALL TABLES";
        publisher.run(create).await;
        advises_resync(&pipeline, "produce", 15).await;
        publisher.until_free(&bed.name).await;

        let notice = bed.topic.records().await.pop().unwrap();
        let headers = notice.headers().unwrap();
        let written = headers.iter().find(|one| one.key == REMEDY).unwrap();
        assert_eq!(written.value, Some(&b"recreate-stream"[..]));
        let writer = connect_writer(&bed);
        // Older producers write no such header.
        for (value, is_replaced) in [
            (Some("other"), false),
            (Some("recreate-stream"), true),
            (None, true),
        ] {
            let others = headers.iter().filter(|one| one.key != REMEDY);
            let mut copied = others.fold(OwnedHeaders::new(), OwnedHeaders::insert);
            if value.is_some() {
                copied = copied.insert(Header { key: REMEDY, value });
            }
            let record = FutureRecord::to(&bed.topic.name)
                .partition(0)
                .key(notice.key().unwrap())
                .payload(notice.payload().unwrap())
                .headers(copied);
            writer.send(record, PATIENCE).await.unwrap();
            let plan = pipeline.exit_with(2, &["resync", "--all"]).await.stderr;
            assert!(plan.contains("needs confirmation"), "{value:?}: {plan}");
            let found = plan.contains("will be recreated");
            assert_eq!(found, is_replaced, "{value:?}: {plan}");
        }
    }

    #[tokio::test]
    async fn a_dropped_publication_and_then_another_publisher() {
        let mut bed = Bed::new().await.bare();
        let mut pipeline = flowing(&bed, &bed.config()).await;
        pipeline.terminate().await;
        let publisher = bed.publisher().await;
        for sql in [
            "DROP PUBLICATION everything",
            CHANGE,
            "CREATE PUBLICATION everything FOR ALL TABLES",
        ] {
            publisher.run(sql).await;
        }
        advises_resync(&pipeline, "produce", 15).await;
        recovers(&bed, &mut pipeline).await;
        pipeline.terminate().await;

        // As after pg_upgrade, the new server has a slot of the same name.
        let upgraded = Bed::on(Stack::own(19, 19).await).await.bare();
        bed.publisher_url.clone_from(&upgraded.publisher_url);
        let publisher = bed.publisher().await;
        publisher.run(TABLES).await;
        publisher
            .run(&format!(
                "SELECT pg_create_logical_replication_slot('{}', 'pgoutput')",
                bed.name
            ))
            .await;
        let mut pipeline = bed.not_set_up(&bed.config());
        advises_resync(&pipeline, "setup", 2).await;
        advises_resync(&pipeline, "produce", 30).await;
        recovers(&bed, &mut pipeline).await;
        pipeline.terminate().await;
        publisher.until_free(&bed.name).await;
        pipeline.succeed(&["teardown", "--yes"]).await;
    }

    #[tokio::test]
    async fn only_a_copy_needs_the_acls_of_the_side_topics() {
        let (kafka, bed) = (SecuredKafka::start(1).await, Bed::new().await.bare());
        bed.both(TABLES).await;
        let mut config = bed.config();
        kafka.configure(&mut config, "admin");
        let (mut pipeline, admin) = (bed.set_up(&config).await, bed.write(&config, "admin"));
        let allow = async |suffix: &str, operations: &[&str]| {
            for operation in operations {
                kafka
                    .allow(
                        "alice",
                        "topic",
                        &format!("{}{suffix}", bed.topic.name),
                        operation,
                    )
                    .await;
            }
        };
        allow("", &["READ", "WRITE"]).await;
        kafka
            .allow("alice", "group", &format!("walbraid.{}", bed.name), "READ")
            .await;
        kafka.configure(&mut config, "alice");
        config.write(&pipeline.config);
        pipeline.start();
        converges(&bed, &pipeline).await;
        let refused = pipeline.fail(38, RESYNC).await;
        assert!(refused.contains("CREATE"), "{refused}");

        allow(".control", &["READ", "WRITE"]).await;
        allow(".snapshot", &["READ", "WRITE"]).await;
        bed.run_on_subscriber("DELETE FROM keyless").await;
        walbraid_tests::process::run(&admin, RESYNC).await.expect(0);
        pipeline.restart_producer().await;
        converges(&bed, &pipeline).await;
        pipeline
            .producer()
            .expect_event("chunks_not_deleted")
            .await_event("chunks_not_deleted")
            .await;
        pipeline.terminate().await;

        let second = Bed::new().await.bare();
        second.run_on_subscriber(TABLES).await;
        kafka.configure(&mut config, "admin");
        config
            .text("subscriber", "url", &second.subscriber_url)
            .text("kafka", "group.id", "second");
        second.set_up(&config).await;
        let refused = pipeline.fail(38, &["teardown", "--yes"]).await;
        assert!(refused.contains("the slot is shared"), "{refused}");
    }

    #[tokio::test]
    async fn chunks_that_expire_before_they_are_loaded_are_copied_again() {
        let bed = Bed::bare_with(TABLES).await;
        bed.run_on_publisher(CHANGE).await;
        let mut pipeline = bed
            .set_up(bed.config().text("snapshot", "mode", "initial"))
            .await;
        let [mut control, mut snapshot] = [bed.topic.clone(), bed.topic.clone()];
        control.name += ".control";
        snapshot.name += ".snapshot";
        pipeline.start_consumer();
        control.end_after(2).await;
        pipeline.terminate().await;
        pipeline.start_producer();
        // Each table has a request, a start and a manifest.
        control.end_after(6).await;
        snapshot.delete_before(snapshot.end_after(2).await).await;
        pipeline
            .spawn_consumer()
            .expect_in_log(event("table_copy_failed").with("expired"))
            .wait_for_log(event("table_copy_failed").with("expired"))
            .await;
        converges(&bed, &pipeline).await;
        pipeline.terminate().await;
    }

    /// A prepared transaction blocks slot creation on the whole server, so this test has its own.
    #[tokio::test]
    async fn several_lanes_a_prepared_transaction_and_a_second_subscriber() {
        let bed = Bed::on(Stack::own(18, 18).await).await.bare();
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 3)
            .set("publisher", "two_phase", true);
        let mut pipeline = flowing(&bed, &config).await;
        pipeline
            .consumer()
            .expect(&[LANE])
            .expect_event("foreign_record");
        let other = Bed::new().await.bare();
        other.run_on_subscriber(TABLES).await;
        config
            .text("subscriber", "url", &other.subscriber_url)
            .text("kafka", "group.id", &other.name);
        let mut second = other.set_up(&config).await;

        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run("BEGIN; INSERT INTO keyless VALUES (2); PREPARE TRANSACTION 'open'")
            .await;
        pipeline.catch_up().await;
        let stored = "SELECT count(*) FROM walbraid.prepared";
        assert_eq!(subscriber.value(stored).await, "1");
        lose_slot(&bed, &mut pipeline).await;
        let impatient = [RESYNC, &["--set", "publisher.slot_lock_timeout_ms=200"]].concat();
        let blocked = pipeline.fail(42, &impatient).await;
        assert!(blocked.contains("'open'"), "{blocked}");
        publisher.run("COMMIT PREPARED 'open'").await;
        recovers(&bed, &mut pipeline).await;
        assert_eq!(subscriber.value(stored).await, "0");

        advises_resync(&second, "consume", 29).await;
        second.run(RESYNC).await.expect(0);
        second.start_consumer();
        converges(&bed, &pipeline).await;
        second.catch_up().await;
        let differences =
            oracle::differences(&publisher, &other.subscriber().await, PUBLICATION).await;
        assert!(differences.is_empty(), "{differences:?}");
        second.terminate().await;
        pipeline.terminate().await;
    }
}

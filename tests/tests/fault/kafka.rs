//! Kafka away, killed, or with settings that get in the way.

use walbraid_tests::bank;
use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::{ACKNOWLEDGEMENT, CARRYING, GROUP, LANE, LOG, START};
use walbraid_tests::wait::eventually;

#[tokio::test]
async fn kafka_killed_and_back_under_load() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both(bank::SCHEMA).await;
    let mut config = bed.config();
    config.set("producer", "stall_warning_ms", 1000);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.producer().expect(&[ACKNOWLEDGEMENT]);
    pipeline.consumer().expect(&[LOG, GROUP]);
    bank::open(&bed.publisher().await).await;
    pipeline.catch_up().await;
    let load = tokio::spawn({
        let url = bed.publisher_url.clone();
        async move { bank::load(&url, rand::random(), 2, 400).await }
    });
    bed.stack.kill(Server::Kafka).await;
    load.await.unwrap();
    pipeline
        .producer()
        .await_event("kafka_unacknowledged")
        .await;
    bed.stack.start(Server::Kafka).await;
    pipeline.catch_up_equal(&bed).await;
    // On a slow machine the claim may wait so long, too.
    pipeline.producer().recovers(ACKNOWLEDGEMENT, 1..=2).await;
    pipeline.consumer().tells(LOG, 1..=1);
    pipeline.consumer().recovers(GROUP, 0..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn nothing_is_confirmed_that_kafka_has_not_acknowledged() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config.set("producer", "stall_warning_ms", 1000);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.producer().expect(&[ACKNOWLEDGEMENT]);
    pipeline.consumer().expect(&[LOG, GROUP]);
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (0)").await;
    pipeline.catch_up().await;
    bed.stack.stop(Server::Kafka).await;
    let before = publisher.value("SELECT pg_current_wal_insert_lsn()").await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline
        .producer()
        .await_event("kafka_unacknowledged")
        .await;
    let confirmed = format!(
        "SELECT confirmed_flush_lsn <= '{before}' FROM pg_replication_slots WHERE slot_name = '{}'",
        bed.name
    );
    publisher.assert_true(&confirmed).await;
    // The transaction that was read and not acknowledged is sent again by another producer.
    pipeline.restart_producer().await;
    pipeline.producer().expect(&[CARRYING, ACKNOWLEDGEMENT]);
    bed.stack.start(Server::Kafka).await;
    pipeline.catch_up_equal(&bed).await;
    // None where Kafka was back before it was missed.
    pipeline.producer().recovers(CARRYING, 0..=1).await;
    // The consumer has two clients. After a clean shutdown, only one of them may get an error.
    let consumer = pipeline.consumer();
    assert!(consumer.has_told(LOG) || consumer.has_told(GROUP));
    consumer.tells(LOG, 0..=1);
    consumer.recovers(GROUP, 0..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn kafka_down_when_the_processes_start() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.finish().await;
    bed.stack.stop(Server::Kafka).await;
    pipeline.start();
    pipeline.producer().expect(&[CARRYING]);
    pipeline.consumer().expect(&[START]);
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.producer().await_event("retry_started").await;
    bed.stack.start(Server::Kafka).await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=1).await;
    pipeline.consumer().recovers(START, 0..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_broker_that_takes_less_than_before_gets_smaller_records_or_a_named_stop() {
    const NOISE: &str =
        "(SELECT string_agg(md5(i::text || random()), '') FROM generate_series(1, 9000) i)";
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    pipeline.producer().expect(&[CARRYING]);
    bed.topic.configure("max.message.bytes", "20000").await;
    let publisher = bed.publisher().await;
    // The broker may learn it a moment later.
    let insert = format!("INSERT INTO t SELECT count(*), {NOISE} FROM t");
    eventually("a record was too large", async || {
        publisher.run(&insert).await;
        pipeline.producer().has_told(CARRYING)
    })
    .await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=1).await;

    bed.topic.configure("max.message.bytes", "2000").await;
    eventually("the producer has ended", async || {
        publisher.run(&insert).await;
        !pipeline.producer().is_running()
    })
    .await;
    let message = pipeline.producer().stops(23).await;
    message.assert_has(&["HINT:  Raise", "max.message.bytes"]);
    pipeline.producer = None;
    bed.topic.configure("max.message.bytes", "1000000").await;
    pipeline.spawn_producer().await_event("lanes_claimed").await;
    pipeline.finish_equal(&bed).await;
}

/// Kafka cannot take them away again.
#[tokio::test]
async fn partitions_that_are_added_to_the_topic_are_left_alone() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    bed.topic.grow(3).await;
    pipeline.restart_producer().await;
    pipeline.restart_consumer().await;
    pipeline.consumer().expect_event("extra_partitions");
    // Another member makes the group give out all that there is.
    let mut other = Process::start(&pipeline.config, &["consume"]);
    other.expect_event("extra_partitions");
    eventually("the others are assigned", async || {
        let told = other.count_in_log(event("extra_partitions"))
            + pipeline.consumer().count_in_log(event("extra_partitions"));
        told > 0
    })
    .await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.succeed(&["setup"]).await;
    other.terminate().await;
    pipeline.terminate().await;
}

/// The group knows a member by its name. One that was out of its reach may find itself replaced by
/// what it sent itself; one that was not is replaced by another process.
#[tokio::test]
async fn a_member_replaced_in_an_outage_joins_anew_and_one_replaced_without_stops() {
    const NAME: &str = "one-of-two";
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config
        .text("kafka", "group.instance.id", NAME)
        .set("kafka", "session.timeout.ms", 45_000);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.producer().expect(&[ACKNOWLEDGEMENT]);
    pipeline.consumer().expect(&[LOG, GROUP]);
    let publisher = bed.publisher().await;
    let group = format!("walbraid.{}", bed.name);
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    bed.stack.stop(Server::Kafka).await;
    pipeline
        .consumer()
        .wait_for_log(event("retry_started").with("consumer group membership"))
        .await;
    bed.stack.start(Server::Kafka).await;
    let _other = bed.topic.join(&group, NAME).await;
    pipeline.consumer().await_event("group_rejoined").await;
    // The group may be back before it refuses the member.
    pipeline.consumer().recovers(GROUP, 1..=2).await;
    assert_eq!(pipeline.consumer().count_in_log("Timed out"), 0);
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up().await;

    let _other = bed.topic.join(&group, NAME).await;
    let message = pipeline.consumer().stops(31).await;
    assert!(message.contains("HINT:  Another consumer"), "{message}");
    publisher.run("INSERT INTO t VALUES (3)").await;
    pipeline.start_consumer();
    pipeline.finish_equal(&bed).await;
}

mod long {
    use walbraid_tests::watch::Watch;

    use super::*;

    #[tokio::test]
    async fn lanes_of_two_members_survive_a_kafka_crash_under_load() {
        let bed = Bed::on(Stack::exclusive().await)
            .await
            .unwatched("dependency order shows no prefix");
        bed.both(bank::SCHEMA).await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 4)
            .text("lanes", "key", "id")
            .text("lanes", "order", "dependency")
            // Each member then merges its two lanes, as total order does.
            .set("consumer", "workers", 1)
            .set("consumer", "workers_total", 1);
        let mut pipeline = bed.pipeline_with(&config).await;
        let mut other = Process::start(&pipeline.config, &["consume"]);
        pipeline.producer().expect(&[ACKNOWLEDGEMENT, CARRYING]);
        for member in [pipeline.consumer(), &mut other] {
            member.expect(&[LOG, GROUP, LANE]);
        }
        bank::open(&bed.publisher().await).await;
        let subscriber = bed.subscriber().await;
        let reach = async |sql: &str| {
            subscriber.await_true(sql).await;
        };
        reach("SELECT count(DISTINCT member) = 2 FROM walbraid.lanes WHERE state = 'running'")
            .await;
        let watch = Watch::start(&bed.subscriber_url, bank::INVARIANT).await;
        let crash = async {
            reach("SELECT count(*) > 0 FROM transfer").await;
            bed.stack.kill(Server::Kafka).await;
        };
        tokio::join!(
            crash,
            bank::load(&bed.publisher_url, rand::random(), 1, 300)
        );
        bank::load(&bed.publisher_url, rand::random(), 1, 50).await;
        bed.stack.start(Server::Kafka).await;
        pipeline.catch_up().await;
        watch.finish().await;
        bed.assert_equal().await;
        other.terminate().await;
        pipeline.terminate().await;
    }
}

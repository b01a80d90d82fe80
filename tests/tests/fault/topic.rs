//! The topic is mirrored, renamed or expired, or holds records that are not the stream's.

use rdkafka::message::{Header, OwnedHeaders, OwnedMessage};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::topic::Topic;
use walbraid_tests::wait::PATIENCE;

/// A running stream that has replicated one row.
async fn running() -> (Bed, Pipeline) {
    let bed = Bed::new()
        .await
        .unwatched("the tests need a topic without other writes");
    bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
    let pipeline = bed.pipeline().await;
    insert(&bed).await;
    pipeline.catch_up().await;
    (bed, pipeline)
}

async fn insert(bed: &Bed) {
    bed.run_on_publisher("INSERT INTO t DEFAULT VALUES").await;
}

/// Inserts a row and waits until it is in the topic.
async fn publish(bed: &Bed) {
    insert(bed).await;
    let lsn = bed
        .publisher()
        .await
        .value("SELECT pg_current_wal_lsn()")
        .await;
    bed.until_confirmed(&lsn).await;
}

async fn stop_producer(bed: &Bed, pipeline: &mut Pipeline) {
    pipeline.terminate_producer().await;
    bed.publisher().await.until_free(&bed.name).await;
}

/// Inserts a row, expects both sides to become equal, and stops the stream.
async fn assert_replicates(bed: &Bed, pipeline: &mut Pipeline) {
    insert(bed).await;
    pipeline.finish_equal(bed).await;
}

async fn append(topic: &Topic, records: &[OwnedMessage]) {
    let mut client = ClientConfig::new();
    let producer: FutureProducer = client
        .set("bootstrap.servers", &topic.kafka)
        .create()
        .unwrap();
    for record in records {
        let mut copy = FutureRecord::<[u8], [u8]>::to(&topic.name).partition(0);
        (copy.key, copy.payload) = (record.key(), record.payload());
        copy.headers = record.headers().cloned();
        producer.send(copy, PATIENCE).await.unwrap();
    }
}

/// Writes `records` to a new topic and points the configuration at it.
async fn switch_to_mirror(bed: &mut Bed, pipeline: &mut Pipeline, records: &[OwnedMessage]) {
    bed.topic.delete().await;
    bed.topic.name = format!("mirror.{}", bed.topic.name);
    bed.topic.create(1).await;
    append(&bed.topic, records).await;
    pipeline.config = bed.write(&bed.config(), "mirror");
}

async fn expire(bed: &Bed) {
    bed.topic.delete_before(bed.topic.end_after(1).await).await;
}

#[tokio::test]
async fn a_renamed_mirror_with_every_record_duplicated_is_read_and_continued() {
    let (mut bed, mut pipeline) = running().await;
    pipeline.terminate_consumer().await;
    publish(&bed).await;
    pipeline.restart_producer().await;
    publish(&bed).await;
    stop_producer(&bed, &mut pipeline).await;
    let records = bed.topic.records().await.into_iter();
    let doubled: Vec<_> = records.flat_map(|one| [one.clone(), one]).collect();
    switch_to_mirror(&mut bed, &mut pipeline, &doubled).await;
    pipeline.start();
    assert_replicates(&bed, &mut pipeline).await;
    pipeline.succeed(&["check"]).await;
}

#[tokio::test]
async fn a_mirror_with_lower_offsets_is_read_and_continued() {
    let (mut bed, mut pipeline) = running().await;
    let many = "DO $$ BEGIN FOR i IN 1..100 LOOP
        INSERT INTO t DEFAULT VALUES; COMMIT; END LOOP; END $$";
    bed.run_on_publisher(many).await;
    pipeline.catch_up().await;
    pipeline.restart_producer().await;
    assert_replicates(&bed, &mut pipeline).await;
    let records = bed.topic.records().await;
    switch_to_mirror(&mut bed, &mut pipeline, &records[records.len() - 2..]).await;
    for _ in 0..2 {
        bed.publisher().await.until_free(&bed.name).await;
        pipeline.start();
        assert_replicates(&bed, &mut pipeline).await;
    }
}

#[tokio::test]
async fn stray_records_and_those_of_another_stream_are_skipped() {
    let ((bed, mut pipeline), (other, mut others)) = tokio::join!(running(), running());
    others.terminate().await;
    stop_producer(&bed, &mut pipeline).await;
    pipeline.terminate_consumer().await;
    let foreign = other.topic.records().await;
    for stream in ["orders", &bed.name] {
        let key = format!("{stream}/{}", uuid::Uuid::new_v4());
        let stray = foreign[0].clone().set_key(Some(key.into_bytes()));
        append(&bed.topic, &[stray.set_payload(Some(b"{}".to_vec()))]).await;
    }
    append(&bed.topic, &foreign).await;
    pipeline.succeed(&["check"]).await;
    pipeline.spawn_consumer().expect_in_log(&bed.topic.name);
    pipeline.start_producer();
    assert_replicates(&bed, &mut pipeline).await;

    // A topic that holds nothing but another stream is an error.
    expire(&bed).await;
    append(&bed.topic, &foreign).await;
    pipeline
        .spawn_consumer()
        .expect_in_log(&bed.topic.name)
        .stops(29)
        .await;
}

#[tokio::test]
async fn a_newer_envelope_version_stops_both_processes() {
    let (bed, mut pipeline) = running().await;
    stop_producer(&bed, &mut pipeline).await;
    let version = Header {
        key: "walbraid.version",
        value: Some("99"),
    };
    let last = bed.topic.records().await.pop().unwrap();
    append(
        &bed.topic,
        &[last.replace_headers(Some(OwnedHeaders::new().insert(version)))],
    )
    .await;
    pipeline.start_producer();
    for message in [
        pipeline.consumer().stops(33).await,
        pipeline.producer().stops(33).await,
    ] {
        assert!(message.contains("envelope version 99"), "{message}");
    }
}

#[tokio::test]
async fn a_topic_that_expired_after_it_was_read_needs_no_new_copy() {
    let (bed, mut pipeline) = running().await;
    stop_producer(&bed, &mut pipeline).await;
    let slot = format!(
        "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = '{}'",
        bed.name
    );
    let confirmed = bed.publisher().await.value(&slot).await;
    pipeline.succeed(&["wait", "--lsn", &confirmed]).await;
    pipeline.terminate().await;
    expire(&bed).await;
    insert(&bed).await;
    pipeline.spawn_consumer().await_event("lane_taken").await;
    pipeline.succeed(&["check"]).await;
    pipeline.start_producer();
    assert_replicates(&bed, &mut pipeline).await;
}

#[tokio::test]
async fn a_topic_that_expired_with_an_unapplied_transaction_stops_the_producer() {
    let (bed, mut pipeline) = running().await;
    pipeline.terminate_consumer().await;
    publish(&bed).await;
    stop_producer(&bed, &mut pipeline).await;
    expire(&bed).await;
    let message = pipeline.spawn_producer().stops(34).await;
    assert!(message.contains("expired before"), "{message}");
}

#[tokio::test]
async fn the_stream_continues_after_a_refused_producer() {
    let (bed, mut pipeline) = running().await;
    stop_producer(&bed, &mut pipeline).await;
    let (publisher, slot) = (bed.publisher().await, &bed.name);
    insert(&bed).await;
    publisher
        .run(&format!(
            "SELECT pg_copy_logical_replication_slot('{slot}', '{slot}_saved', true);
         SELECT pg_replication_slot_advance('{slot}', pg_current_wal_lsn())"
        ))
        .await;
    pipeline.spawn_producer().stops(32).await;
    publisher.until_free(slot).await;
    publisher
        .run(&format!(
            "SELECT pg_drop_replication_slot('{slot}');
         SELECT pg_copy_logical_replication_slot('{slot}_saved', '{slot}', false);
         SELECT pg_drop_replication_slot('{slot}_saved')"
        ))
        .await;
    pipeline.start_producer();
    assert_replicates(&bed, &mut pipeline).await;
}

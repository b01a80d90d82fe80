//! A broker refuses the first batch of an unknown producer, and could accept the second.

mod long {
    use std::time::Duration;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::log::event;
    use walbraid_tests::proxy::Proxy;
    use walbraid_tests::secured::SecuredKafka;
    use walbraid_tests::wait::moment;

    use super::super::{TABLE, alone, events, start, topic, wait};

    /// The part of a Produce request with `acks=all`, a timeout of 30 s and one topic.
    fn encode_request_part(topic: &str) -> Vec<u8> {
        let counts = [2, u8::try_from(topic.len() + 1).unwrap()];
        [
            &[0xff, 0xff][..],
            &30_000_u32.to_be_bytes(),
            &counts,
            topic.as_bytes(),
        ]
        .concat()
    }

    #[tokio::test]
    async fn a_refused_batch_leaves_no_hole_in_a_lane_once_the_producer_id_has_expired() {
        let expiry = [
            "producer.id.expiration.ms=3000",
            "producer.id.expiration.check.interval.ms=200",
        ];
        let kafka = SecuredKafka::with_properties(1, &expiry).await;
        let mut bed = Bed::new().await.bare();
        bed.topic.kafka = kafka.service.address("plain").to_owned();
        bed.both(TABLE).await;
        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        let mut config = bed.config();
        config
            .text("kafka", "bootstrap.servers", &proxy.address())
            .set("kafka", "partitions", 2)
            .set("producer", "record_bytes_max", 100_000)
            .set("producer", "heartbeat_interval_ms", 60_000);
        let mut pipeline = bed.pipeline_with(&config).await;
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t VALUES (0)").await;
        pipeline.catch_up().await;
        moment(Duration::from_secs(6)).await;

        proxy.pass(Duration::from_millis(300));
        proxy.corrupt_once(encode_request_part(&bed.topic.name));
        let insert = "INSERT INTO t SELECT g, repeat('x', 90000) FROM generate_series(1, 3) g";
        publisher.run(insert).await;
        pipeline.catch_up().await;
        proxy.pass(Duration::ZERO);
        bed.assert_equal().await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_refused_first_batch_is_not_lost_behind_the_second() {
        let bed = Bed::new().await.bare();
        let publisher = bed.publisher().await;
        publisher.run(TABLE).await;
        let proxy = Proxy::to_kafka(&bed.topic.kafka).await;
        let mut config = alone(&bed);
        config.text("kafka", "bootstrap.servers", &proxy.address());
        let pipeline = bed.set_up(&config).await;
        let mut process = start(&pipeline, "run");
        process.expect_event("retry_started");
        wait(&pipeline).await;

        // The broker does not know the changed name. Each row needs a batch of its own.
        proxy.pass(Duration::from_millis(100));
        proxy.corrupt_once(encode_request_part(&topic(&bed, "t").name));
        let insert = "INSERT INTO t SELECT g, repeat('x', 600000) FROM generate_series(1, 2) g";
        publisher.run(insert).await;
        wait(&pipeline).await;
        proxy.pass(Duration::ZERO);

        let exported = events(&bed, "t").await;
        let starts = Vec::from_iter(exported.iter().map(|one| &one[..3]));
        assert_eq!(starts, ["c 1", "c 2"]);
        let retry = event("retry_started").with("without an offset");
        assert_eq!(process.count_in_log(retry), 1);
        // The aborted events do not mark the table.
        pipeline.succeed(&["check"]).await;
        process.terminate().await;
    }
}

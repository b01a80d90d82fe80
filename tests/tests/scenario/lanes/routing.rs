//! The producer's side of several lanes, through the commands: growth, new rules, and retention.

mod long {
    use walbraid_tests::bank;
    use walbraid_tests::bed::{Bed, PUBLICATION, Pipeline};
    use walbraid_tests::config::Config;
    use walbraid_tests::log::event;
    use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};

    async fn three_lanes() -> (Bed, Config, Pipeline) {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut config = bed.config();
        config
            .set("kafka", "partitions", 3)
            .text("lanes", "key", "id");
        let pipeline = bed.pipeline_with(&config).await;
        insert(&bed, 0..6).await;
        pipeline.catch_up().await;
        (bed, config, pipeline)
    }

    async fn insert(bed: &Bed, ids: std::ops::Range<u32>) {
        let publisher = bed.publisher().await;
        for id in ids {
            publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
        }
    }

    #[tokio::test]
    async fn lanes_and_keys_change_under_load_and_kills() {
        let bed = Bed::bare_with(bank::SCHEMA).await;
        let mut config = bed.config();
        config.text("lanes", "order", "dependency");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.consumer().expect_event("extra_partitions");
        bank::open(&bed.publisher().await).await;
        pipeline.catch_up().await;
        for (seed, partitions, key) in [(1, 2, "id"), (2, 2, "balance"), (3, 5, "id")] {
            config
                .set("kafka", "partitions", partitions)
                .text("lanes", "key", key);
            bed.write(&config, "walbraid");
            let change = async {
                if seed == 1 {
                    let setup = pipeline.succeed(&["setup"]).await;
                    assert!(setup.stdout.contains("partitions for 2 lanes"), "{setup:?}");
                } else {
                    pipeline.restart_producer().await;
                }
                let claimed = event("lanes_claimed").with(&format!(" {partitions} lanes"));
                pipeline
                    .producer()
                    .expect(&[CARRYING])
                    .wait_for_log(claimed)
                    .await;
            };
            tokio::join!(bank::load(&bed.publisher_url, seed, 2, 300), change);
        }
        bank::load(&bed.publisher_url, 4, 2, 50).await;
        pipeline.catch_up_equal(&bed).await;
        pipeline.succeed(&["check"]).await;
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn a_publication_can_be_renamed_after_a_crash() {
        let (bed, mut config, mut pipeline) = three_lanes().await;
        pipeline.kill_producer().await;
        insert(&bed, 6..9).await;
        let rename = format!("ALTER PUBLICATION {PUBLICATION} RENAME TO renamed");
        bed.run_on_publisher(&rename).await;
        insert(&bed, 9..12).await;
        bed.write(
            config.text("publisher", "publication", "renamed"),
            "walbraid",
        );
        pipeline.spawn_producer().expect(&[CARRYING, SLOT_IN_USE]);
        pipeline.catch_up().await;
        let count = bed.subscriber().await.value("SELECT count(*) FROM t").await;
        assert_eq!(count, "12");
        pipeline.terminate().await;
    }

    #[tokio::test]
    async fn expired_lanes_are_resumed_only_if_they_were_read() {
        let (bed, _, mut pipeline) = three_lanes().await;
        pipeline.terminate_producer().await;
        let slot = "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name";
        let confirmed = bed
            .publisher()
            .await
            .value(&format!("{slot} = '{}'", bed.name))
            .await;
        let read = format!(
            "SELECT min(greatest(quiet_until_lsn, flushed_lsn)) >= '{confirmed}'
             FROM walbraid.lanes"
        );
        let subscriber = bed.subscriber().await;
        subscriber.await_true(&read).await;
        for lane in 0..3 {
            bed.topic.empty(lane).await;
        }
        insert(&bed, 6..9).await;
        pipeline.start_producer();
        pipeline.catch_up_equal(&bed).await;

        pipeline.terminate_consumer().await;
        insert(&bed, 11..12).await;
        let lsn = bed
            .publisher()
            .await
            .value("SELECT pg_current_wal_lsn()")
            .await;
        bed.until_confirmed(&lsn).await;
        pipeline.terminate().await;
        bed.topic.empty(2).await;
        let check = pipeline.run(&["check", "--set", "lanes.key=di"]).await;
        assert_ne!(check.code, 0);
        for text in ["not applied in lane 2", "column \"di\""] {
            assert!(check.stdout.contains(text), "{check:?}");
        }
        let refused = pipeline.run(&["produce"]).await.stops(check.code);
        assert!(refused.contains("lane 2: records"), "{refused}");
        let malformed = pipeline
            .run(&["check", "--set", "lanes.table_keys=t"])
            .await;
        assert!(malformed.expect(2).stderr.contains("TABLE=COLUMN"));
    }
}

//! A stream whose schemas are only in its topic, under retention and crashes.

mod long {
    use std::collections::BTreeMap;

    use memchr::memmem;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};
    use rdkafka::message::{Headers, Message, OwnedMessage};
    use walbraid_tests::bed::{Bed, Pipeline};
    use walbraid_tests::process::Process;
    use walbraid_tests::session::Session;
    use walbraid_tests::soak;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};
    use walbraid_tests::wait::eventually;

    const LANES: i32 = 3;

    const TABLES: &str = "
        CREATE TABLE t (id int PRIMARY KEY, v text);
        CREATE TABLE late (id int PRIMARY KEY, v text);
        CREATE TABLE held (id int PRIMARY KEY, v text)";

    /// The treatment of the producer after it has written a backlog.
    #[derive(Clone, Copy, Debug)]
    enum ProducerFate {
        Idle,
        Shutdown,
        Kill,
    }

    fn has_header(record: &OwnedMessage, prefix: &str) -> bool {
        record
            .headers()
            .is_some_and(|all| all.iter().any(|one| one.key.starts_with(prefix)))
    }

    /// Wherever a crash had ended the lane, its parts could be decoded.
    fn assert_copies_precede(records: &[OwnedMessage]) {
        let mut copied_at = BTreeMap::new();
        for record in records {
            for header in record.headers().unwrap().iter() {
                let words = Vec::from_iter(header.key.split('.'));
                if let ["walbraid", "schema", fingerprint, number, count] = words[..]
                    && number == count
                {
                    let fingerprint: i64 = fingerprint.parse().unwrap();
                    copied_at.entry(fingerprint).or_insert(record.offset());
                }
            }
        }
        assert!(copied_at.len() >= 3, "{copied_at:?}");
        for (fingerprint, offset) in copied_at {
            let encoded = encode_long(fingerprint);
            let first_use = records
                .iter()
                .find(|one| memmem::find(one.payload().unwrap(), &encoded).is_some());
            assert!(offset <= first_use.unwrap().offset(), "{fingerprint}");
        }
    }

    fn encode_long(number: i64) -> Vec<u8> {
        let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
        let mut bytes = Vec::new();
        while rest >= 0x80 {
            bytes.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        bytes.push(rest.to_le_bytes()[0]);
        bytes
    }

    async fn write_rows(publisher: &Session, random: &mut StdRng) {
        for _ in 0..20 {
            let id = random.random_range(0..50_u32);
            let value: u32 = random.random();
            let sql = format!(
                "INSERT INTO t VALUES ({id}, '{value}')
                 ON CONFLICT (id) DO UPDATE SET v = excluded.v"
            );
            publisher.run(&sql).await;
        }
    }

    /// Whether the last record of each lane states that all schemas have been repeated.
    async fn has_repeated_copies(bed: &Bed) -> bool {
        let ends = bed.topic.list_end_offsets(LANES).await;
        let last = Vec::from_iter(ends.iter().map(|end| end - 1));
        let records = bed.topic.list_records_from(&last).await;
        records.iter().all(|one| has_header(one, "walbraid.copied"))
    }

    async fn play_fate(bed: &Bed, pipeline: &mut Pipeline, fate: ProducerFate) {
        match fate {
            ProducerFate::Idle => {}
            ProducerFate::Shutdown => {
                pipeline.terminate_producer().await;
                assert!(has_repeated_copies(bed).await);
                pipeline.start_producer();
            }
            ProducerFate::Kill => pipeline.restart_producer().await,
        }
        let producer = pipeline.producer().expect(&[CARRYING, SLOT_IN_USE]);
        producer.await_event("lanes_claimed").await;
        eventually("the copies are repeated", async || {
            has_repeated_copies(bed).await
        })
        .await;
    }

    /// Each round deletes all applied records, and with them the copies that precede a backlog.
    /// The backlog starts with rows of a table version that is never used again.
    #[tokio::test]
    async fn a_stream_without_a_registry_survives_retention_migrations_and_kills() {
        let seed = std::env::var("WALBRAID_SEED");
        let seed = seed.map_or_else(|_| rand::random(), |seed| seed.parse::<u64>().unwrap());
        eprintln!("WALBRAID_SEED={seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let bed = Bed::on(Stack::exclusive().await)
            .await
            .unwatched("the lanes must fall idle");
        bed.both(TABLES).await;
        let mut config = bed.config();
        config
            .remove_section("registry")
            .set("kafka", "partitions", LANES)
            .text("lanes", "key", "id")
            .set("publisher", "two_phase", true);
        let mut pipeline = bed.set_up(&config).await;
        bed.topic.configure("retention.ms", "30000").await;
        pipeline.start();
        pipeline.catch_up().await;
        let publisher = bed.publisher().await;
        let gid = format!("'{} held'", bed.name);
        let prepare = format!("BEGIN; INSERT INTO held VALUES (1, 'x'); PREPARE TRANSACTION {gid}");
        publisher.run(&prepare).await;

        let fates = [
            ProducerFate::Idle,
            ProducerFate::Shutdown,
            ProducerFate::Kill,
        ];
        let mut fates = fates.repeat(soak::count(1, 5));
        fates.shuffle(&mut random);
        for (round, fate) in fates.into_iter().enumerate() {
            eprintln!("round {round}: {fate:?}");
            write_rows(&publisher, &mut random).await;
            pipeline.catch_up().await;
            pipeline.kill_consumer().await;
            let applied = bed.topic.list_end_offsets(LANES).await;
            write_rows(&publisher, &mut random).await;
            let migration = format!("ALTER TABLE t ADD c{round} int DEFAULT {round}");
            publisher.run(&migration).await;
            write_rows(&publisher, &mut random).await;
            // The second table is first used in the middle of a transaction of several records.
            let large = format!(
                "UPDATE t SET v = repeat(md5(v), 2000);
                 INSERT INTO late SELECT id + 100 * {round}, v FROM t"
            );
            publisher.run(&large).await;
            let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
            bed.until_confirmed(&end).await;
            play_fate(&bed, &mut pipeline, fate).await;
            bed.topic.delete_before_each(&applied).await;
            pipeline.start_consumer();
            pipeline.catch_up_equal(&bed).await;
        }

        // The prepared transaction outlives every copy, and an idle stream writes no new one.
        let applied = bed.topic.list_end_offsets(LANES).await;
        pipeline.kill_consumer().await;
        publisher.run(&format!("COMMIT PREPARED {gid}")).await;
        let end = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
        bed.until_confirmed(&end).await;
        bed.topic.delete_before_each(&applied).await;
        play_fate(&bed, &mut pipeline, ProducerFate::Kill).await;
        pipeline.start_consumer();
        pipeline.finish_equal(&bed).await;
        let rest = bed.topic.list_records_from(&applied).await;
        assert!(!rest.iter().any(|one| has_header(one, "walbraid.schema.")));
    }

    #[tokio::test]
    async fn a_released_consumer_follows_a_producer_that_drops_and_regains_its_registry() {
        let bed = Bed::new()
            .await
            .unwatched("the sides are compared after each transaction");
        bed.both(TABLES).await;
        // Each of these schemas is larger than a record.
        for table in ["t", "late", "held"] {
            let columns = Vec::from_iter((0..200).map(|number| format!("ADD wide{number} int")));
            bed.both(&format!("ALTER TABLE {table} {}", columns.join(", ")))
                .await;
        }
        let with = bed.write(&bed.config(), "with");
        let mut config = bed.config();
        config
            .remove_section("registry")
            .set("producer", "record_bytes_max", 16_384);
        let without = bed.write(&config, "without");
        let mut setup = Process::start(&with, &["setup"]);
        setup.expect_in_log(" WARN ");
        assert_eq!(setup.end().await, 0);
        let (publisher, subscriber) = bed.sessions().await;
        for (id, config) in [&without, &with, &without].into_iter().enumerate() {
            let mut producer = Process::start(config, &["produce"]);
            producer.expect(&[SLOT_IN_USE]);
            // Tables are first used in part 0, in a row's last fragment, and in the last part.
            let inserts = format!(
                "INSERT INTO t VALUES ({id});
                 INSERT INTO late VALUES ({id}, repeat('x', 50000));
                 INSERT INTO held VALUES ({id})"
            );
            publisher.run(&inserts).await;
            publisher.run(&format!("ALTER TABLE t ADD c{id} int")).await;
            publisher.run(&format!("UPDATE t SET c{id} = 1")).await;
            let consumer = Process::start(&with, &["consume"]);
            let has_arrived = format!("SELECT count(to_jsonb(t) ->> 'c{id}') > {id} FROM t");
            subscriber.await_true(&has_arrived).await;
            bed.assert_equal().await;
            producer.terminate().await;
            consumer.terminate().await;
            let newest = bed.topic.records().await.pop().unwrap();
            let is_unregistered = newest
                .payload()
                .unwrap()
                .starts_with(&[0, 255, 255, 255, 255]);
            assert_eq!(is_unregistered, config == &without);
            if id == 0 {
                assert_copies_precede(&bed.topic.records().await);
            }
        }
    }
}

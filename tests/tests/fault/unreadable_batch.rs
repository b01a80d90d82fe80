//! A batch that no client can read stops the consumer, and `resync --all` recovers.

mod long {
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use walbraid_tests::bed::Bed;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::text::AssertText;

    fn crc32c(bytes: &[u8]) -> u32 {
        let bit = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        !bytes
            .iter()
            .fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), bit))
    }

    /// Makes the largest batch in the broker's files one that gzip cannot decompress, with a
    /// valid checksum. Returns its partition and offset.
    fn damage(bed: &Bed, lanes: u32) -> (u32, i64) {
        let folder = bed.stack.tls_directory().with_file_name("home/kafka");
        let segment = |lane| folder.join(format!("{}-{lane}/{:020}.log", bed.topic.name, 0));
        let mut batches = Vec::new();
        for lane in 0..lanes {
            let (log, mut at) = (std::fs::read(segment(lane)).unwrap(), 0);
            while let Some(length) = log.get(at + 8..at + 12) {
                let end = at + 12 + u32::from_be_bytes(length.try_into().unwrap()) as usize;
                batches.extend(log.get(at..end).map(|batch| (lane, at, batch.to_vec())));
                at = end;
            }
        }
        let (lane, at, mut batch) = batches.into_iter().max_by_key(|one| one.2.len()).unwrap();
        batch[22] = batch[22] & !7 | 1;
        batch[61..].fill(b'x');
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        let file = File::options().write(true).open(segment(lane)).unwrap();
        file.write_all_at(&batch, at as u64).unwrap();
        (lane, i64::from_be_bytes(batch[..8].try_into().unwrap()))
    }

    async fn recovers(lanes: u32, stops_producer: bool) {
        // Only a stack with its own broker has that broker's files.
        let bed = Bed::on(Stack::exclusive().await)
            .await
            .unwatched("the topic is damaged and the table is copied again");
        bed.both("CREATE TABLE t (id int PRIMARY KEY, v text)")
            .await;
        let mut config = bed.config();
        config.set("kafka", "partitions", lanes);
        let mut pipeline = bed.produce_with(&config).await;
        let publisher = bed.publisher().await;
        publisher
            .run("INSERT INTO t SELECT n, md5(n::text) FROM generate_series(1, 999) n")
            .await;
        bed.until_confirmed(&publisher.value("SELECT pg_current_wal_flush_lsn()").await)
            .await;
        if stops_producer {
            pipeline.terminate_producer().await;
        }
        let (lane, offset) = damage(&bed, lanes);

        let error = pipeline.spawn_consumer().stops(33).await;
        let place = format!("offset {offset} of partition {lane}");
        error.assert_has(&[&place, "resync --all"]);

        // The recovery finds the batch in the row's columns, whatever the text says.
        let reword = "UPDATE walbraid.lanes SET reason = 'reworded' WHERE state = 'stopped'
                      RETURNING concat_ws(' ', stop_remedy, stop_partition, stop_offset)";
        let stored = bed.subscriber().await.rows(reword).await;
        let expected = format!("recreate-stream {lane} {offset}");
        assert_eq!(stored[0], [Some(expected)]);
        pipeline.succeed(&["resync", "--all", "--yes"]).await;
        if stops_producer {
            pipeline.start_producer();
        }
        pipeline.start_consumer();
        publisher.run("INSERT INTO t VALUES (0, 'later')").await;
        pipeline.finish_equal(&bed).await;
    }

    #[tokio::test]
    async fn an_unreadable_batch_is_named_and_resynced_under_a_running_producer() {
        recovers(1, false).await;
    }

    #[tokio::test]
    async fn an_unreadable_batch_in_one_of_several_lanes_is_named_and_resynced() {
        recovers(3, true).await;
    }
}

//! A transaction reader that resumes from a stored position gets each transaction exactly once.

use std::collections::BTreeMap;

use futures_util::{StreamExt, stream};
use rdkafka::message::{Message, OwnedMessage};
use walbraid_kafka::registry::RegistryConfig;
use walbraid_kafka::topic::TopicConfig;
use walbraid_reader::log::transactions::{ReadPosition, Start, TransactionReader};
use walbraid_schemas::{Lsn, Stop, StopKind};
use walbraid_tests::bed::Bed;

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY, body text)";

/// The lane, end LSN and number of changes of a transaction.
type Summary = (u32, Lsn, usize);

fn config(bed: &Bed) -> TopicConfig {
    TopicConfig {
        properties: BTreeMap::from([("bootstrap.servers".into(), bed.topic.kafka.clone())]),
        topic: bed.topic.name.clone(),
        group_id: format!("walbraid.{}", bed.name),
        registry: RegistryConfig {
            urls: vec![bed.stack.addresses.registry_url.clone()],
            timeout_ms: 30_000,
            ..RegistryConfig::default()
        },
        ..TopicConfig::default()
    }
}

/// Commits `count` small transactions and one of several records, and waits until Kafka has them.
async fn produce(bed: &Bed, count: u32) {
    let publisher = bed.publisher().await;
    let small = format!(
        "DO $$ BEGIN FOR i IN 1..{count} LOOP
             INSERT INTO t DEFAULT VALUES; COMMIT; END LOOP; END $$"
    );
    publisher.run(&small).await;
    publisher
        .run("INSERT INTO t (body) VALUES (repeat('x', 40000)), ('y')")
        .await;
    let lsn = publisher.value("SELECT pg_current_wal_flush_lsn()").await;
    bed.until_confirmed(&lsn).await;
}

async fn open(bed: &Bed, start: Lsn) -> TransactionReader {
    let config = config(bed);
    let opened = TransactionReader::open(&config, Start::Lsn(start), false);
    opened.await.unwrap().unwrap()
}

/// Reads to the end. Returns the transactions, and each position with their number before it.
async fn read(mut reader: TransactionReader) -> Result<(Vec<Summary>, Vec<(usize, String)>), Stop> {
    let (mut transactions, mut changes) = (Vec::new(), 0);
    let mut positions = vec![(0, reader.position().to_json())];
    while let Some(piece) = reader.next_piece().await.map_err(|one| one.into_stop())? {
        if piece.part.number == 0 {
            changes = 0;
        }
        changes += piece.part.changes.len();
        if piece.part.last && !piece.tables.is_empty() {
            transactions.push((piece.lane, piece.end_lsn, changes));
        }
        positions.push((transactions.len(), reader.position().to_json()));
    }
    Ok((transactions, positions))
}

async fn resume(bed: &Bed, stored: &str) -> Result<Vec<Summary>, Stop> {
    let position = ReadPosition::from_json(stored)?;
    let reader = TransactionReader::resume(&config(bed), &position, false).await;
    Ok(read(reader.map_err(|one| one.into_stop())?).await?.0)
}

#[tokio::test]
async fn every_position_resumes_with_the_next_transaction_across_new_lanes_and_producers() {
    let bed = Bed::new().await.bare();
    bed.both(TABLE).await;
    let mut settings = bed.config();
    settings.set("producer", "record_bytes_max", 16384);
    let mut pipeline = bed.set_up(&settings).await;
    pipeline.start_producer();
    produce(&bed, 2).await;
    let (_, mut positions) = read(open(&bed, Lsn::INVALID).await).await.unwrap();
    settings
        .set("kafka", "partitions", 3)
        .text("lanes", "key", "id");
    bed.write(&settings, "walbraid");
    pipeline.restart_producer().await;
    // The new lanes start at the end of the WAL that the producer finds, so they may miss these.
    produce(&bed, 2).await;
    produce(&bed, 6).await;
    pipeline.restart_producer().await;
    produce(&bed, 2).await;
    pipeline.terminate().await;

    let (all, later) = read(open(&bed, Lsn::INVALID).await).await.unwrap();
    assert_eq!(all.len(), 16);
    assert_eq!(all.iter().map(|one| one.2).sum::<usize>(), 20);
    assert!(all.is_sorted_by_key(|one| one.1) && all.iter().any(|one| one.0 > 0));
    positions.extend(later);
    positions.dedup();
    let resumed = positions.iter().map(|(_, stored)| resume(&bed, stored));
    let resumed: Vec<_> = stream::iter(resumed).buffered(4).collect().await;
    for ((count, stored), rest) in positions.iter().zip(resumed) {
        assert_eq!(rest.as_deref(), Ok(&all[*count..]), "{stored}");
    }

    // The first transactions are older than the newest layout, and no lane has been read yet.
    let unread = open(&bed, Lsn::INVALID).await.position().to_json();
    let records = bed.topic.records().await;
    let has_large_row =
        |record: &&OwnedMessage| record.payload().unwrap_or_default().len() > 10_000;
    let large = records
        .iter()
        .filter(|record| record.partition() == 0)
        .find(has_large_row);
    bed.topic.delete_before(large.unwrap().offset()).await;
    let refused = resume(&bed, &unread).await.unwrap_err();
    assert_eq!(refused.kind, StopKind::LogTruncated);
}

#[tokio::test]
async fn a_position_is_refused_only_if_later_transactions_are_gone() {
    let bed = Bed::new().await.bare();
    bed.both(TABLE).await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    pipeline.start_producer();
    produce(&bed, 2).await;
    let end = bed.topic.end_after(1).await;
    produce(&bed, 2).await;
    pipeline.terminate().await;
    let (all, positions) = read(open(&bed, Lsn::INVALID).await).await.unwrap();
    assert_eq!(all.len(), 6);

    // A start at a transaction's end includes that transaction, also after resuming.
    let unread = open(&bed, all[2].1).await.position().to_json();
    assert_eq!(resume(&bed, &unread).await.as_deref(), Ok(&all[2..]));

    bed.topic.delete_before(end).await;
    for (count, stored) in &positions {
        let expected = if *count < 3 {
            Err(StopKind::LogTruncated)
        } else {
            Ok(all[*count..].to_vec())
        };
        let rest = resume(&bed, stored).await.map_err(|stop| stop.kind);
        assert_eq!(rest, expected, "{stored}");
    }

    let mut other: serde_json::Value = serde_json::from_str(&positions[0].1).unwrap();
    other["incarnation"] = "01010101-0101-0101-0101-010101010101".into();
    let refused = resume(&bed, &other.to_string()).await.unwrap_err();
    assert_eq!(refused.kind, StopKind::Incarnation);
}

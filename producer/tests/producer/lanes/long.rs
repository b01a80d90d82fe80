//! Restarts with other rules or more lanes, after crashes that leave the lanes uneven.

use walbraid_producer::claim::slot_position;
use walbraid_schemas::{Body, LinkKind};
use walbraid_tests::wait::{PATIENCE, until};

use super::stream::{Stream, decode};
use super::{TABLE, lanes};
use crate::place::{Running, insert};

/// Keeps a copy of the slot at its current position, for as long as the session lasts.
fn save_slot(slot: &str) -> String {
    format!("SELECT pg_copy_logical_replication_slot('{slot}', '{slot}_old', true)")
}

/// Moves the slot back to the saved position, as a crash of the publisher can.
async fn rewind_slot(stream: &Stream) {
    let (publisher, slot) = (stream.place.publisher().await, &stream.place.bed.name);
    let active = format!("SELECT active::int FROM pg_replication_slots WHERE slot_name = '{slot}'");
    until("the slot is free", PATIENCE, async || {
        (publisher.value(&active).await == "0").then_some(())
    })
    .await;
    for call in [
        format!("pg_drop_replication_slot('{slot}')"),
        format!("pg_copy_logical_replication_slot('{slot}_old', '{slot}', false)"),
    ] {
        publisher.run(&format!("SELECT {call}")).await;
    }
}

async fn until_claims(producer: &Running, claims: u64) {
    until("the lanes are claimed again", PATIENCE, async || {
        (producer.metric("claims_total") >= claims).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uneven_lanes_are_completed_with_the_old_publications_and_key() {
    let tables = format!("{TABLE}; CREATE TABLE b (LIKE a); CREATE PUBLICATION b FOR TABLE b");
    let mut stream = Stream::new(2, &tables).await;
    let publisher = stream.place.publisher().await;
    publisher.run(&save_slot(&stream.place.bed.name)).await;
    // The old rules choose lane `tenant`, and the new ones the other lane.
    let write = async |tenants: std::ops::Range<u32>| {
        let mut xids = Vec::new();
        for tenant in tenants {
            let rows =
                format!("INSERT INTO a VALUES ({tenant}); INSERT INTO b VALUES (0, {tenant} + 1)");
            publisher.run(&format!("BEGIN; {rows}")).await;
            let xid = publisher.value("SELECT pg_current_xact_id()::xid").await;
            xids.push(xid.parse::<u32>().unwrap());
            publisher.run("COMMIT").await;
        }
        xids
    };
    let producer = stream.run().await;
    let mut xids = write(0..6).await;
    stream.holds(&xids).await;
    producer.crash().await;
    rewind_slot(&stream).await;
    let mut records = stream.records().await;
    let in_flight = records[1].split_off(3);
    stream.rewrite(&records).await;

    stream.place.config.publisher.publications = vec!["b".into()];
    stream.place.config.routing.key = "other".into();
    let producer = stream.run().await;
    until_claims(&producer, 2).await;
    stream.append(&in_flight).await;
    xids.extend(write(6..8).await);
    assert_eq!(lanes(&stream.holds(&xids).await), [0, 1, 0, 1, 0, 1, 1, 0]);

    producer.crash().await;
    rewind_slot(&stream).await;
    assert_eq!(slot_position::look(&stream.place.config).await, Ok(None));
    let producer = stream.run().await;
    xids.extend(write(8..10).await);
    stream.holds(&xids).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn prepared_transactions_keep_their_lane_when_a_stream_grows_to_64() {
    let mut stream = Stream::with_two_phase(2, TABLE, true).await;
    let (publisher, producer) = (stream.place.publisher().await, stream.run().await);
    let gids: Vec<_> = (0..4)
        .map(|n| format!("{}_{n}", stream.place.bed.name))
        .collect();
    for gid in &gids {
        let prepare = format!("BEGIN; INSERT INTO a DEFAULT VALUES; PREPARE TRANSACTION '{gid}'");
        publisher.run(&prepare).await;
    }
    stream.links().await;
    producer.crash().await;
    stream.place.bed.topic.grow(5).await;
    stream.place.config.kafka.partitions = 64;
    let producer = stream.run().await;
    for (gid, outcome) in gids.iter().zip(["COMMIT", "ROLLBACK"].repeat(2)) {
        publisher.run(&format!("{outcome} PREPARED '{gid}'")).await;
    }
    insert(&publisher, "a", 64).await;
    let links = stream.links().await;
    assert_eq!(lanes(&links[..4]), lanes(&links[4..8]));
    assert!(lanes(&links[8..]).into_iter().eq((5..69).map(|n| n % 64)));
    for link in &links {
        assert_eq!(
            link.info.barrier,
            link.part.kind == LinkKind::CommitPrepared
        );
    }
    producer.end().await.unwrap();

    // The topic decides the number of lanes, not an outdated configuration.
    stream.place.config.kafka.partitions = 1;
    let producer = stream.run().await;
    assert_eq!(producer.metric("lanes"), 64);
    let ends =
        walbraid_producer::log::survey::inspect_all(&stream.place.config.kafka, PATIENCE).await;
    assert_eq!(ends.unwrap().len(), 64);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_while_lanes_are_added_and_a_late_claim_lose_nothing() {
    let mut stream = Stream::new(2, TABLE).await;
    let (publisher, producer) = (stream.place.publisher().await, stream.run().await);
    publisher.run(&save_slot(&stream.place.bed.name)).await;
    let mut xids = insert(&publisher, "a", 3).await;
    stream.holds(&xids).await;
    producer.end().await.unwrap();
    let before = stream.records().await;
    stream.place.config.kafka.partitions = 4;
    stream.run().await.crash().await;
    rewind_slot(&stream).await;
    // Only lane 1 has received the heartbeat that follows the claims.
    let mut records = stream.records().await;
    let lengths = [before[0].len() + 1, before[1].len() + 2, 0, 1];
    for (lane, length) in records.iter_mut().zip(lengths) {
        lane.truncate(length);
    }
    stream.rewrite(&records).await;
    xids.extend(insert(&publisher, "a", 4).await);
    let producer = stream.run().await;
    assert_eq!(lanes(&stream.holds(&xids).await), [1, 0, 1, 0, 1, 2, 3]);

    let claim = &records[1][1..2];
    assert!(matches!(decode(&claim[0]).0.body, Body::Claim(_)));
    stream.append(claim).await;
    xids.extend(insert(&publisher, "a", 4).await);
    until_claims(&producer, 2).await;
    stream.holds(&xids).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_transactions_and_a_switch_to_two_phase_keep_the_chains() {
    let mut stream = Stream::new(3, TABLE).await;
    let publisher = stream.place.publisher().await;
    let database = publisher.value("SELECT current_database()").await;
    let small = format!("ALTER DATABASE {database} SET logical_decoding_work_mem = 64");
    publisher.run(&small).await;
    let producer = stream.run().await;
    let large = "BEGIN; SAVEPOINT s; INSERT INTO a SELECT generate_series(1, 3000); ROLLBACK TO s;
        INSERT INTO a SELECT generate_series(2, 3000);
        INSERT INTO a VALUES (0, 0, repeat('x', 200000)); COMMIT";
    publisher.run(large).await;
    assert_eq!(lanes(&stream.links().await), [2]);
    producer.crash().await;
    stream.place.config.publisher.two_phase = true;
    let producer = stream.run().await;
    until_claims(&producer, 2).await;
    let prepare = format!("BEGIN; DELETE FROM a; PREPARE TRANSACTION '{database}'");
    publisher.run(&prepare).await;
    publisher
        .run(&format!("COMMIT PREPARED '{database}'"))
        .await;
    let links = stream.links().await;
    assert_eq!((links.len(), links[1].part.kind), (3, LinkKind::Prepare));
    assert!(!links[2].info.barrier && links[2].info.floor_lsn >= links[0].end_lsn);
    producer.end().await.unwrap();
}

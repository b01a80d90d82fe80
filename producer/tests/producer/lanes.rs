//! What the producer writes to a stream with several lanes.

mod long;
mod stream;

use walbraid_schemas::envelope::lanes::Cause;

use self::stream::{Link, Stream};
use crate::place::insert;

const TABLE: &str = "CREATE TABLE a (tenant serial PRIMARY KEY, other int DEFAULT 0, body text)";

fn lanes(links: &[Link]) -> Vec<u32> {
    links.iter().map(|link| link.info.lane).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn dependencies_follow_the_publishers_keys() {
    let tables = "
        CREATE TABLE parent (tenant int, id bigint PRIMARY KEY) PARTITION BY HASH (id);
        CREATE TABLE leaf PARTITION OF parent FOR VALUES WITH (MODULUS 1, REMAINDER 0);
        CREATE TABLE child (tenant int, id int PRIMARY KEY, up int REFERENCES parent, name text);
        ALTER TABLE child REPLICA IDENTITY FULL";
    let stream = Stream::new(4, tables).await;
    let (publisher, producer) = (stream.place.publisher().await, stream.run().await);
    publisher.run("INSERT INTO parent VALUES (1, 7)").await;
    publisher.run("INSERT INTO child VALUES (2, 1, 7)").await;
    publisher.run("INSERT INTO child VALUES (3, 2)").await;
    stream.links().await;
    for statement in [
        "CREATE UNIQUE INDEX ON child (name)",
        "UPDATE child SET name = 'a' WHERE id = 2",
        "UPDATE child SET name = 'b' WHERE id = 2",
        "INSERT INTO child VALUES (0, 3, NULL, 'a')",
        "DELETE FROM child WHERE id = 1",
        "INSERT INTO parent VALUES (1, 8); DELETE FROM parent WHERE id = 7",
        "SELECT pg_logical_emit_message(true, 'p', repeat('m', 50000));
         INSERT INTO parent SELECT 2, generate_series(100, 3000);
         UPDATE child SET tenant = 2 WHERE id = 3",
        "INSERT INTO parent VALUES (3, 9); TRUNCATE child",
    ] {
        publisher.run(statement).await;
    }
    let links = stream.links().await;
    assert_eq!(lanes(&links), [1, 2, 3, 3, 3, 0, 2, 1, 2, 3]);
    let mut waits = Vec::new();
    for (index, link) in links.iter().enumerate() {
        assert_eq!(link.info.barrier, [3, 9].contains(&index), "{index}");
        for one in &link.info.after {
            let on = links.iter().position(|other| other.end_lsn >= one.lsn);
            waits.push((index, on.unwrap(), one.cause));
        }
    }
    let expected = [
        (1, 0, Cause::ForeignKey),
        (5, 4, Cause::Unique),
        (7, 6, Cause::ForeignKey),
        (8, 5, Cause::Row),
    ];
    assert_eq!(waits, expected);
    assert!(links[8].part.number > 3);
    assert_eq!(producer.metric("cross_lane_dependencies_total"), 4);
    assert_eq!(producer.metric("barriers_total"), 2);
    assert_eq!(producer.metric("lane_transactions_total"), 10);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_producer_adopts_added_lanes() {
    let mut stream = Stream::new(1, TABLE).await;
    let (publisher, producer) = (stream.place.publisher().await, stream.run().await);
    let mut xids = insert(&publisher, "a", 2).await;
    let single = stream.holds(&xids).await;
    assert!(
        single.iter().all(|link| link.info.layout.lanes == 0),
        "version 1"
    );
    stream.place.config.kafka.partitions = 3;
    let (config, incarnation) = (&stream.place.config, stream.place.start.incarnation);
    for expected in [true, false] {
        let added = walbraid_producer::log::growth::add_lanes(config, incarnation).await;
        assert_eq!(added, Ok(expected));
    }
    stream.until_grown(&producer).await;
    xids.extend(insert(&publisher, "a", 3).await);
    assert_eq!(lanes(&stream.holds(&xids).await), [0, 0, 0, 1, 2]);
    producer.end().await.unwrap();
}

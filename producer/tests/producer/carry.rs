//! What goes into the lane while nothing is wrong.

use walbraid_producer::config::Streaming;
use walbraid_schemas::LinkKind;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{PATIENCE, until};
use walbraid_wire::{ConnectOptions, Environment};

use crate::place::{Place, insert, wal};

const TABLE: &str = "CREATE TABLE a (id serial PRIMARY KEY, b text)";

#[tokio::test(flavor = "multi_thread")]
async fn transactions_arrive_in_commit_order_and_are_confirmed() {
    let place = Place::new(TABLE).await;
    let producer = place.run();
    let publisher = place.publisher().await;
    let xids = insert(&publisher, "a", 50).await;
    place.holds(&xids).await;
    let links = place.links().await;
    assert!(
        links
            .iter()
            .all(|link| (link.kind, link.parts, link.changes) == (LinkKind::Transaction, 1, 1))
    );
    place.confirms(links.last().unwrap().end_lsn).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_publication_does_not_hold_the_wal() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    publisher.run("CREATE TABLE empty (a int)").await;
    let now = wal(&publisher).await;
    place.confirms(now).await;
    producer.end().await.unwrap();
    assert!(place.links().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_server_still_gets_heartbeats() {
    let mut place = Place::new(TABLE).await;
    place.config.intervals.heartbeat_idle_interval_ms = 300;
    let producer = place.run();
    let before = place.bed.topic.end_after(3).await;
    assert!(place.bed.topic.end_after(before as usize + 2).await > before);
    producer.end().await.unwrap();
    assert!(place.links().await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_is_a_run_of_parts() {
    let mut place = Place::new(TABLE).await;
    place.config.limits.record_bytes_max = Some(20_000);
    let publisher = place.publisher().await;
    let producer = place.run();
    publisher
        .run("INSERT INTO a (b) SELECT repeat('x', 100) FROM generate_series(1, 5000)")
        .await;
    let xids = insert(&publisher, "a", 1).await;
    let links = place.gets(2).await;
    assert_eq!(links[1].xid, xids[0]);
    assert!(
        links[0].parts > 20 && links[0].changes == 5_000,
        "{links:?}"
    );
    place.confirms(links[1].end_lsn).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_larger_than_a_record_is_cut() {
    let mut place = Place::new(TABLE).await;
    place.config.limits.record_bytes_max = Some(20_000);
    place.config.limits.publish_memory_bytes = 100_000;
    let publisher = place.publisher().await;
    let producer = place.run();
    publisher
        .run("INSERT INTO a (b) VALUES (repeat('x', 3000000))")
        .await;
    let links = place.gets(1).await;
    assert!(links[0].parts > 150, "{links:?}");
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_truncates_and_new_shapes_are_carried() {
    let place = Place::new(TABLE).await;
    let publisher = place.publisher().await;
    let producer = place.run();
    for sql in [
        "SELECT pg_logical_emit_message(false, 'outside', 'x')",
        "SELECT pg_logical_emit_message(true, 'inside', 'y')",
        "TRUNCATE a RESTART IDENTITY",
        "BEGIN; INSERT INTO a DEFAULT VALUES; ALTER TABLE a ADD c int; \
         INSERT INTO a DEFAULT VALUES; COMMIT",
        "CREATE TABLE \"B x\" (a int); INSERT INTO \"B x\" VALUES (1)",
    ] {
        publisher.run(sql).await;
    }
    let links = place.gets(5).await;
    let found: Vec<_> = links.iter().map(|link| (link.kind, link.changes)).collect();
    let transaction = |changes| (LinkKind::Transaction, changes);
    assert_eq!(
        found,
        [
            (LinkKind::Message, 1),
            transaction(1),
            transaction(1),
            transaction(2),
            transaction(1),
        ]
    );
    place.confirms(links[4].end_lsn).await;
    producer.end().await.unwrap();
}

/// Each of the rows that the publication leaves out keeps the walsender busy for a moment.
#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_that_leaves_out_rows_for_long_is_not_taken_for_one_that_is_gone() {
    let mut place = Place::new(TABLE).await;
    let url = format!(
        "{}?options=-c%20wal_sender_timeout%3D1s",
        place.bed.publisher_url
    );
    place.config.publisher.connect = ConnectOptions::parse(&url, &Environment::empty()).unwrap();
    place.config.intervals.receive_timeout_ms = 1_000;
    let publisher = place.publisher().await;
    publisher.run("DROP PUBLICATION everything").await;
    publisher
        .run(
            "CREATE PUBLICATION everything FOR TABLE a
             WHERE (b IS NULL OR md5(repeat(b, 20000)) = b)",
        )
        .await;
    let producer = place.run();
    let xid = publisher
        .value(
            "WITH first AS (INSERT INTO a DEFAULT VALUES RETURNING id),
                  rest AS (INSERT INTO a (b) SELECT 'x' FROM generate_series(1, 20000))
             SELECT pg_current_xact_id()::xid::text FROM first",
        )
        .await;
    place.holds(&[xid.parse().unwrap()]).await;
    let [claims, retries] = ["claims_total", "retries_total"].map(|name| producer.metric(name));
    assert_eq!((claims, retries), (1, 0));
    producer.end().await.unwrap();
}

/// A spill writes one file for each subtransaction, and a block writes none.
#[tokio::test(flavor = "multi_thread")]
async fn savepoints_are_streamed_in_small_blocks_and_never_spill_early() {
    // On a shared server, the WAL of other tests would put the slot behind.
    let stack = Stack::own(18, 18).await;
    let savepoints = "DO $$ BEGIN FOR i IN 1..4000 LOOP
        BEGIN INSERT INTO a (b) VALUES (repeat('x', 300)); EXCEPTION WHEN unique_violation THEN END;
        END LOOP; END $$";
    for (streaming, told, is_streamed) in [
        (Streaming::On, None, true),
        (Streaming::On, Some("64MB"), false),
        (Streaming::Off, None, false),
    ] {
        let mut place = Place::on(stack.between(&stack, &stack), TABLE).await;
        place.config.publisher.streaming = Some(streaming);
        let publisher = place.publisher().await;
        if let Some(memory) = told {
            let name = &place.bed.name;
            let alter = format!("ALTER DATABASE {name} SET logical_decoding_work_mem = '{memory}'");
            publisher.run(&alter).await;
        }
        // On a busy server, the slot's `catalog_xmin` is never young.
        let use_xids = "DO $$ BEGIN FOR n IN 1..6000 LOOP
            PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$";
        publisher.run(use_xids).await;
        let producer = place.run();
        publisher.run(savepoints).await;
        let slot = &place.config.publisher.slot;
        let counted = format!(
            "FROM pg_stat_replication_slots WHERE slot_name = '{slot}' AND total_bytes > 1000000"
        );
        until("the transaction is counted", PATIENCE, async || {
            let count = format!("SELECT count(*) > 0 {counted}");
            publisher.holds(&count).await.then_some(())
        })
        .await;
        let found = format!("SELECT spill_txns || ' ' || (stream_txns > 0) {counted}");
        let expected = format!("0 {is_streamed}");
        assert_eq!(publisher.value(&found).await, expected, "{streaming:?}");
        producer.end().await.unwrap();
    }
}

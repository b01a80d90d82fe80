//! Transactions that the publisher sends before they are committed.

use std::time::Duration;

use walbraid_producer::command::check;
use walbraid_producer::config::Streaming;
use walbraid_schemas::error::finding::Standing;
use walbraid_schemas::{Body, LinkKind, Stop, StopKind};
use walbraid_tests::front::Front;
use walbraid_tests::session::Session;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::wait::{PATIENCE, moment, until};
use walbraid_wire::{ConnectOptions, Environment};

use crate::place::{Link, Place, Running, insert, wal};

const TABLE: &str = "CREATE TABLE a (id serial PRIMARY KEY, b text)";

/// A place whose publisher streams what takes more than a few hundred rows.
async fn place() -> Place {
    on(Stack::shared().await).await
}

async fn on(stack: Stack) -> Place {
    let place = Place::on(stack, TABLE).await;
    let name = &place.bed.name;
    let small = format!("ALTER DATABASE {name} SET logical_decoding_work_mem = '64kB'");
    place.publisher().await.run(&small).await;
    place
}

/// An open transaction with so many rows; its xid.
async fn open(place: &Place, rows: u32) -> (Session, u32) {
    let session = place.publisher().await;
    session.run("BEGIN").await;
    fill(&session, rows).await;
    let xid = session
        .value("SELECT pg_current_xact_id()::xid::text")
        .await;
    (session, xid.parse().unwrap())
}

async fn fill(session: &Session, rows: u32) {
    let fill = format!("INSERT INTO a (b) SELECT repeat('x', 100) FROM generate_series(1, {rows})");
    session.run(&fill).await;
}

/// Waits until the producer keeps something of so many transactions. Only flushed WAL is decoded,
/// and another commit flushes it.
async fn keeps(place: &Place, producer: &Running, transactions: u64) {
    let other = place.publisher().await;
    until("the producer keeps blocks", PATIENCE, async || {
        other
            .run("SELECT pg_logical_emit_message(true, 'flush', '')")
            .await;
        (producer.metric("streams_open") == transactions).then_some(())
    })
    .await;
}

/// The links but for those of the messages that flushed the WAL.
async fn links(place: &Place, until_xid: u32) -> Vec<Link> {
    let all = until("the last link is in the log", PATIENCE, async || {
        let links = place.links().await;
        links
            .iter()
            .any(|link| link.xid == until_xid)
            .then_some(links)
    })
    .await;
    all.into_iter().filter(|link| link.rows > 0).collect()
}

fn told(links: &[Link]) -> Vec<(u32, usize)> {
    links.iter().map(|link| (link.xid, link.rows)).collect()
}

async fn interleaved(place: Place) {
    let publisher = place.publisher().await;
    let producer = place.run();
    let (first, first_xid) = open(&place, 1_000).await;
    let (second, second_xid) = open(&place, 1_000).await;
    let (third, _) = open(&place, 1_000).await;
    keeps(&place, &producer, 3).await;
    let small = insert(&publisher, "a", 1).await;
    for session in [&second, &first, &third] {
        fill(session, 1_500).await;
    }
    third.run("ROLLBACK").await;
    second.run("COMMIT").await;
    first.run("SAVEPOINT s").await;
    fill(&first, 1_200).await;
    first.run("ROLLBACK TO s").await;
    fill(&first, 3).await;
    first.run("COMMIT").await;
    let last = insert(&publisher, "a", 1).await;
    let links = links(&place, last[0]).await;
    let expected = [
        (small[0], 1),
        (second_xid, 2_500),
        (first_xid, 2_503),
        (last[0], 1),
    ];
    assert_eq!(told(&links), expected);
    place.confirms(links[3].end_lsn).await;
    keeps(&place, &producer, 0).await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn interleaved_transactions_are_whole_and_in_commit_order() {
    interleaved(place().await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interleaved_transactions_of_the_oldest_publisher() {
    let mut place = on(Stack::own(14, 18).await).await;
    place.config.publisher.two_phase = true;
    let stop = place.run().stopped().await;
    let named = "PostgreSQL 14, too old for \"publisher.two_phase = true\"";
    assert!(stop.message.contains(named), "{stop}");
    place.config.publisher.two_phase = false;
    let warned = async || {
        let findings = check::check(&place.config).await;
        findings.into_iter().any(|finding| match finding.standing {
            Standing::Warning(one) => one.message.contains("partitioned: public.leaf"),
            _ => false,
        })
    };
    assert!(!warned().await);
    let publisher = place.publisher().await;
    publisher
        .run(
            "CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id);
             CREATE TABLE leaf PARTITION OF root DEFAULT",
        )
        .await;
    assert!(warned().await);
    publisher.run("DROP TABLE root").await;
    interleaved(place).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interleaved_transactions_without_parallel_streaming() {
    let mut place = place().await;
    place.config.publisher.streaming = Some(Streaming::On);
    interleaved(place).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn savepoints_that_are_rolled_back_take_exactly_their_rows() {
    let place = place().await;
    let publisher = place.publisher().await;
    let producer = place.run();
    let fill = |rows: u32| {
        format!("INSERT INTO a (b) SELECT repeat('x', 100) FROM generate_series(1, {rows});")
    };
    let nested = format!(
        "BEGIN; {} SAVEPOINT a; {} SAVEPOINT b; {} RELEASE b; {} ROLLBACK TO a; {} SAVEPOINT c;
         SAVEPOINT d; {} ROLLBACK TO d; {} RELEASE c; COMMIT",
        fill(1_200),
        fill(1_500),
        fill(1_500),
        fill(1_500),
        fill(3),
        fill(2),
        fill(4)
    );
    let caught = "
        DO $$ BEGIN
            FOR i IN 1..1000 LOOP
                BEGIN
                    INSERT INTO a (b) SELECT repeat('x', 100) FROM generate_series(1, 5);
                    IF i % 2 = 0 THEN RAISE division_by_zero; END IF;
                EXCEPTION WHEN division_by_zero THEN
                    IF i % 10 = 0 THEN INSERT INTO a (b) VALUES ('caught'); END IF;
                END;
            END LOOP;
        END $$";
    publisher.run(&nested).await;
    publisher.run(caught).await;
    let none = format!("BEGIN; SAVEPOINT a; {} ROLLBACK TO a; COMMIT", fill(1_500));
    publisher.run(&none).await;
    let last = insert(&publisher, "a", 1).await;
    let links = links(&place, last[0]).await;
    let rows: Vec<usize> = links.iter().map(|link| link.rows).collect();
    assert_eq!(rows, [1_207, 2_600, 1]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_is_replaced_in_the_middle_writes_the_transaction_once() {
    let place = place().await;
    let publisher = place.publisher().await;
    let producer = place.run();
    let (session, xid) = open(&place, 5_000).await;
    keeps(&place, &producer, 1).await;
    place.confirms(wal(&publisher).await).await;
    producer.crash().await;
    // Rows before the slot's position are streamed again only once further rows fill a block.
    fill(&session, 1_000).await;
    let producer = place.run();
    keeps(&place, &producer, 1).await;
    session.run("COMMIT").await;
    let last = insert(&publisher, "a", 1).await;
    let links = links(&place, last[0]).await;
    assert_eq!(told(&links), [(xid, 6_000), (last[0], 1)]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_while_a_streamed_transaction_is_written_voids_what_was_written() {
    let mut place = place().await;
    place.config.limits.record_bytes_max = Some(20_000);
    place.config.limits.publish_memory_bytes = 100_000;
    let publisher = place.publisher().await;
    let producer = place.run();
    let (session, xid) = open(&place, 40_000).await;
    keeps(&place, &producer, 1).await;
    let records = place.bed.topic.records().await.len();
    let commit = tokio::spawn(async move { session.run("COMMIT").await });
    place.bed.topic.end_after(records + 20).await;
    producer.crash().await;
    commit.await.unwrap();
    let producer = place.run();
    let last = insert(&publisher, "a", 1).await;
    let links = links(&place, last[0]).await;
    assert_eq!(told(&links), [(xid, 40_000), (last[0], 1)]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn shapes_that_change_in_a_stream_hold_where_they_hold() {
    let place = place().await;
    let publisher = place.publisher().await;
    let producer = place.run();
    insert(&publisher, "a", 1).await;
    let (session, xid) = open(&place, 1_000).await;
    keeps(&place, &producer, 1).await;
    session.run("ALTER TABLE a ADD c int DEFAULT 7").await;
    fill(&session, 1_000).await;
    keeps(&place, &producer, 1).await;
    session.run("SAVEPOINT s; ALTER TABLE a DROP b").await;
    session
        .run("INSERT INTO a (c) SELECT 1 FROM generate_series(1, 1500)")
        .await;
    session.run("ROLLBACK TO s").await;
    fill(&session, 1_000).await;
    session.run("COMMIT").await;
    let (aborted, _) = open(&place, 1_000).await;
    aborted.run("ALTER TABLE a ADD d int").await;
    fill(&aborted, 1_000).await;
    keeps(&place, &producer, 1).await;
    aborted.run("ROLLBACK").await;
    let last = insert(&publisher, "a", 1).await;
    let links = links(&place, last[0]).await;
    assert_eq!(told(&links[1..]), [(xid, 3_000), (last[0], 1)]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_above_the_bounds_goes_to_disk_and_comes_back() {
    let mut place = place().await;
    place.config.limits.transaction_memory_bytes = 256 << 10;
    place.config.limits.buffer_memory_bytes = 400 << 10;
    let publisher = place.publisher().await;
    let producer = place.run();
    let (first, first_xid) = open(&place, 10_000).await;
    let (second, second_xid) = open(&place, 1_500).await;
    // A row larger than all bounds.
    first
        .run("INSERT INTO a (b) VALUES (repeat('y', 3000000)); SAVEPOINT s")
        .await;
    fill(&first, 10_000).await;
    keeps(&place, &producer, 2).await;
    until("much is on disk", PATIENCE, async || {
        (producer.metric("spool_disk_bytes") > 4_000_000).then_some(())
    })
    .await;
    assert!(producer.metric("spool_memory_bytes") <= 400 << 10);
    // The cut lies in the file.
    first.run("ROLLBACK TO s").await;
    fill(&first, 10).await;
    first.run("COMMIT").await;
    second.run("COMMIT").await;
    let last = insert(&publisher, "a", 1).await;
    let links = links(&place, last[0]).await;
    let expected = [(first_xid, 10_011), (second_xid, 1_500), (last[0], 1)];
    assert_eq!(told(&links), expected);
    keeps(&place, &producer, 0).await;
    let kept = ["spool_memory_bytes", "spool_disk_bytes"].map(|name| producer.metric(name));
    assert_eq!(kept, [0, 0]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spool_directory_that_cannot_be_used_is_a_stop_and_loses_nothing() {
    let folder = tempfile::TempDir::new().unwrap();
    let mut place = place().await;
    place.config.limits.transaction_memory_bytes = 64 << 10;
    let check = |stop: &Stop| {
        assert_eq!(stop.kind, StopKind::Spool, "{stop}");
        let directory = folder.path().display().to_string();
        assert!(stop.message.contains(&directory), "{stop}");
    };
    let usual = place.config.clone();
    place.config.limits.spool_directory = folder.path().join("spools");
    check(&place.run().stopped().await);
    let spools = place.config.limits.spool_directory.clone();
    std::fs::create_dir(&spools).unwrap();
    let producer = place.run();
    let publisher = place.publisher().await;
    let before = insert(&publisher, "a", 1).await;
    place.holds(&before).await;
    std::fs::remove_dir(&spools).unwrap();
    let (session, xid) = open(&place, 3_000).await;
    session.run("COMMIT").await;
    check(&producer.stopped().await);
    let producer = place.run_with(usual);
    let links = links(&place, xid).await;
    assert_eq!(told(&links), [(before[0], 1), (xid, 3_000)]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_comes_whole_and_what_follows_in_blocks() {
    let place = place().await;
    let publisher = place.publisher().await;
    let (session, xid) = open(&place, 3_000).await;
    session.run("COMMIT").await;
    // A segment has 16 MB, whatever is in it.
    for _ in 0..18 {
        insert(&publisher, "a", 1).await;
        publisher.run("SELECT pg_switch_wal()").await;
    }
    let producer = place.run();
    let links = place.gets(19).await;
    assert_eq!(told(&links)[0], (xid, 3_000));
    until("another claim follows", PATIENCE, async || {
        (producer.metric("claims_total") == 2).then_some(())
    })
    .await;
    let in_blocks = format!(
        "SELECT coalesce(sum(stream_txns), 0) FROM pg_stat_replication_slots
         WHERE slot_name = '{}'",
        place.config.publisher.slot
    );
    assert_eq!(publisher.value(&in_blocks).await, "0");
    let (session, _) = open(&place, 1_000).await;
    keeps(&place, &producer, 1).await;
    session.run("COMMIT").await;
    producer.end().await.unwrap();
}

/// Much is written while the publisher reads again from where an old transaction began.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_has_grown_again_is_no_reason_for_another_claim() {
    let mut place = place().await;
    let registry = Front::of(&place.bed.stack.addresses.registry_url).await;
    place.config.kafka.registry.urls = vec![registry.url.clone()];
    let publisher = place.publisher().await;
    let backlog = async || {
        for _ in 0..18 {
            insert(&publisher, "a", 1).await;
            publisher.run("SELECT pg_switch_wal()").await;
        }
    };
    backlog().await;
    // The first claim waits at its first row, and the next one before it takes the slot.
    registry.refuse("POST", ".public.a", 503);
    let producer = place.run();
    registry.refused(1).await;
    registry.refuse("", "-value", 503);
    registry.refused(1).await;
    backlog().await;
    registry.pass();
    place.gets(36).await;
    let (session, _) = open(&place, 1_000).await;
    keeps(&place, &producer, 1).await;
    assert_eq!(producer.metric("claims_total"), 2);
    session.run("COMMIT").await;
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_that_keeps_nothing_needs_no_spool_directory() {
    let mut place = place().await;
    place.config.publisher.streaming = Some(Streaming::Off);
    place.config.limits.spool_directory = "/nowhere".into();
    let producer = place.run();
    let (session, xid) = open(&place, 3_000).await;
    session.run("COMMIT").await;
    let links = links(&place, xid).await;
    assert_eq!(told(&links), [(xid, 3_000)]);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn while_kafka_is_away_blocks_are_kept_and_the_publisher_hears_us() {
    let mut place = on(Stack::exclusive().await).await;
    place.config.limits.transaction_memory_bytes = 64 << 10;
    let url = format!(
        "{}?options=-c%20wal_sender_timeout%3D2s",
        place.bed.publisher_url
    );
    place.config.publisher.connect = ConnectOptions::parse(&url, &Environment::empty()).unwrap();
    let publisher = place.publisher().await;
    let producer = place.run();
    let first = insert(&publisher, "a", 1).await;
    place.holds(&first).await;
    let (session, xid) = open(&place, 1_000).await;
    keeps(&place, &producer, 1).await;
    place.bed.stack.stop(Server::Kafka).await;
    // Three times what a walsender waits for a client that says nothing.
    for _ in 0..12 {
        fill(&session, 1_000).await;
        moment(Duration::from_millis(500)).await;
    }
    session.run("COMMIT").await;
    place.bed.stack.start(Server::Kafka).await;
    let links = links(&place, xid).await;
    assert_eq!(told(&links), [(first[0], 1), (xid, 13_000)]);
    assert_eq!(producer.metric("claims_total"), 1);
    producer.end().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn large_transactions_of_others_leave_nothing_and_hold_nothing() {
    let place = place().await;
    let publisher = place.publisher().await;
    publisher
        .run("CREATE TABLE other (b text); DROP PUBLICATION everything")
        .await;
    publisher
        .run("CREATE PUBLICATION everything FOR TABLE a")
        .await;
    let producer = place.run();
    publisher
        .run("INSERT INTO other SELECT repeat('x', 100) FROM generate_series(1, 3000)")
        .await;
    place.confirms(wal(&publisher).await).await;
    assert!(place.links().await.is_empty());
    let last = insert(&publisher, "a", 1).await;
    place.holds(&last).await;
    assert!(place.links().await[0].kind == LinkKind::Transaction);
    producer.end().await.unwrap();
}

/// The publisher says nothing of such a rollback: a row of so many pieces went through its disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_savepoint_whose_rollback_is_not_told_leaves_no_row() {
    let place = place().await;
    let publisher = place.publisher().await;
    publisher
        .run("ALTER TABLE a ALTER b SET STORAGE EXTERNAL")
        .await;
    let producer = place.run();
    let (session, xid) = open(&place, 1).await;
    session
        .run("SAVEPOINT s; INSERT INTO a (b) VALUES (repeat('x', 10000000))")
        .await;
    keeps(&place, &producer, 1).await;
    session.run("ROLLBACK TO s; COMMIT").await;
    let links = links(&place, xid).await;
    assert_eq!(told(&links), [(xid, 1)]);
    producer.end().await.unwrap();
}

/// The publisher throws away what it finds rolled back, and then tells of it as if it had sent it.
#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_of_what_never_came_in_blocks_stops_nothing() {
    let mut place = place().await;
    place.config.publisher.streaming = Some(Streaming::Off);
    let (session, _) = open(&place, 0).await;
    session.run("SAVEPOINT s").await;
    fill(&session, 1).await;
    session.run("RELEASE s").await;
    fill(&session, 3_000).await;
    session.run("ROLLBACK").await;
    let last = insert(&session, "a", 1).await;
    let producer = place.run();
    let links = links(&place, last[0]).await;
    assert_eq!(told(&links), [(last[0], 1)]);
    producer.end().await.unwrap();
}

/// A TRUNCATE begins with an entry of the publisher's own, which came from nowhere.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_from_elsewhere_is_left_out_by_the_oldest_publisher() {
    let mut place = on(Stack::own(14, 18).await).await;
    place.config.publisher.local_origin_only = true;
    let elsewhere = place.publisher().await;
    elsewhere
        .run("SELECT pg_replication_origin_create('elsewhere')")
        .await;
    elsewhere
        .run("SELECT pg_replication_origin_session_setup('elsewhere')")
        .await;
    let producer = place.run();
    elsewhere.run("BEGIN; TRUNCATE a").await;
    fill(&elsewhere, 3_000).await;
    elsewhere.run("COMMIT").await;
    let last = insert(&place.publisher().await, "a", 1).await;
    let links = links(&place, last[0]).await;
    assert_eq!(told(&links), [(last[0], 1)]);
    producer.end().await.unwrap();
}

/// What it went on to write, the next claim writes again.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_publisher_ends_the_writing_of_a_transaction() {
    let mut place = place().await;
    let registry = Front::of(&place.bed.stack.addresses.registry_url).await;
    place.config.kafka.registry.urls = vec![registry.url.clone()];
    place.config.intervals.status_interval_ms = 10;
    place.config.intervals.retry_backoff_max_ms = 100;
    let publisher = place.publisher().await;
    publisher.run("CREATE TABLE b (b text)").await;
    registry.refuse("POST", ".public.b", 503);
    let producer = place.run();
    let (session, xid) = open(&place, 1_000).await;
    session
        .run("INSERT INTO b SELECT repeat('x', 100) FROM generate_series(1, 5000)")
        .await;
    session.run("COMMIT").await;
    // The writing waits in the middle of the transaction.
    registry.refused(1).await;
    let slot = &place.config.publisher.slot;
    let holder = format!("FROM pg_replication_slots WHERE slot_name = '{slot}' AND active");
    let end = format!("SELECT pg_terminate_backend(active_pid, 10000) {holder}");
    assert!(publisher.holds(&end).await);
    // A hundred status updates: one of them meets the end.
    moment(Duration::from_secs(1)).await;
    registry.pass();
    let links = links(&place, xid).await;
    assert_eq!(told(&links), [(xid, 6_000)]);
    place.confirms(links[0].end_lsn).await;
    let records = place.records().await;
    let is_end = |body: &Body| matches!(body, Body::Part(part) if part.xid == xid && part.last);
    let ends = records.iter().filter(|(_, record)| is_end(&record.body));
    assert_eq!(ends.count(), 1);
    producer.end().await.unwrap();
}

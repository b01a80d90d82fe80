//! Transactions that the publisher sends in blocks before it is known whether they hold, with kills
//! before their commit and while they are written.
//!
//! On the stack that one test holds at a time: a prepared transaction that stands keeps others from
//! making slots.

use std::time::Duration;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;
use walbraid_tests::stack::Stack;
use walbraid_tests::wait::{eventually, moment};

/// Rows of a savepoint, and savepoints of a block of work.
const ROWS: u32 = 400;
const SAVEPOINTS: u32 = 12;

/// Fills an open transaction, with ids from `first` on; every third savepoint is rolled back, and
/// another within one that stays.
async fn fill(session: &Session, first: u32) {
    for step in 0..SAVEPOINTS {
        let from = first + step * ROWS;
        let insert = |from: u32, to: u32| {
            format!(
                "INSERT INTO t SELECT i, repeat('x', 100) FROM generate_series({from}, {to}) i;"
            )
        };
        let middle = from + ROWS / 2;
        let end = match step % 3 {
            0 => "ROLLBACK TO a",
            1 => "ROLLBACK TO b; RELEASE a",
            _ => "RELEASE a",
        };
        session
            .run(&format!(
                "SAVEPOINT a; {} SAVEPOINT b; {} {end}",
                insert(from, middle - 1),
                insert(middle, from + ROWS - 1)
            ))
            .await;
    }
}

/// Opens a transaction and fills it once.
async fn open(bed: &Bed, first: u32) -> Session {
    let session = bed.publisher().await;
    session.run("BEGIN").await;
    fill(&session, first).await;
    session
}

/// Waits until so many more transactions came in blocks while `work` is done.
async fn sent_in_blocks(bed: &Bed, transactions: i64, work: impl Future<Output = ()>) {
    let sql = format!(
        "SELECT coalesce(sum(stream_txns), 0) FROM pg_stat_replication_slots
         WHERE slot_name = '{}'",
        bed.name
    );
    let publisher = bed.publisher().await;
    let sent = async || publisher.value(&sql).await.parse::<i64>().unwrap();
    let before = sent().await;
    work.await;
    eventually("transactions come in blocks", async || {
        sent().await >= before + transactions
    })
    .await;
}

async fn restart_producer(pipeline: &mut Pipeline) {
    pipeline.restart_producer().await;
}

/// Two that interleave, one that is rolled back, one that is prepared, and a small one between.
async fn interleaved(bed: &Bed, pipeline: &mut Pipeline) {
    let publisher = bed.publisher().await;
    let mut sessions = Vec::new();
    sent_in_blocks(bed, 4, async {
        for number in 1..=4 {
            sessions.push(open(bed, number * 100_000).await);
        }
    })
    .await;
    publisher.run("INSERT INTO t VALUES (1, 'small')").await;
    // All of them come again, from their first block.
    sent_in_blocks(bed, 4, restart_producer(pipeline)).await;
    for (session, number) in sessions.iter().zip(1..) {
        fill(session, number * 100_000 + 50_000).await;
    }
    let [first, second, third, fourth] = &sessions[..] else {
        panic!("there are four")
    };
    third.run("ROLLBACK").await;
    let gid = format!("'{} streamed'", bed.name);
    fourth.run(&format!("PREPARE TRANSACTION {gid}")).await;
    second.run("COMMIT").await;
    publisher.run("INSERT INTO t VALUES (2, 'small')").await;
    first.run("COMMIT").await;
    pipeline.catch_up().await;
    restart_producer(pipeline).await;
    pipeline.restart_consumer().await;
    publisher.run(&format!("COMMIT PREPARED {gid}")).await;
    pipeline.catch_up_equal(bed).await;
}

#[tokio::test]
async fn streamed_transactions_over_kills_before_their_commit_and_while_they_are_written() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v text)")
        .await;
    let small = format!(
        "ALTER DATABASE {} SET logical_decoding_work_mem = '64kB'",
        bed.name
    );
    bed.run_on_publisher(&small).await;
    let mut config = bed.config();
    config
        .set("publisher", "two_phase", true)
        .set("producer", "record_bytes_max", 16_384)
        .set("producer", "transaction_memory_bytes", 256 << 10)
        .set("consumer", "memory_bytes", 8 << 20);
    let mut pipeline = bed.pipeline_with(&config).await;
    interleaved(&bed, &mut pipeline).await;
    for round in 1..=4 {
        let mut session = None;
        sent_in_blocks(&bed, 1, async {
            session = Some(open(&bed, 1_000_000 * round).await);
        })
        .await;
        session.unwrap().run("COMMIT").await;
        // Its run of parts has begun, and may have ended.
        moment(Duration::from_millis(u64::from(40 * round))).await;
        restart_producer(&mut pipeline).await;
        if round % 2 == 0 {
            pipeline.restart_consumer().await;
        }
    }
    pipeline.catch_up_equal(&bed).await;
    let rows = bed.subscriber().await.value("SELECT count(*) FROM t").await;
    // Of three savepoints one is rolled back, half of another, and none of the third.
    let block = SAVEPOINTS / 2 * ROWS;
    assert_eq!(rows, (2 + 3 * 2 * block + 4 * block).to_string());
    pipeline.terminate().await;
}

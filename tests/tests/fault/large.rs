//! A transaction too large to be kept, and what fails while it is applied: each time it is undone
//! as a whole and comes again as a whole.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::session::Session;
use walbraid_tests::trouble::LANE;
use walbraid_tests::wait::{PATIENCE, until};

const ROWS: u32 = 60_000;

/// Waits until a session that applies waits for the row that somebody else holds, and gives its
/// pid; nothing of the transaction is visible.
async fn in_the_middle(subscriber: &Session, marks: &str, before: &str) -> String {
    let waiting = format!(
        "SELECT pid FROM pg_stat_activity
         WHERE datname = current_database() AND wait_event_type = 'Lock'
             AND application_name LIKE 'walbraid % worker %' AND pid <> {before}"
    );
    let pid = until("the transaction waits for the row", PATIENCE, async || {
        subscriber.rows(&waiting).await.pop()?.pop()?
    })
    .await;
    let seen = "SELECT string_agg(n::text, ' ' ORDER BY n) FROM mark";
    assert_eq!(subscriber.value(seen).await, marks);
    pid
}

/// The consumer killed, killed again, its session ended; then the row is let go.
async fn survives(pipeline: &mut Pipeline, subscriber: &Session, holder: &Session, marks: &str) {
    let mut pid = "0".to_owned();
    for _ in 0..2 {
        pid = in_the_middle(subscriber, marks, &pid).await;
        pipeline.restart_consumer().await;
    }
    pid = in_the_middle(subscriber, marks, &pid).await;
    pipeline.consumer().expect(&[LANE]);
    let end = format!("SELECT pg_terminate_backend({pid})");
    subscriber.run(&end).await;
    in_the_middle(subscriber, marks, &pid).await;
    holder.run("ROLLBACK").await;
    pipeline.catch_up().await;
}

/// In the middle of a COPY, and of a statement joined with arrays; megabytes are on the way behind.
#[tokio::test]
async fn killed_while_a_large_transaction_is_applied() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v int, note text); CREATE TABLE mark (n int)")
        .await;
    let mut config = bed.config();
    config
        .set("consumer", "memory_bytes", 8 << 20)
        .set("consumer", "lock_timeout_ms", 0);
    let mut pipeline = bed.pipeline_with(&config).await;
    let (publisher, subscriber) = bed.sessions().await;
    let holder = bed.subscriber().await;
    let middle = ROWS / 2;
    let hold = format!("BEGIN; INSERT INTO t VALUES ({middle})");
    let insert = format!(
        "INSERT INTO t SELECT i, 0, repeat('a note', 30) FROM generate_series(1, {ROWS}) i"
    );
    let lock = format!("BEGIN; SELECT FROM t WHERE id = {middle} FOR UPDATE");
    let update = "UPDATE t SET v = v + 1, note = note || '!'";
    publisher.run("INSERT INTO mark VALUES (0)").await;
    pipeline.catch_up().await;
    let loads = [(hold, insert.as_str(), "0", 1), (lock, update, "0 1", 2)];
    for (hold, load, marks, next) in loads {
        holder.run(&hold).await;
        publisher.run(load).await;
        let mark = format!("INSERT INTO mark VALUES ({next})");
        publisher.run(&mark).await;
        survives(&mut pipeline, &subscriber, &holder, marks).await;
        bed.assert_equal().await;
    }
    pipeline.terminate().await;
}

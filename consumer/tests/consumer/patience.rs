//! How long units wait for locks of others.

use walbraid_schemas::{Change, Value};

use crate::batches::consume;
use crate::bed::{Bed, connect};
use crate::growing::{self, Growing};
use crate::log::{insert, table};

/// Somebody holds one of its keys for longer than others may wait, though not as long as it has
/// worked.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_waits_for_a_lock_as_long_as_it_has_worked() {
    let bed = Bed::new("patience", growing::TABLE).await;
    let large = Growing::new(&bed.log).await;
    large.write(0..6).await;
    let mut config = bed.config();
    config.apply.memory_bytes = 1 << 20;
    config.subscriber.lock_timeout_ms = 300;
    let consumer = bed.consume_with(config);
    bed.until("rows are on their way", async || {
        bed.value("SELECT pg_relation_size('n') > 100000").await == "true"
    })
    .await;
    let epoch = "SELECT epoch FROM walbraid.lanes";
    let first = bed.value(epoch).await;
    let holder = connect(&bed.url).await;
    let hold = "BEGIN; INSERT INTO n VALUES (4999)";
    holder.batch_execute(hold).await.unwrap();
    let worked = "SELECT count(*) FROM pg_stat_activity
         WHERE datname = current_database() AND application_name LIKE 'walbraid % worker %'
           AND clock_timestamp() - xact_start > interval '5 seconds'";
    bed.until("it has worked for long", async || {
        bed.value(worked).await == "1"
    })
    .await;
    large.write(6..growing::PARTS).await;
    let waits = "SELECT count(*) FROM pg_stat_activity
         WHERE datname = current_database() AND wait_event_type = 'Lock'
           AND clock_timestamp() - query_start > interval '1 second'";
    bed.until("it waits", async || bed.value(waits).await == "1")
        .await;
    holder.batch_execute("ROLLBACK").await.unwrap();
    holder.close().await.unwrap();
    bed.drained().await;
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "5000");
    assert_eq!(bed.value(epoch).await, first);
    consumer.stop().await;
    bed.done().await;
}

/// Whoever gives up leaves the queue, and would do so for ever where others have the lock by turns.
#[tokio::test(flavor = "multi_thread")]
async fn a_unit_that_was_too_late_waits_longer_the_next_time() {
    let bed = Bed::new("turns", "CREATE TABLE n (id int8 PRIMARY KEY)").await;
    let n = table("n", &["id int8*"]);
    let tables = [bed.log.table(&n).await];
    bed.log
        .transaction(&tables, vec![insert(0, &n, &[Value::Int(1)])])
        .await;
    let mut config = bed.config();
    config.subscriber.lock_timeout_ms = 100;
    let consumer = bed.consume_with(config);
    bed.drained().await;
    let reader = connect(&bed.url).await;
    let read = "BEGIN; SELECT FROM n";
    reader.batch_execute(read).await.unwrap();
    let truncate = Change::Truncate {
        tables: vec![0],
        cascade: false,
        restart_identity: false,
    };
    bed.log.transaction(&tables, vec![truncate]).await;
    let waits = "SELECT count(*) FROM pg_stat_activity
         WHERE datname = current_database() AND wait_event_type = 'Lock'
           AND clock_timestamp() - query_start > interval '1 second'";
    bed.until("it waits for longer", async || {
        bed.value(waits).await == "1"
    })
    .await;
    reader.batch_execute("COMMIT").await.unwrap();
    reader.close().await.unwrap();
    bed.drained().await;
    assert_eq!(bed.value("SELECT count(*) FROM n").await, "0");
    consumer.stop().await;
    bed.done().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_grows_while_the_first_transaction_is_blocked() {
    let bed = Bed::new("lag", "CREATE TABLE blocked (id int8 PRIMARY KEY)").await;
    let shape = table("blocked", &["id int8*"]);
    let holder = connect(&bed.url).await;
    let insert_first = "BEGIN; INSERT INTO blocked VALUES (1)";
    holder.batch_execute(insert_first).await.unwrap();
    let changes = vec![insert(0, &shape, &[Value::Int(1)])];
    let tables = [bed.log.table(&shape).await];
    bed.log.transaction(&tables, changes).await;
    let (consumer, metrics) = consume(&bed, bed.config());
    bed.until("the lag is reported", async || metrics.lag_ms.get() > 0)
        .await;
    holder.batch_execute("ROLLBACK").await.unwrap();
    bed.drained().await;
    bed.until("the lag is gone", async || metrics.lag_ms.get() == 0)
        .await;
    consumer.stop().await;
    bed.done().await;
}

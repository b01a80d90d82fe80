//! `clone`: the time of `setup --from-clone`, with some rows and with ten times as many.
//!
//! The topic grows with the rows, both before and after the clone's position.

use std::time::Instant;

use walbraid_tests::cluster::{CloneMethod, ClusterBed};
use walbraid_tests::log::event;
use walbraid_tests::session::Session;

const MAJOR: u32 = 18;
const FACTOR: u64 = 10;
const RATIO_CEILING: f64 = 2.0;

/// On each side of the clone's position, the topic has one transaction for this many rows.
const ROWS_PER_TRANSACTION: u64 = 100;

pub(crate) async fn run(rows: u32) -> bool {
    let (few, many) = (u64::from(rows), u64::from(rows) * FACTOR);
    let (mut small_total, mut large_total) = (0.0, 0.0);
    for method in CloneMethod::ALL {
        let (small, large) = (measure(method, few).await, measure(method, many).await);
        println!("{method:?}: {small:.2} s with {few} rows, {large:.2} s with {many} rows");
        small_total += small;
        large_total += large;
    }
    let (seconds, ratio) = (large_total / 3.0, large_total / small_total);
    println!(
        "setup --from-clone {seconds:.2} s with {many} rows, {ratio:.2}x the time with {few} rows \
         (ceiling {RATIO_CEILING}x)"
    );
    ratio <= RATIO_CEILING
}

async fn measure(method: CloneMethod, rows: u64) -> f64 {
    let cluster = ClusterBed::for_clone(MAJOR).await;
    let (bed, publisher) = (&cluster.bed, cluster.bed.publisher().await);
    let fill = format!(
        "CREATE TABLE accounts AS SELECT id, 0 AS balance FROM generate_series(1, {rows}) id;
         ALTER TABLE accounts ADD PRIMARY KEY (id); CHECKPOINT"
    );
    publisher.run(&fill).await;
    let mut config = bed.config();
    config.set("kafka", "partitions", 4);
    let mut pipeline = bed.not_set_up(&config);
    pipeline.succeed(&["setup", "--for-clone"]).await;
    pipeline.start_producer();
    update_accounts(&publisher, rows).await;
    let clone = cluster.make_clone(method).await.session().await;
    clone
        .run("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
        .await;
    update_accounts(&publisher, rows).await;
    let end = publisher.value("SELECT pg_current_wal_lsn()").await;
    bed.until_confirmed(&end).await;

    let started = Instant::now();
    pipeline.succeed(&["setup", "--from-clone"]).await;
    let seconds = started.elapsed().as_secs_f64();

    pipeline.start_consumer();
    let mark = event("table_out_of_sync").with("unproven_clone");
    pipeline.consumer().expect_in_log(mark);
    pipeline.catch_up().await;
    let sum = "SELECT sum(balance) FROM accounts";
    assert_eq!(clone.value(sum).await, publisher.value(sum).await);
    pipeline.terminate().await;
    seconds
}

/// Only the last transaction waits for the disk.
async fn update_accounts(publisher: &Session, rows: u64) {
    let transactions = rows / ROWS_PER_TRANSACTION;
    let update = format!(
        "DO $$ BEGIN
             FOR account IN 1..{transactions} LOOP
                 COMMIT;
                 PERFORM set_config('synchronous_commit', (account = {transactions})::text, true);
                 UPDATE accounts SET balance = balance + 1 WHERE id = account;
             END LOOP;
         END $$"
    );
    publisher.run(&update).await;
}

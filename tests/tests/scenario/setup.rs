//! What setup makes of a place that is not as it should be.

mod fan_out;
mod migrations;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;
use walbraid_tests::session::{Session, with_database};
use walbraid_tests::wait::{PATIENCE, until};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

/// Only its last step is missing, and its producer does not need that one.
#[tokio::test]
async fn a_setup_that_was_cut_off_after_its_producer_could_run_is_finished_from_where_it_began() {
    let bed = Bed::bare_with(TABLE).await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let subscriber = bed.subscriber().await;
    let cut_off = format!(
        "DELETE FROM walbraid.lanes;
         UPDATE walbraid.streams SET state = 'creating', start_lsn = '0/0';
         SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin
         WHERE roname LIKE '%{}%'",
        bed.name
    );
    subscriber.run(&cut_off).await;
    pipeline.start_producer();
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    let end = publisher.value("SELECT pg_current_wal_lsn()").await;
    bed.until_confirmed(&end).await;
    pipeline.terminate_producer().await;
    pipeline.succeed(&["setup"]).await;
    pipeline.accept_unverified(&subscriber, &bed.name).await;
    pipeline.start();
    pipeline.finish_equal(&bed).await;
}

/// Its name was a slip, and is put right; the slot's is the same.
#[tokio::test]
async fn a_slot_that_another_stream_was_announced_with_is_refused() {
    let bed = Bed::bare_with(TABLE).await;
    let config = bed.write(&bed.config(), "walbraid");
    let open = bed.publisher().await;
    open.run("BEGIN; INSERT INTO t VALUES (1)").await;
    let limit = "publisher.slot_lock_timeout_ms=300";
    let slip = ["--set", "stream=shp", "--set", limit];
    run(&config, &[&slip[..], &["setup"]].concat())
        .await
        .expect(42);
    open.run("ROLLBACK").await;
    let message = run(&config, &["setup"]).await.stops(2);
    assert!(message.contains("belongs to stream \"shp\""), "{message}");
    run(&config, &[&slip[..], &["teardown"]].concat())
        .await
        .expect(0);
    run(&config, &["setup"]).await.expect(0);
}

/// Slot and WAL stay the same.
#[tokio::test]
async fn the_publishers_database_may_be_renamed() {
    let mut bed = Bed::new().await.bare();
    bed.both(TABLE).await;
    let mut config = bed.config();
    let mut pipeline = bed.pipeline_with(&config).await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;

    let server = Session::open(&bed.stack.addresses.publisher_url).await;
    let rename = async |from: &str, to: &str| {
        let rename = format!("ALTER DATABASE {from} RENAME TO {to}");
        until("nobody is connected", PATIENCE, async || {
            server.batch_execute(&rename).await.ok()
        })
        .await;
    };
    let (old, new) = (bed.name.clone(), format!("{}_new", bed.name));
    rename(&old, &new).await;
    bed.publisher_url = with_database(&bed.publisher_url, &new);
    config.text("publisher", "url", &bed.publisher_url);
    pipeline.config = bed.write(&config, "renamed");
    pipeline.succeed(&["setup"]).await;
    pipeline.start_producer();
    bed.run_on_publisher("INSERT INTO t VALUES (2)").await;
    pipeline.finish_equal(&bed).await;
    // What cleans up knows the old name.
    rename(&new, &old).await;
}

#[tokio::test]
async fn a_database_that_is_its_own_subscriber_is_refused() {
    let bed = Bed::bare_with(TABLE).await;
    let mut config = bed.config();
    let same = format!("{}?application_name=other", bed.publisher_url);
    config.text("subscriber", "url", &same);
    let config = bed.write(&config, "walbraid");
    for command in ["check", "setup"] {
        let outcome = run(&config, &[command]).await.expect(2);
        let told = outcome.stdout + &outcome.stderr;
        assert!(told.contains("are the same database"), "{told}");
    }
}

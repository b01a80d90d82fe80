//! Standby processes, and slots that the publisher's standbys can take over.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::SLOT_IN_USE;

const TABLE: &str = "CREATE TABLE t (id serial PRIMARY KEY)";

async fn replicate_a_row(bed: &Bed, pipeline: &Pipeline) {
    bed.run_on_publisher("INSERT INTO t DEFAULT VALUES").await;
    pipeline.catch_up_equal(bed).await;
}

#[tokio::test]
async fn a_standby_consumer_takes_over_without_waiting_for_the_session_timeout() {
    let bed = Bed::with_tables(TABLE).await.watched();
    let mut config = bed.config();
    // Longer than the test waits: only leaving the group can hand the lane over.
    config.text("kafka", "session.timeout.ms", "290000");
    let mut pipeline = bed.pipeline_with(&config).await;
    replicate_a_row(&bed, &pipeline).await;
    let standby = Process::start(&pipeline.config, &["consume"]);
    standby.await_event("consumer_standby").await;
    pipeline
        .consumer
        .replace(standby)
        .unwrap()
        .terminate()
        .await;
    replicate_a_row(&bed, &pipeline).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_second_producer_stands_by_and_takes_over() {
    let bed = Bed::with_tables(TABLE).await.watched();
    let mut config = bed.config();
    config.set("producer", "status_interval_ms", 100);
    let mut pipeline = bed.pipeline_with(&config).await;
    replicate_a_row(&bed, &pipeline).await;
    pipeline
        .exit_with(16, &["produce", "--set", "producer.standby=false"])
        .await;
    for crashes in [false, true] {
        let mut standby = Process::start(&pipeline.config, &["produce"]);
        standby.expect(&[SLOT_IN_USE]);
        standby.await_event("producer_standby").await;
        replicate_a_row(&bed, &pipeline).await;
        let active = pipeline.producer.replace(standby).unwrap();
        match crashes {
            true => active.kill().await,
            false => active.terminate().await,
        }
        replicate_a_row(&bed, &pipeline).await;
    }
    pipeline.terminate().await;
}

#[tokio::test]
async fn failover_set_after_setup_is_reported_and_then_enabled() {
    const PENDING: &str = "is not a failover slot";
    const UNPROTECTED: &str = "synchronized_standby_slots is empty";
    for by_setup in [false, true] {
        let bed = Bed::new()
            .await
            .without(&["publisher.failover"])
            .unwatched("no consumer runs");
        bed.both(TABLE).await;
        let mut config = bed.config();
        let mut pipeline = bed.run_setup(&config).await;
        bed.write(config.set("publisher", "failover", true), "walbraid");
        let report = pipeline.run(&["check"]).await.stdout;
        report.assert_has(&[PENDING, UNPROTECTED]);
        if by_setup {
            pipeline.succeed(&["setup"]).await;
        } else {
            pipeline
                .spawn_producer()
                .expect_in_log(event("failover_at_risk").with(UNPROTECTED))
                .wait_for_log(event("failover_at_risk").with(UNPROTECTED))
                .await;
        }
        let enabled =
            "SELECT failover FROM pg_replication_slots WHERE database = current_database()";
        assert!(bed.publisher().await.holds(enabled).await);
        let report = pipeline.run(&["check"]).await.stdout;
        assert!(!report.contains(PENDING), "{report}");
        pipeline.terminate().await;
    }
}

//! The current build works with the DDL captures that the releases installed on a publisher.

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;

use crate::{Release, V0_2, V0_3, V0_4, V0_5, V0_6, V0_7};

/// Turns on the replication of schema changes and sequences.
pub(crate) fn replicate_ddl_and_sequences(config: &mut Config) -> &mut Config {
    config
        .text("snapshot", "mode", "initial")
        .text("ddl", "mode", "replicate")
        .text("sequences", "mode", "replicate")
}

async fn replicate_before_and_after_setup(release: Release) {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id serial PRIMARY KEY)").await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t DEFAULT VALUES").await;

    // Without `ddl.mode`, the current build installs no capture of its own.
    let mut config = bed.config();
    bed.set_up(config.text("snapshot", "mode", "initial")).await;
    publisher.run(&release.read("capture.sql")).await;
    let mut pipeline = bed.not_set_up(replicate_ddl_and_sequences(&mut config));

    for name in ["before_setup", "after_setup"] {
        pipeline.start_producer();
        pipeline.start_consumer();
        pipeline.catch_up().await;
        let migration = format!(
            "ALTER TABLE t ADD {name} int DEFAULT 7; INSERT INTO t ({name}) VALUES (8);
             CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} VALUES (1)"
        );
        publisher.run(&migration).await;
        pipeline.catch_up().await;
        bed.assert_equal().await;
        pipeline.run(&["schema", "diff"]).await.expect(0);
        pipeline.terminate().await;
        publisher.until_free(&bed.name).await;
        pipeline.run(&["setup"]).await.expect(0);
    }
}

#[tokio::test]
async fn schema_changes_are_replicated_through_the_capture_of_b9a24964_and_after_setup() {
    replicate_before_and_after_setup(V0_2).await;
}

#[tokio::test]
async fn schema_changes_are_replicated_through_the_capture_of_543fb8a1_and_after_setup() {
    replicate_before_and_after_setup(V0_3).await;
}

#[tokio::test]
async fn schema_changes_are_replicated_through_the_capture_of_72e94695_and_after_setup() {
    replicate_before_and_after_setup(V0_4).await;
}

#[tokio::test]
async fn schema_changes_are_replicated_through_the_capture_of_d515e7d3_and_after_setup() {
    replicate_before_and_after_setup(V0_5).await;
}

#[tokio::test]
async fn schema_changes_are_replicated_through_the_capture_of_a6007976_and_after_setup() {
    replicate_before_and_after_setup(V0_6).await;
}

#[tokio::test]
async fn schema_changes_are_replicated_through_the_capture_of_275332f5_and_after_setup() {
    replicate_before_and_after_setup(V0_7).await;
}

//! `sequences.mode = "replicate"`: the subscriber's sequences stay ahead of its rows.

mod domains;
mod long;
mod migrations;
mod partitions;

use walbraid_tests::bed::Bed;
use walbraid_tests::config::Config;
use walbraid_tests::session::Session;
use walbraid_tests::wait::eventually;

fn replicating(bed: &Bed) -> Config {
    let mut config = bed.config();
    config.text("sequences", "mode", "replicate");
    config
}

async fn last_value(session: &Session, sequence: &str) -> i64 {
    let sql = format!("SELECT last_value::text FROM {sequence}");
    session.value(&sql).await.parse().unwrap()
}

async fn until_value(session: &Session, sequence: &str, value: i64) {
    eventually(&format!("{sequence} is {value}"), async || {
        last_value(session, sequence).await == value
    })
    .await;
}

#[tokio::test]
async fn sequences_follow_the_rows_and_the_publisher() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id serial PRIMARY KEY); CREATE SEQUENCE by_client INCREMENT 50")
        .await;
    let mut pipeline = bed.pipeline_with(&replicating(&bed)).await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run("INSERT INTO t VALUES (500); SELECT nextval('by_client'), nextval('by_client')")
        .await;
    pipeline.catch_up().await;
    assert_eq!(last_value(&subscriber, "t_id_seq").await, 1_500);
    until_value(&subscriber, "by_client", 51).await;
    pipeline.terminate().await;
}

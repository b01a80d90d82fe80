//! A copy that 0.3.0 stored as stopped stays so, and after the upgrade
//! that fact does not depend on the error's text.

use uuid::Uuid;
use walbraid_subscriber::store::schema;
use walbraid_subscriber::store::table_sync::{self, errors};
use walbraid_tests::bed::Bed;
use walbraid_wire::Sql;

use crate::restore::{connect, restore_subscriber};
use crate::{Release, V0_3};

const STREAM: &str = "released";
const STOPPED: &str = "bad bytes. The copy is stopped until the producer is restarted.";

async fn is_stopped(sql: &Sql) -> bool {
    table_sync::read(sql, STREAM).await.unwrap()[0].is_stopped
}

/// Stores an error as the release's consumer does.
async fn fail_as_released(sql: &Sql, error: &str) {
    let update = "UPDATE walbraid.table_sync_writer SET error = $1, failures = failures + 1";
    sql.execute(update, &[&error]).await.unwrap();
}

#[tokio::test]
async fn a_released_stop_of_a_copy_is_converted_and_its_text_then_decides_nothing() {
    let bed = Bed::new().await.bare();
    let subscriber = bed.subscriber().await;
    subscriber.run(&V0_3.read("schema.sql")).await;
    restore_subscriber(Release("0.3.0/copying"), &bed).await;
    let sql = connect(&bed.subscriber_url).await;
    fail_as_released(&sql, STOPPED).await;

    schema::upgrade(&sql).await.unwrap();
    let reword = "UPDATE walbraid.table_sync SET error = md5(error)";
    sql.batch_execute(reword).await.unwrap();
    assert!(is_stopped(&sql).await, "converted and reworded");

    let rows = table_sync::read_unfinished(&sql, STREAM).await.unwrap();
    for (error, expected) in [(STOPPED, false), ("reworded", true)] {
        errors::fail(&sql, &rows[0], error, expected).await.unwrap();
        assert_eq!(is_stopped(&sql).await, expected, "{error}");
    }
    errors::fail_all(&sql, STREAM, STOPPED).await.unwrap();
    assert!(!is_stopped(&sql).await, "an error of all copies");
    let restart = errors::restart(&sql, &rows[0], Uuid::nil(), Some(STOPPED));
    assert!(restart.await.unwrap());
    assert!(!is_stopped(&sql).await, "a restarted copy");
}

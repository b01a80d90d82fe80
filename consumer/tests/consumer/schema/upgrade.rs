//! The upgrade to version 6, beside the sessions of a running consumer.

use walbraid_consumer::schema::{self, Installed, STEPS, VERSION};

use super::Place;
use super::privileges::STREAM;
use crate::bed::{connect, servers, with_database};

#[tokio::test(flavor = "multi_thread")]
async fn the_upgrade_lets_a_worker_pass_for_which_another_one_waits() {
    let place = Place::new("beside").await;
    let released = format!("{}; {STREAM}", STEPS[..5].concat());
    place.sql.batch_execute(&released).await.unwrap();
    let url = with_database(&servers().subscriber_url, &place.name);
    let (later, earlier) = (connect(&url).await, connect(&url).await);
    let touch = "BEGIN; SELECT FROM walbraid.lanes FOR SHARE";
    later.batch_execute(touch).await.unwrap();
    let workers = async {
        let is_queued = "SELECT FROM pg_locks
                         WHERE relation = 'walbraid.lanes'::regclass AND NOT granted";
        while earlier.execute(is_queued, &[]).await.unwrap() == 0 {}
        // The later transaction keeps its lock until the earlier one has committed.
        earlier.batch_execute(touch).await.unwrap();
        earlier.batch_execute("COMMIT").await.unwrap();
        later.batch_execute("COMMIT").await.unwrap();
    };
    let (installed, ()) = tokio::join!(schema::install(&place.sql), workers);
    assert_eq!(installed.unwrap(), Installed::Upgraded);
    assert_eq!(schema::version(&place.sql).await.unwrap(), Some(VERSION));
    place.done("").await;
}

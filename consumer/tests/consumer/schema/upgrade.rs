//! The upgrade to version 6, beside the sessions of a running consumer.

use walbraid_subscriber::store::schema::{self, Installed, STEPS, VERSION};
use walbraid_subscriber::store::streams;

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

#[tokio::test(flavor = "multi_thread")]
async fn the_upgrade_stores_an_anchor_in_the_row_only_if_its_origin_exists() {
    for (test, has_origin) in [("anchored", true), ("restored", false)] {
        let place = Place::new(test).await;
        let sql = &place.sql;
        let lane = "INSERT INTO walbraid.lanes (stream, lane) VALUES ('s', 0)";
        let released = format!("{}; {STREAM}; {lane}", STEPS[..5].concat());
        sql.batch_execute(&released).await.unwrap();
        let stream = streams::require(sql, "s").await.unwrap();
        let origins = streams::origins(streams::database_oid(sql).await.unwrap(), &stream, 0);
        if has_origin {
            let create = "SELECT pg_replication_origin_create($1)";
            sql.execute(create, &[&origins.anchor()]).await.unwrap();
        }
        schema::install(sql).await.unwrap();
        // As after pg_upgrade.
        origins.drop_all(sql).await.unwrap();
        let is_complete = "(anchor_xmin = v.xmin::text::int8
                            AND anchor_system_identifier = system_identifier) IS TRUE
                           FROM walbraid.lanes, walbraid.version v, pg_control_system()";
        assert_eq!(place.flag(is_complete).await, has_origin);
        assert_eq!(origins.require_anchor(sql).await.is_ok(), has_origin);
        for (xmin, is_accepted) in [("anchor_xmin", true), ("1", false), ("NULL", true)] {
            let update = format!(
                "UPDATE walbraid.lanes SET anchor_system_identifier = NULL, anchor_xmin = {xmin}"
            );
            sql.batch_execute(&update).await.unwrap();
            let found = origins.require_anchor(sql).await;
            assert_eq!(found.is_ok(), has_origin && is_accepted, "{xmin}");
        }
        place.done("").await;
    }
}

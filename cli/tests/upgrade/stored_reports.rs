//! The reports that 0.3.0 stored keep their meaning, and on version 6 of the subscriber's schema
//! that meaning does not depend on their text.

use walbraid_subscriber::store::reports::{DdlReport, read_reports};
use walbraid_subscriber::store::schema;
use walbraid_tests::bed::Bed;
use walbraid_wire::Sql;

use crate::restore::{connect, restore_subscriber};
use crate::{Release, V0_3};

const STREAM: &str = "released";

/// The fixture has drift. This adds a row of each other kind, by position as the release does.
const OLD_ROWS: &str = "
    INSERT INTO walbraid.ddl_reports_writer VALUES
        ('released', 'UNSEEN DDL', 'table public.item', 'changed', true, '0/1'),
        ('released', 'CREATE RULE', 'rule r', 'not carried', true, '0/2'),
        ('released', 'DDL', 'transaction 7', 'skipped', true, '0/3'),
        ('released', 'REFRESH MATERIALIZED VIEW', 'public.m', 'not carried', true, '0/4'),
        ('released', 'DEFINITION', 'view public.v, version 1f', 'differs', true, '0/5'),
        ('released', 'DRIFT NOTE', 'table public.own', 'is left out', true, '0/0'),
        ('released', 'DRIFT CHECK', 'all objects', 'no publisher', true, '0/0')";

const REWORD: &str = "UPDATE walbraid.ddl_reports
                      SET command = md5(command), object = md5(object), reason = md5(reason)";

async fn assert_understood(sql: &Sql, stage: &str) {
    let describe = |one: &DdlReport| {
        let answers = [
            (one.is_found_drift(), "drift"),
            (one.is_unseen(), "unseen"),
            (one.is_refresh(), "refresh"),
            (one.explains_difference(), "explains"),
            (one.is_harmful(), "harms"),
        ];
        let words = answers.into_iter().filter(|answer| answer.0);
        Vec::from_iter(words.map(|answer| answer.1)).join(" ")
    };
    let reports = read_reports(sql, STREAM).await.unwrap();
    let expected = [
        "drift",
        "unseen",
        "explains harms",
        "harms",
        "refresh",
        "explains harms",
    ];
    let found = Vec::from_iter(reports.iter().map(describe));
    assert_eq!(found, expected, "{stage}");
    let notes = DdlReport::read_notes(sql, STREAM).await.unwrap();
    assert_eq!(notes.len(), 1, "{stage}");
    let failure = DdlReport::read_drift_failure(sql, STREAM).await.unwrap();
    assert!(failure.is_some(), "{stage}");
}

#[tokio::test]
async fn released_reports_are_converted_and_their_text_then_decides_nothing() {
    let bed = Bed::new().await.bare();
    let subscriber = bed.subscriber().await;
    subscriber.run(&V0_3.read("schema.sql")).await;
    restore_subscriber(Release("0.3.0/stopped"), &bed).await;
    let sql = connect(&bed.subscriber_url).await;
    sql.batch_execute(OLD_ROWS).await.unwrap();

    schema::upgrade(&sql).await.unwrap();
    sql.batch_execute(REWORD).await.unwrap();
    assert_understood(&sql, "converted and reworded").await;

    // A consumer of the release keeps writing rows without a kind.
    let clear = "DELETE FROM walbraid.ddl_reports WHERE kind <> 'drift'";
    sql.batch_execute(clear).await.unwrap();
    sql.batch_execute(OLD_ROWS).await.unwrap();
    assert_understood(&sql, "old rows on version 6").await;
    let cleared = DdlReport::store_drift_failure(&sql, STREAM, None);
    cleared.await.unwrap();
    let failure = DdlReport::read_drift_failure(&sql, STREAM).await.unwrap();
    assert_eq!(failure, None);
}

//! The deferred statements that 543fb8a1 stored keep their meaning, and on version 6 of the
//! subscriber's schema that meaning does not depend on their text.

use walbraid_consumer::table_sync::index_builds::read_pending_indexes;
use walbraid_consumer::table_sync::{clear_deferred, deferred};
use walbraid_subscriber::store::schema;
use walbraid_tests::bed::Bed;
use walbraid_wire::{ConnectOptions, Environment, Sql};

use crate::restore::restore_subscriber;
use crate::{R543FB8A1, Release};

const STREAM: &str = "released";

/// The fixture has an index build. This adds a key, plain SQL and a damaged comment.
const OLD_ROWS: &str = r#"
    INSERT INTO walbraid.deferred_ddl_writer (stream, statement) VALUES
        ('released', E'-- walbraid {"checked_key":null,"is_table_key":true,"uses":[]}\nSELECT 1'),
        ('released', 'SELECT 2'),
        ('released', E'-- walbraid {"uses":\nSELECT 3')"#;

/// A consumer of the release adds a follow-up by rewriting only the text.
const OLD_UPDATE: &str = r#"
    UPDATE walbraid.deferred_ddl_writer
    SET statement = replace(statement, '"follow_ups":[]', '"follow_ups":["SELECT 4"]')"#;

const REWORD: &str = "ALTER TABLE walbraid.deferred_ddl DISABLE TRIGGER read_updated_header;
                      UPDATE walbraid.deferred_ddl SET statement = md5(statement)";

/// Each statement's role, and all data of the builds.
async fn describe(sql: &Sql) -> (String, String) {
    let mut roles = Vec::new();
    for one in deferred(sql, STREAM).await.unwrap() {
        let role = if one.is_table_key { "key" } else { "other" };
        roles.push(one.index.map_or(role.to_owned(), |index| index.name));
    }
    let builds = read_pending_indexes(sql, STREAM).await.unwrap();
    (roles.join(" "), format!("{builds:?}"))
}

#[tokio::test]
async fn released_deferred_statements_are_converted_and_their_text_then_decides_nothing() {
    let bed = Bed::new().await;
    bed.subscriber()
        .await
        .run(&R543FB8A1.read("schema.sql"))
        .await;
    restore_subscriber(Release("543fb8a1/stopped"), &bed).await;
    let options = ConnectOptions::parse(&bed.subscriber_url, &Environment::empty()).unwrap();
    let sql = walbraid_wire::sql(&options, &[]).await.unwrap();
    sql.batch_execute(OLD_ROWS).await.unwrap();
    let released = describe(&sql).await;
    assert_eq!(released.0, "item_amount key other other");

    schema::upgrade(&sql).await.unwrap();
    assert_eq!(describe(&sql).await, released);
    for old_write in [OLD_ROWS, OLD_UPDATE, REWORD] {
        sql.batch_execute(old_write).await.unwrap();
    }
    let (roles, builds) = describe(&sql).await;
    assert_eq!(roles, "item_amount key other other key other other");
    let with_follow_up = r#"follow_ups: ["SELECT 4"]"#;
    assert_eq!(builds, released.1.replace("follow_ups: []", with_follow_up));

    clear_deferred(&sql, STREAM).await.unwrap();
    assert_eq!(describe(&sql).await.0, "item_amount");
}

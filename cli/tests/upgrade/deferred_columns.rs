//! The deferred statements that 0.3.0 stored keep their meaning, and after the upgrade
//! that meaning does not depend on their text.

use walbraid_consumer::table_sync::index_builds::read_pending_indexes;
use walbraid_consumer::table_sync::{clear_deferred, deferred};
use walbraid_subscriber::store::schema;
use walbraid_tests::bed::Bed;
use walbraid_wire::Sql;

use crate::restore::{connect, restore_subscriber};
use crate::{Release, V0_3};

const STREAM: &str = "released";

/// The fixture has an index build. This adds a key, plain SQL and a damaged comment.
const OLD_ROWS: &str = r#"
    INSERT INTO walbraid.deferred_ddl_writer (stream, statement) VALUES
        ('released', E'-- walbraid {"checked_key":null,"is_table_key":true,"uses":[]}\nSELECT 1'),
        ('released', 'SELECT 2'),
        ('released', E'-- walbraid {"uses":\nSELECT 3')"#;

const REWORD: &str = "UPDATE walbraid.deferred_ddl SET statement = md5(statement)";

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
    let bed = Bed::new().await.bare();
    bed.subscriber().await.run(&V0_3.read("schema.sql")).await;
    restore_subscriber(Release("0.3.0/stopped"), &bed).await;
    let sql = connect(&bed.subscriber_url).await;
    sql.batch_execute(OLD_ROWS).await.unwrap();

    schema::upgrade(&sql).await.unwrap();
    let upgraded = describe(&sql).await;
    assert_eq!(upgraded.0, "item_amount key other other");
    assert!(upgraded.1.contains("amount"), "{}", upgraded.1);
    assert_eq!(
        deferred(&sql, STREAM).await.unwrap()[1].statement,
        "SELECT 1"
    );
    sql.batch_execute(REWORD).await.unwrap();
    assert_eq!(describe(&sql).await, upgraded);

    clear_deferred(&sql, STREAM).await.unwrap();
    assert_eq!(describe(&sql).await.0, "item_amount");
}

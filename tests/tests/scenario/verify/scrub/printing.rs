//! Equal values are no difference, even if the servers print them differently.

use serde_json::json;
use walbraid_tests::soak;
use walbraid_tests::stack::Stack;

use super::*;
use crate::verify::verify;

/// The keys' order depends on their length in bytes.
const DOCUMENT: &str = r#"'{"größe": 42, "gewicht": 3}'"#;

const SCHEMA: &str = "
CREATE EXTENSION hstore; CREATE DOMAIN facts AS jsonb; CREATE TYPE mood AS ENUM ('süß');
CREATE TYPE pair AS (n int, facts facts);
CREATE TABLE keyed (id int8 PRIMARY KEY, v int, a jsonb, b facts, c jsonb[], d pair, e pair[],
    f hstore, g pg_lsn, h mood, i uuid, j char(3), k int4range, converted json, l text);
CREATE TABLE keyless (v int, a jsonb, g pg_lsn); ALTER TABLE keyless REPLICA IDENTITY FULL;
CREATE TABLE by_document (a jsonb PRIMARY KEY, v int);
CREATE TABLE undamaged (id int PRIMARY KEY)";

async fn compare_versions(publisher_version: u32, subscriber_version: u32) {
    let bed = Bed::on(Stack::own(publisher_version, subscriber_version).await).await;
    let admin = Session::open(&bed.stack.addresses.publisher_url).await;
    let name = &bed.name;
    admin.run(&format!("DROP DATABASE {name}")).await;
    let create = format!("CREATE DATABASE {name} TEMPLATE template0 ENCODING LATIN1 LOCALE 'C'");
    admin.run(&create).await;
    bed.both(SCHEMA).await;
    let (publisher, subscriber) = bed.sessions().await;
    let publish = format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES");
    publisher.run(&publish).await;
    let convert = "ALTER TABLE keyed ALTER converted TYPE jsonb";
    subscriber.run(convert).await;
    let mut config = bed.config();
    config.set("consumer", "scrub_percent", 60);
    config.text("ddl", "accepted_drift", "column public.keyed.converted");
    let mut pipeline = bed.pipeline_with(&config).await;
    publisher
        .run(&format!(
            r#"INSERT INTO keyed
               SELECT n, n, d, d, ARRAY[d], (1, d)::pair, ARRAY[(1, d)::pair, NULL],
                   'größe => 1, gewicht => 2', '0/16B3748', 'süß', md5('')::uuid, 'ö', '[1,2)',
                   d::json, E'"\\{{ä,'
               FROM generate_series(1, 3000) n, CAST({DOCUMENT} AS jsonb) d;
               INSERT INTO keyed (id, v) VALUES (0, 0);
               INSERT INTO keyless SELECT v % 50, a, g FROM keyed;
               INSERT INTO by_document SELECT a || jsonb_build_object('n', v), v FROM keyed
               WHERE id > 0"#
        ))
        .await;
    pipeline.catch_up().await;
    verify(&pipeline, &[], 0).await;
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "");
    assert_eq!(list_omitted(&pipeline).await, BTreeMap::new());

    let marking = event("table_out_of_sync");
    pipeline.consumer().expect_in_log(marking);
    subscriber
        .run(
            r#"UPDATE keyed SET d.facts = (d).facts || '{"größe": 43}' WHERE id = 1;
               UPDATE keyed SET g = g + 1 WHERE id = 2;
               UPDATE keyless SET a = '1' WHERE ctid = (SELECT max(ctid) FROM keyless);
               UPDATE by_document SET v = 0 WHERE v = 7"#,
        )
        .await;
    await_pass(&subscriber).await;
    assert_eq!(list_marks(&subscriber).await, "by_document keyed keyless");
    let report = verify(&pipeline, &["--repair", "--yes"], 0).await;
    let repaired = ["by_document", "keyed", "keyless"].map(|table| &report[table]["repaired"]);
    assert_eq!(json!(repaired), json!([1, 2, 2]));
    assert_eq!(list_marks(&subscriber).await, "");
    pipeline.terminate().await;
}

#[tokio::test]
async fn only_real_differences_count_across_encodings_and_versions() {
    for [publisher, subscriber] in soak::versions(&[[18, 19]], &[[14, 19], [19, 14], [15, 17]]) {
        compare_versions(publisher, subscriber).await;
    }
}

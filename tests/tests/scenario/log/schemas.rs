//! The schemas of a table that changes, in a registry whose own rule is to refuse such changes.

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::registry::set_compatibility;

/// Changes that are incompatible for Avro, each on both sides.
const CHANGES: &[&str] = &[
    "ALTER TABLE t ALTER v TYPE text",
    "ALTER TABLE t ADD must int NOT NULL DEFAULT 7",
    "ALTER TABLE t DROP must",
    "ALTER TABLE t RENAME v TO w",
    "ALTER TABLE t DROP w; ALTER TABLE t ADD w bytea",
    "DROP TABLE t; CREATE TABLE t (w bool, id text PRIMARY KEY)",
    "ALTER TABLE t RENAME TO u",
];

#[tokio::test]
async fn a_table_changes_in_any_way_whatever_compatibility_its_subject_had() {
    for level in ["BACKWARD", "FULL_TRANSITIVE"] {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
        let registry = &bed.stack.addresses.registry_url;
        let subject = format!("{}.public.t", bed.topic.name);
        let mut pipeline = bed.pipeline().await;
        // A table is marked until the subscriber has repeated the DDL.
        pipeline.consumer().expect_event("table_out_of_sync");
        pipeline
            .producer()
            .expect_in_log(event("table_replaced").with("table public.t "));
        let publisher = bed.publisher().await;
        publisher.run("INSERT INTO t (id) VALUES (1)").await;
        for (number, change) in CHANGES.iter().enumerate() {
            pipeline.catch_up().await;
            set_compatibility(registry, &subject, level).await;
            bed.both(change).await;
            let table = if change.ends_with('u') { "u" } else { "t" };
            let insert = format!("INSERT INTO {table} (id) VALUES ({number} + 2)");
            publisher.run(&insert).await;
            publisher.run(&format!("UPDATE {table} SET id = id")).await;
        }
        pipeline.finish_equal(&bed).await;
    }
}

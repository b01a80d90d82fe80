//! Publications that send a partition under its root's name, under its own, or both.

use serde_json::Value;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::text::AssertText;

const TREE: &str = "
    CREATE TABLE root (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF root FOR VALUES FROM (0) TO (10);
    CREATE TABLE high PARTITION OF root FOR VALUES FROM (10) TO (20)";

#[tokio::test]
async fn mixed_publications_are_checked_and_verified_under_the_root() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    publisher.run(TREE).await;
    // The other publication's UPDATE and DELETE are sent under the root's name too.
    let top = "CREATE PUBLICATION top FOR TABLE root
               WITH (publish_via_partition_root, publish = 'insert')";
    publisher.run(top).await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run("CREATE TABLE root (id int PRIMARY KEY)")
        .await;
    let mut config = bed.config();
    config.set(
        "publisher",
        "publication",
        format!("['{PUBLICATION}', 'top']"),
    );
    let mut pipeline = bed.pipeline_with(&config).await;
    publisher
        .run("INSERT INTO root VALUES (1), (2), (11); DELETE FROM root WHERE id = 2")
        .await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.value("SELECT sum(id) FROM root").await, "12");
    pipeline.succeed(&["check"]).await;
    let verified = pipeline.succeed(&["verify", "--verbose"]).await.stdout;
    assert!(verified.contains("equal     public.root"), "{verified}");
    assert!(!verified.contains("public.low"), "{verified}");
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_switch_between_root_and_partitions_marks_only_tables_that_lack_rows() {
    let bed = Bed::bare_with(TREE).await;
    let (publisher, subscriber) = bed.sessions().await;
    let mut pipeline = bed.pipeline().await;
    let switch = async |via_root: bool, id: u32| {
        let option = format!("publish_via_partition_root = {via_root}");
        publisher
            .run(&format!("ALTER PUBLICATION {PUBLICATION} SET ({option})"))
            .await;
        publisher
            .run(&format!("INSERT INTO root VALUES ({id}), ({id} + 10)"))
            .await;
    };
    for (via_root, id) in [(true, 1), (false, 2)] {
        switch(via_root, id).await;
        // `wait` does not wait for an inventory that marks nothing.
        let is_stored = format!(
            "SELECT EXISTS (SELECT FROM walbraid.inventories WHERE {via_root} =
                 (convert_from(baseline, 'UTF8')::jsonb @? '$.**.members[*].root'))"
        );
        subscriber.await_true(&is_stored).await;
        pipeline.catch_up().await;
        let status = pipeline.succeed(&["status", "--json"]).await.json();
        assert_eq!(status["out_of_sync"], Value::Array(Vec::new()), "{status}");
    }
    bed.assert_equal().await;
    pipeline.terminate().await;

    subscriber
        .run("ALTER TABLE root DETACH PARTITION low")
        .await;
    switch(true, 3).await;
    let report = pipeline.run(&["check"]).await.stdout;
    report.assert_has(&["was previously published as public.low"]);
}

#[tokio::test]
async fn check_asks_for_the_root_of_partitions_hashed_on_an_enum() {
    let bed = Bed::new().await.bare();
    let mut sql = "CREATE TYPE mood AS ENUM ('a'); CREATE DOMAIN moods AS mood[];".to_owned();
    for (name, of, key) in [
        ("a", "mood", "k"),
        ("b", "moods", "k"),
        ("c", "moods", "(k[1])"),
        ("d", "int", "k"),
    ] {
        sql += &format!(
            "CREATE TABLE {name} (k {of}) PARTITION BY HASH ({key});
             CREATE TABLE {name}0 PARTITION OF {name} FOR VALUES WITH (MODULUS 1, REMAINDER 0);"
        );
    }
    bed.both(&sql).await;
    let pipeline = bed.not_set_up(&bed.config());
    let report = pipeline.run(&["check"]).await.stdout;
    let warning = "on an enum are published by partition: public.a, public.b, public.c\n";
    assert!(report.contains(warning), "{report}");
    let by_root = format!("ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root)");
    bed.run_on_publisher(&by_root).await;
    let report = pipeline.run(&["check"]).await.stdout;
    assert!(!report.contains("on an enum"), "{report}");
}

//! `export --again` deletes stale keys, or names the offsets from which readers must start again.

use std::time::Duration;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::moment;

use super::reader::{FoldingReader, assert_adds_up};
use super::{TABLE, alone, events, read_marks, start_marking, topic, wait};

async fn repair_all(pipeline: &Pipeline) {
    pipeline.succeed(&["export", "--again", "*"]).await;
    wait(pipeline).await;
}

#[tokio::test]
async fn a_repair_deletes_only_the_keys_that_the_table_lacks() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let create = format!(
        "{TABLE}; INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c');
         CREATE TABLE wide (id text PRIMARY KEY);
         INSERT INTO wide SELECT repeat('x', n) FROM generate_series(1, 40) n;
         CREATE TABLE part_a (LIKE t INCLUDING ALL); CREATE TABLE part_b (LIKE t INCLUDING ALL)"
    );
    publisher.run(&create).await;
    topic(&bed, "wide").create(5).await;
    let route = format!("public.part_*={}.public.parts", bed.name);
    let pipeline = bed
        .set_up(alone(&bed).text("export", "topic_routes", &route))
        .await;
    let process = start_marking(&pipeline, "run");
    wait(&pipeline).await;
    let changes = "UPDATE t SET v = 'last' WHERE id = 1; DELETE FROM t WHERE id = 3;
        INSERT INTO part_a VALUES (1, 'a'); INSERT INTO part_b VALUES (1, 'b');
        TRUNCATE t, wide, part_a; INSERT INTO t VALUES (2, 'back')";
    publisher.run(changes).await;
    wait(&pipeline).await;
    assert_eq!(read_marks(&pipeline).await.len(), 3);
    let earlier = events(&bed, "t").await.len();
    pipeline
        .succeed(&["export", "--again", "t", "wide", "part_a"])
        .await;
    wait(&pipeline).await;
    assert_eq!(
        events(&bed, "t").await[earlier..],
        ["d 1 last", "tombstone", "r 2 back"]
    );
    assert_eq!(
        events(&bed, "parts").await,
        ["c 1 a", "c 1 b", "d 1 a", "tombstone"]
    );
    assert_adds_up(&bed, &["t", "wide"]).await;
    assert_eq!(read_marks(&pipeline).await, [].into());
    process.terminate().await;
}

#[tokio::test]
async fn a_rewind_neither_loses_nor_doubles_the_rows_that_are_written_meanwhile() {
    const TABLES: [&str; 3] = ["grown", "keyless", "t"];
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let create = format!(
        "{TABLE}; INSERT INTO t SELECT generate_series(1, 9);
         CREATE TABLE grown (LIKE t INCLUDING ALL); INSERT INTO grown TABLE t;
         CREATE TABLE keyless AS TABLE t; ALTER TABLE keyless REPLICA IDENTITY FULL"
    );
    publisher.run(&create).await;
    let pipeline = bed.set_up(&alone(&bed)).await;
    let process = start_marking(&pipeline, "run");
    wait(&pipeline).await;
    let mut reader = FoldingReader::new(&bed);
    reader.read().await;
    topic(&bed, "t").delete_before(3).await;
    topic(&bed, "grown").grow(3).await;
    publisher.run("TRUNCATE t").await;
    wait(&pipeline).await;
    let writing = async {
        for id in 10..i32::MAX {
            publisher
                .run(
                    &TABLES
                        .map(|table| format!("INSERT INTO {table} VALUES ({id})"))
                        .join(";"),
                )
                .await;
            moment(Duration::from_millis(10)).await;
        }
    };
    let steps = async {
        repair_all(&pipeline).await;
        let report = pipeline.run(&["status"]).await.stdout;
        report.assert_has(&[
            "has no key",
            "retention has removed",
            "another form or partition",
        ]);
        assert_eq!(reader.follow_rewinds(&pipeline).await, TABLES);
    };
    tokio::select! { () = writing => {}, () = steps => {} }

    // The next repair needs only the events since the rewind.
    publisher.run("TRUNCATE t, grown").await;
    wait(&pipeline).await;
    pipeline.succeed(&["export", "--again", "t", "grown"]).await;
    wait(&pipeline).await;
    assert_eq!(read_marks(&pipeline).await, [].into());
    reader.read().await;
    for table in TABLES {
        assert_eq!(reader.find_difference(&publisher, table).await, None);
    }
    process.terminate().await;
}

#[tokio::test]
async fn omitted_rows_are_exported_only_on_request_and_a_truncate_event_replaces_a_rewind() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let create = format!(
        "{TABLE}; INSERT INTO t VALUES (1, 'a');
         CREATE TABLE keyless (id int); ALTER TABLE keyless REPLICA IDENTITY FULL"
    );
    publisher.run(&create).await;
    let mut config = alone(&bed);
    config
        .text("export", "snapshot", "never")
        .text("export", "on_rewrite", "again")
        .set("export", "truncates", true);
    let pipeline = bed.set_up(&config).await;
    let process = start_marking(&pipeline, "run");
    for sql in [
        "INSERT INTO t VALUES (2, 'b'); INSERT INTO keyless VALUES (1)",
        "ALTER TABLE t ADD w int DEFAULT 7",
    ] {
        publisher.run(sql).await;
        wait(&pipeline).await;
    }
    assert_eq!(events(&bed, "t").await, ["c 2 b"]);
    assert!(read_marks(&pipeline).await.keys().eq(["t"]));
    repair_all(&pipeline).await;
    assert_eq!(events(&bed, "keyless").await, ["c 1", "t", "r 1"]);
    publisher.run("ALTER TABLE t ADD x int DEFAULT 8").await;
    wait(&pipeline).await;
    assert_adds_up(&bed, &["t"]).await;
    assert_eq!(read_marks(&pipeline).await, [].into());
    process.terminate().await;
}

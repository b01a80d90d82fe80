//! A skipped transaction and an UPDATE that finds no row mark their tables.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;

use super::{rows, skip_error};

const MARKS: &str = "(SELECT table_name, cause FROM walbraid.out_of_sync)";

fn expect_warnings(pipeline: &mut Pipeline) {
    for warning in [
        "_missing".into(),
        event("row_missing"),
        event("table_out_of_sync"),
    ] {
        pipeline.consumer().expect_in_log(warning);
    }
}

#[tokio::test]
async fn a_known_difference_is_marked_until_verify_finds_the_table_equal() {
    let bed = Bed::new().await.bare();
    let tables = ["single", "many", "keyless", "guarded", "deleted", "skipped"];
    for table in tables {
        bed.both(&format!("CREATE TABLE {table} (id int PRIMARY KEY, v int)"))
            .await;
    }
    bed.both(
        "ALTER TABLE keyless DROP CONSTRAINT keyless_pkey, REPLICA IDENTITY FULL;
         ALTER TABLE keyless ADD g int GENERATED ALWAYS AS IDENTITY",
    )
    .await;
    let (publisher, subscriber) = bed.sessions().await;
    for table in &tables[..5] {
        publisher
            .run(&format!("INSERT INTO {table} VALUES (0, 0)"))
            .await;
    }
    subscriber.run("INSERT INTO skipped VALUES (0, 0)").await;
    let mut config = bed.config();
    config.text("conflicts.tables.guarded", "update_missing", "skip");
    let mut pipeline = bed.pipeline_with(&config).await;
    expect_warnings(&mut pipeline);
    for change in [
        "UPDATE single SET v = 1",
        "INSERT INTO many SELECT g, 0 FROM generate_series(1, 999) g; UPDATE many SET v = 1",
        "UPDATE keyless SET v = 1",
        "UPDATE guarded SET v = 1",
        "DELETE FROM deleted",
    ] {
        publisher.run(change).await;
        pipeline.catch_up().await;
    }
    let missed = "(guarded,update_missing) (keyless,update_missing) (many,update_missing) \
                  (single,update_missing)";
    assert_eq!(rows(&subscriber, MARKS).await, missed);
    let is_atomic = "SELECT bool_and(m.xmin = r.xmin) FROM walbraid.out_of_sync m, many r
                     WHERE m.table_name = 'many'";
    subscriber.assert_true(is_atomic).await;

    publisher.run("INSERT INTO skipped VALUES (0, 1)").await;
    skip_error(&mut pipeline, 27, "conflict=insert_exists").await;
    expect_warnings(&mut pipeline);
    pipeline.catch_up().await;
    let marks = rows(&subscriber, MARKS).await;
    assert_eq!(marks, format!("{missed} (skipped,skipped)"));

    subscriber
        .run("UPDATE skipped SET v = 1; INSERT INTO single VALUES (0, 1)")
        .await;
    pipeline.exit_with(7, &["verify"]).await;
    let left = "(guarded,update_missing) (keyless,update_missing) (many,update_missing)";
    assert_eq!(rows(&subscriber, MARKS).await, left);
    assert_eq!(rows(&subscriber, "walbraid.table_sync").await, "");
    pipeline.terminate().await;
}

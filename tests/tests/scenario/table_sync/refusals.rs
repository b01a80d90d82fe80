//! A copy that the subscriber refuses names a remedy, and the remedy works.

use super::*;

#[tokio::test]
async fn a_refused_copy_ends_after_the_remedy_that_its_error_gives() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(
        "CREATE SCHEMA side; SET search_path = public, side;
         CREATE TABLE side.known (id int PRIMARY KEY); CREATE TABLE made (id int PRIMARY KEY);
         CREATE FUNCTION is_new(int) RETURNS bool LANGUAGE sql
             AS 'SELECT NOT EXISTS (SELECT FROM known WHERE id = $1)';
         CREATE TABLE reading (id int PRIMARY KEY CHECK (is_new(id)));
         CREATE TABLE old (id int PRIMARY KEY)",
    )
    .await;
    publisher
        .run(
            "SET search_path = public, side; INSERT INTO reading VALUES (1);
             INSERT INTO old VALUES (-1); ALTER TABLE made ADD twice int;
             INSERT INTO made VALUES (1, 2), (2, 5)",
        )
        .await;
    subscriber
        .run(
            "ALTER TABLE old ADD CONSTRAINT positive CHECK (id > 0) NOT VALID;
             ALTER TABLE made ADD twice int GENERATED ALWAYS AS (id * 2) STORED",
        )
        .await;
    let mut pipeline = bed.pipeline_with(&initial(&bed)).await;
    pipeline.consumer().expect_event("table_copy_failed");
    for (table, error, remedy) in [
        (
            "old",
            "positive.*NOT VALID",
            "ALTER TABLE old DROP CONSTRAINT positive",
        ),
        (
            "reading",
            "SET search_path",
            "ALTER FUNCTION is_new SET search_path = side",
        ),
        (
            "made",
            "generates a different value",
            "ALTER TABLE made ALTER twice DROP EXPRESSION",
        ),
    ] {
        until_table(&subscriber, table, &format!("error ~ '{error}'")).await;
        subscriber.run(remedy).await;
    }
    assert_synchronized(&bed, &pipeline).await;
}

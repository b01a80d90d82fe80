//! Published tables that are not applied: `consumer.exclude_tables`, and work tables.

use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;

#[tokio::test]
async fn work_tables_are_skipped_unless_the_subscriber_has_them() {
    let bed = Bed::bare_with(
        "CREATE TABLE ticket (id int PRIMARY KEY, state text);
         CREATE SCHEMA repack; CREATE TABLE repack.log_2025 (id int PRIMARY KEY)",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect_event("table_skipped");
    pipeline.catch_up().await;
    let publisher = bed.publisher().await;
    for step in [
        "INSERT INTO ticket SELECT i, 'open' FROM generate_series(1, 50) i",
        "CREATE TABLE repack.log_70001 (id bigserial PRIMARY KEY, \"row\" ticket)",
        "CREATE TABLE repack.table_70001 AS SELECT * FROM ticket",
        "CREATE TABLE pgosc_st_ticket_0a1b2c AS SELECT * FROM ticket",
        "INSERT INTO ticket VALUES (51, 'meanwhile'); INSERT INTO repack.log_2025 VALUES (1);
         INSERT INTO repack.log_70001 (\"row\") VALUES ((51, 'meanwhile'))",
        "DELETE FROM repack.log_70001; TRUNCATE repack.table_70001",
    ] {
        publisher.run(step).await;
    }
    pipeline.catch_up().await;
    let report = pipeline.succeed(&["check"]).await.stdout;
    assert!(report.contains("repack.log_70001: skipped"), "{report}");
    publisher
        .run(
            "DROP TABLE repack.log_70001, repack.table_70001, pgosc_st_ticket_0a1b2c;
             UPDATE ticket SET state = 'closed' WHERE id < 10",
        )
        .await;
    pipeline.catch_up_equal(&bed).await;
    assert_eq!(pipeline.consumer().count_in_log(event("table_skipped")), 3);

    pipeline.consumer().expect_in_log("log_book");
    publisher
        .run("CREATE TABLE repack.log_book AS SELECT 1 AS id")
        .await;
    let message = pipeline.consumer().stops(26).await;
    assert!(message.contains("\"log_book\" does not exist"), "{message}");
}

#[tokio::test]
async fn no_kind_of_change_reaches_an_excluded_table() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE kept (id int PRIMARY KEY); CREATE TABLE \"a.b\" (id int PRIMARY KEY)")
        .await;
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run("CREATE TABLE tmp_1 (id int PRIMARY KEY, v text)")
        .await;
    subscriber.run("INSERT INTO \"a.b\" VALUES (7)").await;
    let mut config = bed.config();
    config.text("consumer", "exclude_tables", "public..t");
    let refused = bed.not_set_up(&config).run(&["check"]).await.expect(2);
    assert!(format!("{}{}", refused.stdout, refused.stderr).contains("a name is empty"));
    config.set("consumer", "exclude_tables", r#"['tmp_*', 'public."a.b"']"#);
    config
        .set("consumer", "workers", 4)
        .set("publisher", "two_phase", true);
    let mut pipeline = bed.pipeline_with(&config).await;
    let report = pipeline.succeed(&["check"]).await.stdout;
    assert!(report.contains("public.tmp_1: excluded"), "{report}");
    for step in [
        "INSERT INTO kept VALUES (1); INSERT INTO \"a.b\" VALUES (7), (8)",
        "UPDATE \"a.b\" SET id = 9 WHERE id = 7; DELETE FROM \"a.b\"",
        "TRUNCATE \"a.b\"",
        "TRUNCATE tmp_1, kept, \"a.b\"",
        "INSERT INTO tmp_1 VALUES (1, repeat('x', 3000000)); INSERT INTO kept VALUES (2)",
        &format!(
            "BEGIN; DELETE FROM tmp_1; INSERT INTO kept VALUES (3); PREPARE TRANSACTION '{}'",
            bed.name
        ),
    ] {
        publisher.run(step).await;
    }
    pipeline.catch_up().await;
    pipeline.restart_consumer().await;
    publisher
        .run(&format!("COMMIT PREPARED '{}'", bed.name))
        .await;
    pipeline.catch_up().await;
    for (table, expected) in [("kept", "{2,3}"), ("\"a.b\"", "{7}")] {
        let ids = format!("SELECT array_agg(id ORDER BY id) FROM {table}");
        assert_eq!(subscriber.value(&ids).await, expected);
    }
    pipeline.terminate().await;
}

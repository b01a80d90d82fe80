//! How `setup`, `check`, `resync`, `status`, `wait` and `teardown` handle table copies.

use std::os::unix::fs::PermissionsExt;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Outcome, run, run_under};
use walbraid_tests::text::AssertText;

fn assert_says(outcome: Outcome, code: i32, text: &str) {
    let outcome = outcome.expect(code);
    let output = outcome.stdout + &outcome.stderr;
    assert!(output.contains(text), "{output}");
}

#[tokio::test]
async fn setup_refuses_a_copy_that_cannot_work_before_it_changes_anything() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    // Only pg_dump can create an operator.
    let schema = "CREATE OPERATOR <-> (function = int4mi, leftarg = int, rightarg = int);
        CREATE TABLE t (id int PRIMARY KEY, gap int DEFAULT (1 <-> 2))";
    publisher.run(schema).await;
    let pipeline = bed.not_set_up(bed.config().text("snapshot", "mode", "initial"));
    bed.both("CREATE TABLE present (id int PRIMARY KEY)").await;
    assert_says(pipeline.run(&["setup"]).await, 26, "--create-schema");
    bed.both("DROP TABLE present").await;

    let folder = tempfile::tempdir().unwrap();
    let path = [("PATH", folder.path().to_str().unwrap())];
    let create = async || run_under(&path, &pipeline.config, &["setup", "--create-schema"]).await;
    assert_says(create().await, 2, "pg_dump, which was not found");
    let old = folder.path().join("pg_dump");
    std::fs::write(&old, "#!/bin/sh\necho 'pg_dump (PostgreSQL) 13.2'\n").unwrap();
    std::fs::set_permissions(&old, PermissionsExt::from_mode(0o755)).unwrap();
    assert_says(create().await, 2, "version 13 is too old");

    let remove = "ALTER TABLE t DROP gap; DROP OPERATOR <-> (int, int)";
    publisher.run(remove).await;
    subscriber
        .run("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)")
        .await;
    assert_says(
        pipeline.run(&["setup"]).await,
        2,
        "public.t already has rows",
    );
    let role = &bed.name;
    publisher
        .run(&format!(
            "CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'x'"
        ))
        .await;
    let url = format!(
        "publisher.url=postgres://{role}:x@{}",
        bed.publisher_url.split_once('@').unwrap().1
    );
    let checked = pipeline.run(&["check", "--set", &url]).await;
    checked.stdout.assert_has(&["already has rows"]);
    assert_says(checked, 12, "GRANT SELECT ON \"public\".\"t\"");
    publisher.run(&format!("DROP ROLE {role}")).await;

    subscriber
        .assert_true("SELECT to_regnamespace('walbraid') IS NULL")
        .await;
    publisher
        .assert_true(
            "SELECT count(*) = 0 FROM pg_replication_slots WHERE database = current_database()",
        )
        .await;
    assert!(!bed.topic.exists().await);
}

mod long {
    use super::*;

    #[tokio::test]
    async fn copies_are_requested_reported_and_awaited() {
        let bed = Bed::bare_with(
            "CREATE TABLE t (id int PRIMARY KEY);
             CREATE TABLE u (id int PRIMARY KEY) PARTITION BY LIST (id);
             CREATE TABLE u_rest PARTITION OF u DEFAULT",
        )
        .await;
        let (publisher, subscriber) = bed.sessions().await;
        publisher
            .run("INSERT INTO t SELECT generate_series(1, 1000); INSERT INTO u TABLE t")
            .await;
        let mut config = bed.config();
        let mut pipeline = bed.set_up(config.text("snapshot", "mode", "initial")).await;
        assert_says(pipeline.run(&["status"]).await, 0, "public.t pending");
        let early = pipeline
            .run(&["wait", "--lsn", "0/1", "--timeout", "3"])
            .await;
        assert_says(early, 3, "0 of 2 copies finished");
        pipeline.start();
        pipeline.catch_up_equal(&bed).await;
        let status = pipeline.succeed(&["status", "--json"]).await.json();
        let table = &status["tables"][0];
        assert!(
            table["state"] == "ready" && table["rows"] == 1000 && table["bytes"] == 10_000,
            "{table}"
        );
        assert_says(pipeline.run(&["setup"]).await, 0, "already set up");
        assert_says(pipeline.run(&["check"]).await, 0, "topics for copies");

        subscriber
            .run("DELETE FROM t WHERE id > 1; DELETE FROM u")
            .await;
        assert_says(pipeline.run(&["resync", "t"]).await, 2, "--yes");
        assert_says(
            pipeline.run(&["resync", "t", "x", "--yes"]).await,
            2,
            "table x is not replicated",
        );
        assert_says(
            pipeline.run(&["resync", "public.u", "--yes"]).await,
            0,
            "public.u_rest",
        );
        pipeline.catch_up().await;
        subscriber
            .assert_true("SELECT (SELECT count(*) FROM t) = 1 AND count(*) = 1000 FROM u")
            .await;
        let remote = bed.write(config.remove_section("publisher"), "remote");
        assert_says(
            run(&remote, &["resync", "--all", "--yes"]).await,
            0,
            "2 tables",
        );
        pipeline.catch_up_equal(&bed).await;

        pipeline.terminate().await;
        publisher.until_free(&bed.name).await;
        assert_says(pipeline.run(&["teardown", "--yes"]).await, 0, ".snapshot");
    }
}

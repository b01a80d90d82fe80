//! `cutover` says "safe" only for what it has checked.

mod database;
mod one_tenant;
mod rows;
mod switch_commands;
mod unfinished_switch;

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::process::{Process, run};
use walbraid_tests::text::AssertText;

#[tokio::test]
async fn uncompared_and_locked_tables_are_refused_and_sequences_follow_their_column() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    publisher
        .run(&format!(
            "CREATE TABLE old (id serial PRIMARY KEY); ALTER TABLE old RENAME TO t;
             CREATE SEQUENCE invoice; CREATE SEQUENCE unused;
             SELECT setval('old_id_seq', 10), nextval('invoice');
             ALTER PUBLICATION {PUBLICATION} SET (publish = 'insert, update')"
        ))
        .await;
    subscriber
        .run("CREATE TABLE t (id serial PRIMARY KEY)")
        .await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    let command = ["cutover", "--quiet-period", "0", "--verify"];
    let refusal = pipeline.exit_with(8, &command).await.stdout;
    assert!(refusal.contains("public.t was not compared"), "{refusal}");

    refusal.assert_has(&["[--accept sequence:public.invoice]"]);
    assert!(!refusal.contains("sequence:public.unused"), "{refusal}");

    let waivers = [
        "--accept=rows:public.t",
        "--accept=sequence",
        "--accept=schema",
    ];
    let command = [&command[..], &waivers].concat();
    publisher.run("BEGIN; TRUNCATE t").await;
    let refusal = pipeline.exit_with(8, &command).await.stdout;
    assert!(refusal.contains("NOT safe"), "{refusal}");
    publisher.run("ROLLBACK").await;

    pipeline.succeed(&command).await;
    assert_eq!(subscriber.value("SELECT nextval('t_id_seq')").await, "11");
    pipeline.await_end().await;
}

#[tokio::test]
async fn all_obstacles_are_listed_and_a_rehearsal_changes_nothing() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(
        "CREATE TABLE t (id serial PRIMARY KEY); CREATE SEQUENCE pooled INCREMENT 50;
         CREATE UNLOGGED TABLE basket (id int); CREATE UNLOGGED TABLE empty (id int);
         CREATE VIEW between_them AS SELECT 0::bigint AS n;
         CREATE MATERIALIZED VIEW a_outer AS TABLE between_them;
         CREATE MATERIALIZED VIEW b_inner AS SELECT count(*) AS n FROM t;
         CREATE OR REPLACE VIEW between_them AS TABLE b_inner",
    )
    .await;
    let mut config = bed.config();
    let mut pipeline = bed
        .pipeline_with(config.text("publisher", "origin", "none"))
        .await;
    publisher
        .run(
            "INSERT INTO t VALUES (DEFAULT), (2147483647); INSERT INTO basket VALUES (1);
             SELECT nextval('pooled'), nextval('pooled'), lo_create(0);
             CREATE MATERIALIZED VIEW absent AS SELECT 1;
             CREATE SCHEMA far; CREATE SEQUENCE far.code; SELECT nextval('far.code')",
        )
        .await;
    subscriber
        .run(
            "CREATE INDEX broken ON t (id);
             UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'broken'::regclass",
        )
        .await;
    pipeline.exit_with(2, &["cutover", "--accept=writes"]).await;
    let open = bed.publisher().await;
    open.run("BEGIN; INSERT INTO t VALUES (-1)").await;
    let rehearsal = pipeline.exit_with(8, &["cutover", "--check"]).await.stdout;
    let mut command = vec!["cutover", "--quiet-period=0", "--accept", "schema"];
    for obstacle in [
        "index:public.broken",
        "large-objects",
        "unlogged:public.basket",
        "sequence:far.code",
        "materialized-view:public.absent",
    ] {
        rehearsal.assert_has(&[&format!("[--accept {obstacle}]")]);
        command.extend(["--accept", obstacle]);
    }
    let json = pipeline
        .exit_with(8, &["cutover", "--check", "--json"])
        .await
        .json();
    let mut obstacles = json["obstacles"].as_array().unwrap().iter();
    assert!(obstacles.any(|one| one["kind"] == "index" && one["name"] == "public.broken"));
    let waived = [&command[..], &["--check"]].concat();
    let rehearsal = pipeline.succeed(&waived).await.stdout;
    assert!(!rehearsal.contains("safe to switch"), "{rehearsal}");
    pipeline.exit_with(8, &command).await;
    let untouched = "SELECT NOT is_called AND n = 0 FROM t_id_seq, b_inner";
    subscriber.assert_true(untouched).await;
    let check = pipeline.run(&["check"]).await.stdout;
    let remedy = check.lines().find(|line| line.contains("SELECT setval"));
    subscriber.run(remedy.unwrap()).await;

    open.run("ROLLBACK").await;
    let report = pipeline.succeed(&command).await.stdout;
    assert!(report.contains("accepted  large objects"), "{report}");
    let next = "SELECT (nextval('t_id_seq'), nextval('pooled'), n) FROM a_outer";
    assert_eq!(subscriber.value(next).await, "(2,101,2)");
    pipeline.await_end().await;
}

mod long {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn tables_that_were_never_copied_are_refused_only_if_they_lack_rows() {
        let bed = Bed::bare_with(
            "CREATE TABLE seeded (id int PRIMARY KEY); INSERT INTO seeded VALUES (0);
             CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY LIST (id);
             CREATE TABLE part PARTITION OF parted DEFAULT;
             CREATE TABLE sampled (id int PRIMARY KEY, pad char(500)) WITH (fillfactor = 10);
             CREATE TABLE queue (id serial PRIMARY KEY); INSERT INTO queue VALUES (0)",
        )
        .await;
        let publisher = bed.publisher().await;
        publisher
            .run(&format!(
                "ALTER PUBLICATION {PUBLICATION} SET (publish_via_partition_root = true);
                 INSERT INTO seeded SELECT generate_series(1, 100);
                 INSERT INTO parted SELECT generate_series(1, 5);
                 INSERT INTO sampled SELECT generate_series(1, 2500), 'x'"
            ))
            .await;
        let mut config = bed.config();
        config.text("snapshot", "mode", "as_needed");
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.catch_up().await;

        let blocker = bed.subscriber().await;
        blocker.run("BEGIN; LOCK seeded").await;
        let locked = pipeline.exit_with(8, &["cutover", "--check"]).await.stdout;
        assert!(locked.contains("holds a lock"), "{locked}");
        blocker.run("COMMIT").await;

        let is_done = Cell::new(false);
        let rehearse = async {
            let outcome = pipeline.run(&["cutover", "--check"]).await;
            is_done.set(true);
            outcome
        };
        let work = "DELETE FROM queue WHERE id = (SELECT min(id) FROM queue);
                    INSERT INTO queue VALUES (DEFAULT), (DEFAULT); SELECT pg_sleep(0.002)";
        let (rehearsal, ()) = tokio::join!(rehearse, async {
            while !is_done.get() {
                publisher.run(work).await;
            }
        });
        let cutover = ["cutover", "--quiet-period=0"];
        for outcome in [rehearsal, pipeline.run(&cutover).await] {
            let report = outcome.expect(8).stdout;
            assert_eq!(report.matches("[--accept rows:").count(), 3, "{report}");
            assert!(!report.contains("rows:public.queue"), "{report}");
        }

        let resync = ["resync", "seeded", "parted", "--yes"];
        pipeline.succeed(&resync).await;
        let accepting = [&cutover[..], &["--accept=rows:public.sampled"]].concat();
        pipeline.succeed(&accepting).await;
        let subscriber = bed.subscriber().await;
        assert_eq!(subscriber.value("SELECT count(*) FROM seeded").await, "101");
        pipeline.await_end().await;
    }

    #[tokio::test]
    async fn a_sequence_that_is_ahead_goes_back_if_a_check_refuses_its_values() {
        let bed = Bed::bare_with("CREATE TABLE t (id serial PRIMARY KEY CHECK (id < 1000))").await;
        let subscriber = bed.subscriber().await;
        subscriber.run("SELECT setval('t_id_seq', 5000)").await;
        let mut pipeline = bed.pipeline().await;
        bed.run_on_publisher("INSERT INTO t DEFAULT VALUES").await;
        pipeline.catch_up().await;
        pipeline.succeed(&["cutover", "--quiet-period=0"]).await;
        subscriber
            .assert_value("INSERT INTO t DEFAULT VALUES RETURNING id", "2")
            .await;
        pipeline.await_end().await;
    }

    #[tokio::test]
    async fn a_migration_with_the_grants_of_init_can_be_reversed() {
        let bed = Bed::new().await.bare();
        let (old, new) = bed.sessions().await;
        let (name, owner) = (&bed.name, format!("{}_owner", bed.name));
        bed.both(&format!(
            "CREATE USER {name} IN ROLE auth_trust; CREATE ROLE {owner}"
        ))
        .await;
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("walbraid.toml");
        let as_role = |url: &str| url.replace("//postgres@", &format!("//{name}@"));
        let init = format!(
            "init --stream {name}_out --publisher {} --subscriber {} --kafka {} --registry {} \
             --schema app --owner {owner}",
            as_role(&bed.publisher_url),
            as_role(&bed.subscriber_url),
            bed.topic.kafka,
            bed.stack.addresses.registry_url
        );
        let sql = run(&file, &Vec::from_iter(init.split(' ')))
            .await
            .expect(0)
            .stdout;
        let (first, second) = sql.split_at(sql.find("-- On the subscriber").unwrap());
        old.run(&format!("CREATE SCHEMA app AUTHORIZATION {owner}"))
            .await;
        old.run(first).await;
        new.run(second).await;
        bed.both(&format!(
            "SET ROLE {owner}; CREATE TABLE app.t (id serial PRIMARY KEY);
             CREATE MATERIALIZED VIEW app.total AS SELECT count(*) FROM app.t"
        ))
        .await;
        let insert = "INSERT INTO app.t DEFAULT VALUES";
        let has_origins = format!(
            "SELECT has_function_privilege('{name}', 'pg_replication_origin_oid(text)', 'EXECUTE')"
        );
        assert!(new.holds(&has_origins).await && !old.holds(&has_origins).await);
        let privileges = "SELECT proacl FROM pg_proc WHERE proname = 'pg_replication_origin_oid'";
        assert_eq!(old.value(privileges).await, new.value(privileges).await);
        old.run(insert).await;
        let setup = ["setup", "--set", "publisher.slot_lock_timeout_ms=100000"];
        run(&file, &setup).await.expect(0);
        let mut process = Process::start(&file, &["run"]);
        process.expect_in_log("");
        let cutover = ["cutover", "--verify", "--quiet-period", "0"];
        let refusal = run(&file, &cutover).await.expect(8).stdout;
        let waiver = "--accept=writer:publisher";
        assert!(refusal.contains("may not close"), "{refusal}");
        run(&file, &[&cutover[..], &[waiver]].concat())
            .await
            .expect(0);
        assert_eq!(process.end().await, 0);
        let prepared = "SELECT count = 1 AND (SELECT reltuples = 1 FROM pg_class
                        WHERE oid = 'app.t'::regclass) FROM app.total";
        new.assert_true(prepared).await;

        new.run(&format!(
            "REASSIGN OWNED BY {name} TO {owner}; REVOKE {owner} FROM {name}"
        ))
        .await;
        let refusal = run(&file, &["teardown", "--yes"]).await.stderr;
        let remedy = format!("GRANT {owner} TO {name};");
        assert!(refusal.contains(&remedy), "{refusal}");
        new.run(&remedy).await;
        let removed = run(&file, &["teardown", "--yes"]).await.expect(0).stdout;
        assert!(removed.contains("removed the record"), "{removed}");

        new.run(&format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES"))
            .await;
        let mut config = bed.config();
        config.text("publisher", "url", &bed.subscriber_url).text(
            "subscriber",
            "url",
            &bed.publisher_url,
        );
        let mut reverse = bed.pipeline_with(&config).await;
        new.run(insert).await;
        reverse.run(&cutover).await.expect(0);
        reverse.await_end().await;
        reverse.run(&["teardown", "--yes"]).await.expect(0);
        assert_eq!(old.value(&format!("{insert} RETURNING id")).await, "3");
    }
}

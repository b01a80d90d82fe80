//! An ended stream stays ended, and a copy of a subscriber cannot act for the original.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::process::Process;

use crate::ddl::commands::assert_has;

#[tokio::test]
async fn a_switched_tenant_is_not_set_up_again_until_its_teardown() {
    let bed = Bed::bare_with("CREATE TABLE o (tenant int, id int, PRIMARY KEY (tenant, id))").await;
    let publish = format!(
        "DROP PUBLICATION {PUBLICATION};
         CREATE PUBLICATION {PUBLICATION} FOR TABLE o WHERE (tenant = 1)"
    );
    bed.run_on_publisher(&publish).await;
    let mut config = bed.config();
    for step in ["pause", "switch", "resume"] {
        config.text("cutover", &format!("{step}_command"), "true");
    }
    config.text("cutover", "pause_limit", "60s");
    let pipeline = bed.set_up(&config).await;
    let mut process = Process::start(&pipeline.config, &["run"]);
    pipeline.catch_up().await;
    let switched = pipeline.succeed(&["cutover", "--switch"]).await;
    assert!(!switched.stdout.contains("subscriber --undo"));
    assert_eq!(process.expect_in_log("").end().await, 0);
    let subscriber = bed.subscriber().await;
    subscriber.run("INSERT INTO o VALUES (1, 7)").await;

    let lost = bed.lose_publisher();
    for (command, code) in [
        (&["status"][..], 37),
        (&["status", &lost], 37),
        (&["check"], 2),
        (&["setup"], 2),
        (&["setup", "--for-clone"], 2),
        (&["schema", "apply"], 2),
        (&["resync", "--all", "--yes"], 37),
    ] {
        let outcome = pipeline.exit_with(code, command).await;
        assert_has(
            &(outcome.stdout + &outcome.stderr),
            &["has been switched", "ended at 20"],
        );
    }
    for command in ["run", "produce", "consume"] {
        pipeline.succeed(&[command]).await;
    }
    let repeated = pipeline.succeed(&["cutover", "--switch"]).await;
    assert_has(&repeated.stdout, &["The switch is complete."]);

    pipeline.succeed(&["teardown"]).await;
    subscriber
        .assert_true("SELECT to_regnamespace('walbraid') IS NULL")
        .await;
    let setup = ["setup", "--set=snapshot.mode=initial"];
    let refusal = pipeline.fail(2, &setup).await;
    assert!(!refusal.contains("resync --all"), "{refusal}");
    assert_eq!(subscriber.value("SELECT id FROM o").await, "7");
}

#[tokio::test]
async fn a_copy_spares_the_stopped_stream_until_it_is_declared_the_original() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let pipeline = bed.set_up(&bed.config()).await;
    let copy = bed.with_copied_subscriber().await;
    let url = format!("--set=subscriber.url={}", copy.subscriber_url);
    let mut refusal = String::new();
    for command in [
        &["teardown"][..],
        &["teardown", "--without-slot", "--all-subscribers"],
        &["resync", "t"],
        &["resync", "--all"],
    ] {
        let arguments = [command, &["--yes", &url]].concat();
        refusal = pipeline.fail(19, &arguments).await;
        assert_has(&refusal, &["copy of another subscriber"]);
    }
    assert!(bed.topic.exists().await);
    for command in ["status", "check"] {
        let report = pipeline.succeed(&[command, &url]).await.stdout;
        assert_has(&report, &["Start no consumer on a copy"]);
    }

    let remedy = &refusal[refusal.find("UPDATE").unwrap()..=refusal.rfind(';').unwrap()];
    copy.run_on_subscriber(remedy).await;
    pipeline.succeed(&["teardown", "--yes", &url]).await;
    assert!(!bed.topic.exists().await);
}

#[tokio::test]
async fn a_promoted_stream_that_lost_its_slot_is_not_advised_to_resync() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let pipeline = bed.set_up(&bed.config()).await;
    pipeline.succeed(&["promote", "--force"]).await;
    let drop = format!("SELECT pg_drop_replication_slot('{}')", bed.name);
    bed.run_on_publisher(&drop).await;
    for command in ["produce", "status", "check", "setup"] {
        let outcome = pipeline.run(&[command]).await;
        let output = outcome.stdout + &outcome.stderr;
        assert_has(&output, &["has been promoted"]);
        assert!(!output.contains("resync"), "{command}: {output}");
    }
    assert_has(&pipeline.run(&["status"]).await.stdout, &["ended at 20"]);
}

//! Commands give advice that is safe to follow, and do not discard data without notice.

use std::path::Path;
use std::process::Stdio;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::run;
use walbraid_tests::text::AssertText;
use walbraid_tests::workspace::walbraid;

use crate::ddl::commands::assert_has;

/// Runs teardown on a pseudo-terminal, types `answer`, and returns the exit code and the screen.
async fn teardown_at_terminal(config: &Path, flags: &[&str], answer: &str) -> (i32, String) {
    let spawn = "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
    let mut child = Command::new("python3")
        .env_clear()
        .envs(std::env::vars().filter(|(name, _)| !name.starts_with("WALBRAID_")))
        .args(["-c", spawn])
        .arg(walbraid())
        .args(["teardown", "--config"])
        .arg(config)
        .args(flags)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(answer.as_bytes()).await.unwrap();
    let output = child.wait_with_output().await.unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

#[tokio::test]
async fn teardown_asks_only_while_transactions_are_unapplied() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let config = pipeline.config.clone();
    let declined = async |place: String, answer| {
        let (code, screen) = teardown_at_terminal(&config, &[], answer).await;
        assert_eq!(code, 2, "{screen}");
        screen.assert_has(&[&format!("{place} holds unapplied")]);
    };
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    declined(format!("slot \"{}\"", bed.name), "\n").await;

    pipeline.start_producer();
    bed.until_confirmed(&publisher.value("SELECT pg_current_wal_lsn()").await)
        .await;
    pipeline.terminate().await;
    publisher.until_free(&bed.name).await;
    declined(format!("topic \"{}\"", bed.topic.name), "n\n").await;

    pipeline.start();
    pipeline.finish().await;
    publisher.until_free(&bed.name).await;
    bed.assert_equal().await;
    let (code, screen) = teardown_at_terminal(&config, &[], "n\n").await;
    assert!(code == 0 && !screen.contains("unapplied"), "{screen}");
}

#[tokio::test]
async fn teardown_discards_a_backlog_only_when_confirmed() {
    for (flags, answer) in [(&[][..], "y\n"), (&["--yes"], "n\n")] {
        let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
        let pipeline = bed.set_up(&bed.config()).await;
        bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
        let refusal = pipeline.exit_with(2, &["teardown"]).await.stderr;
        assert_has(&refusal, &["holds unapplied", "--yes", "walbraid wait"]);
        assert!(bed.topic.exists().await);
        let (code, screen) = teardown_at_terminal(&pipeline.config, flags, answer).await;
        assert!(code == 0 && screen.contains("holds unapplied"), "{screen}");
        assert!(!bed.topic.exists().await);
    }
}

#[tokio::test]
async fn a_way_back_needs_no_confirmation_while_its_publisher_has_the_clients() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let (publisher, subscriber) = bed.sessions().await;
    subscriber
        .run("UPDATE walbraid.streams SET is_reversal = true")
        .await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.start_producer();
    crate::promote::await_topic(&bed).await;
    pipeline.terminate().await;
    publisher.until_free(&bed.name).await;
    pipeline.exit_with(2, &["teardown", "--without-slot"]).await;

    let change_mark = |action: &str| {
        format!(
            "SELECT pg_replication_origin_{action}(concat('walbraid_', oid, '_left:other'))
             FROM pg_database WHERE datname = current_database()"
        )
    };
    publisher.run(&change_mark("create")).await;
    pipeline.exit_with(2, &["teardown"]).await;
    publisher.run(&change_mark("drop")).await;
    let warning = pipeline.succeed(&["teardown"]).await.stderr;
    assert_has(&warning, &["holds unapplied"]);
}

#[tokio::test]
async fn a_slot_in_use_is_never_advised_to_be_dropped() {
    let (bed, other) = (Bed::new().await.bare(), Bed::new().await.bare());
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    let config = pipeline.config.clone();
    let check = async |command, setting: &str, code, advice: &str| {
        let outcome = run(&config, &[command, "--set", setting])
            .await
            .expect(code);
        let text = outcome.stdout + &outcome.stderr;
        assert!(
            text.contains(advice) && !text.to_lowercase().contains("drop"),
            "{text}"
        );
    };
    let wrong_subscriber = format!("subscriber.url={}", other.subscriber_url);
    check("setup", &wrong_subscriber, 19, "The slot is active").await;
    pipeline.terminate().await;
    let wrong_case = format!("stream={}", bed.name.to_uppercase());
    let advice = format!("set stream = \"{}\"", bed.name);
    for (command, code) in [
        ("check", 19),
        ("setup", 19),
        ("status", 37),
        ("teardown", 0),
    ] {
        check(command, &wrong_case, code, &advice).await;
    }
}

//! Split networks: each host is configured with, or can reach, only one of the databases.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::net::TcpListener;
use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Process, run};
use walbraid_tests::session::with_port;
use walbraid_tests::text::AssertText;

fn without(bed: &Bed, side: &str) -> PathBuf {
    bed.write(
        bed.config().remove_section(side),
        &format!("without_{side}"),
    )
}

async fn status(config: &Path, code: i32) -> Value {
    run(config, &["status", "--json"]).await.expect(code).json()
}

#[tokio::test]
async fn each_host_needs_only_its_own_database() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let (source, target) = (without(&bed, "subscriber"), without(&bed, "publisher"));
    let check_both = async || {
        for (config, side) in [(&source, "subscriber"), (&target, "publisher")] {
            let report = run(config, &["check"]).await.expect(0).stdout;
            report.assert_has(&[&format!("warning  {side}: connection: not checked")]);
            assert!(!report.contains(&format!("ok       {side}")), "{report}");
        }
    };
    check_both().await;
    bed.set_up(&bed.config()).await;
    let producer = Process::start(&source, &["produce"]);
    let consumer = Process::start(&target, &["consume"]);
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;

    let before = status(&source, 0).await;
    let lsn = before["lanes"][0]["publisher_lsn"].as_str().unwrap();
    run(&target, &["wait", "--lsn", lsn]).await.expect(0);
    bed.assert_equal().await;

    let seen = status(&source, 0).await;
    assert_eq!(seen["not_configured"], json!(["subscriber"]));
    assert_eq!(seen["lanes"][0]["state"], "unknown");
    assert_eq!(seen["lanes"][0]["producer_running"], true);
    assert_eq!(seen["lanes"][0]["applied_lsn"], Value::Null);
    let seen = status(&target, 0).await;
    assert_eq!(seen["lanes"][0]["consumer_running"], true);
    assert_eq!(seen["lanes"][0]["publisher_lsn"], Value::Null);
    check_both().await;
    run(&target, &["explain"]).await.expect(0);

    for (config, command, key) in [
        (&source, "consume", "subscriber.url"),
        (&source, "setup", "subscriber.url"),
        (&target, "produce", "publisher.url"),
        (&target, "wait", "publisher.url"),
        (&target, "teardown", "publisher.url"),
    ] {
        let message = run(config, &[command]).await.stops(2);
        message.assert_has(&[&format!("\"{key}\" is missing")]);
    }
    producer.terminate().await;
    consumer.terminate().await;
    run(&target, &["teardown", "--without-slot"])
        .await
        .expect(0);
    run(&source, &["check"]).await.expect(20);
}

#[tokio::test]
async fn status_shows_the_other_servers_if_one_never_responds() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    bed.set_up(&bed.config()).await;
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let check = async |side: &str, url: &str, known: &str, unknown: &str| {
        let url = with_port(url, silent.local_addr().unwrap().port());
        let seen = status(&bed.write(bed.config().text(side, "url", &url), side), 10).await;
        assert_eq!(seen["away"][0], format!("{side}: no response within 5 s"));
        let lane = &seen["lanes"][0];
        assert!(lane[known].is_string() && lane[unknown].is_null(), "{seen}");
    };
    tokio::join!(
        check(
            "publisher",
            &bed.publisher_url,
            "applied_lsn",
            "confirmed_lsn"
        ),
        check(
            "subscriber",
            &bed.subscriber_url,
            "confirmed_lsn",
            "applied_lsn"
        ),
    );
}

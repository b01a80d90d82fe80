//! `walbraid demo` shows and checks the design, and removes what it made, and nothing else.
//!
//! Most of these demos are refused before they make anything, or ended soon after they have begun.

use std::path::Path;

use walbraid_tests::bed::Bed;
use walbraid_tests::process::{Outcome, Process, run, run_under, signal_process};
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::{PATIENCE, eventually, until};

/// A schema of the demo's name that somebody else made.
const FOREIGN: &str = "CREATE SCHEMA walbraid_demo; CREATE TABLE walbraid_demo.theirs (id int)";

/// A killed demo leaves a prepared transaction on the publisher, which locks a table.
const LEFTOVERS: [&str; 2] = [
    "CREATE SCHEMA walbraid_demo; CREATE TABLE walbraid_demo.visit (page text);
     COMMENT ON SCHEMA walbraid_demo IS 'walbraid demo: may be dropped'",
    "BEGIN; INSERT INTO walbraid_demo.visit VALUES ('/'); PREPARE TRANSACTION 'walbraid_demo'",
];

/// Whether a server has the demo's prepared transaction.
const IS_PREPARED: &str = "EXISTS (SELECT FROM pg_prepared_xacts WHERE gid = 'walbraid_demo')";

/// Demos share their slot and topic names, so only one may run at a time.
static DEMO: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The command line of a demo on the bed's servers.
fn arguments(bed: &Bed) -> [String; 11] {
    let addresses = &bed.stack.addresses;
    let folder = bed.write(&bed.config(), "other").with_extension("demo");
    [
        "demo",
        "--publisher",
        &bed.publisher_url,
        "--subscriber",
        &bed.subscriber_url,
        "--kafka",
        &addresses.kafka,
        "--registry",
        &addresses.registry_url,
        "--dir",
        folder.to_str().unwrap(),
    ]
    .map(str::to_owned)
}

/// A demo on the bed's servers, in a shell with these variables.
async fn demo(bed: &Bed, variables: &[(&str, &str)]) -> Outcome {
    let _only = DEMO.lock().await;
    let arguments = arguments(bed);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    run_under(variables, Path::new("none"), &arguments).await
}

/// Runs a demo to its end. It must have passed its checks, with a kill and without a warning.
async fn run_demo(bed: &Bed, options: &str) -> String {
    let servers = arguments(bed);
    let mut arguments: Vec<&str> = servers.iter().map(String::as_str).collect();
    arguments.extend(options.split(' '));
    let Outcome { stdout, stderr, .. } = run(Path::new("none"), &arguments).await.expect(0);
    stdout.assert_has(&["kill -9", "both sides are equal"]);
    assert!(!stdout.to_lowercase().contains("warn"), "{stdout}");
    assert_eq!(stderr, "", "{stdout}");
    assert_nothing_prepared(bed).await;
    stdout
}

async fn assert_nothing_prepared(bed: &Bed) {
    for server in [bed.publisher().await, bed.subscriber().await] {
        assert!(server.holds(&format!("SELECT NOT {IS_PREPARED}")).await);
    }
}

#[tokio::test]
async fn the_demo_shows_a_prepared_transaction_parallel_apply_and_the_offset() {
    let _only = DEMO.lock().await;
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    for statements in LEFTOVERS {
        publisher.run(statements).await;
    }
    let output = run_demo(&bed, "--seconds 8 --rate 100").await;
    // The demo prints each of these only after a check has passed, and not if it was skipped.
    for text in [
        "visible exactly once",
        "overlapped with another",
        "dependency graph",
        "never ahead of the subscriber",
    ] {
        assert!(output.contains(text), "{text} is not in:\n{output}");
    }
}

#[tokio::test]
async fn a_schema_that_the_demo_did_not_make_is_refused_and_left_alone() {
    let bed = Bed::new().await.bare();
    bed.run_on_publisher(FOREIGN).await;
    let said = demo(&bed, &[]).await.expect(2).stderr;
    assert!(said.contains("was not created by the demo"), "{said}");
    let publisher = bed.publisher().await;
    let tables = "SELECT count(*) FROM pg_tables WHERE tablename = 'theirs'";
    assert_eq!(publisher.value(tables).await, "1");
}

#[tokio::test]
async fn a_demo_leaves_the_stream_alone_that_the_shell_names() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let config = bed.write(&bed.config(), "walbraid");
    run(&config, &["setup"]).await.expect(0);
    bed.run_on_subscriber(FOREIGN).await;
    let variables = [
        ("WALBRAID_STREAM", bed.name.as_str()),
        ("WALBRAID_PUBLISHER_SLOT", &bed.name),
        ("WALBRAID_KAFKA_TOPIC", &bed.topic.name),
    ];
    demo(&bed, &variables).await.expect(2);
    let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
    assert_eq!(bed.publisher().await.value(slots).await, "1");
    assert!(bed.topic.exists().await);
}

/// Starts a demo and ends it as a time limit does, which sends no interrupt, once `when` is true of
/// its slot.
async fn told_to_end(bed: &Bed, when: &str) {
    let arguments = arguments(bed);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let mut demo = Process::start(Path::new("none"), &arguments);
    let publisher = bed.publisher().await;
    let slots = "SELECT count(*) FROM pg_replication_slots s WHERE slot_name = 'walbraid_demo'";
    eventually("the demo has come so far", async || {
        let there = format!("{slots} AND {when}");
        publisher.value(&there).await == "1"
    })
    .await;
    signal_process(demo.pid(), "TERM");
    let message = demo.stops(1).await;
    assert!(message.contains("interrupted"), "{message}");
    assert_eq!(publisher.value(slots).await, "0", "{message}");
    assert_nothing_prepared(bed).await;
}

#[tokio::test]
async fn a_demo_that_is_told_to_end_leaves_no_process_and_no_slot() {
    let _only = DEMO.lock().await;
    let bed = Bed::new().await.bare();
    let read = "EXISTS (SELECT FROM pg_stat_replication r WHERE r.pid = s.active_pid \
                AND r.application_name = 'walbraid produce')";
    told_to_end(&bed, &format!("{read} AND {IS_PREPARED}")).await;
    // The slot is still being made, as long as another transaction is open.
    let writer = bed.publisher().await;
    writer.run("BEGIN; SELECT pg_current_xact_id()").await;
    let waits = "EXISTS (SELECT FROM pg_locks l WHERE l.pid = s.active_pid AND NOT l.granted)";
    told_to_end(&bed, waits).await;
    writer.run("ROLLBACK").await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn the_demos_with_lanes_and_in_both_directions_end_equal() {
        let _only = DEMO.lock().await;
        for (options, expected) in [
            ("--partitions 4 --consumers 3", "lane 3"),
            ("--two-way", "conflicts on B"),
        ] {
            let bed = Bed::new().await.bare();
            let output = run_demo(&bed, &format!("{options} --seconds 4 --rate 50")).await;
            assert!(output.contains(expected), "{output}");
        }
    }

    #[tokio::test]
    async fn a_demo_fails_if_the_subscriber_loses_the_prepared_transaction() {
        let _only = DEMO.lock().await;
        let bed = Bed::new().await.bare();
        let servers = arguments(&bed);
        let mut arguments: Vec<&str> = servers.iter().map(String::as_str).collect();
        arguments.extend(["--seconds", "10", "--rate", "10"]);
        let mut demo = Process::start(Path::new("none"), &arguments);
        let subscriber = bed.subscriber().await;
        until(
            "the subscriber stores the transaction",
            PATIENCE,
            async || {
                // The table exists only after setup.
                let delete = "DELETE FROM walbraid.prepared RETURNING gid";
                subscriber.try_rows(delete).await.ok()?.pop()
            },
        )
        .await;
        let message = demo.stops(1).await;
        assert!(message.contains("\"walbraid_demo\" is lost"), "{message}");
        assert_nothing_prepared(&bed).await;
    }
}

//! `setup --copy`: the rows that are there before a stream begins.

use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::process::{Process, run, signal_process};
use walbraid_tests::text::AssertText;
use walbraid_tests::wait::{PATIENCE, until};

const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";

/// The command sees what the stream does not carry, and nothing that it carries.
#[tokio::test]
async fn setup_has_the_rows_copied_that_are_there_while_the_publisher_goes_on() {
    let bed = Bed::new().await.bare();
    bed.both("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE wide (id int PRIMARY KEY)")
        .await;
    let publisher = bed.publisher().await;
    publisher
        .run("INSERT INTO t VALUES (1), (2); INSERT INTO wide VALUES (1)")
        .await;
    publisher
        .run("CREATE PUBLICATION part FOR TABLE t WHERE (id > 0)")
        .await;
    let mut config = bed.config();
    config.text("publisher", "publication", &format!("{PUBLICATION},part"));
    let filtered = bed.write(&config, "filtered");
    let failed = run(&filtered, &["setup", "--copy", "exit 7"])
        .await
        .expect(2)
        .stderr;
    failed.assert_has(&["exit status: 7", "have row filters", "public.t"]);
    let mut pipeline = bed.not_set_up(&bed.config());
    assert_eq!(publisher.value(SLOTS).await, "0");

    let folder = tempfile::TempDir::new().unwrap();
    let [named, copied] = ["named", "copied"].map(|name| folder.path().join(name));
    let command = format!(
        "echo $SNAPSHOT > {0}.new; mv {0}.new {0}; until [ -e {1} ]; do sleep 0.1; done",
        named.display(),
        copied.display()
    );
    let copy = async {
        let read = async || std::fs::read_to_string(&named).ok();
        let snapshot = until("the command runs", PATIENCE, read).await;
        publisher
            .run(
                "DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (3);
                 ALTER TABLE wide ALTER id TYPE bigint",
            )
            .await;
        let reader = bed.publisher().await;
        let adopt = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{}'",
            snapshot.trim()
        );
        reader.run(&adopt).await;
        let rows = reader
            .value("SELECT string_agg(format('(%s)', id), ', ') FROM t")
            .await;
        bed.run_on_subscriber(&format!("INSERT INTO t VALUES {rows}"))
            .await;
        std::fs::write(&copied, "").unwrap();
        rows
    };
    let arguments = ["setup", "--copy", &command];
    let (made, rows) = tokio::join!(pipeline.run(&arguments), copy);
    assert!(made.stdout.contains("as unverified (public.t"), "{made:?}");
    pipeline
        .accept_unverified(&bed.subscriber().await, &bed.name)
        .await;
    let warned = made.expect(0).stderr;
    assert_eq!(rows, "(1), (2)");
    // To the snapshot it is empty since it was rewritten.
    let told = "table \"public\".\"wide\" was rewritten";
    assert!(warned.contains(told), "{warned}");
    bed.run_on_subscriber("INSERT INTO wide VALUES (1)").await;
    let late = pipeline.fail(2, &arguments).await;
    assert!(late.contains("cannot use --copy"), "{late}");
    pipeline.start();
    pipeline.finish_equal(&bed).await;
}

/// An interrupt takes the slot away. What a setup that was killed copied is half of it: nothing
/// goes on from there.
#[tokio::test]
async fn a_copy_that_is_cut_off_does_not_pass_for_a_whole_one() {
    let bed = Bed::bare_with("CREATE TABLE t (id int PRIMARY KEY)").await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1), (2)").await;
    let pipeline = bed.not_set_up(&bed.config());
    let while_setup_runs = "while kill -0 $PPID 2> /dev/null; do sleep 0.1; done";
    let copy = ["setup", "--copy", while_setup_runs];

    // The signal reaches the command, though only setup is told.
    let mut setup = Process::start(&pipeline.config, &["setup", "--copy", "sleep 300; true"]);
    setup.wait_for_log("copying the rows").await;
    signal_process(setup.pid(), "TERM");
    setup.expect_event("copy_command_awaited");
    assert!(setup.stops(2).await.contains("interrupted"));
    assert_eq!(publisher.value(SLOTS).await, "0");

    // A command that does not listen is ended by the second one.
    let deaf = "trap '' TERM; echo deaf; while true; do sleep 0.1; done";
    let mut setup = Process::start(&pipeline.config, &["setup", "--copy", deaf]);
    setup.wait_for_log("deaf").await;
    signal_process(setup.pid(), "TERM");
    setup.await_event("copy_command_awaited").await;
    setup.expect_event("copy_command_awaited");
    signal_process(setup.pid(), "TERM");
    assert!(setup.stops(2).await.contains("interrupted"));
    assert_eq!(publisher.value(SLOTS).await, "0");

    let setup = Process::start(&pipeline.config, &copy);
    setup.wait_for_log("copying the rows").await;
    setup.kill().await;
    for arguments in [&["setup"][..], &copy] {
        let half = pipeline.fail(2, arguments).await;
        half.assert_has(&["was interrupted or is still running"]);
    }
    pipeline.succeed(&["teardown"]).await;
    assert_eq!(publisher.value(SLOTS).await, "0");

    // Of the tables that the command leaves empty, only one has a published row.
    bed.both("CREATE TABLE vacant (id int PRIMARY KEY); CREATE TABLE part (id int PRIMARY KEY)")
        .await;
    publisher
        .run(
            "INSERT INTO part VALUES (1);
             CREATE PUBLICATION few FOR TABLE t, vacant, part WHERE (id > 1)",
        )
        .await;
    let arguments = [
        "setup",
        "--set=publisher.publication=few",
        "--copy",
        "false | cat",
    ];
    let warned = pipeline.succeed(&arguments).await.stderr;
    assert!(warned.contains("left empty: public.t"), "{warned}");
    let marks = "SELECT string_agg(table_name || ' ' || cause, ', ') FROM walbraid.out_of_sync";
    let marks = bed.subscriber().await.value(marks).await;
    assert_eq!(marks, "t unfinished_copy");
}

/// What is left to do may wait for long: for Kafka, or for a lock as here.
#[tokio::test]
async fn a_setup_that_has_copied_ends_when_it_is_told_to() {
    let bed = Bed::new().await.bare();
    let pipeline = bed.not_set_up(&bed.config());
    let folder = tempfile::TempDir::new().unwrap();
    let locked = folder.path().join("locked");
    let command = format!("until [ -e {} ]; do sleep 0.1; done", locked.display());
    let mut setup = Process::start(&pipeline.config, &["setup", "--copy", &command]);
    setup.wait_for_log("copying the rows").await;
    let subscriber = bed.subscriber().await;
    subscriber.run("BEGIN; LOCK TABLE walbraid.lanes").await;
    std::fs::write(&locked, "").unwrap();
    setup.wait_for_log("first record of the topic").await;
    signal_process(setup.pid(), "TERM");
    let interrupted = setup.stops(1).await;
    interrupted.assert_has(&["interrupted", "The slot remains"]);
    subscriber.run("ROLLBACK").await;
    pipeline.succeed(&["setup"]).await;
}

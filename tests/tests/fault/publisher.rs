//! The publisher crashes, or ends the walsender.

use walbraid_tests::bank;
use walbraid_tests::bed::{Bed, PUBLICATION};
use walbraid_tests::log::event;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::text::AssertText;
use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};

#[tokio::test]
async fn the_publisher_crashes_and_comes_back() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both(bank::SCHEMA).await;
    let mut pipeline = bed.pipeline().await;
    pipeline.producer().expect(&[CARRYING]);
    bank::open(&bed.publisher().await).await;
    for _ in 0..3 {
        bank::load(&bed.publisher_url, rand::random(), 2, 100).await;
        bed.stack.kill(Server::Publisher).await;
        bed.stack.start(Server::Publisher).await;
    }
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=3).await;
    pipeline.terminate().await;
}

/// During a failover the publisher's address may lead to a stand-by that is not promoted yet.
#[tokio::test]
async fn a_publisher_that_is_a_stand_by_is_waited_for_until_it_is_promoted() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    let demote = "COPY (SELECT) TO PROGRAM 'touch standby.signal'";
    bed.run_on_publisher(demote).await;
    bed.stack.stop(Server::Publisher).await;
    bed.stack.start(Server::Publisher).await;
    pipeline.spawn_producer().expect(&[CARRYING]);
    pipeline
        .producer()
        .wait_for_log(event("retry_started").with("standby"))
        .await;
    for command in ["check", "setup", "teardown"] {
        let refused = pipeline.exit_with(10, &[command]).await;
        let said = refused.stdout + &refused.stderr;
        let helps = said.contains("or list all hosts there.");
        assert!(helps && !said.contains("walbraid resync --all"), "{said}");
    }

    let publisher = bed.publisher().await;
    publisher.assert_true("SELECT pg_promote()").await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=1).await;
    pipeline.terminate().await;
}

/// What a slot with `failover` gives, those stand-bys have. That one is away is no end.
#[tokio::test]
async fn a_stand_by_that_the_slot_waits_for_is_waited_for() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    config.set("publisher", "failover", true);
    let mut pipeline = bed.pipeline_with(&config).await;
    let waits = "synchronized_standby_slots";
    pipeline.producer().expect(&[CARRYING]).expect_in_log(waits);
    // The warning that the setting is empty.
    pipeline.producer().wait_for_log(waits).await;
    let stand_by = "stand_by_that_is_away";
    let make = format!("SELECT pg_create_physical_replication_slot('{stand_by}')");
    bed.run_on_publisher(&make).await;
    bed.stack.configure_publisher(&[(waits, stand_by)]).await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.producer().wait_for_log(stand_by).await;
    publisher.run(&format!("ALTER SYSTEM RESET {waits}")).await;
    publisher.run("SELECT pg_reload_conf()").await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=1).await;
    pipeline.terminate().await;
    let drop = format!("SELECT pg_drop_replication_slot('{stand_by}')");
    publisher.run(&drop).await;
}

#[tokio::test]
async fn the_walsender_is_ended_again_and_again() {
    let bed = Bed::with_tables(bank::SCHEMA).await.watched();
    let mut pipeline = bed.pipeline().await;
    pipeline.producer().expect(&[CARRYING, SLOT_IN_USE]);
    let publisher = bed.publisher().await;
    bank::open(&publisher).await;
    let load = tokio::spawn({
        let url = bed.publisher_url.clone();
        async move { bank::load(&url, rand::random(), 2, 600).await }
    });
    let active = format!(
        "SELECT active FROM pg_replication_slots WHERE slot_name = '{}'",
        bed.name
    );
    let end = format!(
        "SELECT pg_terminate_backend(active_pid, 1000) FROM pg_replication_slots
         WHERE slot_name = '{}' AND active",
        bed.name
    );
    let mut ended = 0;
    while !load.is_finished() {
        publisher.await_true(&active).await;
        publisher.run(&end).await;
        ended += 1;
    }
    load.await.unwrap();
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(CARRYING, 1..=ended).await;
    pipeline.terminate().await;
}

/// The server would keep the walsender of a client that is gone for ever.
#[tokio::test]
async fn a_producer_that_vanished_leaves_its_slot_where_the_publisher_has_no_time_out() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let publisher = bed.publisher().await;
    publisher
        .run(&format!(
            "ALTER DATABASE {} SET wal_sender_timeout = 0",
            bed.name
        ))
        .await;
    let mut config = bed.config();
    config.set("producer", "receive_timeout_ms", 8_000);
    let mut pipeline = bed.pipeline_with(&config).await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    let vanished = pipeline.producer.take().unwrap();
    vanished.pause();
    pipeline.spawn_producer().expect(&[SLOT_IN_USE]);
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.producer().recovers(SLOT_IN_USE, 1..=1).await;
    vanished.kill().await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_slot_that_is_gone_stops_the_producer_by_name() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    let publisher = bed.publisher().await;
    publisher.until_free(&bed.name).await;
    publisher
        .run(&format!("SELECT pg_drop_replication_slot('{}')", bed.name))
        .await;
    let message = pipeline.spawn_producer().stops(17).await;
    message.assert_has(&[&bed.name, "HINT:  "]);
    // Made anew by somebody else, it starts at another place: a gap that must not be stepped over.
    publisher.run("INSERT INTO t VALUES (1)").await;
    let make = format!(
        "SELECT pg_create_logical_replication_slot('{}', 'pgoutput')",
        bed.name
    );
    publisher.run(&make).await;
    let message = pipeline.spawn_producer().stops(32).await;
    message.assert_has(&[&bed.name, "DETAIL:  "]);
    // The refused producer wrote no claim, so the consumer keeps running and reports the error.
    let message = pipeline.fail(4, &["wait", "--timeout", "2"]).await;
    assert!(message.contains("slot-ahead-of-log"), "{message}");
    pipeline.terminate_consumer().await;
}

/// From 18 on the walsender only warns of it, and leaves the tables out.
#[tokio::test]
async fn a_publication_dropped_under_the_producer_stops_it_by_name() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let publisher = bed.publisher().await;
    // From 18 on the server says no more of it than a warning.
    let quiet = "DO $$ BEGIN EXECUTE format(
        'ALTER DATABASE %I SET client_min_messages = error', current_database()); END $$";
    publisher.run(quiet).await;
    let mut pipeline = bed.pipeline().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    publisher
        .run(&format!("DROP PUBLICATION {PUBLICATION}"))
        .await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    let message = pipeline.producer().stops(15).await;
    for part in [PUBLICATION, "walbraid resync --all"] {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
    let message = pipeline.fail(4, &["wait", "--timeout", "60"]).await;
    assert!(message.contains(PUBLICATION), "{message}");
    // Created again it is there, but not for the row that was written without it.
    publisher
        .run(&format!("CREATE PUBLICATION {PUBLICATION} FOR ALL TABLES"))
        .await;
    let message = pipeline.spawn_producer().stops(15).await;
    let parts = [
        PUBLICATION,
        "DETAIL:  The publication exists now",
        "walbraid resync --all",
    ];
    for part in parts {
        assert!(message.contains(part), "{part} is not in: {message}");
    }
}

/// What was committed under its old name cannot be read under the new one: it was carried before.
#[tokio::test]
async fn a_publication_that_is_renamed_goes_on_under_its_new_name() {
    // From 18 on the walsender does not fail, and takes what is confirmed.
    let bed = Bed::on(Stack::own(17, 18).await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut config = bed.config();
    // No update that the walsender hears tells of the newest row.
    config.set("producer", "status_interval_ms", 60_000);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.producer().await_event("lanes_claimed").await;
    let publisher = bed.publisher().await;
    for id in 0..20 {
        publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
    }
    let rename = format!("ALTER PUBLICATION {PUBLICATION} RENAME TO other");
    publisher.run(&rename).await;
    publisher.run("INSERT INTO t VALUES (20)").await;
    let message = pipeline.producer().stops(15).await;
    assert!(message.contains("If it was renamed"), "{message}");
    config.text("publisher", "publication", "other");
    pipeline.config = bed.write(&config, "renamed");
    pipeline.start_producer();
    pipeline.catch_up().await;
    let count = bed.subscriber().await.value("SELECT count(*) FROM t").await;
    assert_eq!(count, "21");
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_publication_that_is_newer_than_the_wal_that_is_read_is_added_once_that_is_read() {
    // Up to 17 the walsender fails, as soon as it has begun.
    let bed = Bed::on(Stack::own(17, 18).await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    publisher.run("CREATE PUBLICATION newer FOR TABLE t").await;
    let former = pipeline.config.clone();
    let mut config = bed.config();
    config.text("publisher", "publication", &format!("{PUBLICATION},newer"));
    let both = bed.write(&config, "both");
    pipeline.config.clone_from(&both);
    let message = pipeline.spawn_producer().stops(15).await;
    let hint = "run with the previous list until";
    assert!(message.contains(hint), "{message}");

    pipeline.config = former;
    pipeline.spawn_producer().await_event("lanes_claimed").await;
    pipeline.catch_up().await;
    pipeline.terminate_producer().await;
    pipeline.config = both;
    pipeline.start_producer();
    publisher.run("INSERT INTO t VALUES (2)").await;
    pipeline.finish_equal(&bed).await;
}

/// As it is by an ALTER TABLE that takes long, or that was prepared.
#[tokio::test]
async fn a_published_table_that_is_locked_keeps_no_producer_from_starting_and_is_named() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE locked (id int PRIMARY KEY)")
        .await;
    let mut pipeline = bed.set_up(&bed.config()).await;
    let holder = bed.publisher().await;
    holder.run("BEGIN; ALTER TABLE locked ADD v int").await;
    pipeline.start();
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    let checked = pipeline.exit_with(42, &["check"]).await.stdout;
    assert!(checked.contains("pg_locks"), "{checked}");
    holder.run("ROLLBACK").await;
    bed.assert_equal().await;
    pipeline.terminate().await;
}

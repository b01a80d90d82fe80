//! The subscriber crashes, refuses, blocks, or ends our sessions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use walbraid_tests::bank;
use walbraid_tests::bed::Bed;
use walbraid_tests::disk::FullDisk;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::trouble::{CATALOGUE, LANE, TARGET};
use walbraid_tests::wait::{PATIENCE, eventually, until};

#[tokio::test]
async fn a_crash_that_takes_back_commits_leaves_neither_hole_nor_double() {
    const CRASHES: usize = 4;
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both(bank::SCHEMA).await;
    // Nobody flushes often: commits of the last moments, which returned, are lost with the server.
    let mut config = bed.config();
    config
        .set("consumer", "flush_interval_ms", 2000)
        .set("kafka", "session.timeout.ms", 3000)
        .set("kafka", "heartbeat.interval.ms", 500);
    let subscriber = bed.subscriber().await;
    for lazy in ["wal_writer_delay = '10s'", "wal_writer_flush_after = '1GB'"] {
        subscriber.run(&format!("ALTER SYSTEM SET {lazy}")).await;
    }
    subscriber.run("SELECT pg_reload_conf()").await;
    let eight = bed.write(config.clone().set("consumer", "workers", 8), "eight");
    let mut pipeline = bed.pipeline_with(&config).await;
    bank::open(&bed.publisher().await).await;
    pipeline.catch_up().await;
    // It lasts until the last crash: what is taken back is what was committed just before one.
    let enough = Arc::new(AtomicBool::new(false));
    let load = tokio::spawn({
        let (url, enough) = (bed.publisher_url.clone(), Arc::clone(&enough));
        async move {
            while !enough.load(Ordering::Relaxed) {
                bank::load(&url, rand::random(), 2, 50).await;
            }
        }
    });
    let mut taken_back = 0;
    for config in [pipeline.config.clone(), eight] {
        pipeline.terminate_consumer().await;
        pipeline.config = config;
        pipeline
            .spawn_consumer()
            .expect(&[LANE, CATALOGUE])
            .expect_event("lock_query_failed");
        for number in 1..=CRASHES / 2 {
            pipeline.consumer().await_event("lane_taken").await;
            let there = crash(&bed, None).await;
            let position = taken_at(pipeline.consumer(), 1 + number).await;
            taken_back += usize::from(is_before(&bed, &position, &there).await);
        }
        pipeline.consumer().recovers(LANE, 1..=CRASHES / 2).await;
        pipeline.consumer().tells(CATALOGUE, 0..=CRASHES / 2);
    }
    // On a busy machine a flush can precede every kill, but a frozen consumer requests none.
    for _ in 0..10 {
        if taken_back > 0 {
            break;
        }
        let frozen = pipeline.consumer.take().unwrap();
        let there = crash(&bed, Some(&frozen)).await;
        frozen.kill().await;
        pipeline
            .spawn_consumer()
            .expect(&[LANE, CATALOGUE])
            .expect_event("lock_query_failed");
        let position = taken_at(pipeline.consumer(), 1).await;
        taken_back += usize::from(is_before(&bed, &position, &there).await);
    }
    // An owner that sleeps while its commits are lost; the next one goes on before them.
    let zombie = pipeline.consumer.take().unwrap();
    let there = crash(&bed, Some(&zombie)).await;
    pipeline.start_consumer();
    let position = taken_at(pipeline.consumer(), 1).await;
    taken_back += usize::from(is_before(&bed, &position, &there).await);
    zombie.resume();
    enough.store(true, Ordering::Relaxed);
    load.await.unwrap();
    pipeline.consumer().expect(&[LANE, CATALOGUE]);
    pipeline.catch_up_equal(&bed).await;
    zombie.kill().await;
    assert!(taken_back > 0, "no crash took anything back");
    bed.run_on_subscriber("ALTER SYSTEM RESET ALL").await;
    pipeline.terminate().await;
}

/// Crashes the subscriber once it has moved on, and starts it; up to where it had been seen. Just
/// before that a consumer is frozen.
async fn crash(bed: &Bed, frozen: Option<&Process>) -> String {
    let subscriber = bed.subscriber().await;
    let applied = "SELECT count(*) FROM transfer";
    let before: u64 = subscriber.value(applied).await.parse().unwrap();
    eventually("the subscriber moves on", async || {
        let now: u64 = subscriber.value(applied).await.parse().unwrap();
        now > before + 50
    })
    .await;
    frozen.into_iter().for_each(Process::pause);
    let newest = "SELECT max(end_lsn) FROM walbraid.progress";
    let there = subscriber.value(newest).await;
    bed.stack.kill(Server::Subscriber).await;
    bed.stack.start(Server::Subscriber).await;
    there
}

async fn is_before(bed: &Bed, one: &str, other: &str) -> bool {
    let is_before = format!("SELECT '{one}'::pg_lsn < '{other}'");
    bed.publisher().await.holds(&is_before).await
}

/// Where the lane was when the consumer took it for the so many-th time.
async fn taken_at(consumer: &Process, times: usize) -> String {
    let what = format!("the lane is taken {times} times");
    until(&what, PATIENCE, async || {
        let log = consumer.log();
        let taken = Vec::from_iter(log.iter().filter(|line| event("lane_taken").matches(line)));
        let line = taken.last().filter(|_| taken.len() >= times)?;
        Some(line.split_once("position=")?.1.to_owned())
    })
    .await
}

#[tokio::test]
async fn our_sessions_ended_again_and_again() {
    let bed = Bed::with_tables(bank::SCHEMA).await.watched();
    let mut config = bed.config();
    config.set("consumer", "workers", 8);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline
        .consumer()
        .expect(&[LANE, CATALOGUE])
        .expect_event("lock_query_failed");
    bank::open(&bed.publisher().await).await;
    pipeline.catch_up().await;
    let load = tokio::spawn({
        let url = bed.publisher_url.clone();
        async move { bank::load(&url, rand::random(), 2, 600).await }
    });
    let killer = bed.subscriber().await;
    let mut ended = 0;
    while !load.is_finished() {
        ended += 1;
        killer
            .run(
                "SELECT pg_terminate_backend(pid, 1000) FROM pg_stat_activity
                 WHERE datname = current_database() AND application_name LIKE 'walbraid %'",
            )
            .await;
        let ours = "SELECT count(*) > 0 FROM pg_stat_activity
             WHERE datname = current_database() AND application_name LIKE 'walbraid %'";
        killer.await_true(ours).await;
    }
    load.await.unwrap();
    pipeline.catch_up_equal(&bed).await;
    pipeline.consumer().recovers(LANE, 1..=ended).await;
    pipeline.consumer().tells(CATALOGUE, 0..=ended);
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_row_locked_by_somebody_else_is_waited_for() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let mut config = bed.config();
    config.set("consumer", "lock_timeout_ms", 300);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect(&[TARGET]);
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1, 0)").await;
    pipeline.catch_up().await;
    let holder = bed.subscriber().await;
    holder
        .run("BEGIN; SELECT FROM t WHERE id = 1 FOR UPDATE")
        .await;
    publisher.run("UPDATE t SET v = 1").await;
    pipeline.consumer().await_event("apply_retry_started").await;
    holder.run("COMMIT").await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.consumer().recovers(TARGET, 1..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn a_deadlock_with_somebody_else_is_no_stop() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    let other = bed.subscriber().await;
    // The apply session looks for a deadlock once; the other session waits with patience for it.
    let looks = format!("ALTER DATABASE {} SET deadlock_timeout = '5s'", bed.name);
    other.run(&looks).await;
    let mut config = bed.config();
    config.set("consumer", "lock_timeout_ms", 0);
    let mut pipeline = bed.pipeline_with(&config).await;
    pipeline.consumer().expect(&[TARGET]);
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1, 0), (2, 0)").await;
    pipeline.catch_up().await;
    other
        .run("SET deadlock_timeout = '1min'; BEGIN; SELECT FROM t WHERE id = 2 FOR UPDATE")
        .await;
    publisher
        .run("BEGIN; UPDATE t SET v = 1 WHERE id = 1; UPDATE t SET v = 1 WHERE id = 2; COMMIT")
        .await;
    let waiting = "SELECT count(*) > 0 FROM pg_stat_activity
         WHERE datname = current_database() AND wait_event_type = 'Lock'";
    other.await_true(waiting).await;
    other
        .run("SELECT FROM t WHERE id = 1 FOR UPDATE; COMMIT")
        .await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.consumer().recovers(TARGET, 1..=1).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn read_only_for_a_while() {
    let bed = Bed::new().await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.catch_up().await;
    pipeline.terminate_consumer().await;
    let subscriber = bed.subscriber().await;
    let set = |value| {
        format!(
            "ALTER DATABASE {} SET default_transaction_read_only = {value}",
            bed.name
        )
    };
    subscriber.run(&set("on")).await;
    pipeline.start_consumer();
    bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
    // Sessions that ask for read-write get it: a default is not a refusal.
    pipeline.catch_up().await;
    subscriber
        .run("SET default_transaction_read_only = off")
        .await;
    subscriber.run(&set("off")).await;
    bed.assert_equal().await;
    pipeline.terminate().await;
}

/// What is applied commits without waiting for a stand-by; so does whoever takes a lane over.
#[tokio::test]
async fn a_synchronous_stand_by_that_is_away_keeps_no_lane_from_being_taken() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    let subscriber = bed.subscriber().await;
    name_stand_by(&subscriber).await;
    pipeline.restart_consumer().await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    let reached = pipeline.run(&["wait", "--timeout", "60"]).await;
    // First of all, or nobody could end the test either.
    name_no_stand_by(&subscriber).await;
    reached.expect(0);
    bed.assert_equal().await;
    pipeline.terminate().await;
}

/// Commits that wait for stand-bys wait for ever.
async fn name_stand_by(subscriber: &Session) {
    subscriber
        .run("ALTER SYSTEM SET synchronous_standby_names = 'nobody'")
        .await;
    subscriber.run("SELECT pg_reload_conf()").await;
    let is_named = "SELECT current_setting('synchronous_standby_names') = 'nobody'";
    subscriber.await_true(is_named).await;
}

async fn name_no_stand_by(subscriber: &Session) {
    subscriber
        .run("ALTER SYSTEM RESET synchronous_standby_names")
        .await;
    subscriber.run("SELECT pg_reload_conf()").await;
}

/// The consumer's last words do not wait for the stand-by that its offsets wait for.
#[tokio::test]
async fn how_a_consumer_ended_is_told_while_its_synchronous_stand_by_is_away() {
    let bed = Bed::on(Stack::exclusive().await)
        .await
        .without(&["consumer.on_error"])
        .watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let subscriber = bed.subscriber().await;
    subscriber
        .run("ALTER TABLE t ADD CONSTRAINT few CHECK (id < 3)")
        .await;
    let mut config = bed.config();
    config.text("consumer", "ack", "replicated");
    let mut pipeline = bed.pipeline_with(&config).await;
    let publisher = bed.publisher().await;
    publisher.run("INSERT INTO t VALUES (1)").await;
    pipeline.catch_up().await;
    name_stand_by(&subscriber).await;
    publisher.run("INSERT INTO t VALUES (2)").await;
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity
         WHERE wait_event = 'SyncRep' AND application_name LIKE 'walbraid % side'";
    subscriber.await_true(waits).await;
    pipeline.terminate_consumer().await;
    let told = "SELECT concat_ws(' ', state, stop_kind) FROM walbraid.lanes";
    let asked_to = subscriber.value(told).await;
    pipeline.start_consumer();
    publisher.run("INSERT INTO t VALUES (3)").await;
    pipeline.consumer().stops(27).await;
    let refused = subscriber.value(told).await;
    // First of all, or nobody could end the test either.
    name_no_stand_by(&subscriber).await;
    assert_eq!([asked_to, refused], ["idle", "stopped row-refused"]);
    subscriber.run("ALTER TABLE t DROP CONSTRAINT few").await;
    pipeline.start_consumer();
    pipeline.finish_equal(&bed).await;
}

#[tokio::test]
async fn a_full_disk_is_waited_for() {
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
    let mut pipeline = bed.pipeline().await;
    pipeline.consumer().expect(&[TARGET]);
    let subscriber = bed.subscriber().await;
    let disk = FullDisk::under(&subscriber, "t").await;
    let publisher = bed.publisher().await;
    for id in 1..=3 {
        publisher.run(&format!("INSERT INTO t VALUES ({id})")).await;
    }
    let reason = pipeline.reason_of("retrying").await;
    assert!(reason.contains("No space left on device"), "{reason}");
    // It is tried again and again, and nothing is said of it.
    let tries = "SELECT xact_rollback FROM pg_stat_database WHERE datname = current_database()";
    let before: u64 = subscriber.value(tries).await.parse().unwrap();
    eventually("it is tried again", async || {
        let now: u64 = subscriber.value(tries).await.parse().unwrap();
        now >= before + 3
    })
    .await;
    pipeline.exit_with(3, &["wait", "--timeout", "1"]).await;
    disk.mend(&subscriber).await;
    pipeline.catch_up_equal(&bed).await;
    pipeline.consumer().recovers(TARGET, 1..=1).await;
    assert_eq!(pipeline.consumer().count_in_log("No space left"), 1);
    assert_eq!(pipeline.reason_of("running").await, "");
    pipeline.terminate().await;
}

//! Table copies with kills, errors and unusual transactions.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use walbraid_tests::bank;
use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, moment, until};

use super::{assert_synchronized, block_writes, initial, resync, until_table};

const BULK: &str = "CREATE TABLE bulk (n int, v text)";
const FILL_BULK: &str = "INSERT INTO bulk SELECT i, repeat('x', 1000)
                         FROM generate_series(1, 8000) i";

#[tokio::test]
async fn a_new_consumer_resumes_by_chunk_and_a_new_producer_starts_again() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(BULK).await;
    publisher.run(FILL_BULK).await;
    let mut config = initial(&bed);
    config.set("snapshot", "max_bytes_per_second", 500_000);
    let mut pipeline = bed.pipeline_with(&config).await;
    until_table(&subscriber, "bulk", "rows > 0").await;
    let copy = "SELECT copy::text FROM walbraid.table_sync";
    let first = subscriber.value(copy).await;
    pipeline.restart_producer().await;
    until_table(
        &subscriber,
        "bulk",
        &format!("rows > 0 AND copy <> '{first}'"),
    )
    .await;

    // The frozen consumer has a chunk in flight when its successor takes over.
    let blocker = block_writes(&bed, "bulk").await;
    let loaded_by = subscriber
        .value("SELECT xmin::text FROM bulk LIMIT 1")
        .await;
    until_blocking(&subscriber, &blocker).await;
    let mut frozen = pipeline.consumer.take().unwrap();
    frozen.expect_in_log("").pause();
    drop(blocker);
    pipeline.start_consumer();
    pipeline.consumer().await_event("table_copy_started").await;
    frozen.resume();
    assert_synchronized(&bed, &pipeline).await;
    let is_kept = format!("SELECT count(*) > 0 FROM bulk WHERE xmin::text = '{loaded_by}'");
    subscriber.assert_true(&is_kept).await;
}

/// Waits until a session of the observer's database waits for `blocker`.
async fn until_blocking(observer: &Session, blocker: &Session) {
    let pid = blocker.value("SELECT pg_backend_pid()").await;
    let sql = format!(
        "SELECT count(*) > 0 FROM pg_stat_activity
         WHERE datname = current_database() AND {pid} = ANY (pg_blocking_pids(pid))"
    );
    observer.await_true(&sql).await;
}

#[tokio::test]
async fn kills_under_load_lose_and_duplicate_nothing() {
    kills_under_load(1, "total").await;
}

#[tokio::test]
async fn kills_are_also_harmless_with_lanes_in_two_processes() {
    kills_under_load(3, "dependency").await;
}

async fn kills_under_load(partitions: u32, order: &str) {
    let bed = Bed::new().await;
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(&format!("{}; {BULK}", bank::SCHEMA)).await;
    bank::open(&publisher).await;
    publisher.run(FILL_BULK).await;
    let mut config = initial(&bed);
    if partitions > 1 {
        config
            .set("kafka", "partitions", partitions)
            .text("lanes", "order", order)
            .text("lanes", "key", "n");
    }
    let mut pipeline = bed.pipeline_with(&config).await;
    let mut second = Process::start(&pipeline.config, &["consume"]);
    second.expect_event("retry_started");
    let enough = AtomicBool::new(false);
    let load = async {
        while !enough.load(Ordering::Relaxed) {
            bank::load(&bed.publisher_url, rand::random(), 1, 10).await;
            publisher
                .run("INSERT INTO bulk VALUES (random() * 100)")
                .await;
            moment(Duration::from_millis(100)).await;
        }
    };
    let kills = async {
        for is_resync in [false, true] {
            if is_resync {
                resync(&pipeline, "--all").await;
            }
            for stage in ["rows > 0", "state = 'catching_up'"] {
                pipeline.consumer().expect_event("retry_started");
                until_table(
                    &subscriber,
                    "bulk",
                    &format!("({stage} OR state = 'ready')"),
                )
                .await;
                pipeline.restart_producer().await;
                pipeline.restart_consumer().await;
                // The older consumer is killed next.
                std::mem::swap(pipeline.consumer(), &mut second);
                second.expect_event("retry_started");
            }
            pipeline.catch_up().await;
            subscriber.assert_true(bank::INVARIANT).await;
            let is_exact = "SELECT count(v) = 8000 FROM bulk";
            subscriber.assert_true(is_exact).await;
        }
        enough.store(true, Ordering::Relaxed);
    };
    tokio::join!(load, kills);
    assert_synchronized(&bed, &pipeline).await;
}

#[tokio::test]
async fn a_transaction_prepared_before_the_snapshot_is_parked_at_its_commit() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both("CREATE TABLE t (n int)").await;
    let pipeline = bed
        .pipeline_with(bed.config().set("publisher", "two_phase", true))
        .await;
    let blocker = block_writes(&bed, "t").await;
    // A new slot waits twice for running transactions, but not for those that begin afterwards.
    let (first, second) = (bed.publisher().await, bed.publisher().await);
    first.run("BEGIN; INSERT INTO t VALUES (1)").await;
    resync(&pipeline, "public.t").await;
    until_blocking(&publisher, &first).await;
    second.run("BEGIN; INSERT INTO t VALUES (2)").await;
    first.run("COMMIT").await;
    until_blocking(&publisher, &second).await;
    let gid = |n: u32| format!("'{} {n}'", bed.name);
    for n in 3..=5 {
        let prepare = format!(
            "BEGIN; INSERT INTO t VALUES ({n}); PREPARE TRANSACTION {}",
            gid(n)
        );
        publisher.run(&prepare).await;
    }
    second.run("COMMIT").await;
    until_table(&subscriber, "t", "rows = 2").await;
    publisher.run(&format!("COMMIT PREPARED {}", gid(3))).await;
    publisher
        .run(&format!("ROLLBACK PREPARED {}", gid(4)))
        .await;
    subscriber
        .await_true("SELECT count(*) = 3 FROM walbraid.parked")
        .await;
    drop(blocker);
    until_table(&subscriber, "t", "state = 'ready'").await;
    publisher.run(&format!("COMMIT PREPARED {}", gid(5))).await;
    assert_synchronized(&bed, &pipeline).await;
}

#[tokio::test]
async fn a_truncate_and_a_renamed_column_during_a_copy_are_followed() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both(
        "CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1);
         CREATE TABLE b (id int PRIMARY KEY REFERENCES a, v text); INSERT INTO b VALUES (1);
         CREATE TABLE c (id int PRIMARY KEY REFERENCES b); INSERT INTO c VALUES (1)",
    )
    .await;
    let mut pipeline = bed.pipeline().await;
    let blocker = block_writes(&bed, "b").await;
    resync(&pipeline, "public.b").await;
    until_blocking(&subscriber, &blocker).await;
    publisher
        .run("TRUNCATE a CASCADE; INSERT INTO a VALUES (2); INSERT INTO b VALUES (2)")
        .await;
    subscriber
        .await_true("SELECT array_agg(id) = '{2}' FROM a")
        .await;
    drop(blocker);
    assert_synchronized(&bed, &pipeline).await;

    pipeline
        .consumer()
        .expect_in_log(event("table_copy_failed").with("public.b"));
    let blocker = bed.subscriber().await;
    blocker.run("BEGIN; ALTER TABLE b RENAME v TO w").await;
    resync(&pipeline, "public.b").await;
    until_blocking(&subscriber, &blocker).await;
    publisher
        .run("UPDATE b SET v = 'old'; ALTER TABLE b RENAME v TO w")
        .await;
    publisher.run("UPDATE b SET w = 'new'").await;
    blocker.run("COMMIT").await;
    assert_synchronized(&bed, &pipeline).await;
    assert_eq!(pipeline.consumer().count_in_log("does not exist"), 1);
}

#[tokio::test]
async fn marked_tables_are_copied_unless_a_copy_cannot_help() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both("CREATE TABLE late (n int); CREATE TABLE gone (n int); CREATE TABLE skipped (n int)")
        .await;
    subscriber.run("CREATE TABLE price (n numeric(5, 1))").await;
    publisher
        .run(
            "CREATE TABLE price AS SELECT 1.25 AS n;
             INSERT INTO late VALUES (1), (2); INSERT INTO skipped VALUES (1);
             DROP PUBLICATION everything; CREATE PUBLICATION everything FOR TABLE price, gone",
        )
        .await;
    let mut config = initial(&bed);
    config.set("consumer", "exclude_tables", r#"["public.skipped"]"#);
    let mut pipeline = bed.set_up(&config).await;
    publisher.run("DROP TABLE gone").await;
    pipeline.spawn_producer().expect_in_log("gone");
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    pipeline.config = bed.write(
        config.text("metrics", "listen", &address.to_string()),
        "metrics",
    );
    pipeline.spawn_consumer().expect_event("table_out_of_sync");
    pipeline.catch_up().await;
    publisher
        .run("ALTER PUBLICATION everything ADD TABLE late, skipped")
        .await;
    publisher.run("INSERT INTO late VALUES (3)").await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.value("SELECT sum(n) FROM late").await, "6");
    assert_eq!(subscriber.value("SELECT count(*) FROM skipped").await, "0");
    let marks = "SELECT string_agg(table_name || ' ' || cause, ', ' ORDER BY table_name)
                 FROM walbraid.out_of_sync";
    subscriber
        .assert_value(marks, "gone removed, price narrowed")
        .await;
    assert_eq!(pipeline.consumer().count_in_log(event("table_ready")), 2);
    until("the metrics show the copy", PATIENCE, async || {
        let (mut socket, mut text) = (TcpStream::connect(address).ok()?, String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        socket.read_to_string(&mut text).ok()?;
        text.contains(r#"table="public.late",state="ready"} 1"#)
            .then_some(())
    })
    .await;

    subscriber
        .run("ALTER TABLE price ALTER n TYPE numeric")
        .await;
    resync(&pipeline, "public.price").await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.value("SELECT n FROM price").await, "1.25");
    assert_eq!(subscriber.value(marks).await, "gone removed");
}

#[tokio::test]
async fn a_two_way_table_is_copied_only_on_request_and_under_an_origin() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both("CREATE TABLE t (n int); CREATE TABLE late (n int)")
        .await;
    publisher
        .run(
            "INSERT INTO late VALUES (1);
             DROP PUBLICATION everything; CREATE PUBLICATION everything FOR TABLE t",
        )
        .await;
    subscriber
        .run(
            "CREATE PUBLICATION back FOR ALL TABLES; INSERT INTO late VALUES (2);
             ALTER TABLE late REPLICA IDENTITY FULL,
                 ADD has_origin bool DEFAULT pg_replication_origin_session_is_setup()",
        )
        .await;
    let mut pipeline = bed
        .pipeline_with(initial(&bed).text("publisher", "origin", "none"))
        .await;
    publisher
        .run("ALTER PUBLICATION everything ADD TABLE late")
        .await;
    pipeline
        .consumer()
        .expect_event("table_out_of_sync")
        .await_event("table_out_of_sync")
        .await;
    resync(&pipeline, "public.t").await;
    pipeline.catch_up().await;
    assert_eq!(subscriber.value("SELECT n FROM late").await, "2");
    resync(&pipeline, "public.late").await;
    assert_synchronized(&bed, &pipeline).await;
    subscriber.assert_true("SELECT has_origin FROM late").await;
}

#[tokio::test]
async fn a_failed_copy_is_retried_and_deferred_ddl_outlasts_server_timeouts() {
    let bed = Bed::new().await.bare();
    let (publisher, subscriber) = bed.sessions().await;
    bed.both("CREATE TABLE good (v text); CREATE TABLE filled (v text)")
        .await;
    subscriber.run("CREATE TABLE bad (v int PRIMARY KEY)").await;
    publisher
        .run(
            "CREATE TABLE bad (v text PRIMARY KEY);
             INSERT INTO bad VALUES ('secret'); INSERT INTO good VALUES ('secret')",
        )
        .await;
    let mut pipeline = bed.set_up(&initial(&bed)).await;
    let name = &bed.name;
    subscriber
        .run(&format!(
            "INSERT INTO filled VALUES ('local');
             ALTER TABLE good ADD slow text DEFAULT pg_sleep(1.2)::text;
             ALTER DATABASE {name} SET statement_timeout = 1000;
             INSERT INTO walbraid.deferred_ddl (stream, table_schema, table_name, statement) VALUES
             ('{name}', 'public', 'good', 'CREATE INDEX by_v ON public.good (v)'),
             ('{name}', NULL, NULL,
              'ALTER TABLE public.good ADD FOREIGN KEY (v) REFERENCES public.bad')"
        ))
        .await;
    pipeline.start();
    pipeline.consumer().expect_event("table_copy_failed");
    until_table(&subscriber, "good", "state = 'ready'").await;
    subscriber
        .run(&format!("ALTER DATABASE {name} RESET ALL"))
        .await;
    subscriber
        .assert_true("SELECT to_regclass('by_v') IS NOT NULL")
        .await;
    until_table(&subscriber, "bad", "error LIKE '%integer: (a value)%'").await;
    until_table(&subscriber, "filled", "error LIKE '%already has rows%'").await;
    subscriber
        .assert_value("DELETE FROM filled RETURNING v", "local")
        .await;
    subscriber.run("ALTER TABLE bad ALTER v TYPE text").await;
    subscriber
        .await_true("SELECT count(*) = 0 FROM walbraid.deferred_ddl")
        .await;
    let has_key = "SELECT convalidated FROM pg_constraint WHERE conname = 'good_v_fkey'";
    subscriber.assert_true(has_key).await;
    assert_synchronized(&bed, &pipeline).await;
    assert_eq!(pipeline.consumer().count_in_log("secret"), 0);
}

//! Prepared transactions, from their PREPARE to what becomes of them, with everything that may
//! happen in between.
//!
//! On stacks of their own: a prepared transaction that stands keeps others from making slots.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::Instant;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::process::Process;
use walbraid_tests::session::{Session, with_database};
use walbraid_tests::soak;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::trouble::{CATALOGUE, LANE, TARGET};
use walbraid_tests::wait::{eventually, moment};

const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, v text)";
const IDS: &str =
    "SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM t WHERE id < 1000";

/// How long the soak takes, unless the run was told otherwise.
const SOAK_SECONDS: u64 = 12;

/// What [`life`] puts through the store, with the records' overhead.
const LIFE_BYTES: u64 = 8 << 20;

/// What one of the soak's prepared transactions takes there, with its marker and its indexes.
const PREPARED_BYTES: u64 = 4 << 10;

fn two_phase(bed: &Bed) -> Config {
    let mut config = bed.config();
    config
        .set("publisher", "two_phase", true)
        .set("consumer", "workers", 4)
        .set("consumer", "memory_bytes", 8 << 20);
    config
}

/// A gid as a literal: as long as it may be, with all that hurts.
fn gid(bed: &Bed) -> String {
    let mut gid = format!("{} a'b\"c\\d\ne\tü✓", bed.name);
    while gid.len() < 199 {
        gid.push('x');
    }
    let gid = gid.replace('\\', "\\\\").replace('\'', "\\'");
    format!("E'{}'", gid.replace('\n', "\\n").replace('\t', "\\t"))
}

async fn prepare(session: &Session, gid: &str, sql: &str) {
    session
        .run(&format!("BEGIN; {sql}; PREPARE TRANSACTION {gid}"))
        .await;
}

async fn ids(bed: &Bed) -> String {
    bed.subscriber().await.value(IDS).await
}

/// How many prepared transactions the store has, markers aside.
async fn open(bed: &Bed) -> String {
    let sql = "SELECT count(*) FROM walbraid.prepared WHERE commit_end_lsn IS NULL";
    bed.subscriber().await.value(sql).await
}

/// Both sides agree, and the store is empty.
async fn settled(bed: &Bed, pipeline: &Pipeline) {
    pipeline.catch_up_equal(bed).await;
    let subscriber = bed.subscriber().await;
    let empty = "SELECT NOT EXISTS (SELECT FROM walbraid.prepared)
                        AND NOT EXISTS (SELECT FROM walbraid.prepared_pieces)
                        AND NOT EXISTS (SELECT FROM pg_prepared_xacts)";
    subscriber.await_true(empty).await;
}

async fn restart_both(pipeline: &mut Pipeline) {
    pipeline.restart_producer().await;
    pipeline.restart_consumer().await;
}

/// Every kind of prepared transaction, each of them over restarts of both processes.
async fn life(bed: &Bed, pipeline: &mut Pipeline) {
    let session = bed.publisher().await;
    session.run("CREATE UNLOGGED TABLE hidden (id int)").await;
    let gid = &gid(bed);
    let named = |what: &str| format!("'{} {what}'", bed.name);
    prepare(&session, gid, "INSERT INTO t VALUES (1, 'prepared')").await;
    // One of which the WAL holds nothing but its end, and one that changes nothing published.
    prepare(&session, &named("hidden"), "INSERT INTO hidden VALUES (1)").await;
    prepare(
        &session,
        &named("empty"),
        "COMMENT ON TABLE t IS 'prepared'",
    )
    .await;
    prepare(&session, &named("gone"), "INSERT INTO t VALUES (3, 'gone')").await;
    let large = "INSERT INTO t SELECT i, repeat('x', 300) FROM generate_series(1000, 21000) i";
    prepare(&session, &named("large"), large).await;
    let elsewhere = Session::open(&with_database(&bed.publisher_url, "postgres")).await;
    prepare(
        &elsewhere,
        &named("elsewhere"),
        "SELECT pg_current_xact_id()",
    )
    .await;
    // What commits meanwhile goes on.
    session.run("INSERT INTO t VALUES (2, 'plain')").await;
    pipeline.catch_up().await;
    assert_eq!(
        (ids(bed).await.as_str(), open(bed).await.as_str()),
        ("2", "4")
    );

    let prepared = &pipeline.lane().await["prepared"];
    assert_eq!(prepared["transactions"], 4, "{prepared}");
    for one in prepared["oldest"].as_array().unwrap() {
        let held = one["holds_back_transactions"].as_u64();
        assert!(held > Some(0) && one["bytes"].as_u64() > Some(0), "{one}");
    }

    // Nothing but locks: of their PREPARE publishers before 18 say nothing, of their end they do.
    for what in ["locked", "let go"] {
        prepare(
            &session,
            &named(what),
            "SELECT FROM t WHERE id = 2 FOR SHARE",
        )
        .await;
    }
    pipeline.catch_up().await;

    restart_both(pipeline).await;
    for end in [
        format!("COMMIT PREPARED {}", named("locked")),
        format!("ROLLBACK PREPARED {}", named("let go")),
        format!("COMMIT PREPARED {}", named("hidden")),
        format!("COMMIT PREPARED {}", named("empty")),
        format!("ROLLBACK PREPARED {}", named("gone")),
        format!("COMMIT PREPARED {gid}"),
        format!("COMMIT PREPARED {}", named("large")),
    ] {
        session.run(&end).await;
    }
    let end = format!("COMMIT PREPARED {}", named("elsewhere"));
    elsewhere.run(&end).await;
    session.run("UPDATE t SET v = 'later' WHERE id = 1").await;
    settled(bed, pipeline).await;
    assert_eq!(ids(bed).await, "1 2");
}

/// One gid three times, with kills between the parts of its life.
async fn reuse(bed: &Bed, pipeline: &mut Pipeline) {
    let session = bed.publisher().await;
    let gid = &gid(bed);
    for round in 0..3 {
        let id = 100 + round;
        prepare(&session, gid, &format!("INSERT INTO t VALUES ({id}, 'r')")).await;
        match round {
            0 => pipeline.restart_consumer().await,
            1 => pipeline.catch_up().await,
            _ => restart_both(pipeline).await,
        }
        let end = if round == 1 { "ROLLBACK" } else { "COMMIT" };
        session.run(&format!("{end} PREPARED {gid}")).await;
        if round != 1 {
            restart_both(pipeline).await;
        }
    }
    settled(bed, pipeline).await;
    assert_eq!(ids(bed).await, "1 2 100 102");
}

/// Another member takes the lane over between PREPARE and COMMIT PREPARED.
async fn take_over(bed: &Bed, pipeline: &mut Pipeline) {
    let session = bed.publisher().await;
    let gid = &gid(bed);
    let mut second = Process::start(&pipeline.config, &["consume"]);
    second.expect(&[LANE]);
    prepare(&session, gid, "INSERT INTO t VALUES (200, 'taken over')").await;
    eventually("it is in the store", async || open(bed).await == "1").await;
    let first = pipeline.consumer.replace(second);
    first.unwrap().kill().await;
    session.run(&format!("COMMIT PREPARED {gid}")).await;
    settled(bed, pipeline).await;
}

#[tokio::test]
async fn twophase_over_a_crash_of_the_subscriber() {
    let bed = Bed::on(Stack::own(15, 18).await).await.watched();
    bed.both(TABLES).await;
    let mut config = two_phase(&bed);
    config
        .set("kafka", "session.timeout.ms", 6000)
        .set("consumer", "flush_interval_ms", 2000);
    let mut pipeline = bed.pipeline_with(&config).await;
    life(&bed, &mut pipeline).await;
    reuse(&bed, &mut pipeline).await;
    let session = bed.publisher().await;
    let gid = &gid(&bed);
    pipeline.consumer().expect(&[LANE, CATALOGUE, TARGET]);
    prepare(&session, gid, "INSERT INTO t VALUES (300, 'crash')").await;
    eventually("it is in the store", async || open(&bed).await == "1").await;
    // Perhaps it is not flushed yet: then it is read again.
    bed.stack.kill(Server::Subscriber).await;
    session.run(&format!("COMMIT PREPARED {gid}")).await;
    bed.stack.start(Server::Subscriber).await;
    settled(&bed, &pipeline).await;
    take_over(&bed, &mut pipeline).await;
    pipeline.terminate().await;
}

#[tokio::test]
async fn twophase_soak() {
    let length = soak::duration(Duration::from_secs(SOAK_SECONDS));
    let seed: u64 = rand::random();
    eprintln!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let bed = Bed::on(Stack::exclusive().await).await.watched();
    bed.both(TABLES).await;
    let mut pipeline = bed.pipeline_with(&two_phase(&bed)).await;
    life(&bed, &mut pipeline).await;
    let end = Instant::now() + length;
    let mut sessions = JoinSet::new();
    for number in 0..4 {
        let (url, name) = (bed.publisher_url.clone(), bed.name.clone());
        let random = StdRng::seed_from_u64(seed ^ (u64::from(number) + 1));
        sessions.spawn(async move { work(&url, &name, number, random, end).await });
    }
    while Instant::now() < end {
        moment(Duration::from_millis(random.random_range(300..3000))).await;
        match random.random_range(0..3) {
            0 => pipeline.restart_producer().await,
            1 => pipeline.restart_consumer().await,
            _ => restart_both(&mut pipeline).await,
        }
    }
    let mut prepared = 0;
    while let Some(ended) = sessions.join_next().await {
        prepared += ended.unwrap();
    }
    // On a busy machine, most of the load is still a backlog, and each transaction commits alone.
    pipeline.succeed(&["wait", "--timeout", "900"]).await;
    settled(&bed, &pipeline).await;
    store_is_bounded(&bed, prepared).await;
    pipeline.terminate().await;
}

/// The store, which is empty, takes no more room than what went through it since vacuum was there
/// last, and nothing of ours keeps vacuum from freeing that.
async fn store_is_bounded(bed: &Bed, prepared: u64) {
    let subscriber = bed.subscriber().await;
    let size = "SELECT pg_total_relation_size('walbraid.prepared')
                     + pg_total_relation_size('walbraid.prepared_pieces')";
    let size: u64 = subscriber.value(size).await.parse().unwrap();
    eprintln!("the store, now empty, takes {size} bytes after {prepared} transactions");
    let most = LIFE_BYTES + prepared * PREPARED_BYTES;
    assert!(size <= most, "{size} bytes after {prepared} transactions");
    eventually("vacuum frees the store", async || {
        subscriber
            .run("VACUUM walbraid.prepared, walbraid.prepared_pieces")
            .await;
        let freed = "SELECT sum(pg_relation_size(oid)) = 0 FROM pg_class
            WHERE oid IN (SELECT unnest(ARRAY[oid, reltoastrelid]) FROM pg_class
                          WHERE oid IN ('walbraid.prepared'::regclass,
                                        'walbraid.prepared_pieces'::regclass))";
        subscriber.holds(freed).await
    })
    .await;
}

/// Prepares, commits and rolls back under a few gids, again and again; all are finished at the end.
/// How many it prepared.
async fn work(url: &str, name: &str, number: u32, mut random: StdRng, end: Instant) -> u64 {
    let mut prepared = 0;
    let session = Session::open(url).await;
    let mut open: Vec<String> = Vec::new();
    let mut next = 10_000_000 * (number + 1);
    while Instant::now() < end || !open.is_empty() {
        // What is written while processes come and go must be caught up with at the end.
        moment(Duration::from_millis(random.random_range(2..30))).await;
        let over = Instant::now() >= end;
        let gid = format!("'{name} {number} {}'", random.random_range(0..3));
        let (first, second) = (next, next + 1);
        let rows = format!("INSERT INTO t VALUES ({first}, 'a'), ({second}, 'b')");
        match random.random_range(0..6) {
            0..=2 if !open.is_empty() => {
                let gid = open.swap_remove(random.random_range(0..open.len()));
                let how = if random.random_range(0..4) == 0 {
                    "ROLLBACK"
                } else {
                    "COMMIT"
                };
                session.run(&format!("{how} PREPARED {gid}")).await;
            }
            3 if !over => {
                // A row that nothing prepared has touched.
                session
                    .run(&format!("{rows}; DELETE FROM t WHERE id = {first}"))
                    .await;
                next += 2;
            }
            _ if !over && !open.contains(&gid) => {
                prepare(
                    &session,
                    &gid,
                    &format!("{rows}; UPDATE t SET v = 'c' WHERE id = {second}"),
                )
                .await;
                open.push(gid);
                prepared += 1;
                next += 2;
            }
            _ => {}
        }
    }
    prepared
}

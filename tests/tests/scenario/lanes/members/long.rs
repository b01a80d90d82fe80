//! Members that die, freeze or disagree; lanes that fail, are added, or outnumber the workers.

use std::time::Duration;

use walbraid_tests::bank;
use walbraid_tests::bed::Bed;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::soak;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};
use walbraid_tests::wait::{PATIENCE, eventually, moment, until};
use walbraid_tests::watch::Watch;

use super::tenants::{DEPENDENCY, IS_PREFIX, TOTAL, Tenants, one_logs};

/// Kills members and the producer, then freezes a member until the group has replaced it.
async fn kill_and_freeze(mut stream: Tenants, order: &str) -> (Tenants, Vec<Process>) {
    let settings = [order, "consumer.memory_bytes=8388608"];
    let load = stream.load();
    let mut members = vec![stream.member(&settings), stream.member(&settings)];
    for round in 0..soak::count(4, 6) {
        let seen = stream.subscriber.value("SELECT count(*) FROM entry").await;
        stream
            .until(&format!("SELECT count(*) > {seen} FROM entry"))
            .await;
        let large = format!(
            "INSERT INTO note SELECT {round} + i % 2 * 101, i, repeat('x', 1000)
             FROM generate_series(0, 2999) i"
        );
        stream
            .publisher
            .run(if round == 3 { "TRUNCATE note" } else { &large })
            .await;
        moment(Duration::from_millis(rand::random_range(0..600))).await;
        members.remove(0).kill().await;
        members.push(stream.member(&settings));
        if round % 2 == 1 {
            stream.pipeline.restart_producer().await;
        }
        assert!(
            stream
                .subscriber
                .holds("SELECT count(*) % 3000 = 0 FROM note")
                .await
        );
    }
    stream.pipeline.catch_up().await;
    let leader = "SELECT member FROM walbraid.lanes WHERE lane = 0";
    let leader = stream.subscriber.value(leader).await;
    members.sort_by_key(|member| !leader.ends_with(&format!(":{}", member.pid())));
    members[0].expect_in_log("WARN").pause();
    stream.until_applied_by(&[&members[1]]).await;
    members[0].resume();
    stream.pipeline.catch_up().await;
    load.stop().await;
    stream.pipeline.catch_up().await;
    (stream, members)
}

#[tokio::test]
async fn total_order_shows_a_prefix_under_kills() {
    let stream = Tenants::start(4).await;
    let prefix = Watch::start(&stream.bed.subscriber_url, IS_PREFIX).await;
    let (stream, members) = kill_and_freeze(stream, TOTAL).await;
    prefix.finish().await;
    stream.finish(members).await;
}

#[tokio::test]
async fn dependency_order_stays_consistent_under_kills() {
    let (stream, members) = kill_and_freeze(Tenants::start(4).await, DEPENDENCY).await;
    stream.finish(members).await;
}

async fn prepare(stream: &Tenants, id: u32) -> String {
    let gid = format!("'{} note {id}'", stream.bed.name);
    let sql = format!("BEGIN; INSERT INTO note VALUES ({id}, 0); PREPARE TRANSACTION {gid}");
    stream.publisher.run(&sql).await;
    format!("COMMIT PREPARED {gid}")
}

#[tokio::test]
async fn the_order_switches_after_a_crash_with_uneven_lanes_and_pending_prepares() {
    let stream = Tenants::start(4).await;
    let group = format!("walbraid.{}", stream.bed.name);
    let member = stream.member(&[DEPENDENCY, "consumer.lock_timeout_ms=0"]);
    stream.publisher.run("CALL move(1, 1)").await;
    let commit = prepare(&stream, 1).await;
    stream.publisher.run("CALL move(0, 0)").await;
    stream.pipeline.catch_up().await;

    let blocker = stream.bed.subscriber().await;
    blocker
        .run("BEGIN; SELECT FROM account WHERE tenant = 0 FOR UPDATE")
        .await;
    let unapplied = stream.bed.topic.end_after(1).await;
    for tenant in [0, 1, 2, 3].repeat(5) {
        stream
            .publisher
            .run(&format!("CALL move({tenant}, {tenant})"))
            .await;
    }
    stream.until("SELECT count(*) = 2 * 17 FROM entry").await;
    stream
        .pipeline
        .exit_with(3, &["wait", "--timeout", "2"])
        .await;
    let committed = async || stream.bed.topic.committed(&group).await;
    assert!(until("an offset is committed", PATIENCE, committed).await < unapplied);
    member.kill().await;
    blocker.run("ROLLBACK").await;

    stream.publisher.run(&commit).await;
    let commit = prepare(&stream, 2).await;
    let member = stream.member(&[TOTAL]);
    stream.pipeline.catch_up_equal(&stream.bed).await;
    let advanced = async || committed().await.filter(|offset| *offset >= unapplied);
    until("the offset follows", PATIENCE, advanced).await;
    member.kill().await;

    stream.publisher.run(&commit).await;
    let member = stream.member(&[DEPENDENCY]);
    stream
        .until("SELECT count(*) = 0 FROM walbraid.prepared")
        .await;
    stream.finish([member]).await;
}

#[tokio::test]
async fn members_that_disagree_follow_the_one_with_partition_zero() {
    let stream = Tenants::start(4).await;
    let load = stream.load();
    let mut members = Vec::new();
    for order in [TOTAL, DEPENDENCY] {
        let mut member = stream.member(&[order]);
        member.expect_event("lane_order_differs");
        members.push(member);
        stream.pipeline.catch_up().await;
    }
    one_logs(&members, "partition 0".into()).await;
    stream.pipeline.catch_up().await;
    members.remove(0).terminate().await;
    stream.until_applied_by(&[&members[0]]).await;
    members.push(stream.member(&[TOTAL]));
    members[1].expect_event("lane_order_differs");
    let is_total = "SELECT lane_order = 'total' FROM walbraid.lanes WHERE lane = 0";
    eventually("the new member leads or follows", async || {
        let follows = members[1].count_in_log(event("lane_order_differs")) > 0;
        follows || stream.subscriber.holds(is_total).await
    })
    .await;
    load.stop().await;
    stream.finish(members).await;
}

#[tokio::test]
async fn a_failed_or_blocked_lane_does_not_hold_up_lanes_that_share_its_engine() {
    let stream = Tenants::start(4).await;
    let mut member = stream.member(&[DEPENDENCY, "consumer.workers_total=2"]);
    member.expect_in_log(event("lane_stopped").with("is_confined=true"));
    member.expect_event("apply_retry_started");
    let write = async |tenants: &[(u32, u32)]| {
        for (a, b) in tenants {
            stream.publisher.run(&format!("CALL move({a}, {b})")).await;
        }
    };
    write(&[(0, 0)]).await;
    stream.pipeline.catch_up().await;
    stream
        .subscriber
        .run("ALTER TABLE entry ADD CONSTRAINT no CHECK (n <> 2)")
        .await;
    write(&[(1, 1), (3, 3), (2, 2), (3, 1)]).await;
    stream
        .until("SELECT array_agg(DISTINCT n) = '{1,3,4}' FROM entry")
        .await;
    stream
        .until("SELECT state = 'stopped' FROM walbraid.lanes WHERE lane = 1")
        .await;
    let lanes = stream.status().await;
    assert_eq!(lanes[1]["stop"], "row-refused");
    assert_eq!(lanes[2]["state"], "running");
    stream
        .pipeline
        .exit_with(4, &["wait", "--timeout", "60"])
        .await;
    stream
        .subscriber
        .run("ALTER TABLE entry DROP CONSTRAINT no")
        .await;
    stream.until("SELECT count(*) = 2 * 5 FROM entry").await;

    let blocker = stream.bed.subscriber().await;
    blocker
        .run("BEGIN; SELECT FROM account WHERE tenant = 0 FOR UPDATE")
        .await;
    write(&[(0, 0), (2, 2)]).await;
    stream
        .until("SELECT max(n) = 7 AND count(*) = 2 * 6 FROM entry")
        .await;
    blocker.run("ROLLBACK").await;
    stream.finish([member]).await;
}

#[tokio::test]
async fn two_failed_lanes_of_one_engine_stop_and_recover_separately() {
    let stream = Tenants::start(4).await;
    let mut member = stream.member(&[DEPENDENCY, "consumer.workers_total=1"]);
    member.expect_in_log(event("lane_stopped").with("is_confined=true"));
    let insert = async |tenant: u32, id: u32| {
        let sql = format!("INSERT INTO note VALUES ({tenant}, {id})");
        stream.publisher.run(&sql).await;
    };
    insert(0, 0).await;
    stream.pipeline.catch_up().await;
    let refuse = "ALTER TABLE note ADD CONSTRAINT one CHECK (tenant <> 1),
                                   ADD CONSTRAINT two CHECK (tenant <> 2)";
    stream.subscriber.run(refuse).await;
    insert(1, 1).await;
    insert(2, 2).await;
    // The second error is not final while the first lane is behind.
    for (lane, reason) in [(1, "constraint \"one\""), (2, "public.note (retry)")] {
        let sql = format!("SELECT reason LIKE '%{reason}%' IS TRUE FROM walbraid.lanes");
        stream.until(&format!("{sql} WHERE lane = {lane}")).await;
    }
    for (constraint, rows) in [("two", 2), ("one", 3)] {
        let accept = format!("ALTER TABLE note DROP CONSTRAINT {constraint}");
        stream.subscriber.run(&accept).await;
        let applied = format!("SELECT count(*) = {rows} FROM note");
        stream.until(&applied).await;
    }
    stream.finish([member]).await;
}

#[tokio::test]
async fn a_conflict_in_a_lane_that_is_behind_can_be_skipped_in_either_order() {
    let stream = Tenants::start(2).await;
    stream
        .subscriber
        .run("INSERT INTO note VALUES (1, 1), (1, 2)")
        .await;
    for row in ["0, 0", "1, 1", "1, 2", "0, 1"] {
        stream
            .publisher
            .run(&format!("INSERT INTO note VALUES ({row})"))
            .await;
    }
    let skip = async |failures: u32| {
        let from = "FROM walbraid.failed_transactions";
        stream
            .until(&format!("SELECT count(*) = {failures} {from}"))
            .await;
        let lsn = stream
            .subscriber
            .value(&format!("SELECT max(commit_lsn) {from}"))
            .await;
        stream.pipeline.succeed(&["skip", "--lsn", &lsn]).await;
    };
    let mut member = stream.member(&[DEPENDENCY]);
    member
        .expect_in_log(event("lane_stopped").with("is_confined=true"))
        .expect_event("table_out_of_sync");
    skip(1).await;
    stream
        .until("SELECT count(*) = 2 FROM walbraid.failed_transactions")
        .await;
    stream.until("SELECT count(*) = 4 FROM note").await;
    member.terminate().await;
    let mut member = stream.member(&[TOTAL]);
    member.expect_event("table_out_of_sync");
    assert_ne!(member.expect_in_log("ERROR").end().await, 0);
    skip(2).await;
    let mut member = stream.member(&[TOTAL]);
    member.expect_event("table_out_of_sync");
    stream.until_applied_by(&[&member]).await;
    stream.finish([member]).await;
}

#[tokio::test]
async fn lanes_are_added_under_load_until_they_outnumber_workers_and_origins() {
    let mut stream = Tenants::start(1).await;
    let settings = [DEPENDENCY, "consumer.workers_total=2"];
    let mut members = [stream.member(&settings), stream.member(&settings)];
    for member in &mut members {
        member.expect_event("extra_partitions");
    }
    let load = stream.load();
    for lanes in [3, 64] {
        stream.pipeline.catch_up().await;
        let setting = format!("kafka.partitions={lanes}");
        stream.pipeline.terminate_producer().await;
        let producer = Process::start(&stream.pipeline.config, &["produce", "--set", &setting]);
        stream.pipeline.producer = Some(producer);
        // A new partition may not have a leader yet.
        stream.pipeline.producer().expect(&[CARRYING, SLOT_IN_USE]);
        let used = "count(*) FILTER (WHERE transactions_applied > 0)";
        stream
            .until(&format!("SELECT {used} = {lanes} FROM walbraid.lanes"))
            .await;
        stream.until_applied_by(&[&members[0], &members[1]]).await;
    }
    load.stop().await;
    assert_eq!(stream.status().await.len(), 64);
    stream
        .until(
            "SELECT count(*) FILTER (WHERE application_name ~ ' worker ') = 4 AND count(*) <= 25
         FROM pg_stat_activity WHERE datname = current_database()",
        )
        .await;
    let origins = "SELECT count(*) FROM pg_replication_origin WHERE roname ~ current_database()";
    assert!(
        stream
            .subscriber
            .holds(&format!("SELECT ({origins}) <= 10"))
            .await
    );
    let (pipeline, bed) = stream.finish(members).await;
    pipeline.succeed(&["teardown"]).await;
    assert_eq!(bed.subscriber().await.value(origins).await, "0");
}

#[tokio::test]
async fn lanes_added_while_no_consumer_runs_appear_in_status_and_keep_total_order() {
    let mut stream = Tenants::start(1).await;
    stream.pipeline.producer().expect(&[CARRYING, SLOT_IN_USE]);
    let prefix = Watch::start(&stream.bed.subscriber_url, IS_PREFIX).await;
    stream.publisher.run("CALL move(1, 2)").await;
    stream
        .pipeline
        .succeed(&["setup", "--set", "kafka.partitions=3"])
        .await;
    stream
        .pipeline
        .producer()
        .wait_for_log(event("lanes_claimed").with(" 3 lanes"))
        .await;
    let load = stream.load();
    let lanes = stream.status().await;
    assert_eq!(lanes[2]["applied_lsn"], lanes[0]["applied_lsn"]);
    let mut member = stream.member(&[]);
    member.expect_event("extra_partitions");
    stream.until("SELECT count(*) > 50 FROM entry").await;
    load.stop().await;
    stream.pipeline.catch_up().await;
    prefix.finish().await;
    stream.finish([member]).await;
}

#[tokio::test]
async fn a_restart_skips_the_heartbeats_of_an_idle_lane_but_not_its_next_transaction() {
    let stream = Tenants::start(2).await;
    let member = stream.member(&[]);
    stream.publisher.run("CALL move(0, 0)").await;
    stream.publisher.run("CALL move(1, 1)").await;
    // Each TRUNCATE puts a heartbeat into the other lane.
    let truncates = "DO $$ BEGIN FOR i IN 1..700 LOOP TRUNCATE note; COMMIT; END LOOP; END $$";
    stream.publisher.run(truncates).await;
    stream.pipeline.catch_up().await;
    member.terminate().await;
    stream.publisher.run("CALL move(0, 0)").await;
    stream.publisher.run("CALL move(1, 1)").await;
    let member = stream.member(&[]);
    member.await_event("heartbeats_skipped").await;
    stream.pipeline.succeed(&["check"]).await;
    stream.finish([member]).await;
}

#[tokio::test]
async fn sixteen_lanes_survive_crashes_of_a_subscriber_with_default_limits() {
    let bed = Bed::on(Stack::own(18, 18).await).await.bare();
    bed.both(bank::SCHEMA).await;
    for setting in [
        "max_active_replication_origins = 10",
        "max_connections = 100",
        "wal_writer_delay = '10s'",
    ] {
        bed.run_on_subscriber(&format!("ALTER SYSTEM SET {setting}"))
            .await;
    }
    bed.stack.stop(Server::Subscriber).await;
    bed.stack.start(Server::Subscriber).await;
    let mut config = bed.config();
    config
        .set("kafka", "partitions", 16)
        .text("lanes", "key", "id")
        .set("consumer", "workers", 4)
        // A crash then takes back commits that have returned.
        .set("consumer", "flush_interval_ms", 2000);
    let mut pipeline = bed.produce_with(&config).await;
    bank::open(&bed.publisher().await).await;
    for order in [TOTAL, DEPENDENCY] {
        let start = |()| Process::start(&pipeline.config, &["consume", "--set", order]);
        let members = [(); 2].map(start);
        pipeline.catch_up().await;
        bank::load(&bed.publisher_url, rand::random(), 1, 300).await;
        bed.stack.kill(Server::Subscriber).await;
        bed.stack.start(Server::Subscriber).await;
        let watch = Watch::start(&bed.subscriber_url, bank::INVARIANT).await;
        pipeline.catch_up().await;
        watch.finish().await;
        bed.assert_equal().await;
        for mut member in members {
            assert_eq!(member.count_in_log(event("no_free_origin")), 0);
            member.expect_in_log("WARN");
            member.terminate().await;
        }
    }
    pipeline.terminate().await;
}

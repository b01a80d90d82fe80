//! Exporting one table again while the others continue.

use std::time::Duration;

use serde_json::json;
use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::log::event;
use walbraid_tests::process::Process;
use walbraid_tests::session::Session;
use walbraid_tests::wait::{PATIENCE, eventually, moment, until};

use super::{TABLE, alone, await_state, events, read_marks, start, start_marking, status, wait};
use crate::debezium::topics::EventTopics;

/// Starts an export of the tables `t` and `other`, which have one row each.
async fn start_export(bed: &Bed, config: &Config) -> (Pipeline, Process) {
    let create = format!(
        "{TABLE}; CREATE TABLE other (id int PRIMARY KEY);
         INSERT INTO t VALUES (1, 'a'); INSERT INTO other VALUES (1)"
    );
    bed.run_on_publisher(&create).await;
    let mut pipeline = bed.set_up(config).await;
    pipeline.start_producer();
    let exporter = start_marking(&pipeline, "export");
    wait(&pipeline).await;
    (pipeline, exporter)
}

/// Requests the rows of `t`. Their copy waits for the transaction of the returned session.
async fn begin_blocked_copy(bed: &Bed, pipeline: &Pipeline) -> Session {
    let blocker = bed.publisher().await;
    blocker.run("BEGIN; SELECT pg_current_xact_id()").await;
    pipeline.succeed(&["export", "--again", "t"]).await;
    await_state(pipeline, "copying").await;
    blocker
}

async fn await_other_events(bed: &Bed, count: usize) {
    eventually("the other table continues", async || {
        events(bed, "other").await.len() == count
    })
    .await;
}

#[tokio::test]
async fn other_tables_continue_while_one_is_exported_again_and_a_kill_loses_nothing() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let mut config = alone(&bed);
    config
        .set("export", "transaction_metadata", true)
        .set("publisher", "two_phase", true);
    config
        .set("kafka", "partitions", 2)
        .text("lanes", "key", "id");
    let (mut pipeline, exporter) = start_export(&bed, &config).await;
    let write = |id| format!("INSERT INTO other VALUES ({id}); INSERT INTO t VALUES ({id}, 'b')");
    let gid = format!("'{} held'", bed.name);
    publisher
        .run(&format!("BEGIN; {}; PREPARE TRANSACTION {gid}", write(2)))
        .await;
    wait(&pipeline).await;

    let blocker = begin_blocked_copy(&bed, &pipeline).await;
    let is_waiting = "SELECT count(*) > 0 FROM pg_stat_activity
        WHERE datname = current_database() AND wait_event = 'transactionid'";
    publisher.await_true(is_waiting).await;
    let complete_lsn = status(&pipeline).await["exported_lsn"].take();
    publisher.run(&format!("COMMIT PREPARED {gid}")).await;
    publisher.run(&write(3)).await;
    await_other_events(&bed, 3).await;
    assert_eq!(events(&bed, "t").await, ["r 1 a"]);
    assert_eq!(status(&pipeline).await["exported_lsn"], complete_lsn);
    let report = pipeline.succeed(&["status"]).await.stdout;
    assert!(report.contains("not atomic"), "{report}");

    exporter.kill().await;
    let earlier_copies = pipeline
        .producer()
        .count_in_log(event("table_read_started"));
    blocker.run("COMMIT").await;
    eventually("the copy has its snapshot", async || {
        let copies = pipeline
            .producer()
            .count_in_log(event("table_read_started"));
        copies > earlier_copies
    })
    .await;
    publisher.run(&write(4)).await;
    let exporter = start(&pipeline, "export");
    wait(&pipeline).await;
    let expected = [
        "r 1 a", "c 2 b", "c 3 b", "r 1 a", "r 2 b", "r 3 b", "c 4 b",
    ];
    assert_eq!(events(&bed, "t").await, expected);
    assert_eq!(events(&bed, "other").await, ["r 1", "c 2", "c 3", "c 4"]);
    pipeline.terminate_with(exporter).await;

    let all = EventTopics::new(&bed, &bed.name).read().await;
    let list = |topic: &str, pointer: &str| {
        let events = all.iter().filter(|event| event.topic == topic);
        json!(Vec::from_iter(
            events.filter_map(|event| event.value.pointer(pointer))
        ))
    };
    assert_eq!(
        list("transaction", "/event_count"),
        json!([null, 2, null, 2, null, 2])
    );
    assert_eq!(
        list("public.t", "/transaction/total_order"),
        json!([2, 2, 2])
    );
}

#[tokio::test]
async fn commands_end_while_the_export_commits_without_a_pause() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let (mut pipeline, exporter) = start_export(&bed, &alone(&bed)).await;
    let writing = async {
        loop {
            publisher.run("UPDATE t SET v = md5(v)").await;
            moment(Duration::from_millis(5)).await;
        }
    };
    let commands = async {
        for _ in 0..3 {
            pipeline.succeed(&["export", "--again", "t"]).await;
            wait(&pipeline).await;
            assert_eq!(status(&pipeline).await["state"], "running");
        }
    };
    tokio::select! { () = writing => {}, () = commands => {} }
    publisher.run("UPDATE t SET v = 'last'").await;
    wait(&pipeline).await;
    // Each exported row stands directly after the change that gave it its value.
    let events = events(&bed, "t").await;
    let rows = Vec::from_iter(events.windows(2).filter(|pair| pair[1].starts_with('r')));
    assert!(
        rows.len() == 3 && rows.iter().all(|pair| pair[0][1..] == pair[1][1..]),
        "{rows:?}"
    );
    pipeline.terminate_with(exporter).await;
}

#[tokio::test]
async fn a_held_change_is_lag_and_a_later_request_waits_unheld() {
    let bed = Bed::new().await.bare();
    let publisher = bed.publisher().await;
    let (mut pipeline, exporter) = start_export(&bed, &alone(&bed)).await;
    // PostgreSQL can refuse one of two snapshots that it builds at once. That copy is retried.
    let refused = "cannot build an initial slot snapshot";
    pipeline.producer().expect_in_log(refused);
    let blocker = begin_blocked_copy(&bed, &pipeline).await;
    pipeline.succeed(&["export", "--again", "other"]).await;
    until("the request is taken", PATIENCE, async || {
        status(&pipeline).await["tables"][0]["copied_rows"].as_u64()
    })
    .await;
    publisher.run("INSERT INTO other VALUES (2)").await;
    await_other_events(&bed, 2).await;
    let is_behind = async || {
        let report = pipeline
            .run(&["status", "--strict", "--max-lag", "1"])
            .await;
        (report.code != 0 && report.stdout.contains("changes wait for its existing")).then_some(())
    };
    assert_eq!(is_behind().await, None);
    publisher.run("INSERT INTO t VALUES (2, 'b')").await;
    until("the held change counts as lag", PATIENCE, is_behind).await;
    blocker.run("COMMIT").await;
    wait(&pipeline).await;
    assert_eq!(events(&bed, "other").await, ["r 1", "c 2", "r 1", "r 2"]);
    pipeline.terminate_with(exporter).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_cause_during_a_repair_needs_another_one() {
        let bed = Bed::new().await.bare();
        let (mut pipeline, exporter) = start_export(&bed, &alone(&bed)).await;
        let blocker = begin_blocked_copy(&bed, &pipeline).await;
        let changes = "INSERT INTO t VALUES (2, 'b'); TRUNCATE t; INSERT INTO other VALUES (2)";
        bed.run_on_publisher(changes).await;
        await_other_events(&bed, 2).await;
        blocker.run("COMMIT").await;
        wait(&pipeline).await;
        assert_eq!(
            events(&bed, "t").await,
            ["r 1 a", "c 2 b", "d 1 a", "tombstone", "d 2 b", "tombstone"]
        );
        assert!(read_marks(&pipeline).await["t"].contains("truncated"));
        pipeline.succeed(&["export", "--again", "t"]).await;
        wait(&pipeline).await;
        assert_eq!(read_marks(&pipeline).await, [].into());
        pipeline.terminate_with(exporter).await;
    }

    #[tokio::test]
    async fn a_table_that_cannot_be_copied_is_reported_and_holds_up_no_other() {
        let bed = Bed::new().await.bare();
        let (publisher, role) = (bed.publisher().await, &bed.name);
        let create = format!("CREATE ROLE {role} LOGIN REPLICATION PASSWORD 'secret'");
        publisher
            .run(&format!("{create} IN ROLE pg_read_all_data"))
            .await;
        let url = bed
            .publisher_url
            .replace("postgres@", &format!("{role}:secret@"));
        let (mut pipeline, mut exporter) =
            start_export(&bed, alone(&bed).text("publisher", "url", &url)).await;
        pipeline.producer().expect_event("table_read_failed");
        exporter.expect_event("retry_started");
        publisher
            .run(&format!(
                "REVOKE pg_read_all_data FROM {role}; GRANT SELECT ON other TO {role}"
            ))
            .await;
        pipeline.succeed(&["export", "--again", "t"]).await;
        await_state(&pipeline, "retrying").await;
        publisher
            .run("UPDATE t SET v = 'b'; INSERT INTO other VALUES (2)")
            .await;
        await_other_events(&bed, 2).await;
        assert_eq!(status(&pipeline).await["state"], "retrying");
        pipeline.succeed(&["export", "--again", "other"]).await;
        await_other_events(&bed, 4).await;
        await_state(&pipeline, "retrying").await;
        publisher
            .run(&format!("GRANT pg_read_all_data TO {role}"))
            .await;
        wait(&pipeline).await;
        assert_eq!(events(&bed, "t").await, ["r 1 a", "u 1 b", "r 1 b"]);
        await_state(&pipeline, "running").await;
        pipeline.terminate_with(exporter).await;
        publisher
            .run(&format!("DROP OWNED BY {role}; DROP ROLE {role}"))
            .await;
    }
}

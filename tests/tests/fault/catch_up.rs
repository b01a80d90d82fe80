//! Kills, refusals and other readers of the slot while a producer catches up through SQL.

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::log::event;
use walbraid_tests::process::run;

/// A stream with a backlog of small transactions, whose producer's role is no superuser.
async fn set_up_backlog(bed: &Bed, transactions: u32) -> Pipeline {
    let limit = format!("ALTER DATABASE {} SET temp_file_limit = '1GB'", bed.name);
    bed.run_on_publisher(&limit).await;
    bed.both(
        "ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO walbraid_scram;
         ALTER DEFAULT PRIVILEGES GRANT SELECT ON SEQUENCES TO walbraid_scram;
         ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO walbraid_scram;
         CREATE TABLE t (id serial PRIMARY KEY, v text)",
    )
    .await;
    let mut config = bed.config();
    let url = bed
        .publisher_url
        .replace("//postgres@", "//walbraid_scram:scram%20secret@");
    assert_ne!(url, bed.publisher_url);
    config
        .text("publisher", "url", &url)
        .set("producer", "catch_up_bytes", 100_000);
    let capture = run(
        &bed.write(&config, "capture"),
        &["setup", "--print-capture"],
    )
    .await;
    bed.run_on_publisher(&capture.expect(0).stdout).await;
    let pipeline = bed.set_up(&config).await;
    write_backlog(bed, transactions).await;
    pipeline
}

async fn write_backlog(bed: &Bed, transactions: u32) {
    let write = format!(
        "DO $$ BEGIN FOR n IN 1..{transactions} LOOP
             INSERT INTO t (v) SELECT generate_series(1, 20); COMMIT;
         END LOOP; PERFORM pg_sleep(1); END $$"
    );
    bed.run_on_publisher(&write).await;
}

async fn finish(bed: &Bed, mut pipeline: Pipeline) {
    pipeline.start_consumer();
    pipeline.finish_equal(bed).await;
}

/// Returns the output of `check`.
async fn check_refusal(cause: &str) -> String {
    let bed = Bed::new().await.watched();
    let mut pipeline = set_up_backlog(&bed, 1_000).await;
    bed.run_on_publisher(&cause.replace('@', &bed.name)).await;
    let report = pipeline.run(&["check"]).await.stdout;
    pipeline.start_producer();
    pipeline.producer().await_event("catch_up_refused").await;
    finish(&bed, pipeline).await;
    report
}

#[tokio::test]
async fn the_walsender_keeps_the_backlog_if_nothing_limits_temporary_files() {
    let report = check_refusal("ALTER DATABASE @ RESET temp_file_limit").await;
    assert!(report.contains("has no temp_file_limit"), "{report}");
}

#[tokio::test]
async fn the_walsender_takes_over_at_the_limit_for_temporary_files() {
    check_refusal("ALTER DATABASE @ SET work_mem = 64; ALTER DATABASE @ SET temp_file_limit = 400")
        .await;
}

mod long {
    use std::time::Duration;

    use tokio::process::Command;
    use walbraid_tests::clients::Client;
    use walbraid_tests::process::Process;
    use walbraid_tests::proxy::Proxy;
    use walbraid_tests::session::with_port;
    use walbraid_tests::stack::Stack;
    use walbraid_tests::trouble::{CARRYING, SLOT_IN_USE};
    use walbraid_tests::wait::moment;

    use super::*;

    /// Freezes the producer at a moment when it has only reserved the slot.
    async fn freeze_while_catching_up(bed: &Bed, pipeline: &mut Pipeline) {
        pipeline.start_producer();
        let publisher = bed.publisher().await;
        let is_free = format!(
            "SELECT NOT active FROM pg_replication_slots WHERE slot_name = '{}'",
            bed.name
        );
        let producer = pipeline.producer().expect(&[CARRYING, SLOT_IN_USE]);
        producer.await_event("catch_up_started").await;
        publisher.await_true(&is_free).await;
        producer.pause();
        publisher.until_free(&bed.name).await;
    }

    #[tokio::test]
    async fn the_walsender_takes_over_if_a_function_is_revoked() {
        for function in [
            "pg_replication_slot_advance",
            "pg_logical_slot_peek_binary_changes",
        ] {
            check_refusal(&format!("REVOKE ALL ON FUNCTION {function} FROM PUBLIC")).await;
        }
    }

    #[tokio::test]
    async fn a_failover_slot_is_not_read_beyond_its_standby() {
        let bed = Bed::on(Stack::own(18, 18).await).await.watched();
        let mut pipeline = set_up_backlog(&bed, 1_000).await;
        let publisher = bed.publisher().await;
        for statement in [
            "SELECT pg_create_physical_replication_slot('standby', true)",
            "ALTER SYSTEM SET synchronized_standby_slots = standby",
            "SELECT pg_reload_conf()",
        ] {
            publisher.run(statement).await;
        }
        let proxy = Proxy::to(&format!("127.0.0.1:{}", publisher.value("SHOW port").await)).await;
        let folder = tempfile::tempdir().unwrap();
        let mut standby = Command::new("pg_receivewal")
            .env("PATH", Client::find("pg_dump").await.search_path())
            .args([
                "--synchronous",
                "--slot=standby",
                "--directory=.",
                "--dbname",
            ])
            .arg(with_port(&bed.publisher_url, proxy.port()))
            .current_dir(&folder)
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let await_standby = async || {
            let has_all = "SELECT restart_lsn >= pg_current_wal_flush_lsn()
                           FROM pg_replication_slots WHERE slot_name = 'standby'";
            publisher.await_true(has_all).await;
        };
        let config = pipeline.config.clone();
        let produce = || Process::start(&config, &["produce", "--set=publisher.failover=true"]);
        await_standby().await;
        let producer = produce();
        producer.await_event("catch_up_ended").await;
        assert_eq!(producer.count_in_log(event("catch_up_refused")), 0);
        producer.terminate().await;

        write_backlog(&bed, 3_000).await;
        await_standby().await;
        proxy.freeze();
        write_backlog(&bed, 10).await;
        pipeline.producer = Some(produce());
        pipeline.start_consumer();
        pipeline.producer().await_event("catch_up_ended").await;
        moment(Duration::from_secs(1)).await;
        assert!(
            bed.subscriber()
                .await
                .holds("SELECT count(*) <= 80000 FROM t")
                .await
        );
        let is_behind = "SELECT max(confirmed_flush_lsn) FILTER (WHERE failover)
                             <= max(restart_lsn) FILTER (WHERE slot_name = 'standby')
                         FROM pg_replication_slots";
        publisher.assert_true(is_behind).await;
        proxy.pass(Duration::ZERO);
        pipeline.finish_equal(&bed).await;
        // The server's shutdown would wait for this connection.
        standby.kill().await.unwrap();
        proxy.cut();
        publisher.until_free("standby").await;
    }

    #[tokio::test]
    async fn kills_while_catching_up_lose_and_repeat_nothing() {
        let bed = Bed::new().await.watched();
        let mut pipeline = set_up_backlog(&bed, 10_000).await;
        for delay_ms in [0, 40, 100, 250] {
            pipeline.start_producer();
            let mut producer = pipeline.producer.take().unwrap();
            producer.expect(&[SLOT_IN_USE]);
            producer.await_event("catch_up_started").await;
            moment(Duration::from_millis(delay_ms)).await;
            producer.kill().await;
        }
        pipeline.spawn_producer().expect(&[SLOT_IN_USE]);
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn a_reserved_slot_keeps_a_standby_out_until_its_session_ends() {
        let bed = Bed::new().await.watched();
        let mut pipeline = set_up_backlog(&bed, 8_000).await;
        freeze_while_catching_up(&bed, &mut pipeline).await;
        let status = pipeline.succeed(&["status"]).await.stdout;
        assert!(status.contains("catching up through SQL"), "{status}");
        let mut standby = Process::start(&pipeline.config, &["produce"]);
        standby.expect(&[SLOT_IN_USE]);
        standby.await_event("slot_in_use").await;
        pipeline.producer.replace(standby).unwrap().kill().await;
        finish(&bed, pipeline).await;
    }

    #[tokio::test]
    async fn a_slot_that_is_advanced_between_two_batches_stops_the_producer() {
        let bed = Bed::new().await.unwatched("transactions are skipped");
        let mut pipeline = set_up_backlog(&bed, 8_000).await;
        freeze_while_catching_up(&bed, &mut pipeline).await;
        let skip = format!(
            "INSERT INTO t DEFAULT VALUES; COMMIT;
             SELECT pg_replication_slot_advance('{}', pg_current_wal_flush_lsn())",
            bed.name
        );
        bed.run_on_publisher(&skip).await;
        pipeline.producer().resume();
        pipeline.producer().stops(32).await;
    }

    #[tokio::test]
    async fn a_producer_that_ignores_the_reservation_does_no_harm() {
        let bed = Bed::new().await.watched();
        let mut pipeline = set_up_backlog(&bed, 8_000).await;
        freeze_while_catching_up(&bed, &mut pipeline).await;
        // An earlier release does not look at the advisory lock. This view hides it likewise.
        let publisher = bed.publisher().await;
        publisher
            .run(
                "SET allow_system_table_mods = on; ALTER VIEW pg_locks RENAME TO all_locks;
             CREATE VIEW pg_catalog.pg_locks AS
                 SELECT * FROM all_locks WHERE locktype <> 'advisory';
             GRANT SELECT ON pg_locks TO PUBLIC",
            )
            .await;
        let end = publisher
            .value("SELECT pg_current_wal_flush_lsn() - 9000000")
            .await;
        let other = Process::start(
            &pipeline.config,
            &["produce", "--set", "producer.catch_up_bytes=0"],
        );
        bed.until_confirmed(&end).await;
        other.kill().await;
        write_backlog(&bed, 10).await;
        pipeline.producer().resume();
        finish(&bed, pipeline).await;
    }
}

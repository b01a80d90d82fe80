//! The publisher goes back in time: it is restored from a snapshot, or a standby is promoted.

use std::path::PathBuf;
use std::process::Command;

use walbraid_tests::bed::{Bed, Pipeline};
use walbraid_tests::config::Config;
use walbraid_tests::stack::{Server, Stack};
use walbraid_tests::trouble::CARRYING;

/// A stream that has replicated row 1, and a copy of its publisher's data directory.
struct Snapshot {
    pipeline: Pipeline,
    bed: Bed,
    data: PathBuf,
}

impl Snapshot {
    async fn take() -> Snapshot {
        Self::take_with(|_| {}).await
    }

    async fn take_with(configure: impl FnOnce(&mut Config)) -> Snapshot {
        let bed = Bed::on(Stack::own(18, 18).await)
            .await
            .unwatched("the restore would discard the witness's rows");
        bed.both("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut config = bed.config();
        configure(&mut config);
        let mut pipeline = bed.pipeline_with(&config).await;
        pipeline.producer().expect(&[CARRYING]);
        bed.run_on_publisher("INSERT INTO t VALUES (1)").await;
        pipeline.catch_up().await;
        let data = PathBuf::from(bed.publisher().await.value("SHOW data_directory").await);
        bed.stack.stop(Server::Publisher).await;
        let copy = data.with_extension("copy");
        assert!(
            Command::new("cp")
                .arg("-a")
                .args([&data, &copy])
                .status()
                .unwrap()
                .success()
        );
        bed.stack.start(Server::Publisher).await;
        Snapshot {
            pipeline,
            bed,
            data,
        }
    }

    async fn insert(&self, id: u32) {
        self.bed
            .run_on_publisher(&format!("INSERT INTO t VALUES ({id})"))
            .await;
    }

    /// Writes WAL that is neither published nor captured.
    async fn pad(&self, rows: u32) {
        let sql = format!(
            "SET event_triggers = off;
             CREATE MATERIALIZED VIEW padding AS SELECT generate_series(1, {rows});
             DROP MATERIALIZED VIEW padding"
        );
        self.bed.run_on_publisher(&sql).await;
    }

    /// Lets heartbeats pass the snapshot.
    async fn advance(&self) {
        self.pad(10_000).await;
        self.pipeline.catch_up().await;
    }

    async fn restore(&self, promote: bool) {
        self.bed.stack.kill(Server::Publisher).await;
        std::fs::remove_dir_all(&self.data).unwrap();
        std::fs::rename(self.data.with_extension("copy"), &self.data).unwrap();
        if promote {
            std::fs::write(self.data.join("standby.signal"), "").unwrap();
        }
        self.bed.stack.start(Server::Publisher).await;
        if promote {
            assert!(
                self.bed
                    .publisher()
                    .await
                    .holds("SELECT pg_promote()")
                    .await
            );
        }
    }

    async fn assert_equal(&mut self) {
        self.pipeline.finish_equal(&self.bed).await;
    }
}

#[tokio::test]
async fn transactions_in_wal_that_old_heartbeats_covered_are_applied() {
    let mut test = Snapshot::take().await;
    test.advance().await;
    test.pipeline.terminate_producer().await;
    test.restore(false).await;
    test.insert(2).await;
    // The position of the old heartbeats does not satisfy `wait`.
    test.pipeline
        .exit_with(3, &["wait", "--timeout", "1"])
        .await;
    test.pad(40_000).await;
    test.insert(3).await;
    test.pipeline.start_producer();
    test.assert_equal().await;
}

#[tokio::test]
async fn a_failover_that_discards_only_heartbeats_needs_no_new_copy() {
    let mut test = Snapshot::take().await;
    test.advance().await;
    test.restore(true).await;
    test.insert(2).await;
    test.pipeline.catch_up_equal(&test.bed).await;

    // Once the topic is on the new timeline, a producer does not need its history.
    let publisher = test.bed.publisher().await;
    let lsn = publisher.value("SELECT pg_current_wal_lsn()").await;
    test.bed.until_confirmed(&lsn).await;
    publisher
        .run("ALTER ROLE CURRENT_USER SET log_replication_commands = on")
        .await;
    test.pipeline.restart_producer().await;
    test.insert(3).await;
    test.assert_equal().await;
    let log = std::fs::read_to_string(test.data.join("../../publisher.log")).unwrap();
    assert!(log.contains("command: IDENTIFY_SYSTEM"), "{log}");
    assert!(!log.contains("command: TIMELINE_HISTORY"), "{log}");
}

mod long {
    use super::*;

    /// Restores the publisher of four lanes, and moves the row through all of them in WAL that old
    /// heartbeats cover. Each update depends on the previous one. The producer is left stopped.
    async fn restored_with_lanes(order: &str, promote: bool) -> Snapshot {
        let mut test = Snapshot::take_with(|config| {
            config
                .set("kafka", "partitions", 4)
                .text("lanes", "key", "id")
                .text("lanes", "order", order);
        })
        .await;
        test.advance().await;
        test.pipeline.terminate_producer().await;
        test.restore(promote).await;
        let publisher = test.bed.publisher().await;
        for _ in 0..20 {
            publisher.run("UPDATE t SET id = id + 1").await;
        }
        test
    }

    #[tokio::test]
    async fn lanes_keep_their_order_after_a_failover() {
        for order in ["total", "dependency"] {
            let mut test = restored_with_lanes(order, true).await;
            test.pipeline.start_producer();
            test.assert_equal().await;
        }
    }

    #[tokio::test]
    async fn lanes_need_a_resync_after_a_restore_on_the_same_timeline() {
        let mut test = restored_with_lanes("dependency", false).await;
        test.pad(40_000).await;
        test.pipeline.start_producer();
        test.pipeline.consumer().stops(28).await;
        test.pipeline.start_consumer();
        let message = test.pipeline.consumer().stops(28).await;
        assert!(message.contains("without a new timeline"), "{message}");
        test.pipeline.succeed(&["resync", "--all", "--yes"]).await;
        test.pipeline.start_consumer();
        test.assert_equal().await;
    }

    #[tokio::test]
    async fn a_running_producer_stops_until_the_restored_wal_passes_the_topic() {
        let mut test = Snapshot::take().await;
        test.advance().await;
        test.restore(false).await;
        test.insert(2).await;
        let message = test.pipeline.producer().stops(30).await;
        assert!(message.contains("pg_switch_wal"), "{message}");
        test.bed.run_on_publisher("SELECT pg_switch_wal()").await;
        test.insert(3).await;
        test.pipeline.start_producer();
        test.assert_equal().await;
    }

    #[tokio::test]
    async fn a_restore_that_discards_a_replicated_transaction_stops_the_consumer() {
        let mut test = Snapshot::take().await;
        test.insert(9).await;
        test.advance().await;
        test.pipeline.terminate_producer().await;
        test.restore(false).await;
        test.pad(100).await;
        test.insert(2).await;
        test.pad(40_000).await;
        test.insert(3).await;
        test.pipeline.start_producer();
        test.pipeline.consumer().stops(28).await;
        test.pipeline.start_consumer();
        let message = test.pipeline.consumer().stops(28).await;
        assert!(message.contains("restored"), "{message}");
        test.pipeline.succeed(&["resync", "--all", "--yes"]).await;
        test.pipeline.start_consumer();
        test.assert_equal().await;
    }

    #[tokio::test]
    async fn resync_recovers_from_a_failover_that_lost_a_replicated_transaction() {
        let mut test = Snapshot::take().await;
        test.insert(9).await;
        test.advance().await;
        test.pipeline.terminate().await;
        test.restore(true).await;
        test.insert(2).await;
        test.pipeline.succeed(&["resync", "--all", "--yes"]).await;
        test.pipeline.start();
        test.pipeline.catch_up().await;
        test.insert(3).await;
        test.assert_equal().await;
    }
}

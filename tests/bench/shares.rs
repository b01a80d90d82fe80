//! `shares`: the share of transactions that fall back to serial apply.
//!
//! A transaction is *serial* if the analysis lets it run only alone, or must lock a whole table or
//! index for it. One that waits for a row is not, and neither is one that `auto` leaves on a single
//! worker, which analyzes nothing. So each backlog is drained twice: by a fixed number of workers,
//! for the analysis, and with the default settings. The counts are those of `explain --json`.
//!
//! It is a backlog because the consumer does not count a transaction as serial if no earlier one is
//! unfinished. A stream that keeps up would show too small a share. One workload is a control that
//! must be serial, so that a counter that stays at zero cannot pass.

mod report;
mod workload;

use walbraid_tests::bed::{Bed, Pipeline};

use self::report::WorkloadShares;
use self::workload::ShareWorkload;
use crate::backlog::explained;
use crate::database::checksum_as_text;

/// The most that `auto` uses by default.
const WORKERS: u32 = 8;

/// Measures each workload once. Returns whether all shares are within their limits.
pub(crate) async fn run() -> bool {
    let workloads = ShareWorkload::list();
    let mut measured = Vec::new();
    for workload in &workloads {
        measured.push(Box::pin(measure_workload(workload)).await);
    }
    // The table comes last, because the processes' logs would interrupt it.
    report::print_header(WORKERS);
    let mut missed = Vec::new();
    for (workload, shares) in workloads.iter().zip(measured) {
        shares.print_row(workload.name());
        if !shares.is_within_limits(workload.is_control()) {
            missed.push(workload.name());
        }
    }
    report::print_verdict(&missed);
    missed.is_empty()
}

async fn measure_workload(workload: &ShareWorkload) -> WorkloadShares {
    let source = Bed::new().await.without(&["snapshot.mode"]);
    workload.create_tables(&source).await;
    source.both("VACUUM ANALYZE").await;
    let parallel = BacklogStream::set_up(&source, workload, Some(WORKERS)).await;
    let default = BacklogStream::set_up(&source, workload, None).await;
    workload.write_backlog(&source).await;

    let publisher = source.publisher().await;
    // The loads commit asynchronously, so their WAL may not be written yet.
    publisher.run("CHECKPOINT").await;
    let end_lsn = publisher.value("SELECT pg_current_wal_lsn()").await;
    let parallel = parallel.drain_backlog(&end_lsn).await;
    let default = default.drain_backlog(&end_lsn).await;
    WorkloadShares::from_lanes(&parallel, &default)
}

/// A stream with its own slot, and its own copy of the subscriber's database.
struct BacklogStream {
    /// Declared before `bed`, so that the processes end before their databases are dropped.
    pipeline: Pipeline,
    bed: Bed,
    schema: &'static str,
}

impl BacklogStream {
    async fn set_up(source: &Bed, workload: &ShareWorkload, workers: Option<u32>) -> Self {
        let bed = source.with_copied_subscriber().await;
        let mut config = bed.config();
        config.remove_section("consumer");
        if let Some(workers) = workers {
            config.set("consumer", "workers", workers);
        }
        Self {
            pipeline: bed.set_up(&config).await,
            bed,
            schema: workload.schema(),
        }
    }

    /// Applies the backlog once all of it is in Kafka, and returns the lane of `explain --json`.
    async fn drain_backlog(mut self, end_lsn: &str) -> serde_json::Value {
        let pipeline = &mut self.pipeline;
        pipeline.start_producer();
        self.bed.until_confirmed(end_lsn).await;
        pipeline.start_consumer();
        pipeline.succeed(&["wait", "--timeout", "600"]).await;
        // Warnings, such as the one about rows that were not copied, do not change the counts.
        pipeline.producer().expect_in_log(" WARN ");
        pipeline.consumer().expect_in_log(" WARN ");
        // The consumer saves its counts when it stops.
        pipeline.terminate().await;
        let lane = explained(&pipeline.config).await;
        self.compare_tables().await;
        // This frees the replication origins for the next stream.
        self.pipeline.succeed(&["teardown", "--yes"]).await;
        lane
    }

    async fn compare_tables(&self) {
        let publisher = self.bed.publisher().await;
        let subscriber = self.bed.subscriber().await;
        let choose_schema = format!("SET search_path = {}", self.schema);
        publisher.run(&choose_schema).await;
        subscriber.run(&choose_schema).await;
        let expected = checksum_as_text(&publisher).await;
        assert!(!expected.is_empty(), "{} has no tables", self.schema);
        let applied = checksum_as_text(&subscriber).await;
        assert_eq!(applied, expected, "the tables differ");
    }
}

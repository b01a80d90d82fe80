//! The consumer's Prometheus metrics.
//!
//! Counters and gauges are atomics that their users hold. Each is labelled with the stream and,
//! if it is kept per lane, with the lane.

mod conflicts;
pub mod copies;
pub mod ddl;
mod dependence;
mod label;
mod sequences;

use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

use walbraid_apply::engine::Extent;

use self::conflicts::ConflictFamilies;
use self::copies::CopyMetrics;
use self::ddl::DdlFamilies;
use self::dependence::DependenceFamilies;
pub use self::dependence::DependenceMetrics;
use self::sequences::SequenceFamilies;
use crate::error::Cause;

/// Labels of a lane.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct LaneLabels {
    stream: String,
    lane: u32,
}

/// A lane and an operation.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct OperationLabels {
    stream: String,
    lane: u32,
    operation: Operation,
}

/// A lane and a cause of retries.
#[derive(Clone, Debug, EncodeLabelSet, Eq, Hash, PartialEq)]
struct CauseLabels {
    stream: String,
    lane: u32,
    cause: &'static str,
}

/// Operations on rows, as they are counted.
#[derive(Clone, Copy, Debug, EncodeLabelValue, Eq, Hash, PartialEq)]
#[allow(non_camel_case_types, missing_docs)]
pub enum Operation {
    insert,
    update,
    delete,
    truncate,
}

/// All metrics of a consumer, by lane.
#[derive(Clone, Debug)]
pub struct Metrics {
    stream: String,
    schema_drift: Gauge,
    delay_ms: Gauge,
    transactions: Family<LaneLabels, Counter>,
    units: Family<LaneLabels, Counter>,
    group_size: Family<LaneLabels, Histogram, fn() -> Histogram>,
    latency: Family<LaneLabels, Histogram, fn() -> Histogram>,
    rows: Family<OperationLabels, Counter>,
    missing: Family<OperationLabels, Counter>,
    conflicts: ConflictFamilies,
    sequences: SequenceFamilies,
    ddl: DdlFamilies,
    batched_rows: Family<LaneLabels, Counter>,
    retries: Family<CauseLabels, Counter>,
    lag_ms: Family<LaneLabels, Gauge>,
    lag_bytes: Family<LaneLabels, Gauge>,
    applied_lsn: Family<LaneLabels, Gauge<u64, AtomicU64>>,
    flushed_lsn: Family<LaneLabels, Gauge<u64, AtomicU64>>,
    committed_offset: Family<LaneLabels, Gauge>,
    buffer_bytes: Family<LaneLabels, Gauge>,
    large_changes: Family<LaneLabels, Gauge>,
    large_bytes: Family<LaneLabels, Gauge>,
    old_values_reads: Family<LaneLabels, Counter>,
    old_values_failed: Family<LaneLabels, Counter>,
    old_values_rows: Family<LaneLabels, Counter>,
    old_values_time: Family<LaneLabels, Counter>,
    old_values_unknown: Family<LaneLabels, Counter>,
    prepared: Family<LaneLabels, Gauge>,
    prepared_bytes: Family<LaneLabels, Gauge>,
    prepared_oldest: Family<LaneLabels, Gauge>,
    tables_out_of_sync: Family<LaneLabels, Gauge>,
    copies: CopyMetrics,
    running: Family<LaneLabels, Gauge>,
    stopped: Family<LaneLabels, Gauge>,
    retrying: Family<LaneLabels, Gauge>,
    workers: Family<LaneLabels, Gauge>,
    dependence: DependenceFamilies,
}

/// The metrics of one lane.
#[derive(Clone, Debug)]
pub struct LaneMetrics {
    /// Publisher transactions applied.
    pub transactions: Counter,
    /// Target transactions committed.
    pub units: Counter,
    /// Publisher transactions in a target transaction.
    pub group_size: Histogram,
    /// Seconds from a transaction's commit on the publisher to that on the subscriber.
    pub latency: Histogram,
    /// Rows inserted.
    pub inserts: Counter,
    /// Rows updated.
    pub updates: Counter,
    /// Rows deleted.
    pub deletes: Counter,
    /// TRUNCATEs.
    pub truncates: Counter,
    /// Rows written by statements for many rows, as part of those above.
    pub batched_rows: Counter,
    /// Rows to be updated that were not found.
    pub missing_updates: Counter,
    /// Rows to be deleted that were not found.
    pub missing_deletes: Counter,
    /// The age of the oldest unapplied transaction; 0 if there is none.
    pub lag_ms: Gauge,
    /// Publisher WAL between what was read and what was applied.
    pub lag_bytes: Gauge,
    /// End LSN of the newest transaction applied.
    pub applied_lsn: Gauge<u64, AtomicU64>,
    /// End LSN of the newest transaction the subscriber has flushed.
    pub flushed_lsn: Gauge<u64, AtomicU64>,
    /// The offset committed to the group.
    pub committed_offset: Gauge<i64, AtomicI64>,
    /// Bytes of records that are buffered.
    pub buffer_bytes: Gauge,
    /// Changes sent of a transaction that is applied while it arrives; 0 when there is none.
    pub large_changes: Gauge,
    /// Bytes of them.
    pub large_bytes: Gauge,
    /// Reads of old values.
    pub old_values_reads: Counter,
    /// Those that failed.
    pub old_values_failed: Counter,
    /// Rows that were read for their old values.
    pub old_values_rows: Counter,
    /// How long the subscriber took to answer, microseconds.
    pub old_values_time: Counter,
    /// Changes whose old values were not known.
    pub old_values_unknown: Counter,
    /// Prepared transactions in the store that are neither committed nor rolled back.
    pub prepared: Gauge,
    /// Bytes of them.
    pub prepared_bytes: Gauge,
    /// Age of the oldest, seconds.
    pub prepared_oldest: Gauge,
    /// 1 while the lane is applied by this process.
    pub running: Gauge,
    /// Tables that are marked out of sync.
    pub tables_out_of_sync: Gauge,
    /// Connections that apply.
    pub workers: Gauge,
    #[doc(hidden)]
    pub stopped: Gauge,
    #[doc(hidden)]
    pub retrying: Gauge,
    #[doc(hidden)]
    pub copies: CopyMetrics,
    delay_ms: Gauge,
    sequences: SequenceFamilies,
    ddl: DdlFamilies,
    conflicts: ConflictFamilies,
    retries: Family<CauseLabels, Counter>,
    dependence: DependenceFamilies,
    labels: LaneLabels,
}

impl Metrics {
    /// Registers all metrics.
    pub fn new(stream: &str, registry: &mut Registry) -> Self {
        let buckets: fn() -> Histogram = || Histogram::new(exponential_buckets(1.0, 2.0, 12));
        let seconds: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 2.0, 17));
        let metrics = Self {
            stream: stream.to_owned(),
            schema_drift: Gauge::default(),
            delay_ms: Gauge::default(),
            transactions: Family::default(),
            units: Family::default(),
            group_size: Family::new_with_constructor(buckets),
            latency: Family::new_with_constructor(seconds),
            rows: Family::default(),
            missing: Family::default(),
            conflicts: ConflictFamilies::default(),
            sequences: SequenceFamilies::default(),
            ddl: DdlFamilies::default(),
            batched_rows: Family::default(),
            retries: Family::default(),
            lag_ms: Family::default(),
            lag_bytes: Family::default(),
            applied_lsn: Family::default(),
            flushed_lsn: Family::default(),
            committed_offset: Family::default(),
            buffer_bytes: Family::default(),
            large_changes: Family::default(),
            large_bytes: Family::default(),
            old_values_reads: Family::default(),
            old_values_failed: Family::default(),
            old_values_rows: Family::default(),
            old_values_time: Family::default(),
            old_values_unknown: Family::default(),
            prepared: Family::default(),
            prepared_bytes: Family::default(),
            prepared_oldest: Family::default(),
            copies: CopyMetrics::default(),
            running: Family::default(),
            stopped: Family::default(),
            retrying: Family::default(),
            tables_out_of_sync: Family::default(),
            workers: Family::default(),
            dependence: DependenceFamilies::default(),
        };
        let registry = registry.sub_registry_with_prefix("walbraid_consumer");
        metrics.register(registry);
        metrics.register_states(registry);
        metrics.conflicts.register(registry);
        metrics.sequences.register(registry);
        metrics.ddl.register(registry);
        metrics.register_old_values(registry);
        metrics.copies.register(registry);
        metrics.register_prepared(registry);
        metrics.dependence.register(registry);
        let registry =
            registry.sub_registry_with_label(("stream".into(), stream.to_owned().into()));
        let help = "Objects whose schema has drifted from the publisher's";
        registry.register("schema_drift", help, metrics.schema_drift());
        let help = "The configured delay, which the lag and the latency do not include";
        registry.register("delay_milliseconds", help, metrics.delay_ms.clone());
        metrics
    }

    #[doc(hidden)]
    pub fn set_delay(&self, delay: Duration) {
        (self.delay_ms).set(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX));
    }

    #[doc(hidden)]
    pub fn schema_drift(&self) -> Gauge {
        self.schema_drift.clone()
    }

    fn register(&self, registry: &mut Registry) {
        registry.register(
            "transactions",
            "Publisher transactions applied and committed",
            self.transactions.clone(),
        );
        registry.register("units", "Target transactions committed", self.units.clone());
        registry.register(
            "unit_transactions",
            "Publisher transactions per target transaction",
            self.group_size.clone(),
        );
        registry.register(
            "latency_seconds",
            "Time from commit on the publisher to commit on the subscriber",
            self.latency.clone(),
        );
        registry.register("rows", "Rows written, by operation", self.rows.clone());
        registry.register(
            "missing_rows",
            "Rows to be updated or deleted that were not found",
            self.missing.clone(),
        );
        registry.register(
            "batched_rows",
            "Rows written by multi-row statements",
            self.batched_rows.clone(),
        );
        registry.register("retries", "Retries, by cause", self.retries.clone());
        registry.register(
            "lag_milliseconds",
            "Age of the oldest transaction that was read and not yet applied",
            self.lag_ms.clone(),
        );
        registry.register(
            "lag_bytes",
            "Publisher WAL read from the topic and not yet applied",
            self.lag_bytes.clone(),
        );
        registry.register(
            "applied_lsn",
            "End LSN of the last applied transaction",
            self.applied_lsn.clone(),
        );
        registry.register(
            "flushed_lsn",
            "End LSN of the last transaction flushed by the subscriber",
            self.flushed_lsn.clone(),
        );
        registry.register(
            "committed_offset",
            "Offset committed to the consumer group",
            self.committed_offset.clone(),
        );
        registry.register(
            "large_transaction_changes",
            "Changes sent so far for an incrementally applied transaction",
            self.large_changes.clone(),
        );
        registry.register(
            "large_transaction_bytes",
            "Bytes sent so far for an incrementally applied transaction",
            self.large_bytes.clone(),
        );
        registry.register(
            "buffer_bytes",
            "Bytes of records read and not yet committed",
            self.buffer_bytes.clone(),
        );
        registry.register(
            "tables_out_of_sync",
            "Tables that are marked out of sync",
            self.tables_out_of_sync.clone(),
        );
        registry.register(
            "running",
            "1 while this process applies the lane, 0 while it is a standby",
            self.running.clone(),
        );
        registry.register("workers", "Apply workers of the lane", self.workers.clone());
    }

    fn register_states(&self, registry: &mut Registry) {
        registry.register(
            "stopped",
            "1 while the lane is stopped at an error and this process waits for a repair",
            self.stopped.clone(),
        );
        registry.register(
            "retrying",
            "1 while the lane retries a temporary error",
            self.retrying.clone(),
        );
    }

    fn register_old_values(&self, registry: &mut Registry) {
        registry.register(
            "old_values_reads",
            "Queries for old values that the publisher did not send",
            self.old_values_reads.clone(),
        );
        registry.register(
            "old_values_failed_reads",
            "Failed queries for old values",
            self.old_values_failed.clone(),
        );
        registry.register(
            "old_values_rows",
            "Rows read for their old values",
            self.old_values_rows.clone(),
        );
        registry.register(
            "old_values_microseconds",
            "Time spent in queries for old values",
            self.old_values_time.clone(),
        );
        registry.register(
            "old_values_unknown",
            "Changes that made others wait because their old values were unknown",
            self.old_values_unknown.clone(),
        );
    }

    fn register_prepared(&self, registry: &mut Registry) {
        registry.register(
            "prepared_transactions",
            "Prepared transactions that are neither committed nor rolled back",
            self.prepared.clone(),
        );
        registry.register(
            "prepared_bytes",
            "Stored bytes of pending prepared transactions",
            self.prepared_bytes.clone(),
        );
        registry.register(
            "prepared_oldest_seconds",
            "Age of the oldest pending prepared transaction",
            self.prepared_oldest.clone(),
        );
    }

    /// The metrics of a lane.
    pub fn lane(&self, lane: u32) -> LaneMetrics {
        let labels = LaneLabels {
            stream: self.stream.clone(),
            lane,
        };
        let rows = |operation| {
            let stream = self.stream.clone();
            OperationLabels {
                stream,
                lane,
                operation,
            }
        };
        LaneMetrics {
            transactions: self.transactions.get_or_create_owned(&labels),
            units: self.units.get_or_create_owned(&labels),
            group_size: self.group_size.get_or_create_owned(&labels),
            latency: self.latency.get_or_create_owned(&labels),
            inserts: self.rows.get_or_create_owned(&rows(Operation::insert)),
            updates: self.rows.get_or_create_owned(&rows(Operation::update)),
            deletes: self.rows.get_or_create_owned(&rows(Operation::delete)),
            truncates: self.rows.get_or_create_owned(&rows(Operation::truncate)),
            batched_rows: self.batched_rows.get_or_create_owned(&labels),
            missing_updates: self.missing.get_or_create_owned(&rows(Operation::update)),
            missing_deletes: self.missing.get_or_create_owned(&rows(Operation::delete)),
            lag_ms: self.lag_ms.get_or_create_owned(&labels),
            lag_bytes: self.lag_bytes.get_or_create_owned(&labels),
            applied_lsn: self.applied_lsn.get_or_create_owned(&labels),
            flushed_lsn: self.flushed_lsn.get_or_create_owned(&labels),
            committed_offset: self.committed_offset.get_or_create_owned(&labels),
            buffer_bytes: self.buffer_bytes.get_or_create_owned(&labels),
            large_changes: self.large_changes.get_or_create_owned(&labels),
            large_bytes: self.large_bytes.get_or_create_owned(&labels),
            old_values_reads: self.old_values_reads.get_or_create_owned(&labels),
            old_values_failed: self.old_values_failed.get_or_create_owned(&labels),
            old_values_rows: self.old_values_rows.get_or_create_owned(&labels),
            old_values_time: self.old_values_time.get_or_create_owned(&labels),
            old_values_unknown: self.old_values_unknown.get_or_create_owned(&labels),
            prepared: self.prepared.get_or_create_owned(&labels),
            prepared_bytes: self.prepared_bytes.get_or_create_owned(&labels),
            prepared_oldest: self.prepared_oldest.get_or_create_owned(&labels),
            tables_out_of_sync: self.tables_out_of_sync.get_or_create_owned(&labels),
            copies: self.copies.clone(),
            delay_ms: self.delay_ms.clone(),
            running: self.running.get_or_create_owned(&labels),
            stopped: self.stopped.get_or_create_owned(&labels),
            retrying: self.retrying.get_or_create_owned(&labels),
            workers: self.workers.get_or_create_owned(&labels),
            conflicts: self.conflicts.clone(),
            sequences: self.sequences.clone(),
            ddl: self.ddl.clone(),
            retries: self.retries.clone(),
            dependence: self.dependence.clone(),
            labels,
        }
    }
}

impl LaneMetrics {
    /// Counters of dependence, for an engine that begins to count.
    #[doc(hidden)]
    pub fn dependence(&self) -> DependenceMetrics {
        DependenceMetrics::new(&self.dependence, self.labels.clone())
    }

    /// A transaction that was committed so long ago on the publisher is committed here. Clocks may
    /// differ.
    #[doc(hidden)]
    pub fn took(&self, since_commit_us: i64) {
        let latency_us = since_commit_us.saturating_sub(self.delay_us());
        self.latency.observe(latency_us.max(0) as f64 / 1e6);
    }

    /// The part of a transaction's age that is intended.
    #[doc(hidden)]
    pub fn delay_us(&self) -> i64 {
        self.delay_ms.get().saturating_mul(1_000)
    }

    /// What was sent of a large transaction.
    #[doc(hidden)]
    pub fn tell_large(&self, sent: Extent) {
        let gauge = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        self.large_changes.set(gauge(sent.changes));
        self.large_bytes.set(gauge(sent.bytes));
    }

    /// Sets the state of a lane that this process owns. One that retries still counts as running.
    #[doc(hidden)]
    pub fn set_state(&self, is_stopped: bool, is_retrying: bool) {
        self.running.set(i64::from(!is_stopped));
        self.stopped.set(i64::from(is_stopped));
        self.retrying.set(i64::from(is_retrying));
    }

    /// The lane is this process' no longer, and its state another's to tell. What was counted
    /// stays, and how far the lane came.
    #[doc(hidden)]
    pub fn given_up(&self) {
        for gauge in [
            &self.lag_ms,
            &self.lag_bytes,
            &self.buffer_bytes,
            &self.large_changes,
            &self.large_bytes,
            &self.prepared,
            &self.prepared_bytes,
            &self.prepared_oldest,
            &self.running,
            &self.stopped,
            &self.retrying,
            &self.tables_out_of_sync,
            &self.workers,
        ] {
            gauge.set(0);
        }
    }

    /// Counts a retry.
    pub fn retried(&self, cause: Cause) {
        self.retried_times(cause.name(), 1);
    }

    /// Counts retries of a cause by its name.
    pub fn retried_times(&self, cause: &'static str, times: u64) {
        if times > 0 {
            let LaneLabels { stream, lane } = self.labels.clone();
            self.retries
                .get_or_create(&CauseLabels {
                    stream,
                    lane,
                    cause,
                })
                .inc_by(times);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_counted_is_exposed_by_stream_and_lane() {
        let mut registry = Registry::default();
        let metrics = Metrics::new("shop", &mut registry);
        let lane = metrics.lane(0);
        lane.transactions.inc_by(3);
        lane.inserts.inc();
        lane.retried(Cause::Lock);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "walbraid_consumer_transactions_total{stream=\"shop\",lane=\"0\"} 3",
            "walbraid_consumer_rows_total{stream=\"shop\",lane=\"0\",operation=\"insert\"} 1",
            "walbraid_consumer_retries_total{stream=\"shop\",lane=\"0\",cause=\"lock\"} 1",
        ] {
            assert!(text.contains(line), "{line} is not in\n{text}");
        }
    }

    #[test]
    fn a_lane_that_was_given_up_has_no_state() {
        let mut registry = Registry::default();
        let lane = Metrics::new("shop", &mut registry).lane(0);
        lane.lag_ms.set(60_000);
        lane.prepared_oldest.set(600);
        lane.applied_lsn.set(5);
        lane.tell_large(Extent {
            records: 1,
            changes: 7,
            bytes: 700,
        });
        lane.given_up();
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let kept: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with("walbraid"))
            .filter(|line| !line.ends_with(" 0") && !line.ends_with(" 0.0"))
            .collect();
        assert_eq!(
            kept,
            ["walbraid_consumer_applied_lsn{stream=\"shop\",lane=\"0\"} 5"]
        );
    }
}

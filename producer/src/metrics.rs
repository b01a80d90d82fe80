//! The producer's Prometheus metrics, named `walbraid_producer_…`.
//!
//! The pipeline sets them as it works, and never reads them.

mod catch_up;
mod ddl;
pub(crate) mod lag;
pub(crate) mod lanes;
pub(crate) mod latency;
pub(crate) mod sequences;
mod table_sync;

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use walbraid_schemas::process::sample::PipelineSample;
use walbraid_schemas::{Lsn, metric_set};

use crate::metrics::latency::LinkLatency;

/// What the producer is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub(crate) enum ProducerState {
    /// Reaching publisher, Kafka and registry, and waiting for the slot.
    Connecting,
    /// Writing its claim and looking for the slot's place in the log.
    Claiming,
    /// Carrying transactions.
    Streaming,
    /// Carrying nothing because Kafka does not acknowledge.
    Stalled,
    /// Waiting before the next try after a transient failure.
    Waiting,
    /// Ended.
    Stopped,
    /// Waiting for another producer to release the slot.
    Standby,
}

impl ProducerState {
    const ALL: [ProducerState; 7] = [
        ProducerState::Connecting,
        ProducerState::Claiming,
        ProducerState::Streaming,
        ProducerState::Stalled,
        ProducerState::Waiting,
        ProducerState::Stopped,
        ProducerState::Standby,
    ];
}

/// Why something was tried again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelValue)]
pub(crate) enum RetryCause {
    /// The publisher's connection.
    Publisher,
    /// The slot is held by another walsender.
    Slot,
    /// Kafka.
    Kafka,
    /// Another producer claimed the lane.
    Claim,
    /// The schema registry.
    Registry,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StateLabel {
    state: ProducerState,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CauseLabel {
    cause: RetryCause,
}

type LsnGauge = Gauge<u64, AtomicU64>;

/// A histogram of seconds, from 1 ms to 65 s.
fn seconds_histogram() -> Histogram {
    Histogram::new(exponential_buckets(0.001, 2.0, 17))
}

metric_set! {
    /// The producer's metrics.
    pub(crate) struct ProducerMetrics {
        pub(crate) transactions: Counter => "transactions",
            "Transactions and other chain links written to the topic";
        pub(crate) rows: Counter => "rows", "Row changes written to the topic";
        pub(crate) bytes: Counter => "bytes", "Bytes of records written to the topic";
        pub(crate) records: Counter => "records", "Records written to the topic";
        pub(crate) heartbeats: Counter => "heartbeats", "Heartbeats written to the topic";
        pub(crate) claims: Counter => "claims", "Claims written to the topic";
        pub(crate) schemas: Counter => "schemas", "Table schemas registered";
        pub(crate) pending_records: LsnGauge => "pending_records", "Records not yet acknowledged";
        pub(crate) pending_bytes: LsnGauge => "pending_bytes",
            "Memory of records not yet acknowledged";
        pub(crate) streams_open: LsnGauge => "streams_open", "Streamed transactions in progress";
        pub(crate) spool_memory_bytes: LsnGauge => "spool_memory_bytes",
            "Memory used by streamed transactions in progress";
        pub(crate) spool_disk_bytes: LsnGauge => "spool_disk_bytes",
            "Disk space used by streamed transactions in progress";
        pub(crate) lag: lag::LagMetrics;
        pub(crate) failover_at_risk: LsnGauge => "failover_at_risk",
            "1 while the stream would not survive a failover of the publisher";
        pub(crate) snapshot: table_sync::SnapshotMetrics;
        pub(crate) catch_up: catch_up::CatchUpMetrics;
        pub(crate) ddl: ddl::DdlMetrics;
        pub(crate) sequences: sequences::SequenceMetrics;
        pub(crate) lanes: lanes::ProducerLaneMetrics;
        received_lsn: LsnGauge => "received_lsn", "WAL received from the publisher";
        published_lsn: LsnGauge => "published_lsn", "WAL sent to Kafka";
        confirmed_lsn: LsnGauge => "confirmed_lsn", "WAL confirmed to the publisher";
        lag_bytes: LsnGauge => "lag_bytes", "WAL received and not yet confirmed";
        latency: Histogram = seconds_histogram() => "latency_seconds",
            "Time from commit on the publisher to acknowledgement by Kafka";
        acknowledgement: Histogram = seconds_histogram() => "acknowledgement_seconds",
            "Time from sending a transaction to its acknowledgement by Kafka";
        retries: Family<CauseLabel, Counter> => "retries", "Retries after temporary failures";
        state: Family<StateLabel, Gauge> => "state", "1 for the producer's current state";
    }
}

impl ProducerMetrics {
    /// Makes the metrics of a stream known to `registry`.
    pub(crate) fn register(registry: &mut Registry, stream: &str) -> ProducerMetrics {
        let metrics = ProducerMetrics::default();
        let labels = [("stream".into(), stream.to_owned().into())];
        let registry = registry
            .sub_registry_with_prefix("walbraid_producer")
            .sub_registry_with_labels(labels.into_iter());
        metrics.register_in(registry);
        metrics.lanes.create_series();
        metrics.set_state(ProducerState::Connecting);
        metrics
    }

    pub(crate) fn set_state(&self, now: ProducerState) {
        if now == ProducerState::Standby {
            self.lag.reset();
        }
        for state in ProducerState::ALL {
            let gauge = self.state.get_or_create(&StateLabel { state });
            gauge.set(i64::from(state == now));
        }
    }

    pub(crate) fn is_in_state(&self, state: ProducerState) -> bool {
        self.state.get_or_create(&StateLabel { state }).get() == 1
    }

    pub(crate) fn sample(&self) -> PipelineSample {
        PipelineSample {
            is_ready: self.is_ready(),
            transactions: self.transactions.get(),
            lag_bytes: self.lag_bytes.get(),
            ..PipelineSample::default()
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.is_in_state(ProducerState::Streaming) || self.is_in_state(ProducerState::Standby)
    }

    pub(crate) fn retry(&self, cause: RetryCause) {
        self.retries.get_or_create(&CauseLabel { cause }).inc();
    }

    /// Kafka has acknowledged a link.
    pub(crate) fn took(&self, took: &LinkLatency) {
        if let Some(since_commit) = took.since_commit {
            self.latency.observe(since_commit.as_secs_f64());
        }
        let since_written = took.since_written.as_secs_f64();
        self.acknowledgement.observe(since_written);
    }

    pub(crate) fn set_received(&self, lsn: Lsn) {
        self.received_lsn.set(lsn.0);
        self.set_lag();
    }

    pub(crate) fn set_published(&self, lsn: Lsn) {
        self.published_lsn.set(lsn.0);
    }

    pub(crate) fn set_confirmed(&self, lsn: Lsn) {
        self.confirmed_lsn.set(lsn.0);
        self.set_lag();
    }

    fn set_lag(&self) {
        let lag = self
            .received_lsn
            .get()
            .saturating_sub(self.confirmed_lsn.get());
        self.lag_bytes.set(lag);
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn alerts_and_dashboard_ask_for_what_is_exposed() {
        const ASKING: [&str; 2] = [
            include_str!("../../compose/monitoring/alerts.yaml"),
            include_str!("../../compose/monitoring/dashboard.json"),
        ];
        let mut registry = Registry::default();
        // What has labels of its own is exposed once it has counted.
        ProducerMetrics::register(&mut registry, "shop").retry(RetryCause::Kafka);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        let words = ASKING
            .iter()
            .flat_map(|asking| asking.split(|letter| !matches!(letter, 'a'..='z' | '_')));
        for name in words.filter(|word| word.starts_with("walbraid_producer_")) {
            assert!(
                text.contains(&format!("\n{name}{{")),
                "{name} is not in\n{text}"
            );
        }
    }

    #[test]
    fn a_producer_is_ready_while_it_streams_or_stands_by() {
        let metrics = ProducerMetrics::default();
        let mut states = ProducerState::ALL.to_vec();
        states.retain(|state| {
            metrics.set_state(*state);
            metrics.is_ready()
        });
        assert_eq!(states, [ProducerState::Streaming, ProducerState::Standby]);
    }
}

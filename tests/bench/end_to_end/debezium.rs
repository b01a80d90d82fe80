//! Debezium's source connector and its JDBC sink, both tuned for throughput.
//!
//! The sink needs a key, so it runs only the workload `sysbench`. It keeps no order between tables,
//! so each table gets a last row of its own.

use std::rc::Rc;
use std::time::Duration;

use walbraid_tests::bed::Bed;
use walbraid_tests::connect::{ConnectWorker, ConnectorConfig};
use walbraid_tests::session::Session;

use super::workload::SYSBENCH_TABLES;

const DEADLINE: Duration = Duration::from_secs(1200);

const SOURCE_SETTINGS: [[&str; 2]; 8] = [
    ["snapshot.mode", "no_data"],
    ["tombstones.on.delete", "false"],
    ["max.batch.size", "8192"],
    ["max.queue.size", "32768"],
    ["poll.interval.ms", "10"],
    ["producer.override.batch.size", "1000000"],
    ["producer.override.linger.ms", "20"],
    ["producer.override.compression.type", "lz4"],
];

const SINK_SETTINGS: [[&str; 2]; 6] = [
    ["batch.size", "5000"],
    ["use.reduction.buffer", "true"],
    ["hibernate.connection.reWriteBatchedInserts", "true"],
    ["consumer.override.max.poll.records", "5000"],
    ["consumer.override.max.partition.fetch.bytes", "8000000"],
    // The sink finds a new topic only when it refreshes its metadata.
    ["consumer.override.metadata.max.age.ms", "500"],
];

/// The two connectors of one replica.
pub(super) struct ConnectorPair {
    worker: Rc<ConnectWorker>,
    names: [String; 2],
}

impl ConnectorPair {
    /// Creates the connectors, passes a row through them, and stops them.
    pub(super) async fn set_up(worker: &Rc<ConnectWorker>, bed: &Bed) -> Self {
        let pair = Self {
            worker: Rc::clone(worker),
            names: ["source", "sink"].map(|role| format!("{}_{role}", bed.name)),
        };
        let prefix = &pair.names[0];
        let apply = |config: ConnectorConfig, [key, value]: [&str; 2]| config.with(key, value);
        let source = ConnectorConfig::source(bed, prefix);
        let sink = ConnectorConfig::sink(&bed.subscriber_url, prefix);
        let configs = [
            SOURCE_SETTINGS.into_iter().fold(source, apply),
            SINK_SETTINGS.into_iter().fold(sink, apply),
        ];
        for (name, config) in pair.names.iter().zip(&configs) {
            worker.create_connector(name, config).await;
        }
        let publisher = bed.publisher().await;
        let is_streaming = format!("pg_replication_slots WHERE slot_name = '{prefix}' AND active");
        await_row(&publisher, &is_streaming).await;
        publisher.run("INSERT INTO marker VALUES (0)").await;
        await_row(&bed.subscriber().await, "marker WHERE id = 0").await;
        publisher.run("DELETE FROM marker WHERE id = 0").await;
        pair.stop().await;
        let is_free = format!("pg_replication_slots WHERE slot_name = '{prefix}' AND NOT active");
        await_row(&publisher, &is_free).await;
        pair
    }

    pub(super) async fn start(&self) {
        for name in &self.names {
            self.worker.resume_connector(name).await;
        }
    }

    pub(super) async fn stop(&self) {
        for name in &self.names {
            self.worker.stop_connector(name).await;
        }
    }
}

pub(super) async fn write_last_rows(publisher: &Session) {
    for number in 1..=SYSBENCH_TABLES {
        let insert = format!("INSERT INTO sbtest{number} (id) VALUES (-1)");
        publisher.run(&insert).await;
    }
}

pub(super) async fn await_last_rows(subscriber: &Session) {
    for number in 1..=SYSBENCH_TABLES {
        await_row(subscriber, &format!("sbtest{number} WHERE id = -1")).await;
    }
}

async fn await_row(server: &Session, rows: &str) {
    let select = format!("SELECT EXISTS (SELECT FROM {rows})");
    server.await_true_within(&select, DEADLINE).await;
}

//! A configuration for unit tests.

use std::collections::BTreeMap;
use std::time::Duration;

use walbraid_debezium::EventSettings;
use walbraid_kafka::topic::TopicConfig;
use walbraid_schemas::table_sync::settings::SnapshotSettings;

use super::ExportConfig;

pub(crate) fn build_config() -> ExportConfig {
    ExportConfig {
        stream: "s".to_owned(),
        kafka: TopicConfig {
            topic: "walbraid.s".to_owned(),
            group_id: "walbraid.s".to_owned(),
            replication_factor: -1,
            ..TopicConfig::default()
        },
        snapshot: SnapshotSettings::default(),
        shutdown_timeout_ms: 0,
        producer_properties: BTreeMap::new(),
        events: EventSettings::default(),
        include_tables: Vec::new(),
        exclude_tables: Vec::new(),
        wants_whole_rows: None,
        exports_existing_rows: true,
        start_lsn: None,
        group_id: None,
        partitions: 1,
        message_bytes_max: 8 << 20,
        commit_interval: Duration::from_millis(25),
        transaction_timeout: Duration::from_secs(900),
        waits_on_error: false,
        exports_again_on_rewrite: false,
        fallback_topic: None,
        routed_topics_max: 100,
        has_subscriber: false,
    }
}

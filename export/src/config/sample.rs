//! A configuration for unit tests.

use std::collections::BTreeMap;

use walbraid_debezium::EventSettings;
use walbraid_reader::config::{Apply, Config, Kafka, Registry, Subscriber};
use walbraid_wire::{ConnectOptions, Environment};

use super::ExportConfig;

pub(crate) fn build_config() -> ExportConfig {
    let connect = ConnectOptions::parse("host=localhost user=unused", &Environment::empty());
    let source = Config {
        stream: "s".to_owned(),
        subscriber: Subscriber {
            connect: connect.unwrap(),
            statement_timeout_ms: 0,
            lock_timeout_ms: 0,
            answer_timeout_ms: 0,
        },
        kafka: Kafka {
            properties: BTreeMap::new(),
            topic: "walbraid.s".to_owned(),
            group_id: None,
        },
        registry: Registry::default(),
        apply: Apply::default(),
        shutdown_timeout_ms: 0,
    };
    ExportConfig::new(source, EventSettings::default())
}

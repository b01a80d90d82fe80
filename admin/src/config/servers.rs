//! Names the stream's databases in verdicts, where "the subscriber" alone could mean either one.

use serde_json::{Value, json};

use super::Config;
use crate::text::printable;

/// Each configured database as `HOST:PORT/DATABASE`, with all hosts of its URL.
pub struct StreamServers {
    pub publisher: Option<String>,
    pub subscriber: Option<String>,
}

impl StreamServers {
    pub fn of(config: &Config) -> Self {
        let publisher = config.producer.publisher.connect.name_database();
        let subscriber = config.consumer.subscriber.connect.name_database();
        Self {
            publisher: config.sides.publisher.then_some(publisher),
            subscriber: config.sides.subscriber.then_some(subscriber),
        }
    }

    /// Such as "publisher db1:5432/shop, subscriber db2:5432/shop".
    pub fn describe(&self) -> String {
        let publisher = self
            .publisher
            .iter()
            .map(|name| format!("publisher {name}"));
        let subscriber = self
            .subscriber
            .iter()
            .map(|name| format!("subscriber {name}"));
        printable(&Vec::from_iter(publisher.chain(subscriber)).join(", "))
    }

    /// The names are stable.
    pub fn to_json(&self) -> Value {
        json!({"publisher": self.publisher, "subscriber": self.subscriber})
    }
}

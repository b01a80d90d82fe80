//! Validates `subscriber.schemas`.

use walbraid_schemas::schema_map::SchemaMap;
use walbraid_subscriber::config::ReplicationSettings;

use super::{Config, ConfigValidator};

const KEY: &str = "subscriber.schemas";

impl Config {
    /// The subscriber's names for the publisher's schemas.
    pub fn schema_map(&self) -> &SchemaMap {
        &self.consumer.replication.schema_map
    }
}

pub(super) fn read_map(check: &mut ConfigValidator, options: &ReplicationSettings) -> SchemaMap {
    let map = SchemaMap::parse(&check.list(KEY)).unwrap_or_else(|error| {
        let message = format!("key \"{KEY}\": {error}");
        check.refuse(Some(KEY), message, Some(error.hint()));
        SchemaMap::default()
    });
    if !map.is_empty() && options.may_be_two_way() {
        let message = format!(
            "\"{KEY}\" cannot be used with \"publisher.origin\" = \"none\" or \
             \"conflicts.feedback_slots\""
        );
        let hint = "In two-way replication, both servers must use the same schema names.";
        check.refuse(Some(KEY), message, Some(hint));
    }
    map
}

//! The error for a table whose copies keep expiring in the snapshot topic.

use walbraid_schemas::{Stop, StopKind};

use super::topics::SideTopics;

impl SideTopics {
    /// The error after a table's second expired copy. `reader` is "consumer" or "exporter".
    pub fn describe_expiry(&self, reader: &str) -> Stop {
        let message = format!(
            "two copies have expired in topic \"{}\" before they were read",
            self.snapshot()
        );
        Stop::new(StopKind::TopicMismatch, message).hint(format!(
            "Raise the topic's retention.bytes and retention.ms until it holds a copy of all \
             unfinished tables, then restart the {reader}. retention.bytes applies to each \
             partition."
        ))
    }
}

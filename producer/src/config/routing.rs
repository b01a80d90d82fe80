//! How transactions are distributed over several lanes.

use std::collections::BTreeMap;

use super::ProducerConfig;

/// The routing columns. A transaction goes to the lane of its first changed row.
#[derive(Debug, Clone, Default)]
pub struct Routing {
    /// The column whose value selects the lane. Empty to route by table.
    pub key: String,
    /// Overrides of `key`, by `schema.table` or by `table`.
    pub table_keys: BTreeMap<String, String>,
}

impl ProducerConfig {
    /// The number of lanes that the stream should have at least.
    pub(crate) fn lane_count(&self) -> u32 {
        self.kafka.partitions.max(1).unsigned_abs()
    }
}

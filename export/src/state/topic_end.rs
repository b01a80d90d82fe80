//! The stored end of an event topic, by which its mirror or its replacement is recognized.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// A topic at one moment. A missing topic has an empty id and no partitions.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct TopicEnd {
    pub(crate) id: String,
    /// The offsets that each partition held.
    pub(crate) offsets: Vec<Range<i64>>,
    /// The digest of its last committed records, if they were read.
    pub(crate) digest: Option<u64>,
}

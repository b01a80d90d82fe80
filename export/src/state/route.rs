//! The durable state of a topic that has outbox records or message events.

use serde::{Deserialize, Serialize};
use walbraid_debezium::RoutedKeyHistory;

use super::TopicEnd;

/// The record of a routed topic. An earlier release can have left out any field.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct RouteState {
    /// The forms of its keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key_history: Option<RoutedKeyHistory>,
    /// The topic's id, and the number of its partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) shape: Option<(String, usize)>,
    /// The topic's end when that was last read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic_end: Option<TopicEnd>,
}

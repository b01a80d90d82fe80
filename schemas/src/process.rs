//! What the producer, the consumer and the exporter each need in order to run.

pub mod registry;
pub(crate) mod metric_set;
pub mod backoff;

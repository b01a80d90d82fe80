//! The identity and configuration of a loader.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use uuid::Uuid;
use walbraid_reader::error::Failure;
use walbraid_subscriber::config::{ConsumerConfig, application_name};
use walbraid_subscriber::database::side_session;
use walbraid_subscriber::metrics::LaneMetrics;
use walbraid_subscriber::store::streams::Stream;
use walbraid_wire::Sql;

/// What stays the same while this process has lane 0.
pub(crate) struct LoaderContext {
    pub(crate) config: Arc<ConsumerConfig>,
    pub(crate) stream: Stream,
    pub(crate) database_oid: u32,
    /// The owner id of lane 0.
    pub(crate) owner: Uuid,
    /// The metrics of lane 0.
    pub(crate) metrics: LaneMetrics,
    /// Notified when lane 0 needs a whole inventory.
    pub(crate) inventory_gap: Arc<Notify>,
}

impl LoaderContext {
    pub(super) fn answer_limit(&self) -> Option<Duration> {
        self.config.subscriber.answer_limit()
    }

    /// Opens a side session.
    pub(super) async fn connect(&self, purpose: &str) -> Result<Sql, Failure> {
        let name = application_name(&self.stream.name, 0, purpose);
        side_session::open(&self.config.subscriber.side(), &name).await
    }
}

impl Drop for LoaderContext {
    fn drop(&mut self) {
        self.metrics.copies.replace(&self.stream.name, []);
    }
}

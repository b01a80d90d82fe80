//! The identity and configuration of a loader.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;
use walbraid_wire::Sql;

use crate::config::{Config, Options, application_name};
use crate::control::stream::Stream;
use crate::error::Failure;
use crate::metrics::LaneMetrics;
use crate::subscriber::side_session;

/// What stays the same while this process has lane 0.
pub(crate) struct LoaderContext {
    pub(crate) config: Arc<Config>,
    pub(crate) options: Arc<Options>,
    pub(crate) stream: Stream,
    pub(crate) database_oid: u32,
    /// The owner id of lane 0.
    pub(crate) owner: Uuid,
    /// The metrics of lane 0.
    pub(crate) metrics: LaneMetrics,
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

//! The data that outlives a session.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use tokio_util::sync::CancellationToken;
use walbraid_reader::error::Failure;

use crate::config::ExportConfig;
use crate::metrics::ExportMetrics;
use crate::state::ExportState;

/// The settings and counters that all sessions of a process share.
pub(crate) struct SessionContext {
    pub(crate) config: ExportConfig,
    pub(crate) metrics: ExportMetrics,
    pub(crate) shutdown: CancellationToken,
    /// The commit LSN of the last link that a session began. If that session failed, the next one
    /// commits before this link, so that everything up to a lasting error is exported.
    pub(crate) last_link_lsn: AtomicU64,
    /// Counts the commits that show that a session works.
    pub(crate) successes: AtomicU64,
    /// Whether the exporter has found its state sealed.
    pub(crate) has_ended: AtomicBool,
}

impl SessionContext {
    /// Ends the exporter without an error if a cutover has sealed the state.
    pub(crate) fn end_if_sealed(&self, state: &ExportState) -> Result<(), Failure> {
        let Some(end) = &state.end else {
            return Ok(());
        };
        let hint = if end.successor_topic.is_some() {
            "It continues with the configuration file that the cutover wrote."
        } else {
            "To start a new export, first run \"walbraid teardown --export-only\"."
        };
        tracing::info!(
            event = "export_ended",
            hint,
            "a cutover has ended this export"
        );
        self.has_ended.store(true, Ordering::Relaxed);
        Err(Failure::Shutdown)
    }
}

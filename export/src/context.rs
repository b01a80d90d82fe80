//! The data that outlives a session.

use std::sync::atomic::AtomicU64;

use tokio_util::sync::CancellationToken;

use crate::config::ExportConfig;
use crate::metrics::ExportMetrics;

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
}

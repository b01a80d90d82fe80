//! A worker's settings.

use crate::schedule::commit_order::OnMissing;
use crate::schedule::scheduler::WorkerId;

/// The settings of one worker and its session.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The worker's ID, which it includes in its events.
    pub id: WorkerId,
    /// The subscriber's major version.
    pub(crate) server_major: u32,
    /// Whether a row that is not found is an error.
    pub on_missing: OnMissing,
    /// Whether TRUNCATE cascades to referencing tables that the publisher did not truncate.
    pub truncate_cascade: bool,
    /// The session's `statement_timeout`; 0 for none.
    pub statement_timeout_ms: u64,
    /// The session's `lock_timeout`; 0 for none.
    pub lock_timeout_ms: u64,
}

impl Settings {
    /// Creates settings without timeouts, and without cascading TRUNCATE.
    pub fn new(id: WorkerId, server_major: u32, on_missing: OnMissing) -> Self {
        Self {
            id,
            server_major,
            on_missing,
            truncate_cascade: false,
            statement_timeout_ms: 0,
            lock_timeout_ms: 0,
        }
    }
}

//! The side session of an epoch, which the flusher and its maintenance share.

use std::time::Duration;

use walbraid_subscriber::database::fence::Ownership;
use walbraid_wire::Sql;

/// The session that holds the lane's lock, and the lane that it writes for.
pub(super) struct SideSession {
    pub(super) sql: Sql,
    pub(super) stream: String,
    pub(super) lane: u32,
    pub(super) ownership: Ownership,
    /// How long the subscriber may take to respond.
    pub(super) answer_limit: Option<Duration>,
}

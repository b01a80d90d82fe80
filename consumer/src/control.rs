//! The `walbraid` schema on the subscriber: streams, lane status and diagnostics.

pub mod conflicts;
pub(crate) mod explain;
pub mod fan_out;
pub mod hold;
pub(crate) mod layout;
pub mod marks;
pub mod queries;
pub(crate) mod reason;
pub(crate) mod recording;
pub mod recovery;
pub(crate) mod renamed;
pub(crate) mod schema;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod stream;
pub mod table_sync;
pub(crate) mod watermarks;

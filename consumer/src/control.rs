//! The `walbraid` schema on the subscriber: streams, lane status and diagnostics.

pub(crate) mod explain;
pub mod marks;
pub(crate) mod reason;
pub(crate) mod recording;
pub(crate) mod renamed;
pub(crate) mod schema;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod stream;

//! The `walbraid` schema on the subscriber, and its rows for streams and lanes.

pub mod fan_out;
pub(crate) mod layout;
pub mod queries;
pub(crate) mod reason;
pub(crate) mod renamed;
pub(crate) mod schema;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod stream;
pub(crate) mod watermarks;

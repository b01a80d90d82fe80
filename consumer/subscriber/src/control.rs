//! The `walbraid` schema on the subscriber, and its rows for streams and lanes.

pub mod fan_out;
pub mod former_labels;
pub mod layout;
pub mod promotion;
pub mod queries;
pub mod reason;
pub mod renamed;
pub mod schema;
pub mod state;
pub mod status;
pub mod stream;
pub mod watermarks;

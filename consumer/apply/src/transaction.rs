//! Assembles records into transactions and units, and tracks their progress.

pub mod buffer;
pub(crate) mod frontier;
pub mod parked;
pub mod prepared;
pub mod record;
pub mod state;
pub mod store_call;
pub mod unit;
pub mod validation;
pub mod window;

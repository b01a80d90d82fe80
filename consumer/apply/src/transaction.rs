//! Assembles records into transactions and units, and tracks their progress.

pub(crate) mod buffer;
pub(crate) mod frontier;
pub(crate) mod parked;
pub mod prepared;
pub mod record;
pub(crate) mod state;
pub mod store_call;
pub mod unit;
mod validation;
pub mod window;

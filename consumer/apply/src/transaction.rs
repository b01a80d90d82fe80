//! Assembles records into transactions and units, and tracks their progress.

pub(crate) mod buffer;
pub(crate) mod frontier;
pub(crate) mod parked;
pub(crate) mod prepared;
pub(crate) mod record;
pub(crate) mod state;
pub(crate) mod store_call;
pub(crate) mod unit;
mod validation;
pub(crate) mod window;

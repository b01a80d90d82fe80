//! Runs one bundle of lanes, as a series of epochs.

mod bundle_state;
pub(crate) mod context;
mod epoch;
mod flusher;
pub(crate) mod isolation;
pub(crate) mod peers;
mod rows;
pub(crate) mod supervisor;

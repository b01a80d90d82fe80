//! Runs one bundle of lanes, as a series of epochs.

mod bundle_state;
pub(crate) mod context;
mod epoch;
mod flusher;
pub(crate) mod isolation;
mod maintenance;
pub(crate) mod peers;
mod rows;
mod side_session;
pub(crate) mod supervisor;

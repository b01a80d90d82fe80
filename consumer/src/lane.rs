//! Runs one bundle of lanes, as a series of epochs.

pub(crate) mod context;
mod epoch;
mod flusher;
pub(crate) mod isolation;
pub(crate) mod peers;
mod retained;
mod rows;
pub(crate) mod supervisor;

//! Runs one bundle of lanes, as a series of epochs.

pub(crate) mod context;
mod epoch;
mod flusher;
pub(crate) mod isolation;
mod retained;
mod rows;
pub(crate) mod supervisor;

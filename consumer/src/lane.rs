//! Runs one assigned partition, as a series of epochs.

pub(crate) mod context;
mod epoch;
mod flusher;
mod retained;
pub(crate) mod supervisor;

//! Runs one assigned partition, as a series of epochs.

pub(crate) mod epoch;
pub(crate) mod flusher;
pub(crate) mod supervisor;

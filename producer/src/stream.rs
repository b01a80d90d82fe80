//! Streams decoded transactions from the walsender to the writer.

pub(crate) mod run;
pub(crate) mod spool;

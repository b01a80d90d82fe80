//! Formats output, logs and findings.

pub(crate) mod finding;
pub(crate) mod log;
pub(crate) mod output;
pub(crate) mod time;

//! Formats output, logs and findings, and serves the status page.

pub(crate) mod exit;
pub(crate) mod finding;
pub(crate) mod hint;
pub(crate) mod last_error;
pub(crate) mod listener;
pub(crate) mod log;
pub(crate) mod output;
pub(crate) mod page;
mod repeats;
pub(crate) mod scrub;
pub(crate) mod switch;
pub(crate) mod terminal;
pub(crate) mod verdict;

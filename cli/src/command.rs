//! The subcommands. No command imports another.

pub(crate) mod check;
pub(crate) mod dag;
pub(crate) mod explain;
pub(crate) mod mark_synced;
pub(crate) mod run;
pub(crate) mod setup;
pub(crate) mod status;
pub(crate) mod teardown;
pub(crate) mod wait;

//! The subcommands. Most call their module in `walbraid-admin`, and print its result.

pub(crate) mod check;
pub(crate) mod conflicts;
pub(crate) mod cutover;
pub(crate) mod dag;
pub(crate) mod doctor;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod generate;
pub(crate) mod init;
pub(crate) mod manual;
pub(crate) mod mark_synced;
pub(crate) mod promote;
pub(crate) mod resync;
pub(crate) mod run;
pub(crate) mod schema;
pub(crate) mod setup;
pub(crate) mod skip;
pub(crate) mod status;
pub(crate) mod tail;
pub(crate) mod teardown;
pub(crate) mod verify;
pub(crate) mod wait;

//! The SQL that `walbraid init` writes for each server, and its undo.

pub mod grants;
mod publication;
pub mod request;
pub mod script;
mod undo;

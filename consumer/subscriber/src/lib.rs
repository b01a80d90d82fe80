//! Reads and writes the subscriber's catalog and its `walbraid` schema, for the consumer and the
//! commands.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod conflicts;
pub mod database;
pub mod diagnostics;
pub mod hold;
pub mod inspect;
pub mod marks;
pub mod prepared;
pub mod sequences;
pub mod store;

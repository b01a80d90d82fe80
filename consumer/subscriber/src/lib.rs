//! Reads and writes the subscriber's catalog and its `walbraid` schema, for the consumer and the
//! commands.
//!
//! This crate is internal: its paths can change in any release. Use those of `walbraid-consumer`.

#![cfg_attr(test, allow(clippy::unwrap_used))]
// Most items are public only to the other crates of the workspace.
#![allow(missing_docs, rustdoc::private_intra_doc_links)]

pub mod conflicts;
pub mod database;
pub mod diagnostics;
pub mod hold;
pub mod inspect;
pub mod out_of_sync;
pub mod prepared;
pub mod sequences;
pub mod store;

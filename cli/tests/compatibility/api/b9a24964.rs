//! What release b9a24964 added to the public Rust API, with its types. The compiler checks this.
//!
//! The lists were generated from the release's rustdoc JSON, and follow the conventions of
//! `dfd883b`. They hold every path, function, constant, field, variant and trait implementation
//! that its lists lack. `traits` has the new trait methods.

#![allow(
    dead_code,
    unreachable_code,
    unreachable_patterns,
    unused_qualifications,
    clippy::all,
    reason = "the lists repeat the released declarations"
)]

use super::checks::{any, type_of};

mod apply;
mod catalog;
mod consumer;
mod debezium;
mod decode;
mod export;
mod kafka;
mod producer;
mod schemas;
mod traits;
mod wire;

//! The public Rust API of release dfd883b, with its types. The compiler checks this module.
//!
//! The lists were generated from the release's rustdoc JSON. Each block is one public module.
//! A type that has several paths is described under one of them, and the others are `aliases`.
//! `_` stands for a type that a caller cannot name, and a type parameter is replaced by one type
//! that satisfies its bounds. Nothing here runs or generates code.

#![allow(
    dead_code,
    unreachable_code,
    unreachable_patterns,
    unused_qualifications,
    clippy::all,
    reason = "the lists repeat the released declarations"
)]

use super::checks::{any, type_of};

mod apply_1;
mod apply_2;
mod apply_3;
mod cli;
mod consumer_1;
mod consumer_2;
mod decode;
mod kafka;
mod producer;
mod schemas_1;
mod schemas_2;
mod traits;
mod wire;

//! The configuration, and the logic of the administrative commands.
//!
//! Nothing here prints. A command returns its result, and reports its steps to an
//! [`Operator`](operator::Operator).

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod command;
pub mod config;
pub mod operator;
pub mod schema;
pub mod servers;
pub mod stream;
pub mod text;

//! Reads and writes the subscriber's catalog and its `walbraid` schema, for the consumer and the
//! commands. It also has the consumer's settings and metrics.

#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod config;
pub mod conflicts;
pub mod database;
pub mod diagnostics;
pub mod hold;
pub mod inspect;
pub mod local_views;
pub mod marks;
pub mod materialized_views;
pub mod metrics;
pub mod prepared;
pub mod row_code;
pub mod sequences;
pub mod state_role;
pub mod store;

//! Applies transactions that hold schema changes, and keeps the reports of what was not carried.
//!
//! Such a transaction runs alone, on one session, after every lane has applied what precedes it.
//! Its rows are mapped on that session and written by a worker that shares it, because no other
//! session can see the uncommitted DDL. It commits together with its progress row, its reports, and
//! the copies that it calls for.

mod access;
mod archives;
mod context;
mod describe;
mod enum_labels;
mod index_builder;
mod index_builds;
mod inherited_checks;
mod moves;
mod needed_enums;
mod other_streams;
mod refreshes;
mod row_code;
mod row_mapper;
mod row_worker;
mod schema_change;
mod schema_map;
mod shared_tables;
mod skipped_tables;
mod steps;
mod table_sync;
mod transaction;

pub(crate) use walbraid_subscriber::store::ddl_state::last_applied;
use walbraid_subscriber::store::reports;
pub(crate) use walbraid_subscriber::store::reports::report_skipped;
pub use walbraid_subscriber::store::reports::{DdlReport, clear_reports, read_reports};

pub(crate) use self::context::{DdlContext, DdlSession};
pub(crate) use self::index_builder::IndexBuilder;
pub(crate) use self::row_worker::DdlFailure;
pub(crate) use self::transaction::{DdlTransaction, LinkEnd};

/// The end of the `application_name` of the session that applies schema changes.
pub const SESSION_PURPOSE: &str = "ddl";

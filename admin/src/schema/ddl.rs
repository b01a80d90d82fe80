//! The subscriber's side of replicated DDL: what is on its way, what runs, and what was reported.

pub(crate) mod catch_up;
pub mod pending;
pub(crate) mod refreshes;
pub mod reports;
pub(crate) mod row_code;
pub(crate) mod running;

//! The copy state of each table on a subscriber: requests, progress and deferred DDL.
//!
//! A request only writes a row. A running consumer notices it, parks the table's changes, asks the
//! producer for a copy and loads it. None of these functions opens a transaction.

mod deferred;
pub(crate) mod gate;
mod holders;
mod progress;
mod request;
pub(crate) mod writers;

pub use deferred::{Deferred, defer, deferred};
pub use holders::settled_holders;
pub(crate) use progress::table_name;
pub use progress::{Progress, State, read};
pub use request::{Reason, due, is_copied_automatically, request, reset};

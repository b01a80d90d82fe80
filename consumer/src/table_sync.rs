//! Table copies on the subscriber: requests, progress, deferred DDL and the loader.
//!
//! A request only writes a row. A running consumer notices it, parks the table's changes, asks the
//! producer for a copy and loads it. None of the public functions opens a transaction.

mod barrier;
mod deferred;
pub(crate) mod gate;
mod holders;
#[doc(hidden)]
pub mod index_builds;
mod joining;
pub(crate) mod loader;
mod progress;
mod request;
#[doc(hidden)]
pub mod restart;
mod undrained;
pub(crate) mod writers;

pub use barrier::PeerBarrier;
pub use deferred::{Deferred, clear_deferred, defer, defer_until, deferred};
pub use holders::settled_holders;
pub use joining::{mark_copied_earlier, peer_streams};
pub(crate) use progress::table_name;
pub use progress::{Progress, State, read};
#[doc(hidden)]
pub use request::mark_withheld;
pub use request::{Reason, due, is_copied_automatically, request, reset};
pub use undrained::mark_undrained;
#[doc(hidden)]
pub use writers::{OtherWriter, OtherWriters, filled_by, has_rows_outside};

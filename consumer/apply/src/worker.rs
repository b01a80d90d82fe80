//! An apply worker as a pure state machine: orders, replies and time go in; statements and events
//! come out through a [`Sink`].
//!
//! A driver owns the connection and the clock. It passes orders to [`Worker::accept`] and the
//! server's replies to [`Worker::reply`], calls [`Worker::poll`], and acts on the [`Next`] value.
//! The consumer drives a PostgreSQL session this way, and the simulation drives a model of one.
//!
//! Read `machine` first. It passes each unit to `writer`, whose `encoder` builds the statements.
//! `pending` matches each reply to its statement, and `flight` adds up the results for each unit.

mod busy_timer;
mod encoder;
mod flight;
mod lock_timeout;
mod machine;
mod missing_rows;
mod order;
mod peers;
mod pending;
mod server_error;
mod settings;
mod sink;
mod slow_tables;
mod statement_cache;
mod store;
mod summary;
mod timing;
mod writer;

pub use self::machine::{Next, OutOfStep, Reply, Worker};
pub use self::missing_rows::MissingRow;
pub use self::order::Order;
pub use self::peers::Peers;
pub use self::server_error::ServerError;
pub use self::settings::Settings;
pub use self::sink::{Prepared, Sink, StoreRequest};
pub use self::summary::{SourceCommit, Summary};

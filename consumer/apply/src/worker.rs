//! An apply worker as a pure state machine: orders, replies and time go in; statements and events
//! come out through a [`Sink`].
//!
//! A driver owns the connection and the clock. It passes orders to [`Worker::accept`] and the
//! server's replies to [`Worker::reply`], calls [`Worker::poll`], and does what [`Next`] says. The
//! consumer drives a PostgreSQL session this way, and the simulation drives a model of one.
//!
//! | module | responsibility |
//! |---|---|
//! | `machine` | what happens next: write, wait, cancel, roll back or sync |
//! | `order` | the queue of orders from the engine |
//! | `writer` | one unit from BEGIN to COMMIT, resumable when the sink is full |
//! | `encoder`, `statement_cache` | changes as single, batched or guarded prepared statements |
//! | `store` | the calls to the store of prepared transactions |
//! | `lock_timeout`, `peers` | the lock timeout, and the state that a lane's workers share |
//! | `pending`, `flight` | the replies that are due, and what they add up to for each unit |
//! | `missing_rows` | the key and values of rows that were not found |
//! | `server_error` | which change and column an error belongs to |
//! | `timing`, `slow_tables` | the time of sampled statements, and the tables that are slow |

mod encoder;
mod flight;
mod lock_timeout;
mod machine;
mod missing_rows;
mod order;
mod peers;
mod pending;
pub(crate) mod replay;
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
#[doc(hidden)]
pub use self::slow_tables::TableSlowness;
pub use self::summary::{Counts, SourceCommit, Summary};

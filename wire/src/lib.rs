//! A PostgreSQL client connection: addresses, TLS, authentication and message framing.
//!
//! This crate covers everything from a connection string to the messages of protocol version 3.0:
//!
//! - libpq's parameters, files and environment variables;
//! - sockets, TLS and the startup exchange;
//! - a reading half and a writing half, which two tasks may use concurrently;
//! - replication commands and the walsender's stream;
//! - a tokio-postgres client over the same sockets, for queries off the hot path.
//!
//! The caller chooses the SQL, interprets pgoutput messages, and decides when to confirm or retry.
//! The crate never reconnects by itself.
//!
//! tokio-postgres alone is not enough. It does not support CopyBoth, and it does not expose its
//! framed stream. It also sends a Sync after every statement, so the statements that follow an
//! error in a pipeline still run and leave a gap.

mod error;
mod net;
mod options;
mod protocol;
pub mod replication;
mod session;
mod sql;

pub use error::Error;
pub use error::classify::{FREE_A_WALSENDER, ServerRole};
pub use error::remedy::{STANDBY_SERVER, no_pooler, use_init_script};
pub use error::server_error::{ServerError, Severity};
pub use error::server_version::ServerVersion;
pub use error::sqlstate::SqlState;
pub use options::connect_options::ConnectOptions;
pub use options::environment::Environment;
pub use protocol::message::{
    BackendMessage, Command, CommandTag, DataRow, Field, TransactionStatus,
};
pub use protocol::receiver::Receiver;
pub use protocol::sender::{Bind, Format, Sender};
pub use session::cancel::CancelToken;
pub use session::connection::{Connection, TextRow};
pub use session::replica_mode::{ENTER_REPLICA_MODE, LEAVE_REPLICA_MODE};
pub use session::startup::{Replication, Startup};
pub use sql::listing::{LISTING_MAX_ATTEMPTS, fetch_listing};
pub use sql::{Sql, sql};

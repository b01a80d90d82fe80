//! One PostgreSQL connection: where to connect, TLS, authentication, framed messages.
//!
//! Owns everything between a connection string and the messages of PostgreSQL's protocol 3.0:
//! libpq's parameters, files and variables; sockets; TLS; the startup exchange; reading and
//! writing of messages in two halves that two tasks may use at once; replication commands and the
//! walsender's stream; and a tokio-postgres client over the same sockets for what is not hot.
//!
//! Does not own what SQL is sent, what pgoutput's messages mean, when something is confirmed or
//! tried again. It never reconnects by itself.
//!
//! Why not tokio-postgres alone: it has no CopyBoth, sends a Sync after every statement (an error
//! in a pipeline then leaves a hole), and its framed stream cannot be had.

mod error;
mod net;
mod options;
mod protocol;
pub mod replication;
mod session;
mod sql;

pub use error::Error;
pub use error::classify::{FREE_A_WALSENDER, ServerRole};
pub use error::remedy::no_pooler;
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
pub use session::copy_out::CopyOut;
pub use session::startup::{Replication, Startup};
pub use sql::{Sql, sql};

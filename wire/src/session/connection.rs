//! An established session, with its parameters and simple queries.
//!
//! `Connection` handles sequential requests and responses. Pipelined or concurrent use goes through
//! the halves that `Connection::into_split` returns.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::Error;
use crate::error::server_version::ServerVersion;
use crate::net::link::ServerLink;
use crate::options::connect_options::ConnectOptions;
use crate::options::session_target::{ServerState, SessionTarget};
use crate::protocol::message::BackendMessage;
use crate::protocol::receiver::Receiver;
use crate::protocol::sender::Sender;
use crate::session::cancel::CancelToken;
use crate::session::startup::{self, Startup};

/// An authenticated session that is ready for queries.
pub struct Connection {
    pub(crate) receiver: Receiver,
    pub(crate) sender: Sender,
    pub(crate) socket: std::os::fd::OwnedFd,
    pub(crate) parameters: BTreeMap<String, String>,
    version: ServerVersion,
    pid: i32,
    pub(crate) cancel: CancelToken,
}

/// A row of a simple query, as text.
#[derive(Clone, PartialEq, Eq)]
pub struct TextRow {
    names: Arc<[String]>,
    values: Vec<Option<String>>,
}

impl TextRow {
    /// The value of a column by name; `None` is NULL, or no such column.
    pub fn get(&self, name: &str) -> Option<&str> {
        let index = self.names.iter().position(|known| known == name)?;
        self.value(index)
    }

    /// The value of a column by position; `None` is NULL, or no such column.
    pub fn value(&self, index: usize) -> Option<&str> {
        self.values.get(index)?.as_deref()
    }
}

impl std::fmt::Debug for TextRow {
    /// Omits the values, which must not appear in logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TextRow({})", self.names.join(", "))
    }
}

impl Connection {
    /// Runs the startup exchange on an open link.
    pub(crate) async fn start(
        link: ServerLink,
        options: &ConnectOptions,
        startup: &Startup<'_>,
    ) -> Result<Connection, Error> {
        let endpoint = link.endpoint.clone();
        let socket = link
            .transport
            .handle()
            .map_err(|error| endpoint.unreachable(error))?;
        let started = startup::run(link, options, startup).await?;
        let version = started
            .parameters
            .get("server_version")
            .map_or("", String::as_str);
        let version = ServerVersion::parse(version)?;
        let (read, write) = started.transport.split();
        let (process_id, secret_key) = (started.process_id, started.secret_key);
        let mut connection = Connection {
            pid: process_id,
            receiver: Receiver::new(read, started.buffer),
            sender: Sender::new(write),
            socket,
            parameters: started.parameters,
            version,
            cancel: CancelToken::new(options.clone(), endpoint, process_id, secret_key),
        };
        if startup.is_verified() {
            connection.pid = connection.query_pid().await?;
        }
        Ok(connection)
    }

    /// Whether a proxy replaced BackendKeyData.
    pub(crate) fn is_proxied(&self) -> bool {
        self.pid != self.cancel.process_id()
    }

    /// Whether the server is read-only or a standby. With the target `Any`, both are reported as
    /// false without a check.
    pub(crate) async fn state(&mut self, target: SessionTarget) -> Result<ServerState, Error> {
        if target == SessionTarget::Any {
            return Ok(ServerState {
                read_only: false,
                standby: false,
            });
        }
        // A pooler may repeat the parameters from before a promotion.
        if let Some(state) = ServerState::reported(|name| self.parameter(name))
            && !self.is_proxied()
        {
            return Ok(state);
        }
        let rows = self.simple_query(ServerState::QUERY).await?;
        let row = rows.first();
        let is_true = |index| row.and_then(|row| row.value(index)) == Some("true");
        Ok(ServerState {
            read_only: is_true(0),
            standby: is_true(1),
        })
    }

    pub fn server_version(&self) -> ServerVersion {
        self.version
    }

    /// A setting that the server reports by itself (`TimeZone`, `in_hot_standby`, …).
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// The backend's process ID: from `pg_backend_pid()` if the session was opened with settings,
    /// otherwise from BackendKeyData.
    pub fn backend_pid(&self) -> i32 {
        self.pid
    }

    /// A token with which another task can cancel this session's running statement.
    pub fn cancel_token(&self) -> CancelToken {
        self.cancel.clone()
    }

    /// Runs one or more statements or one replication command, and returns all their rows.
    ///
    /// After an `Error::Server` that is not fatal, the session remains usable. A command that
    /// starts a COPY causes a protocol error. This is not cancel safe: if the future is dropped,
    /// the session must be closed.
    pub async fn simple_query(&mut self, sql: &str) -> Result<Vec<TextRow>, Error> {
        self.sender.query(sql);
        self.read_rows().await
    }

    /// Runs two queries as separate transactions, in one round trip. Behind a proxy it takes two,
    /// so that a pooler is free to move the session between them.
    pub(crate) async fn query_pair(
        &mut self,
        first: &str,
        second: &str,
    ) -> Result<[Vec<TextRow>; 2], Error> {
        if self.is_proxied() {
            return Ok([
                self.simple_query(first).await?,
                self.simple_query(second).await?,
            ]);
        }
        self.sender.query(first);
        self.sender.query(second);
        let first = match self.read_rows().await {
            answer @ (Ok(_) | Err(Error::Server(_))) => answer,
            Err(error) => return Err(error),
        };
        let second = self.read_rows().await;
        Ok([first?, second?])
    }

    /// Sends the queued queries, and reads the answer to the oldest.
    async fn read_rows(&mut self) -> Result<Vec<TextRow>, Error> {
        match self.sender.send_reading(&mut self.receiver).await {
            Ok(()) => {}
            Err(Error::Closed { source }) => {
                let farewell = self.receiver.farewell().await;
                return Err(farewell.map_or(Error::Closed { source }, Error::Server));
            }
            Err(error) => return Err(error),
        }
        let mut names: Arc<[String]> = Arc::new([]);
        let mut rows = Vec::new();
        let mut failed = None;
        loop {
            match self.next_or(&mut failed).await? {
                BackendMessage::RowDescription(fields) => {
                    names = fields.into_iter().map(|field| field.name).collect();
                }
                BackendMessage::DataRow(row) => {
                    let values = row.columns().map(|column| {
                        column.map(|bytes| String::from_utf8_lossy(bytes).into_owned())
                    });
                    rows.push(TextRow {
                        names: Arc::clone(&names),
                        values: values.collect(),
                    });
                }
                BackendMessage::CommandComplete(_) | BackendMessage::EmptyQueryResponse => {}
                BackendMessage::ErrorResponse(error) => failed = Some(error),
                BackendMessage::ReadyForQuery(_) => {
                    return match failed {
                        None => Ok(rows),
                        Some(error) => Err(Error::Server(error)),
                    };
                }
                other => {
                    return Err(Error::Protocol(format!(
                        "unexpected {other:?} in response to a simple query"
                    )));
                }
            }
        }
    }

    /// The next message that is not asynchronous. If the connection closes, the server error in
    /// `failed`, if any, is returned instead of `Error::Closed`.
    pub(crate) async fn next_or(
        &mut self,
        failed: &mut Option<Box<crate::error::server_error::ServerError>>,
    ) -> Result<BackendMessage, Error> {
        loop {
            match self.receiver.next().await {
                Ok(BackendMessage::ParameterStatus { name, value }) => {
                    self.parameters.insert(name, value);
                }
                Ok(BackendMessage::NoticeResponse(notice)) => {
                    tracing::debug!(pid = self.backend_pid(), "{}", notice.message);
                }
                Ok(BackendMessage::NotificationResponse { .. }) => {}
                Ok(message) => return Ok(message),
                Err(Error::Closed { source }) => {
                    return Err(match failed.take() {
                        Some(error) => Error::Server(error),
                        None => Error::Closed { source },
                    });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Splits the session into halves that can be used concurrently.
    pub fn into_split(self) -> (Receiver, Sender) {
        (self.receiver, self.sender)
    }

    /// Sends Terminate and shuts down the socket.
    pub async fn close(self) -> Result<(), Error> {
        match self.sender.close().await {
            // The server may have closed the connection first.
            Err(Error::Closed { .. }) | Ok(()) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Connection(backend {}, PostgreSQL {})",
            self.backend_pid(),
            self.version
        )
    }
}

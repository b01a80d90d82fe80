//! The startup exchange: everything from the startup packet to the first ReadyForQuery.
//!
//! The server is not trusted yet. The attempt fails on a message longer than 64 KB, on a SCRAM
//! exchange that ends without the server's signature, and on a method that `require_auth` does not
//! allow. SQLSTATE class 28 becomes `Error::Authentication`, a database that is closed to all
//! connections `Error::Unreachable`, and any other error `Error::Server`.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::error::Error;
use crate::error::server_error::ServerError;
use crate::error::sqlstate::SqlState;
use crate::net::link::ServerLink;
use crate::net::transport::SessionTransport;
use crate::options::connect_options::ConnectOptions;
use crate::protocol::message::{self, BackendMessage, HEADER_BYTES};
use crate::session::authentication::{Authentication, AuthenticationStep};
use crate::session::replica_mode::REPLICATION_ROLE;

/// The longest message that is accepted during startup.
const STARTUP_MESSAGE_BYTES_MAX: usize = 64 * 1024;
/// Protocol version 3.0: all servers speak it, and nothing newer is needed.
const PROTOCOL_VERSION: i32 = 3 << 16;

/// Whether the session is a walsender, and of which kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replication {
    /// An ordinary session.
    #[default]
    None,
    /// A walsender connected to a database: logical replication, and SQL too.
    Database,
    /// A walsender without a database.
    Physical,
}

/// The session options that do not come from the connection string.
#[derive(Clone, Copy, Debug, Default)]
pub struct Startup<'a> {
    pub replication: Replication,
    /// Session settings, which override those of the role, the database and the connection string.
    /// A session that has any also has `jit = off`, unless they set `jit`.
    pub parameters: &'a [(&'a str, &'a str)],
    /// The size of the kernel's receive buffer, if the system grants it.
    pub receive_buffer_bytes: Option<usize>,
}

impl Startup<'_> {
    /// Whether the settings and the process ID are verified in SQL. A session without parameters
    /// sends no query of its own, and a physical walsender accepts none.
    pub(crate) fn is_verified(&self) -> bool {
        !self.parameters.is_empty() && self.replication != Replication::Physical
    }
}

/// A session that has completed the startup exchange.
pub(crate) struct StartedSession {
    pub transport: SessionTransport,
    pub buffer: BytesMut,
    pub parameters: BTreeMap<String, String>,
    pub process_id: i32,
    pub(crate) secret_key: Bytes,
}

/// Runs the exchange on an open link.
pub(crate) async fn run(
    link: ServerLink,
    options: &ConnectOptions,
    startup: &Startup<'_>,
) -> Result<StartedSession, Error> {
    let mut authentication = Authentication::new(&link, options);
    let mut exchange = StartupExchange {
        server: link.endpoint.name(),
        transport: link.transport,
        buffer: BytesMut::with_capacity(16 * 1024),
    };
    exchange.write(&startup_packet(options, startup)?).await?;
    exchange.authenticate(&mut authentication).await?;
    exchange.ready().await
}

fn startup_packet(options: &ConnectOptions, startup: &Startup<'_>) -> Result<Vec<u8>, Error> {
    let mut pairs = vec![("user", options.user.as_str())];
    match startup.replication {
        Replication::None => pairs.push(("database", &options.database)),
        Replication::Database => {
            pairs.push(("database", &options.database));
            pairs.push(("replication", "database"));
        }
        Replication::Physical => pairs.push(("replication", "true")),
    }
    pairs.push(("client_encoding", "UTF8"));
    pairs.extend(
        options
            .application_name
            .as_deref()
            .map(|name| ("application_name", name)),
    );
    pairs.extend(
        options
            .options
            .as_deref()
            .map(|options| ("options", options)),
    );
    let is_set_later = |name: &str| startup.is_verified() && name == REPLICATION_ROLE;
    let parameters = startup.parameters.iter();
    pairs.extend(parameters.filter(|(name, _)| !is_set_later(name)));
    let mut packet = vec![0; 4];
    packet.extend_from_slice(&PROTOCOL_VERSION.to_be_bytes());
    for (name, value) in pairs {
        if name.contains('\0') || value.contains('\0') {
            return Err(Error::configuration(format!(
                "a zero byte in parameter \"{name}\""
            )));
        }
        packet.extend_from_slice(name.as_bytes());
        packet.push(0);
        packet.extend_from_slice(value.as_bytes());
        packet.push(0);
    }
    packet.push(0);
    let length = packet.len() as u32;
    packet[..4].copy_from_slice(&length.to_be_bytes());
    Ok(packet)
}

/// The socket and the read buffer during startup.
struct StartupExchange {
    server: String,
    transport: SessionTransport,
    buffer: BytesMut,
}

impl StartupExchange {
    async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.transport
            .write_all(bytes)
            .await
            .map_err(|error| self.lost(error))?;
        self.transport
            .flush()
            .await
            .map_err(|error| self.lost(error))
    }

    fn lost(&self, source: std::io::Error) -> Error {
        Error::Unreachable {
            server: self.server.clone(),
            source,
        }
    }

    /// Reads the error of a server that could not start a backend. It does not know the client's
    /// protocol version yet, so it uses version 2: an 'E' followed by a zero-terminated text.
    async fn not_served(&mut self) -> Error {
        while !self.buffer.contains(&0) && self.buffer.len() < STARTUP_MESSAGE_BYTES_MAX {
            match self.transport.read_buf(&mut self.buffer).await {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
        }
        let text = self.buffer.get(1..).unwrap_or_default();
        let text = text.split(|byte| *byte == 0).next().unwrap_or_default();
        let text = String::from_utf8_lossy(text).trim().to_owned();
        self.lost(std::io::Error::other(text))
    }

    /// Waits until a whole message is buffered, and returns its type and body length.
    async fn fill(&mut self) -> Result<(u8, usize), Error> {
        loop {
            if let Some([b'E', first, ..]) = self.buffer.first_chunk::<HEADER_BYTES>()
                && *first != 0
            {
                return Err(self.not_served().await);
            }
            if let Some((kind, length)) = message::header(&self.buffer)? {
                if length > STARTUP_MESSAGE_BYTES_MAX {
                    return Err(Error::Protocol(format!(
                        "message of {length} bytes from {} during startup",
                        self.server
                    )));
                }
                if self.buffer.len() >= HEADER_BYTES + length {
                    return Ok((kind, length));
                }
            }
            match self.transport.read_buf(&mut self.buffer).await {
                Ok(0) => {
                    return Err(self.lost(std::io::Error::new(
                        std::io::ErrorKind::UnexpectedEof,
                        "server closed the connection unexpectedly",
                    )));
                }
                Ok(_) => {}
                Err(error) => return Err(self.lost(error)),
            }
        }
    }

    async fn authenticate(&mut self, authentication: &mut Authentication<'_>) -> Result<(), Error> {
        loop {
            let (kind, length) = self.fill().await?;
            let body = self
                .buffer
                .split_to(HEADER_BYTES + length)
                .freeze()
                .slice(HEADER_BYTES..);
            match kind {
                b'R' => match authentication.step(&body)? {
                    AuthenticationStep::Done => return Ok(()),
                    AuthenticationStep::Wait => {}
                    AuthenticationStep::Answer(answer) => self.write(&answer).await?,
                },
                b'E' => return Err(self.refused(&body)),
                // NegotiateProtocolVersion and notices need no response.
                b'v' | b'N' => {}
                other => {
                    return Err(Error::Protocol(format!(
                        "message '{}' while authenticating",
                        other.escape_ascii()
                    )));
                }
            }
        }
    }

    fn refused(&self, body: &[u8]) -> Error {
        let Some(error) = ServerError::parse(body) else {
            return Error::Protocol("malformed ErrorResponse".to_owned());
        };
        self.sorted(Box::new(error))
    }

    fn sorted(&self, error: Box<ServerError>) -> Error {
        if error.sqlstate.class() == "28" {
            let (server, message) = (self.server.clone(), error.message.clone());
            return Error::Authentication {
                server,
                message,
                lacks_password: false,
                error: Some(error),
            };
        }
        // ALLOW_CONNECTIONS false closes a database for maintenance. The code has other uses.
        if error.sqlstate == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
            && error.routine.as_deref() == Some("CheckMyDatabase")
        {
            return Error::Unreachable {
                server: self.server.clone(),
                source: std::io::Error::other(error.message),
            };
        }
        Error::Server(error)
    }

    async fn ready(mut self) -> Result<StartedSession, Error> {
        let mut parameters = BTreeMap::new();
        let mut key = (0, Bytes::new());
        loop {
            self.fill().await?;
            match message::take(&mut self.buffer)? {
                Some(BackendMessage::BackendKeyData {
                    process_id,
                    secret_key,
                }) => {
                    key = (process_id, secret_key);
                }
                Some(BackendMessage::ParameterStatus { name, value }) => {
                    parameters.insert(name, value);
                }
                Some(BackendMessage::ErrorResponse(error)) => return Err(self.sorted(error)),
                Some(BackendMessage::NoticeResponse(notice)) => {
                    tracing::debug!(server = %self.server, "{}", notice.message);
                }
                Some(BackendMessage::ReadyForQuery(_)) => {
                    return Ok(StartedSession {
                        transport: self.transport,
                        buffer: self.buffer,
                        parameters,
                        process_id: key.0,
                        secret_key: key.1,
                    });
                }
                other => {
                    return Err(Error::Protocol(format!(
                        "unexpected {other:?} during startup"
                    )));
                }
            }
        }
    }
}

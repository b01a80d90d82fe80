//! A tokio-postgres client over this crate's sessions, for SQL off the hot path.
//!
//! The session is opened and authenticated like any other. The client then receives a stream that
//! imitates the startup of a server that requires no authentication. Connection strings, TLS and
//! passwords are therefore handled in one place.
//!
//! [`Sql`] owns the task that drives the client's connection. [`Sql::close`] waits for the task to
//! end; dropping the value ends it at once.

pub(crate) mod listing;

use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::io;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_postgres::{AsyncMessage, Client, Config, NoTls, Statement};

use crate::error::Error;
use crate::error::server_version::ServerVersion;
use crate::net::shared_socket::{ClientPause, SharedSocket, SocketLender};
use crate::net::transport::{ReadHalf, WriteHalf};
use crate::options::connect_options::ConnectOptions;
use crate::protocol::receiver::Receiver;
use crate::protocol::sender::Sender;
use crate::session::cancel::CancelToken;
use crate::session::connection::Connection;
use crate::session::startup::Startup;

/// A client, and the task that drives its connection.
pub struct Sql {
    client: Option<Client>,
    task: Option<JoinHandle<Result<(), Error>>>,
    version: ServerVersion,
    encoding: String,
    pid: i32,
    cancel: CancelToken,
    lender: SocketLender,
    statements: Mutex<HashMap<String, Statement>>,
}

/// Connects a client, and applies `settings` (name, value) to its session.
pub async fn sql(options: &ConnectOptions, settings: &[(&str, &str)]) -> Result<Sql, Error> {
    let startup = Startup {
        parameters: settings,
        ..Startup::default()
    };
    Connection::connect(options, &startup)
        .await?
        .into_sql()
        .await
}

impl Connection {
    /// Converts this session into a tokio-postgres client.
    pub async fn into_sql(self) -> Result<Sql, Error> {
        let (version, cancel) = (self.server_version(), self.cancel_token());
        let pid = self.backend_pid();
        let encoding = self.parameter("server_encoding").unwrap_or_default();
        let encoding = encoding.to_owned();
        let (read, unread) = self.receiver.into_half();
        let mut greeting = greeting(&self.parameters, pid);
        greeting.put(unread);
        let (socket, lender) = SharedSocket::new(read, self.sender.into_half());
        let stream = GreetingStream {
            socket,
            greeting: greeting.freeze(),
            greeted: false,
        };
        // These settings only affect the imitated startup.
        let mut config = Config::new();
        config
            .user("greeted")
            .ssl_mode(tokio_postgres::config::SslMode::Disable);
        let (client, mut connection) = config.connect_raw(stream, NoTls).await?;
        let task = tokio::spawn(async move {
            while let Some(message) = poll_fn(|cx| connection.poll_message(cx)).await {
                if let AsyncMessage::Notice(notice) = message? {
                    tracing::debug!(pid, "{}", notice.message());
                }
            }
            Ok(())
        });
        Ok(Sql {
            client: Some(client),
            task: Some(task),
            version,
            encoding,
            pid,
            cancel,
            lender,
            statements: Mutex::default(),
        })
    }
}

impl Sql {
    pub fn server_version(&self) -> ServerVersion {
        self.version
    }

    /// The database's encoding.
    pub fn server_encoding(&self) -> &str {
        &self.encoding
    }

    /// The backend's process ID: from `pg_backend_pid()` if the session was opened with settings,
    /// otherwise from BackendKeyData.
    pub fn backend_pid(&self) -> i32 {
        self.pid
    }

    /// The host and port by which this session reached its server. The host is a name, an address
    /// or the directory of a socket.
    pub fn server_address(&self) -> (String, u16) {
        let endpoint = &self.cancel.endpoint;
        (endpoint.name_host(), endpoint.host.port)
    }

    /// A token with which another task can cancel this session's running statement.
    pub fn cancel_token(&self) -> CancelToken {
        self.cancel.clone()
    }

    /// Prepares `text` once, and caches it for the life of the session. The session must never run
    /// DEALLOCATE ALL.
    pub async fn prepare_once(&self, text: &str) -> Result<Statement, tokio_postgres::Error> {
        let mut statements = self.statements.lock().await;
        if let Some(statement) = statements.get(text) {
            return Ok(statement.clone());
        }
        let statement = self.prepare(text).await?;
        statements.insert(text.to_owned(), statement.clone());
        Ok(statement)
    }

    /// The two halves for a pipeline on this session. They may be used only during a
    /// [`Self::pause_client`], which must last until the pipeline has read its ReadyForQuery.
    pub fn share_halves(&self) -> Result<(Receiver, Sender), Error> {
        let socket = self.lend_socket()?;
        let receiver = Receiver::new(ReadHalf::Shared(socket.clone()), BytesMut::new());
        Ok((receiver, Sender::new(WriteHalf::Shared(socket))))
    }

    /// Waits until the client has all its replies, and keeps it off the socket.
    pub async fn pause_client(&self) -> Result<ClientPause, Error> {
        // A dropped statement is closed in the background. This reply follows those.
        self.batch_execute("").await?;
        Ok(self.lend_socket()?.pause_client())
    }

    fn lend_socket(&self) -> Result<SharedSocket, Error> {
        self.lender.lend().ok_or(Error::Closed { source: None })
    }

    /// Ends the session and waits for the end.
    pub async fn close(mut self) -> Result<(), Error> {
        // The task ends when no client is left.
        self.client = None;
        match self.task.take() {
            None => Ok(()),
            Some(task) => task.await.unwrap_or(Err(Error::Closed { source: None })),
        }
    }
}

impl Deref for Sql {
    type Target = Client;

    fn deref(&self) -> &Client {
        match &self.client {
            Some(client) => client,
            None => unreachable!("only close takes the client, and it takes the value too"),
        }
    }
}

impl DerefMut for Sql {
    fn deref_mut(&mut self) -> &mut Client {
        match &mut self.client {
            Some(client) => client,
            None => unreachable!("only close takes the client, and it takes the value too"),
        }
    }
}

impl Drop for Sql {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }
}

impl std::fmt::Debug for Sql {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Sql(backend {}, PostgreSQL {})",
            self.backend_pid(),
            self.version
        )
    }
}

/// The startup messages of a server that requires no password: AuthenticationOk, ParameterStatus,
/// BackendKeyData and ReadyForQuery.
fn greeting(parameters: &BTreeMap<String, String>, pid: i32) -> BytesMut {
    let mut out = BytesMut::new();
    let mut message = |kind: u8, body: &[u8]| {
        out.put_u8(kind);
        out.put_u32(body.len() as u32 + 4);
        out.put_slice(body);
    };
    message(b'R', &[0; 4]);
    for (name, value) in parameters {
        message(b'S', format!("{name}\0{value}\0").as_bytes());
    }
    // Cancelling goes through this crate, so the client needs no secret.
    let key = (i64::from(pid) << 32).to_be_bytes();
    message(b'K', &key);
    message(b'Z', b"I");
    out
}

/// The stream of an established session, preceded by the imitated startup messages. Whatever the
/// client writes before its first read is its startup packet, which is discarded.
struct GreetingStream {
    socket: SharedSocket,
    greeting: Bytes,
    greeted: bool,
}

impl AsyncRead for GreetingStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.greeted = true;
        if this.greeting.has_remaining() {
            let count = this.greeting.remaining().min(buffer.remaining());
            buffer.put_slice(&this.greeting.split_to(count));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut this.socket).poll_read(cx, buffer)
    }
}

impl AsyncWrite for GreetingStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if !this.greeted {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut this.socket).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}

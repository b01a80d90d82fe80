//! Opens an authenticated session. This module decides which addresses are tried, in which order,
//! with or without TLS, and which errors end the attempt.
//!
//! The hosts race, and so do the addresses of each (see `race`). The winner is remembered, and
//! starts first the next time.

use std::io;
use std::time::Duration;

use crate::error::sqlstate::SqlState;
use crate::error::{Error, StandbyRefusal};
use crate::net::endpoint::ServerEndpoint;
use crate::net::link::open;
use crate::net::socket::{self, SocketTarget};
use crate::net::tls;
use crate::options::connect_options::{ConnectOptions, Host};
use crate::options::rotation::CredentialRotation;
use crate::options::session_target::SessionTarget;
use crate::options::tls_options::SslMode;
use crate::session::connection::Connection;
use crate::session::failover::watch_session;
use crate::session::race::{RaceAttempt, race_candidates};
use crate::session::settings::explain_replication_error;
use crate::session::startup::{Replication, Startup};

/// How long the second connection that tests for a transaction pooler may take.
const POOLER_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The planner overestimates catalog queries, and compiling one takes far longer than running it.
/// This is not a startup parameter, which a pooler could refuse.
const NO_JIT: (&str, &str) = ("jit", "off");

impl Connection {
    /// Connects, encrypts, authenticates, and waits until the server is ready.
    pub async fn connect(
        options: &ConnectOptions,
        startup: &Startup<'_>,
    ) -> Result<Connection, Error> {
        // Boxed, so that the futures of all callers stay small.
        match &options.rotation {
            None => Box::pin(connect(options, startup)).await,
            Some(rotation) => Box::pin(connect_rotating(options, startup, rotation)).await,
        }
    }
}

/// Connects with the newest credentials, and rereads them if the server refuses the login.
async fn connect_rotating(
    options: &ConnectOptions,
    startup: &Startup<'_>,
    rotation: &CredentialRotation,
) -> Result<Connection, Error> {
    let mut options = options.clone();
    rotation.update(&mut options);
    let mut result = connect(&options, startup).await;
    if matches!(result, Err(Error::Authentication { .. })) {
        rotation.reread(&options);
        if rotation.update(&mut options) {
            result = connect(&options, startup).await;
        }
    }
    rotation.classify(result)
}

/// Tries the hosts until a session is established, and remembers the host that accepted it.
async fn connect(options: &ConnectOptions, startup: &Startup<'_>) -> Result<Connection, Error> {
    let (preferred, fallback) = options.target.rounds();
    let connection = match (connect_any(options, startup, preferred).await, fallback) {
        (Err(error), Some(target)) if error.is_transient() => {
            connect_any(options, startup, target).await?
        }
        (result, _) => result?,
    };
    let endpoint = &connection.cancel.endpoint;
    *options.last_host.lock() = Some((endpoint.host.clone(), endpoint.address.to_string()));
    Ok(connection)
}

/// Races the hosts.
fn connect_any<'a>(
    options: &'a ConnectOptions,
    startup: &'a Startup<'a>,
    target: SessionTarget,
) -> RaceAttempt<'a, Connection> {
    let hosts = options.ordered_hosts();
    Box::pin(race_candidates(hosts.len(), move |index| {
        connect_host(options, startup, target, hosts[index])
    }))
}

/// Races the addresses of a host.
fn connect_host<'a>(
    options: &'a ConnectOptions,
    startup: &'a Startup<'a>,
    target: SessionTarget,
    host: &'a Host,
) -> RaceAttempt<'a, Connection> {
    let of_list = options.connect_limit.filter(|_| options.hosts.len() > 1);
    let limit = options.connect_timeout.into_iter().chain(of_list).min();
    Box::pin(async move {
        let mut addresses = resolve(limit, host).await?;
        if let Some((_, preferred)) = options.preferred_host() {
            addresses.sort_by_cached_key(|address| address.to_string() != preferred);
        }
        let count = addresses.len();
        let start = move |index: usize| -> RaceAttempt<'a, Connection> {
            let endpoint = ServerEndpoint {
                host: host.clone(),
                address: addresses[index].clone(),
                encrypted: false,
            };
            let attempt = ConnectAttempt {
                options,
                startup,
                endpoint,
                limit,
            };
            Box::pin(attempt.run(target))
        };
        let race: RaceAttempt<'a, Connection> = Box::pin(race_candidates(count, start));
        race.await
    })
}

async fn resolve(limit: Option<Duration>, host: &Host) -> Result<Vec<SocketTarget>, Error> {
    within(limit, socket::addresses(host))
        .await
        .map_err(|source| Error::Unreachable {
            server: host.to_string(),
            source,
        })
}

/// Runs a network operation with an optional timeout.
async fn within<T>(
    limit: Option<Duration>,
    operation: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    match limit {
        None => operation.await,
        Some(limit) => match tokio::time::timeout(limit, operation).await {
            Ok(result) => result,
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "timeout expired")),
        },
    }
}

/// An attempt to connect to one address.
struct ConnectAttempt<'a> {
    options: &'a ConnectOptions,
    startup: &'a Startup<'a>,
    endpoint: ServerEndpoint,
    limit: Option<Duration>,
}

impl ConnectAttempt<'_> {
    async fn run(self, target: SessionTarget) -> Result<Connection, Error> {
        let (first, second) = match (&self.endpoint.address, self.options.tls.mode) {
            (SocketTarget::Unix(_), _) | (_, SslMode::Disable) => (false, None),
            (_, SslMode::Allow) => (false, Some(true)),
            (_, SslMode::Prefer) => (true, Some(false)),
            (_, SslMode::Require | SslMode::VerifyCa | SslMode::VerifyFull) => (true, None),
        };
        match (self.session(first, target).await, second) {
            (Err(error), Some(second)) if tries_other_encryption(&error) => {
                // If both attempts fail, the first error is the more informative.
                self.session(second, target).await.map_err(|_| error)
            }
            (result, _) => result,
        }
    }

    async fn start(&self, encrypt: bool) -> Result<Connection, Error> {
        let receive_buffer_bytes = self.startup.receive_buffer_bytes;
        let link = open(self.options, &self.endpoint, encrypt, receive_buffer_bytes).await?;
        Connection::start(link, self.options, self.startup).await
    }

    /// Makes sure that the startup parameters are in effect.
    async fn pin(&self, connection: &mut Connection, encrypt: bool) -> Result<(), Error> {
        let Startup {
            replication,
            parameters,
            ..
        } = *self.startup;
        if !self.startup.is_verified() {
            return Ok(());
        }
        // Test first: on a shared backend the settings would leak to the pooler's other clients.
        if replication == Replication::None && connection.is_proxied() {
            let probe = tokio::time::timeout(POOLER_PROBE_TIMEOUT, self.start(encrypt)).await;
            let mut other_pid = None;
            if let Ok(Ok(other)) = probe {
                other_pid = Some(other.backend_pid());
                other.close().await?;
            }
            connection.require_dedicated(other_pid).await?;
        } else if connection.is_proxied() {
            let identified = connection.simple_query("IDENTIFY_SYSTEM").await;
            identified.map_err(explain_replication_error)?;
        }
        let mut settings = vec![NO_JIT];
        settings.extend_from_slice(parameters);
        connection.pin_settings(&settings).await
    }

    async fn session(&self, encrypt: bool, target: SessionTarget) -> Result<Connection, Error> {
        let limit = self.limit.unwrap_or(Duration::MAX);
        let steps = async {
            let mut connection = self.start(encrypt).await?;
            self.pin(&mut connection, encrypt).await?;
            let state = connection.state(target).await?;
            let source = match target.refusal(state) {
                None => {
                    return watch_session(connection, self.options, self.startup.replication).await;
                }
                Some(reason) if state.standby && self.options.hosts.len() == 1 => {
                    io::Error::other(StandbyRefusal(reason))
                }
                Some(reason) => io::Error::other(reason),
            };
            // Close cleanly, or the server would log a lost connection.
            connection.close().await?;
            Err(self.endpoint.unreachable(source))
        };
        tokio::time::timeout(limit, steps)
            .await
            .unwrap_or_else(|_| {
                let source = io::Error::new(io::ErrorKind::TimedOut, "timeout expired");
                Err(self.endpoint.unreachable(source))
            })
    }
}

/// Whether `sslmode` `allow` or `prefer` retries with TLS switched on or off after this error.
fn tries_other_encryption(error: &Error) -> bool {
    matches!(error, Error::Tls { .. })
        || matches!(error, Error::Unreachable { source, .. } if source.kind() == tls::BROKEN_OFF)
        || error.sqlstate() == Some(SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

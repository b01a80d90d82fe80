//! From connection options to an authenticated session: which addresses are tried, in which
//! order, encrypted or not, and which failure ends the attempt.
//!
//! The next address is tried after one that does not answer, is starting up, or is not the kind
//! of server that is wanted. Whatever needs a person (a refused password, a bad certificate, a
//! database that does not exist) ends the whole attempt at once.
//!
//! Where the whole attempt has a limit, each address has its share of what is left of it.

use std::hash::{BuildHasher, Hasher};
use std::io;
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::error::sqlstate::SqlState;
use crate::net::endpoint::ServerEndpoint;
use crate::net::link::open;
use crate::net::socket::{self, SocketTarget};
use crate::net::tls;
use crate::options::connect_options::{ConnectOptions, Host};
use crate::options::rotation::CredentialRotation;
use crate::options::session_target::SessionTarget;
use crate::options::tls_options::SslMode;
use crate::session::connection::Connection;
use crate::session::settings::explain_replication_error;
use crate::session::startup::{Replication, Startup};

/// How long the second connection that tests for a transaction pooler may take.
const POOLER_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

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

/// Tries all that the options name until one session stands.
async fn connect(options: &ConnectOptions, startup: &Startup<'_>) -> Result<Connection, Error> {
    let began = Instant::now();
    let mut last = None;
    let rounds = options.target.rounds();
    let mut hosts_left = rounds.len() * options.hosts.len();
    for target in rounds {
        for host in ordered(options) {
            let resolving = limit(options, began, hosts_left);
            hosts_left -= 1;
            let addresses = match resolve(resolving, host).await {
                Ok(addresses) => addresses,
                Err(error) => {
                    last = Some(error);
                    continue;
                }
            };
            let mut places_left = addresses.len() + hosts_left;
            for address in addresses {
                let endpoint = ServerEndpoint {
                    host: host.clone(),
                    address,
                    encrypted: false,
                };
                let attempt = ConnectAttempt {
                    options,
                    startup,
                    endpoint,
                    limit: limit(options, began, places_left),
                };
                places_left -= 1;
                match attempt.run(*target).await {
                    Ok(session) => return Ok(session),
                    Err(error) if tries_next(&error) => last = Some(error),
                    Err(error) => return Err(error),
                }
            }
        }
    }
    Err(last.unwrap_or_else(|| Error::configuration("connection parameter \"host\" is empty")))
}

/// How long the next of so many places may take.
fn limit(options: &ConnectOptions, began: Instant, places_left: usize) -> Option<Duration> {
    let own = options.connect_timeout;
    let Some(whole) = options.connect_limit.filter(|_| places_left > 1) else {
        return own;
    };
    let places_left = u32::try_from(places_left).unwrap_or(u32::MAX);
    let share = whole.saturating_sub(began.elapsed()) / places_left;
    Some(own.map_or(share, |own| own.min(share)))
}

async fn resolve(limit: Option<Duration>, host: &Host) -> Result<Vec<SocketTarget>, Error> {
    within(limit, socket::addresses(host))
        .await
        .map_err(|source| Error::Unreachable {
            server: host.to_string(),
            source,
        })
}

fn tries_next(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Closed { .. } => true,
        _ => error.sqlstate() == Some(SqlState::CANNOT_CONNECT_NOW),
    }
}

/// The hosts in the order given, or in any order.
fn ordered(options: &ConnectOptions) -> Vec<&Host> {
    let mut hosts: Vec<&Host> = options.hosts.iter().collect();
    if options.shuffle_hosts {
        let random = std::collections::hash_map::RandomState::new();
        let mut keyed: Vec<(u64, &Host)> = hosts
            .into_iter()
            .enumerate()
            .map(|(index, host)| {
                let mut hasher = random.build_hasher();
                hasher.write_usize(index);
                (hasher.finish(), host)
            })
            .collect();
        keyed.sort_by_key(|(key, _)| *key);
        hosts = keyed.into_iter().map(|(_, host)| host).collect();
    }
    hosts
}

/// Waits for an operation on the network, not longer than given.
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

/// One address.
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
                // The first error says more when the second attempt only fails too.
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
        connection.pin_settings(parameters).await
    }

    async fn session(&self, encrypt: bool, target: SessionTarget) -> Result<Connection, Error> {
        let limit = self.limit.unwrap_or(Duration::MAX);
        let steps = async {
            let mut connection = self.start(encrypt).await?;
            self.pin(&mut connection, encrypt).await?;
            let state = connection.state(target).await?;
            Ok::<_, Error>((connection, state))
        };
        let (connection, state) = match tokio::time::timeout(limit, steps).await {
            Ok(result) => result?,
            Err(_) => {
                let source = io::Error::new(io::ErrorKind::TimedOut, "timeout expired");
                return Err(self.endpoint.unreachable(source));
            }
        };
        match target.refusal(state) {
            None => Ok(connection),
            Some(reason) => {
                let source = io::Error::other(reason);
                Err(self.endpoint.unreachable(source))
            }
        }
    }
}

/// The modes `allow` and `prefer` go on with the other kind after these.
fn tries_other_encryption(error: &Error) -> bool {
    matches!(error, Error::Tls { .. })
        || matches!(error, Error::Unreachable { source, .. } if source.kind() == tls::BROKEN_OFF)
        || error.sqlstate() == Some(SqlState::INVALID_AUTHORIZATION_SPECIFICATION)
}

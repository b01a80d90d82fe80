//! Validated connection options: the server, the user and the connection settings.
//!
//! Parameters have libpq's names and defaults, with two exceptions. A connection attempt times out
//! after 30 s, whereas libpq waits forever. TCP keepalives start after 30 s instead of two hours,
//! with 3 probes 10 s apart, because the producer and the consumer must detect a dead peer
//! themselves. An unknown or unsupported parameter is an error that names it. Neither `Debug` nor
//! `Display` shows a secret.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::error::Error;
use crate::options::environment::Environment;
use crate::options::given::GivenParameters;
use crate::options::hosts::HostMemory;
use crate::options::passfile::{self, PassfileKey};
use crate::options::rotation::CredentialRotation;
use crate::options::session_target::SessionTarget;
use crate::options::standby::StandbyOptions;
use crate::options::tls_options::TlsOptions;
use crate::options::watch::FailoverWatch;

/// The default socket directories: Debian's, then PostgreSQL's own.
pub(crate) const DEFAULT_DIRECTORIES: [&str; 2] = ["/var/run/postgresql", "/tmp"];

const PORT: u16 = 5432;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A server as the user specified it, before name resolution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    /// A host name, address or socket directory. If empty, the default socket is used if it exists,
    /// and otherwise localhost.
    pub name: String,
    /// `hostaddr`: the address to connect to, instead of resolving `name`.
    pub address: Option<IpAddr>,
    /// Port, also part of the socket's file name.
    pub port: u16,
}

impl Host {
    /// The socket's directory, if the name is one.
    pub(crate) fn socket_directory(&self) -> Option<&Path> {
        let is_path = self.address.is_none() && self.name.starts_with('/');
        is_path.then(|| Path::new(&self.name))
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.address, self.name.as_str()) {
            (Some(address), "") => write!(f, "{address}:{}", self.port),
            (None, "") => write!(f, "localhost:{}", self.port),
            (_, name) if name.contains(':') => write!(f, "[{name}]:{}", self.port),
            (_, name) => write!(f, "{name}:{}", self.port),
        }
    }
}

/// The keepalive and timeout settings of a TCP socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TcpOptions {
    pub(crate) keepalives: bool,
    pub(crate) keepalives_idle: Duration,
    pub(crate) keepalives_interval: Duration,
    pub(crate) keepalives_count: u32,
    pub(crate) user_timeout: Option<Duration>,
}

/// The `channel_binding` parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChannelBinding {
    Disable,
    Prefer,
    Require,
}

/// The authentication methods that `require_auth` allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AllowedMethods {
    pub none: bool,
    pub password: bool,
    pub md5: bool,
    pub scram: bool,
}

/// A parsed and validated connection string.
#[derive(Clone)]
pub struct ConnectOptions {
    /// The parameters of the connection string itself.
    pub(super) written: Vec<(String, String)>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) last_host: HostMemory,
    pub(crate) watch: Option<FailoverWatch>,
    pub(super) standby: Option<Arc<StandbyOptions>>,
    pub(crate) user: String,
    pub(crate) database: String,
    pub(super) password: Option<String>,
    pub(super) passfile: Option<PathBuf>,
    pub(crate) rotation: Option<CredentialRotation>,
    pub(crate) application_name: Option<String>,
    pub(crate) options: Option<String>,
    pub(crate) connect_timeout: Option<Duration>,
    /// The timeout for each host of a list, if it is shorter than `connect_timeout`.
    pub(crate) connect_limit: Option<Duration>,
    pub(crate) target: SessionTarget,
    pub(crate) shuffle_hosts: bool,
    pub(crate) tcp: TcpOptions,
    pub(crate) tls: TlsOptions,
    pub(crate) channel_binding: ChannelBinding,
    pub(crate) allowed: AllowedMethods,
}

impl ConnectOptions {
    /// Parses a URL or `name=value` pairs. Missing parameters come from the service file or the
    /// environment.
    pub fn parse(text: &str, environment: &Environment) -> Result<ConnectOptions, Error> {
        let mut given = GivenParameters::parse(text, environment)?;
        let user = match given
            .take("user")
            .or_else(|| environment.user().map(str::to_owned))
        {
            Some(user) => user,
            None => {
                return Err(Error::configuration(
                    "connection parameter \"user\" is missing",
                ));
            }
        };
        let passfile = given.take("passfile").map(PathBuf::from);
        let options = ConnectOptions {
            written: given.settings.clone(),
            hosts: hosts(&mut given)?,
            last_host: HostMemory::default(),
            watch: None,
            standby: None,
            database: given.take("dbname").unwrap_or_else(|| user.clone()),
            user,
            password: given.take("password"),
            passfile: passfile.or_else(|| environment.home_file(".pgpass")),
            application_name: given
                .take("application_name")
                .or_else(|| given.take("fallback_application_name")),
            options: given.take("options"),
            connect_timeout: connect_timeout(&mut given)?,
            connect_limit: None,
            rotation: None,
            target: given.one_of("target_session_attrs", SessionTarget::WORDS)?,
            shuffle_hosts: given.one_of(
                "load_balance_hosts",
                &[("disable", false), ("random", true)],
            )?,
            tcp: tcp(&mut given)?,
            tls: TlsOptions::of(&mut given)?,
            channel_binding: given.one_of(
                "channel_binding",
                &[
                    ("prefer", ChannelBinding::Prefer),
                    ("disable", ChannelBinding::Disable),
                    ("require", ChannelBinding::Require),
                ],
            )?,
            allowed: allowed_methods(given.take("require_auth"))?,
        };
        given.check_fixed()?;
        Ok(options)
    }

    pub fn database(&self) -> &str {
        &self.database
    }

    /// The hosts, their ports and the database, as in a URL.
    pub fn name_database(&self) -> String {
        let hosts = Vec::from_iter(self.hosts.iter().map(Host::to_string));
        format!("{}/{}", hosts.join(","), self.database)
    }

    pub fn user(&self) -> &str {
        &self.user
    }

    /// The session's `application_name`, or an empty string.
    pub fn application_name(&self) -> &str {
        self.application_name.as_deref().unwrap_or_default()
    }

    /// Replaces the database, and keeps the server and the role.
    pub fn with_database(mut self, database: &str) -> ConnectOptions {
        database.clone_into(&mut self.database);
        self
    }

    /// Sets `application_name`, unless it is already set.
    pub fn with_default_application_name(mut self, name: &str) -> ConnectOptions {
        self.application_name.get_or_insert_with(|| name.to_owned());
        self
    }

    /// Requires the primary if there are several hosts and `target_session_attrs` is `any`.
    pub fn with_default_primary(mut self) -> ConnectOptions {
        if self.target == SessionTarget::Any && self.hosts.len() > 1 {
            self.target = SessionTarget::Primary;
        }
        self
    }

    /// Sets `tcp_user_timeout`, the time that sent data may stay unacknowledged, unless it is
    /// already set.
    pub fn with_default_tcp_user_timeout(mut self, limit: Duration) -> ConnectOptions {
        self.tcp.user_timeout.get_or_insert(limit);
        self
    }

    /// Limits the time spent on each host of a list, even if `connect_timeout` is longer.
    pub fn with_connect_limit(mut self, limit: Duration) -> ConnectOptions {
        self.connect_limit = Some(limit);
        self
    }

    /// A salted SCRAM hash of the password for the first host, as `ALTER ROLE` accepts it.
    pub fn hash_password(&self) -> Option<String> {
        let password = self.password_for(self.hosts.first()?)?;
        let hash = || postgres_protocol::password::scram_sha_256(password.as_bytes());
        (!password.is_empty()).then(hash)
    }

    /// Whether both name the same hosts and ports.
    pub fn has_same_hosts(&self, other: &Self) -> bool {
        let address = |host: &Host| (host.name.clone(), host.address, host.port);
        let [own, others] = [self, other].map(|one| one.hosts.iter().map(address));
        own.eq(others)
    }

    /// The password for a host: the configured one, or else the one in the password file.
    pub(crate) fn password_for(&self, host: &Host) -> Option<String> {
        if self.password.is_some() {
            return self.password.clone();
        }
        let address = host.address.map(|address| address.to_string());
        let is_default_socket = host.socket_directory().is_some_and(|directory| {
            DEFAULT_DIRECTORIES
                .iter()
                .any(|default| directory == Path::new(default))
        });
        let name = match (host.name.as_str(), &address) {
            ("", Some(address)) => address.as_str(),
            ("", None) => "localhost",
            _ if is_default_socket => "localhost",
            (name, _) => name,
        };
        let wanted = PassfileKey {
            host: name,
            port: host.port,
            database: &self.database,
            user: &self.user,
        };
        passfile::look_up(self.passfile.as_deref()?, wanted)
    }
}

impl fmt::Display for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "postgresql://{}@{}", self.user, self.name_database())
    }
}

impl fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConnectOptions({self}, {:?})", self.tls)
    }
}

/// Combines the parallel lists `host`, `hostaddr` and `port`.
fn hosts(given: &mut GivenParameters<'_>) -> Result<Vec<Host>, Error> {
    let list = |text: Option<String>| -> Vec<String> {
        text.map_or_else(Vec::new, |text| {
            text.split(',').map(str::to_owned).collect()
        })
    };
    let (names, addresses) = (list(given.take("host")), list(given.take("hostaddr")));
    let ports = list(given.take("port"));
    let count = names.len().max(addresses.len()).max(1);
    if !names.is_empty() && !addresses.is_empty() && names.len() != addresses.len() {
        return Err(Error::configuration(format!(
            "could not match {} host names to {} hostaddr values",
            names.len(),
            addresses.len()
        )));
    }
    if ports.len() > 1 && ports.len() != count {
        return Err(Error::configuration(format!(
            "could not match {} port numbers to {count} hosts",
            ports.len()
        )));
    }
    let item = |list: &[String], index: usize| list.get(index).cloned().unwrap_or_default();
    (0..count)
        .map(|index| {
            let address = item(&addresses, index);
            let port = if ports.len() == 1 {
                item(&ports, 0)
            } else {
                item(&ports, index)
            };
            Ok(Host {
                name: item(&names, index),
                address: match address.as_str() {
                    "" => None,
                    text => Some(text.parse().map_err(|_| {
                        Error::configuration("invalid address in connection parameter \"hostaddr\"")
                    })?),
                },
                port: match port.trim() {
                    "" => PORT,
                    text => text.parse().ok().filter(|port| *port != 0).ok_or_else(|| {
                        Error::configuration("invalid port number in connection parameter \"port\"")
                    })?,
                },
            })
        })
        .collect()
}

fn connect_timeout(given: &mut GivenParameters<'_>) -> Result<Option<Duration>, Error> {
    Ok(match given.number::<i64>("connect_timeout")? {
        None => Some(CONNECT_TIMEOUT),
        Some(seconds) => {
            // As in libpq, zero or a negative value means no timeout.
            u64::try_from(seconds)
                .ok()
                .filter(|seconds| *seconds > 0)
                .map(Duration::from_secs)
        }
    })
}

fn tcp(given: &mut GivenParameters<'_>) -> Result<TcpOptions, Error> {
    let mut seconds = |name, default| -> Result<Duration, Error> {
        let given = given.number::<u32>(name)?.filter(|seconds| *seconds > 0);
        Ok(Duration::from_secs(u64::from(given.unwrap_or(default))))
    };
    let keepalives_idle = seconds("keepalives_idle", 30)?;
    let keepalives_interval = seconds("keepalives_interval", 10)?;
    Ok(TcpOptions {
        keepalives: given.number::<i32>("keepalives")? != Some(0),
        keepalives_idle,
        keepalives_interval,
        keepalives_count: given
            .number("keepalives_count")?
            .filter(|n| *n > 0)
            .unwrap_or(3),
        user_timeout: given
            .number("tcp_user_timeout")?
            .filter(|milliseconds| *milliseconds > 0)
            .map(Duration::from_millis),
    })
}

fn allowed_methods(given: Option<String>) -> Result<AllowedMethods, Error> {
    let all = |allow| AllowedMethods {
        none: allow,
        password: allow,
        md5: allow,
        scram: allow,
    };
    let Some(given) = given else {
        return Ok(all(true));
    };
    let words: Vec<&str> = given.split(',').map(str::trim).collect();
    let negated = words.iter().filter(|word| word.starts_with('!')).count();
    if negated != 0 && negated != words.len() {
        return Err(Error::configuration(
            "connection parameter \"require_auth\" mixes methods with and without \"!\"",
        ));
    }
    let mut allowed = all(negated > 0);
    for word in words {
        let slot = match word.trim_start_matches('!') {
            "none" => &mut allowed.none,
            "password" => &mut allowed.password,
            "md5" => &mut allowed.md5,
            "scram-sha-256" => &mut allowed.scram,
            // These methods are not implemented, so allowing or forbidding them has no effect.
            "gss" | "sspi" | "oauth" => continue,
            _ => {
                return Err(Error::configuration(
                    "invalid method in connection parameter \"require_auth\"",
                ));
            }
        };
        *slot = negated == 0;
    }
    Ok(allowed)
}

#[cfg(test)]
mod tests;

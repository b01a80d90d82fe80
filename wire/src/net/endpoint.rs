//! One resolved address of a server.

use std::io;

use crate::error::Error;
use crate::net::socket::SocketTarget;
use crate::options::connect_options::Host;

/// The server of a connection, with enough detail to connect to it again.
#[derive(Clone)]
pub(crate) struct ServerEndpoint {
    pub host: Host,
    pub address: SocketTarget,
    pub encrypted: bool,
}

impl ServerEndpoint {
    pub(crate) fn name(&self) -> String {
        match &self.address {
            SocketTarget::Unix(_) => self.address.to_string(),
            SocketTarget::Tcp(_) => self.host.to_string(),
        }
    }

    /// A value for libpq's `host` that leads to this server.
    pub(crate) fn name_host(&self) -> String {
        match &self.address {
            SocketTarget::Unix(path) => path.parent().unwrap_or(path).display().to_string(),
            SocketTarget::Tcp(to) if self.host.address.is_some() || self.host.name.is_empty() => {
                to.ip().to_string()
            }
            SocketTarget::Tcp(_) => self.host.name.clone(),
        }
    }

    pub(crate) fn unreachable(&self, source: io::Error) -> Error {
        Error::Unreachable {
            server: self.name(),
            source,
        }
    }
}

//! One resolved address of a server.

use std::io;

use crate::error::Error;
use crate::net::socket::SocketTarget;
use crate::options::connect_options::Host;

/// Where a link leads, enough to open another one to the same server.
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

    pub(crate) fn unreachable(&self, source: io::Error) -> Error {
        Error::Unreachable {
            server: self.name(),
            source,
        }
    }
}

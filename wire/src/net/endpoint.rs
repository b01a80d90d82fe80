//! One resolved address of a server.

use std::io;

use crate::error::Error;
use crate::net::socket::Address;
use crate::options::connect_options::Host;

/// Where a link leads, enough to open another one to the same server.
#[derive(Clone)]
pub(crate) struct Endpoint {
    pub host: Host,
    pub address: Address,
    pub encrypted: bool,
}

impl Endpoint {
    pub(crate) fn name(&self) -> String {
        match &self.address {
            Address::Unix(_) => self.address.to_string(),
            Address::Tcp(_) => self.host.to_string(),
        }
    }

    pub(crate) fn unreachable(&self, source: io::Error) -> Error {
        Error::Unreachable {
            server: self.name(),
            source,
        }
    }
}

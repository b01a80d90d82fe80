//! Schema registry settings, which the producer and the consumer share.
//!
//! This module also decides the order in which several registry addresses are tried. Each process
//! has its own client: the producer registers schemas, and the consumer reads them.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

/// How to reach a Schema Registry with Confluent's interface.
#[derive(Clone)]
pub struct Registry {
    /// Base addresses, tried in turn.
    pub urls: Vec<String>,
    /// User of HTTP basic authentication.
    pub user: Option<String>,
    /// Password of HTTP basic authentication.
    pub password: Option<String>,
    /// Certificates to trust beside the system's, in PEM.
    pub ca_file: Option<PathBuf>,
    /// Time allowed to one request.
    pub timeout_ms: u64,
}

impl Registry {
    /// Whether every address is of this machine. No proxy is asked for the way there, whatever the
    /// variable `http_proxy` says: to the proxy it would be another machine.
    pub fn is_local(&self) -> bool {
        self.urls.iter().all(|url| {
            let host = host(url);
            let address = host.parse::<IpAddr>();
            host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|ip| ip.is_loopback())
        })
    }
}

/// What an error says of a request, the least first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Says {
    /// What was asked for is not known: another, which cannot be reached, may know it.
    Unknown,
    /// There was no answer, or a trouble of the registry's own.
    Nothing,
    /// It is refused.
    Refused,
}

/// The clients of a registry, one for each of its addresses.
#[derive(Clone, Debug)]
pub struct Addresses<C> {
    first: C,
    others: Vec<C>,
}

impl<C> Addresses<C> {
    /// Those of a configuration, each made by `client`; none if it has no address.
    pub fn of<E>(
        config: &Registry,
        client: impl Fn(&str) -> Result<C, E>,
    ) -> Result<Option<Self>, E> {
        let mut clients = config
            .urls
            .iter()
            .map(|url| client(url.trim_end_matches('/')));
        let Some(first) = clients.next() else {
            return Ok(None);
        };
        let (first, others) = (first?, clients.collect::<Result<_, E>>()?);
        Ok(Some(Self { first, others }))
    }

    /// Asks one after the other until one answers. Where none does, the error that `says` most is
    /// returned, of several the first.
    pub async fn ask<'a, T, E, F: Future<Output = Result<T, E>>>(
        &'a self,
        request: impl Fn(&'a C) -> F,
        says: impl Fn(&E) -> Says,
    ) -> Result<T, E> {
        let mut most = match request(&self.first).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        for client in &self.others {
            match request(client).await {
                Ok(answer) => return Ok(answer),
                Err(error) if says(&error) > says(&most) => most = error,
                Err(_) => {}
            }
        }
        Err(most)
    }
}

/// The host in an address: behind scheme and user, before port and path.
fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let place = authority.rsplit('@').next().unwrap_or_default();
    match place.strip_prefix('[') {
        Some(address) => address.split(']').next().unwrap_or_default(),
        None => place.split(':').next().unwrap_or_default(),
    }
}

impl Default for Registry {
    fn default() -> Registry {
        Registry {
            urls: Vec::new(),
            user: None,
            password: None,
            ca_file: None,
            timeout_ms: 10_000,
        }
    }
}

impl fmt::Debug for Registry {
    /// Without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registry")
            .field("urls", &self.urls)
            .field("user", &self.user)
            .field("ca_file", &self.ca_file)
            .field("timeout_ms", &self.timeout_ms)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_of_this_machine_is_known_by_its_addresses() {
        let check = |urls: &[&str], is_local| {
            let urls = urls.iter().map(|url| (*url).to_owned()).collect();
            let registry = Registry {
                urls,
                ..Registry::default()
            };
            assert_eq!(registry.is_local(), is_local, "{registry:?}");
        };
        check(&["http://127.0.0.1:8081/apis/ccompat/v7"], true);
        check(&["https://me:secret@LOCALHOST"], true);
        check(&["http://[::1]:8081"], true);
        check(&["http://registry.example/127.0.0.1"], false);
        check(&["http://localhost.example:8081"], false);
        check(&["http://localhost", "http://10.0.0.1"], false);
    }

    #[test]
    fn the_password_is_never_shown() {
        let registry = Registry {
            user: Some("reader".to_owned()),
            password: Some("secret".to_owned()),
            ..Registry::default()
        };
        let text = format!("{registry:?}");
        assert!(
            text.contains("reader") && !text.contains("secret"),
            "{text}"
        );
    }
}

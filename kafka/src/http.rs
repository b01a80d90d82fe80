//! HTTP client setup and URL escaping for the registry and for token endpoints.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};
use reqwest::{Certificate, Client, ClientBuilder, Identity, StatusCode};

/// Everything but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Escapes a path segment, a query value or a form value.
pub(crate) fn escape(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, RESERVED)
}

/// Certificates and keys, in PEM.
#[derive(Default, PartialEq)]
pub(crate) struct HttpTls {
    /// Authorities to trust in addition to the system's.
    pub(crate) authorities: Vec<u8>,
    /// The client's certificate chain and private key.
    pub(crate) identity: Vec<u8>,
}

/// Reads a PEM file, if one is configured.
pub(crate) fn read_pem(path: Option<&Path>) -> Result<Vec<u8>, String> {
    let Some(path) = path else {
        return Ok(Vec::new());
    };
    let mut pem = std::fs::read(path)
        .map_err(|error| format!("could not read file \"{}\": {error}", path.display()))?;
    pem.push(b'\n');
    Ok(pem)
}

/// Builds a client for `urls`.
pub(crate) fn client(urls: &[String], tls: &HttpTls, timeout: Duration) -> Result<Client, String> {
    configure_client(urls, tls, timeout)?
        .build()
        .map_err(describe)
}

/// The settings of a client for `urls`.
pub(crate) fn configure_client(
    urls: &[String],
    tls: &HttpTls,
    timeout: Duration,
) -> Result<ClientBuilder, String> {
    let mut builder = Client::builder().user_agent("walbraid").timeout(timeout);
    let is_local = urls.iter().all(|url| is_local(url));
    if is_local {
        builder = builder.no_proxy();
    }
    if is_local && urls.iter().all(|url| url.starts_with("http://")) {
        // Loading the system's certificates takes tens of milliseconds.
        builder = builder.tls_certs_only([]);
    }
    let authorities = Certificate::from_pem_bundle(&tls.authorities)
        .map_err(|error| format!("invalid CA certificate: {}", describe(error)))?;
    for authority in authorities {
        builder = builder.add_root_certificate(authority);
    }
    if !tls.identity.is_empty() {
        let identity = Identity::from_pem(&tls.identity)
            .map_err(|_| "a client certificate and its unencrypted key, both in PEM, are needed")?;
        builder = builder.identity(identity);
    }
    Ok(builder)
}

/// The error with its root cause, and without the URL, which may contain a password.
pub(crate) fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    match std::iter::successors(error.source(), |&cause| cause.source()).last() {
        Some(root) => format!("{error}: {root}"),
        None => error.to_string(),
    }
}

/// Whether the same request can succeed later.
pub(crate) fn is_temporary(status: StatusCode) -> bool {
    status.is_server_error()
        || matches!(
            status,
            StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT
        )
}

/// Whether the address is of this machine. No proxy is used for it, whatever `http_proxy` says.
fn is_local(url: &str) -> bool {
    let Ok(url) = reqwest::Url::parse(url) else {
        return false;
    };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_one_segment_of_a_path() {
        let plain = "walbraid.shop.public.a_x002E_b";
        assert_eq!(escape(plain).to_string(), plain);
        assert_eq!(escape("a/b ü").to_string(), "a%2Fb%20%C3%BC");
    }

    #[test]
    fn a_server_of_this_machine_is_known_by_its_address() {
        for (url, expected) in [
            ("http://127.0.0.1:8081/apis/ccompat/v7", true),
            ("https://me:secret@LOCALHOST", true),
            ("http://[::1]:8081", true),
            ("http://registry.example/127.0.0.1", false),
            ("http://localhost.example:8081", false),
            ("http://10.0.0.1", false),
        ] {
            assert_eq!(is_local(url), expected, "{url}");
        }
    }
}

//! How to reach a schema registry with Confluent's interface.

use std::fmt;
use std::path::PathBuf;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::auth::TokenSource;

/// The `[registry]` settings. Files are read again for every request.
#[derive(Clone, Default)]
pub struct RegistryConfig {
    /// Base addresses, tried in turn. Without any, the stream has no registry.
    pub urls: Vec<String>,
    /// User of HTTP basic authentication.
    pub user: Option<String>,
    /// Password of HTTP basic authentication.
    pub password: Option<String>,
    /// Certificates to trust beside the system's, in PEM.
    pub ca_file: Option<PathBuf>,
    /// Time allowed to one request.
    pub timeout_ms: u64,
    /// A file with the password for basic authentication.
    pub password_file: Option<PathBuf>,
    /// The source of bearer tokens.
    pub token: Option<TokenSource>,
    /// The client's certificate chain, in PEM.
    pub cert_file: Option<PathBuf>,
    /// Its private key, in PEM, unless `cert_file` contains it.
    pub key_file: Option<PathBuf>,
    /// The schema context, with or without its leading dot.
    pub context: Option<String>,
    /// Whether a 404 without one of the registry's own error codes is a temporary failure, instead
    /// of a missing schema or subject. A proxy responds so while it has no route to the registry.
    pub requires_error_codes: bool,
    pub headers: HeaderMap,
}

impl RegistryConfig {
    /// Adds a header, written as `Name: value`, to every request. Returns false if it is invalid.
    #[must_use]
    pub fn add_header(&mut self, line: &str) -> bool {
        let (name, value) = line.split_once(':').unwrap_or_default();
        let (Ok(name), Ok(mut value)) = (
            name.parse::<HeaderName>(),
            value.trim().parse::<HeaderValue>(),
        ) else {
            return false;
        };
        value.set_sensitive(true);
        self.headers.append(name, value);
        true
    }
}

impl fmt::Debug for RegistryConfig {
    /// Without the password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryConfig")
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
    fn the_password_is_never_shown() {
        let registry = RegistryConfig {
            user: Some("reader".to_owned()),
            password: Some("secret".to_owned()),
            ..RegistryConfig::default()
        };
        let text = format!("{registry:?}");
        assert!(
            text.contains("reader") && !text.contains("secret"),
            "{text}"
        );
    }
}

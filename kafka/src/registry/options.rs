//! Registry settings in addition to [`walbraid_schemas::process::registry::Registry`].

use std::path::PathBuf;

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::auth::TokenSource;

/// Authentication methods and the schema context. Files are read again for every request.
#[derive(Clone, Debug, Default)]
pub struct RegistryOptions {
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
    pub(super) headers: HeaderMap,
}

impl RegistryOptions {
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

//! Fetches a bearer token from a file, a command or an OIDC token endpoint.
//!
//! Errors never quote a command, its output or a response body, since these may contain secrets.

use std::fmt;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;

use super::secret::Secret;
use super::token::{BearerToken, now_ms};
use crate::error::TOKEN_UNAVAILABLE;
use crate::http::{self, HttpTls, escape};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
const ENDPOINT_TIMEOUT: Duration = Duration::from_secs(10);

/// Where bearer tokens come from.
#[derive(Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// A token that is issued elsewhere.
    Given(Secret),
    /// A shell command that prints a token.
    Command(String),
    /// The OAuth client credentials grant.
    Oidc(Oidc),
}

/// Settings of the OAuth client credentials grant.
#[derive(Clone, PartialEq, Eq)]
pub struct Oidc {
    /// The token endpoint.
    pub url: String,
    /// The client's id.
    pub(crate) client_id: String,
    /// The client's secret.
    pub(crate) client_secret: Secret,
    /// The scope to request.
    pub scope: Option<String>,
    /// A PEM file of additional authorities to trust.
    pub ca_file: Option<PathBuf>,
    /// Additional authorities to trust, in PEM.
    pub(crate) ca_pem: Option<String>,
}

/// Why no credentials could be obtained.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum AuthError {
    /// The token endpoint is temporarily unavailable.
    Unavailable(String),
    /// Any other cause.
    Failed(String),
}

impl From<String> for AuthError {
    fn from(reason: String) -> Self {
        Self::Failed(reason)
    }
}

impl fmt::Display for AuthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unavailable(reason) => write!(f, "{TOKEN_UNAVAILABLE}: {reason}"),
            Self::Failed(reason) => f.write_str(reason),
        }
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl TokenSource {
    fn name(&self) -> &'static str {
        match self {
            Self::Given(_) => "configuration",
            Self::Command(_) => "token command",
            Self::Oidc(_) => "token endpoint",
        }
    }

    pub(super) async fn fetch(&self) -> Result<BearerToken, AuthError> {
        let text = match self {
            Self::Given(secret) => secret.read()?,
            Self::Command(command) => run(command).await?,
            Self::Oidc(oidc) => oidc.request().await?,
        };
        BearerToken::parse(&text, now_ms())
            .map_err(|reason| format!("invalid token from the {}: {reason}", self.name()).into())
    }
}

async fn run(command: &str) -> Result<String, String> {
    let mut shell = tokio::process::Command::new("/bin/sh");
    shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(COMMAND_TIMEOUT, shell.output())
        .await
        .map_err(|_| {
            format!(
                "token command timed out after {} s",
                COMMAND_TIMEOUT.as_secs()
            )
        })?
        .map_err(|error| format!("could not start the token command: {error}"))?;
    if !output.status.success() {
        let status = output.status;
        return Err(format!(
            "token command failed ({status}); run it in a shell to see why"
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

impl Oidc {
    /// Settings with no scope and the system's authorities.
    pub fn new(url: String, client_id: String, client_secret: Secret) -> Self {
        Self {
            url,
            client_id,
            client_secret,
            scope: None,
            ca_file: None,
            ca_pem: None,
        }
    }

    async fn request(&self) -> Result<String, AuthError> {
        let mut authorities = http::read_pem(self.ca_file.as_deref())?;
        authorities.extend(self.ca_pem.iter().flat_map(|pem| pem.bytes()));
        let tls = HttpTls {
            authorities,
            ..HttpTls::default()
        };
        let scope = self
            .scope
            .as_deref()
            .map(|scope| format!("&scope={}", escape(scope)));
        let request = http::client(std::slice::from_ref(&self.url), &tls, ENDPOINT_TIMEOUT)?
            .post(&self.url)
            .basic_auth(&self.client_id, Some(self.client_secret.read()?))
            .header("accept", "application/json")
            .header("content-type", "application/x-www-form-urlencoded")
            .body(format!(
                "grant_type=client_credentials{}",
                scope.unwrap_or_default()
            ));
        let unavailable = |error| AuthError::Unavailable(http::describe(error));
        let response = request.send().await.map_err(unavailable)?;
        let status = response.status();
        let body = response.text().await.map_err(unavailable)?;
        if status.is_success() {
            return Ok(body);
        }
        if http::is_temporary(status) {
            return Err(AuthError::Unavailable(status.to_string()));
        }
        let body: Value = serde_json::from_str(&body).unwrap_or_default();
        let is_code = |code: &&str| code.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        let code = body["error"]
            .as_str()
            .filter(is_code)
            .unwrap_or("no error code");
        Err(format!("token endpoint returned {status} ({code})").into())
    }
}

//! Sends one registry request: credentials, failover between addresses, and rate limits.

use std::ops::RangeInclusive;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::registry::addresses::Addresses;
use crate::registry::config::RegistryConfig;
use reqwest::{Client, Method, RequestBuilder, StatusCode};
use schema_registry_converter::async_impl::schema_registry::SrSettings;
use serde::de::DeserializeOwned;
use serde_json::Value;
use walbraid_schemas::process::backoff::BackOff;
use walbraid_schemas::{Stop, StopKind};

use super::fault::RegistryFault;
use crate::auth::Secret;
use crate::auth::cache::TokenCache;
use crate::auth::source::AuthError;
use crate::http::{self, HttpTls};

const CONTENT_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// Pauses after a 429, unless Retry-After asks for longer.
const THROTTLED: BackOff = BackOff {
    first_ms: 250,
    max_ms: 4_000,
};

/// For how many request timeouts a 429 is retried before the caller sees it.
const THROTTLED_TIMEOUTS: u32 = 2;

/// How much of the registry's error message is shown.
const MESSAGE_CHARS_MAX: usize = 1_000;

/// The API's error codes for a subject, version, schema or setting that does not exist.
const NOT_FOUND: RangeInclusive<u64> = 40_401..=40_499;

pub(super) struct RegistryTransport {
    config: RegistryConfig,
    addresses: Addresses<String>,
    timeout: Duration,
    /// The client, and the certificates that it was built with.
    client: Mutex<(Client, HttpTls)>,
}

impl RegistryTransport {
    pub(super) fn new(config: &RegistryConfig) -> Result<Self, Stop> {
        let usage = |why: String| Stop::new(StopKind::Usage, format!("schema registry: {why}"));
        let addresses = Addresses::of(config, |url| Ok::<_, Stop>(url.to_owned()))?
            .ok_or_else(|| usage("\"registry.url\" is not set".to_owned()))?;
        let timeout = Duration::from_millis(config.timeout_ms.max(1));
        let tls = read_tls(config).map_err(usage)?;
        let client = http::client(&config.urls, &tls, timeout).map_err(usage)?;
        Ok(Self {
            config: config.clone(),
            addresses,
            timeout,
            client: Mutex::new((client, tls)),
        })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RegistryFault> {
        self.send(Method::GET, path, None).await
    }

    /// Retries a 429 for a while, so that commands that try only once survive a rate limit.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<T, RegistryFault> {
        let deadline = Instant::now() + self.timeout * THROTTLED_TIMEOUTS;
        let client = self.client();
        let send = |address: &String| {
            let mut request = client.request(method.clone(), format!("{address}/{path}"));
            if let Some(body) = &body {
                request = request
                    .header("content-type", CONTENT_TYPE)
                    .body(body.to_string());
            }
            self.exchange(request)
        };
        let mut attempts = 0;
        loop {
            let fault = match self.addresses.ask(send, RegistryFault::rank).await {
                Ok(response) => return Ok(response),
                Err(fault) => fault,
            };
            let RegistryFault::Status {
                status: StatusCode::TOO_MANY_REQUESTS,
                retry_after,
                ..
            } = fault
            else {
                return Err(fault);
            };
            attempts += 1;
            let pause = THROTTLED
                .pause(attempts)
                .max(retry_after.unwrap_or_default());
            let remaining = deadline.saturating_duration_since(Instant::now());
            tokio::time::sleep(pause.min(remaining)).await;
            if pause > remaining {
                return Err(fault);
            }
        }
    }

    /// Settings for `schema_registry_converter`, with the current certificates and credentials.
    pub(super) async fn configure_converter(&self) -> Option<SrSettings> {
        let mut urls = self.config.urls.iter().map(|url| url.trim_end_matches('/'));
        let first = urls.next()?;
        let request = self.authorize(self.client().get(first)).await.ok()?;
        let headers = request.build().ok()?.headers().clone();
        let tls = read_tls(&self.config).ok()?;
        let client = http::configure_client(&self.config.urls, &tls, self.timeout).ok()?;
        let mut settings = SrSettings::new_builder(first.to_owned());
        for url in urls {
            settings.add_url(url.to_owned());
        }
        settings.set_timeout(self.timeout);
        settings.build_with(client.default_headers(headers)).ok()
    }

    /// Rebuilds the client after a certificate file has changed. While the files are unusable, as
    /// in the middle of a rotation, the previous client stays.
    fn client(&self) -> Client {
        let mut current = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(tls) = read_tls(&self.config)
            && tls != current.1
            && let Ok(client) = http::client(&self.config.urls, &tls, self.timeout)
        {
            *current = (client, tls);
        }
        current.0.clone()
    }

    async fn authorize(&self, request: RequestBuilder) -> Result<RequestBuilder, AuthError> {
        let request = request.headers(self.config.headers.clone());
        if let Some(source) = &self.config.token {
            return Ok(request.bearer_auth(TokenCache::of(source).get().await?.value));
        }
        let Some(user) = &self.config.user else {
            return Ok(request);
        };
        let password = match &self.config.password_file {
            Some(path) => Some(Secret::File(path.clone()).read()?),
            None => self.config.password.clone(),
        };
        Ok(request.basic_auth(user, password))
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        request: RequestBuilder,
    ) -> Result<T, RegistryFault> {
        let unreachable = |error| RegistryFault::Unreachable(http::describe(error));
        let request = self
            .authorize(request)
            .await
            .map_err(RegistryFault::Credentials)?;
        let response = request.send().await.map_err(unreachable)?;
        let status = response.status();
        let retry_after = response.headers().get("retry-after");
        let retry_after = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
        let body = response.bytes().await.map_err(unreachable)?;
        if status.is_success() {
            let json = if body.is_empty() { b"null" } else { &body[..] };
            return serde_json::from_slice(json)
                .map_err(|why| RegistryFault::Unexpected(why.to_string()));
        }
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let error_code = body["error_code"].as_u64();
        let has_code = error_code.is_some_and(|code| NOT_FOUND.contains(&code));
        if status == StatusCode::NOT_FOUND && self.config.requires_error_codes && !has_code {
            let reason = format!("{status} without an error code of the registry");
            return Err(RegistryFault::Unexpected(reason));
        }
        let mut message = body["message"].as_str().unwrap_or("no details");
        if status == StatusCode::UNAUTHORIZED {
            TokenCache::renew_all();
            // A gateway's own message may quote the credentials.
            message = "missing or invalid credentials";
        }
        Err(RegistryFault::Status {
            status,
            error_code,
            message: message.chars().take(MESSAGE_CHARS_MAX).collect(),
            retry_after: retry_after.map(Duration::from_secs),
        })
    }
}

fn read_tls(config: &RegistryConfig) -> Result<HttpTls, String> {
    let certificate = http::read_pem(config.cert_file.as_deref())?;
    let key = http::read_pem(config.key_file.as_deref())?;
    Ok(HttpTls {
        authorities: http::read_pem(config.ca_file.as_deref())?,
        identity: [certificate, key].concat(),
    })
}

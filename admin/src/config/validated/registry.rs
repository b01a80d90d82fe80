//! Validates the `[registry]` section, which only an Avro export needs.

use walbraid_kafka::auth::{Oidc, Secret, TokenSource};
use walbraid_kafka::registry::{RegistryClient, RegistryConfig};
use walbraid_schemas::Stop;

use super::{Config, ConfigValidator};

pub(super) const URL: &str = "registry.url";

/// At most one key of each group may be set.
const EXCLUSIVE: &[&[&str]] = &[
    &[
        "username",
        "token",
        "token_file",
        "token_command",
        "oidc_token_url",
    ],
    &["password", "password_file"],
    &["oidc_client_secret", "oidc_client_secret_file"],
];

/// A key, and the keys of which it requires one.
const REQUIRES: &[(&str, &[&str])] = &[
    ("key_file", &["cert_file"]),
    ("oidc_token_url", &["oidc_client_id"]),
    (
        "oidc_token_url",
        &["oidc_client_secret", "oidc_client_secret_file"],
    ),
    ("oidc_client_id", &["oidc_token_url"]),
];

impl Config {
    pub(crate) fn has_registry(&self) -> bool {
        !self.producer.kafka.registry.urls.is_empty()
    }

    /// A client for the subjects of `topic`, if a registry is configured.
    pub fn registry(&self, topic: &str) -> Result<Option<RegistryClient>, Stop> {
        RegistryClient::open_optional(&self.producer.kafka.registry, topic)
    }

    /// Checks that the registry, if there is one, responds and accepts the credentials.
    pub(crate) async fn reach_registry(&self) -> Result<(), Stop> {
        if let Some(registry) = self.registry(&self.producer.kafka.topic)? {
            registry.reach().await?;
        }
        Ok(())
    }
}

/// Refuses the settings that cannot work without a registry.
fn refuse_missing_url(check: &mut ConfigValidator) {
    let find_key = |section: &str| {
        let mut names = check.entries.keys();
        names.find(|name| name.starts_with(section)).cloned()
    };
    let has_export = find_key("export.").is_some();
    let other_key = find_key("registry.");
    if has_export && check.text("export.format") == "avro" {
        let hint = "An Avro export needs a schema registry. A new export can use \
                    \"export.format\" = \"json\" instead.";
        check.refuse(None, format!("key \"{URL}\" is missing"), Some(hint));
    } else if let Some(name) = other_key {
        let message = format!("key \"{name}\" requires \"{URL}\"");
        let hint = "Set the URL, or remove all keys of [registry] to run without a registry.";
        check.refuse(Some(&name), message, Some(hint));
    }
}

pub(super) fn read_section(check: &mut ConfigValidator) -> RegistryConfig {
    if !check.given(URL) {
        refuse_missing_url(check);
    }
    let urls = check.list(URL);
    for url in &urls {
        require_http(check, URL, url);
    }
    let user = check.optional("registry.username");
    if user.is_some() != secret(check, "registry.password").is_some() {
        let message = "\"registry.username\" and \"registry.password\" must be set together";
        check.refuse(None, message.to_owned(), None);
    }
    combinations(check);
    let mut config = RegistryConfig {
        urls,
        user,
        password: check.optional("registry.password"),
        ca_file: check.optional("registry.ca_file").map(Into::into),
        timeout_ms: check.number("registry.timeout_ms"),
        password_file: check.optional("registry.password_file").map(Into::into),
        cert_file: check.optional("registry.cert_file").map(Into::into),
        key_file: check.optional("registry.key_file").map(Into::into),
        context: check.optional("registry.context"),
        token: secret(check, "registry.token")
            .map(TokenSource::Given)
            .or_else(|| {
                check
                    .optional("registry.token_command")
                    .map(TokenSource::Command)
            })
            .or_else(|| oidc(check).map(TokenSource::Oidc)),
        requires_error_codes: false,
        headers: Default::default(),
    };
    if !check
        .list("registry.headers")
        .iter()
        .all(|line| config.add_header(line))
    {
        let message = "each entry of \"registry.headers\" must have the form \"Name: value\"";
        check.refuse(Some("registry.headers"), message.to_owned(), None);
    }
    config
}

fn oidc(check: &mut ConfigValidator) -> Option<Oidc> {
    let url = check.optional("registry.oidc_token_url")?;
    require_http(check, "registry.oidc_token_url", &url);
    let id = check.optional("registry.oidc_client_id")?;
    let mut oidc = Oidc::new(url, id, secret(check, "registry.oidc_client_secret")?);
    oidc.scope = check.optional("registry.oidc_scope");
    oidc.ca_file = check.optional("registry.ca_file").map(Into::into);
    Some(oidc)
}

/// The secret in key `name`, or in the file that `<name>_file` names.
pub(super) fn secret(check: &mut ConfigValidator, name: &str) -> Option<Secret> {
    let file = check.optional(&format!("{name}_file"));
    check
        .optional(name)
        .map(Secret::Value)
        .or(file.map(|path| Secret::File(path.into())))
}

fn require_http(check: &mut ConfigValidator, name: &str, url: &str) {
    if !url.starts_with("http://") && !url.starts_with("https://") {
        let message = format!("key \"{name}\" must begin with http:// or https://");
        check.refuse(Some(name), message, None);
    }
}

fn combinations(check: &mut ConfigValidator) {
    let given = |check: &ConfigValidator, keys: &[&str]| -> Vec<String> {
        let names = keys.iter().map(|key| format!("registry.{key}"));
        names.filter(|name| check.given(name)).collect()
    };
    for keys in EXCLUSIVE {
        if let [one, other, ..] = given(check, keys).as_slice() {
            check.refuse(
                Some(other),
                format!("set only one of \"{one}\" and \"{other}\""),
                None,
            );
        }
    }
    for (key, required) in REQUIRES {
        let name = format!("registry.{key}");
        if check.given(&name) && given(check, required).is_empty() {
            let message = format!("key \"{name}\" requires \"registry.{}\"", required[0]);
            check.refuse(Some(&name), message, None);
        }
    }
}

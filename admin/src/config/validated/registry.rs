//! Validates the `[registry]` section.

use walbraid_kafka::auth::{Oidc, Secret, TokenSource};
use walbraid_kafka::registry::RegistryOptions;
use walbraid_schemas::Registry;

use super::ConfigValidator;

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

/// The addresses and basic authentication.
pub(super) fn connection(check: &mut ConfigValidator) -> Registry {
    let urls = check.list("registry.url");
    for url in &urls {
        require_http(check, "registry.url", url);
    }
    let user = check.optional("registry.username");
    if user.is_some() != secret(check, "registry.password").is_some() {
        let message = "\"registry.username\" and \"registry.password\" must be set together";
        check.refuse(None, message.to_owned(), None);
    }
    Registry {
        urls,
        user,
        password: check.optional("registry.password"),
        ca_file: check.optional("registry.ca_file").map(Into::into),
        timeout_ms: check.number("registry.timeout_ms"),
    }
}

/// The other authentication methods and the context.
pub(super) fn options(check: &mut ConfigValidator) -> RegistryOptions {
    combinations(check);
    let mut options = RegistryOptions::default();
    options.password_file = check.optional("registry.password_file").map(Into::into);
    options.cert_file = check.optional("registry.cert_file").map(Into::into);
    options.key_file = check.optional("registry.key_file").map(Into::into);
    options.context = check.optional("registry.context");
    options.token = secret(check, "registry.token")
        .map(TokenSource::Given)
        .or_else(|| {
            check
                .optional("registry.token_command")
                .map(TokenSource::Command)
        })
        .or_else(|| oidc(check).map(TokenSource::Oidc));
    if !check
        .list("registry.headers")
        .iter()
        .all(|line| options.add_header(line))
    {
        let message = "each entry of \"registry.headers\" must have the form \"Name: value\"";
        check.refuse(Some("registry.headers"), message.to_owned(), None);
    }
    options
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

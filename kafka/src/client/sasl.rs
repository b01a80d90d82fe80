//! The SASL properties that walbraid implements itself: password files and OAUTHBEARER.
//!
//! The OIDC properties keep librdkafka's names. The library is built without its own OIDC support,
//! so they are removed before it sees the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use rdkafka::ClientConfig;

use crate::auth::{Oidc, Secret, TokenSource};

const PASSWORD_FILE: &str = "sasl.password_file";
const COMMAND: &str = "sasl.oauthbearer.token_command";
const METHOD: &str = "sasl.oauthbearer.method";
const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const ID: &str = "sasl.oauthbearer.client.id";
const ID_ALIAS: &str = "sasl.oauthbearer.client.credentials.client.id";
const SECRET: &str = "sasl.oauthbearer.client.secret";
const SECRET_ALIAS: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SECRET_FILE: &str = "sasl.oauthbearer.client.secret_file";
const SCOPE: &str = "sasl.oauthbearer.scope";
const GRANT: &str = "sasl.oauthbearer.grant.type";
const EXTENSIONS: &str = "sasl.oauthbearer.extensions";
const CA_FILE: &str = "https.ca.location";
const CA_PEM: &str = "https.ca.pem";

/// The properties that are not passed to librdkafka.
pub const SASL_PROPERTIES: &[&str] = &[
    PASSWORD_FILE,
    COMMAND,
    METHOD,
    URL,
    ID,
    ID_ALIAS,
    SECRET,
    SECRET_ALIAS,
    SECRET_FILE,
    SCOPE,
    GRANT,
    EXTENSIONS,
    CA_FILE,
    CA_PEM,
];

/// The last content of each password file. A file can be missing or empty while it is replaced.
static LAST_PASSWORDS: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// Credentials that can change during a client's life.
pub(super) enum SaslCredentials {
    Password {
        user: String,
        password: Secret,
    },
    Token {
        source: TokenSource,
        extensions: Vec<String>,
    },
}

impl SaslCredentials {
    /// Sets the password that a new client starts with.
    pub(super) fn initialize(&self, config: &mut ClientConfig) -> Result<(), String> {
        if let Self::Password {
            password: secret @ Secret::File(path),
            ..
        } = self
        {
            let mut last = LAST_PASSWORDS
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let password = secret.read().or_else(|reason| {
                last.remove(path)
                    .ok_or(format!("\"kafka.{PASSWORD_FILE}\": {reason}"))
            })?;
            config.set("sasl.password", &password);
            last.insert(path.clone(), password);
        }
        Ok(())
    }
}

/// Checks that the SASL properties are complete and consistent. It reads no file.
pub fn validate_sasl(properties: &BTreeMap<String, String>) -> Result<(), String> {
    take_credentials(&mut properties.clone().into_iter().collect()).map(drop)
}

/// Removes [`SASL_PROPERTIES`] from `config` and returns what they describe.
pub(super) fn take_credentials(
    config: &mut ClientConfig,
) -> Result<Option<SaslCredentials>, String> {
    let credentials = credentials(config);
    for name in SASL_PROPERTIES {
        config.remove(name);
    }
    credentials
}

fn credentials(config: &ClientConfig) -> Result<Option<SaslCredentials>, String> {
    let exclusive = [
        (PASSWORD_FILE, "sasl.password"),
        (SECRET_FILE, SECRET),
        (COMMAND, URL),
    ];
    for (one, other) in exclusive {
        if config.get(one).is_some() && config.get(other).is_some() {
            return Err(format!(
                "set only one of \"kafka.{one}\" and \"kafka.{other}\""
            ));
        }
    }
    let protocol = config.get("security.protocol").unwrap_or_default();
    let mechanism = config
        .get("sasl.mechanisms")
        .or(config.get("sasl.mechanism"));
    let is_oauth = protocol.to_lowercase().starts_with("sasl") && mechanism == Some("OAUTHBEARER");
    match (token_source(config)?, config.get(PASSWORD_FILE)) {
        (Some(source), _) if is_oauth => Ok(Some(SaslCredentials::Token {
            source,
            extensions: extensions(config)?,
        })),
        (Some(_), _) => Err(
            "a Kafka token requires \"kafka.sasl.mechanisms\" = \"OAUTHBEARER\" \
                             and \"kafka.security.protocol\" = \"sasl_ssl\" or \"sasl_plaintext\""
                .to_owned(),
        ),
        _ if is_oauth && config.get("enable.sasl.oauthbearer.unsecure.jwt").is_none() => Err(
            format!("OAUTHBEARER requires \"kafka.{URL}\" or \"kafka.{COMMAND}\""),
        ),
        (None, Some(path)) => Ok(Some(SaslCredentials::Password {
            user: required(config, &["sasl.username"])?,
            password: Secret::File(path.into()),
        })),
        (None, None) => Ok(None),
    }
}

fn token_source(config: &ClientConfig) -> Result<Option<TokenSource>, String> {
    let method = config.get(METHOD).unwrap_or("default").to_lowercase();
    if !["default", "oidc"].contains(&method.as_str()) {
        return Err(format!(
            "key \"kafka.{METHOD}\" must be \"default\" or \"oidc\""
        ));
    }
    if config
        .get(GRANT)
        .is_some_and(|grant| grant != "client_credentials")
    {
        return Err(format!(
            "key \"kafka.{GRANT}\" must be \"client_credentials\"; for other grants, use \
             \"kafka.{COMMAND}\""
        ));
    }
    if let Some(command) = config.get(COMMAND) {
        return Ok(Some(TokenSource::Command(command.to_owned())));
    }
    if method != "oidc" && config.get(URL).is_none() {
        return Ok(None);
    }
    let url = required(config, &[URL])?;
    if !reqwest::Url::parse(&url).is_ok_and(|url| ["http", "https"].contains(&url.scheme())) {
        return Err(format!(
            "key \"kafka.{URL}\" must be an http:// or https:// URL"
        ));
    }
    let id = required(config, &[ID, ID_ALIAS])?;
    let secret = match config.get(SECRET_FILE) {
        Some(path) => Secret::File(path.into()),
        None => Secret::Value(required(config, &[SECRET, SECRET_ALIAS])?),
    };
    let mut oidc = Oidc::new(url, id, secret);
    oidc.scope = config.get(SCOPE).map(Into::into);
    // To librdkafka, "probe" means the system's authorities.
    oidc.ca_file = config
        .get(CA_FILE)
        .filter(|path| *path != "probe")
        .map(Into::into);
    oidc.ca_pem = config.get(CA_PEM).map(Into::into);
    Ok(Some(TokenSource::Oidc(oidc)))
}

fn required(config: &ClientConfig, names: &[&str]) -> Result<String, String> {
    let value = names.iter().find_map(|name| config.get(name));
    value
        .map(Into::into)
        .ok_or_else(|| format!("key \"kafka.{}\" is missing", names[0]))
}

/// Names and values in turn, as librdkafka takes them.
fn extensions(config: &ClientConfig) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    for pair in config
        .get(EXTENSIONS)
        .unwrap_or_default()
        .split_terminator(',')
    {
        let (name, value) = pair.split_once('=').ok_or_else(|| {
            format!("key \"kafka.{EXTENSIONS}\" must have the form name=value,name=value")
        })?;
        words.extend([name, value].map(|word| word.trim().to_owned()));
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_or_contradictory_login_names_the_key() {
        let check = |more: &[(&str, &str)], key: Option<&str>| {
            let oauth = [
                ("security.protocol", "SASL_SSL"),
                ("sasl.mechanism", "OAUTHBEARER"),
            ];
            let all = oauth
                .iter()
                .chain(more)
                .map(|&(name, value)| (name.into(), value.into()));
            match (validate_sasl(&all.collect()), key) {
                (Ok(()), None) => {}
                (Err(message), Some(key)) if message.contains(key) => {}
                (result, _) => panic!("{more:?}: {result:?}"),
            }
        };
        let (url, command) = ((URL, "https://login.example"), (COMMAND, "true"));
        check(&[command, (EXTENSIONS, "a=1, b=2")], None);
        check(&[url, (ID_ALIAS, "a"), (SECRET_FILE, "f")], None);
        check(&[("enable.sasl.oauthbearer.unsecure.jwt", "true")], None);
        check(&[], Some(COMMAND));
        check(&[(METHOD, "OIDC")], Some(URL));
        check(&[(URL, "login.example")], Some(URL));
        check(&[url], Some(ID));
        check(&[url, (ID, "a")], Some(SECRET));
        check(&[url, command], Some("only one"));
        check(&[command, (EXTENSIONS, "a")], Some(EXTENSIONS));
        check(
            &[command, ("sasl.mechanism", "PLAIN")],
            Some("sasl.mechanisms"),
        );
    }
}

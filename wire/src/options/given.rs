//! Looks up raw parameters: in the connection string, then in the service that it names, then in
//! the environment.
//!
//! This module lists the known parameter names, and parses keywords and numbers. Callers validate
//! combinations of parameters.

use std::path::PathBuf;
use std::str::FromStr;

use crate::error::Error;
use crate::options::conninfo::{self, ConninfoPairs};
use crate::options::environment::{Environment, VARIABLES};
use crate::options::service;

/// The libpq parameters that are accepted.
const SUPPORTED: &[&str] = &[
    "application_name",
    "channel_binding",
    "client_encoding",
    "connect_timeout",
    "dbname",
    "fallback_application_name",
    "gssencmode",
    "host",
    "hostaddr",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "load_balance_hosts",
    "max_protocol_version",
    "min_protocol_version",
    "options",
    "passfile",
    "password",
    "port",
    "require_auth",
    "service",
    "servicefile",
    "ssl_max_protocol_version",
    "ssl_min_protocol_version",
    "sslcert",
    "sslcompression",
    "sslcrl",
    "sslkey",
    "sslmode",
    "sslnegotiation",
    "sslrootcert",
    "sslsni",
    "target_session_attrs",
    "tcp_user_timeout",
    "user",
];

/// The libpq parameters that are rejected.
const UNSUPPORTED: &[&str] = &[
    "gssdelegation",
    "gsslib",
    "krbsrvname",
    "oauth_client_id",
    "oauth_client_secret",
    "oauth_issuer",
    "oauth_scope",
    "replication",
    "requirepeer",
    "requiressl",
    "scram_client_key",
    "scram_server_key",
    "sslcertmode",
    "sslcrldir",
    "sslkeylogfile",
    "sslpassword",
];

/// The parameters from the connection string, its service and the environment.
pub(crate) struct GivenParameters<'a> {
    pub(super) settings: ConninfoPairs,
    service: ConninfoPairs,
    environment: &'a Environment,
}

impl<'a> GivenParameters<'a> {
    /// Parses a connection string, and rejects unknown and unsupported parameters.
    pub(crate) fn parse(
        text: &str,
        environment: &'a Environment,
    ) -> Result<GivenParameters<'a>, Error> {
        let mut given = GivenParameters {
            settings: conninfo::parse(text)?,
            service: ConninfoPairs::new(),
            environment,
        };
        given.check_variables()?;
        given.check_names(&given.settings)?;
        if let Some(name) = given.take("service") {
            let file = given.take("servicefile");
            given.service = service::look_up(&name, file.as_deref(), environment)?;
            given.check_names(&given.service)?;
        }
        Ok(given)
    }

    /// The value from the first source that has the parameter. In the connection string, the last
    /// occurrence wins. An empty value gives `None`, and hides the later sources.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        let in_string = self.settings.iter().rev().find(|(given, _)| given == name);
        if let Some((_, value)) = in_string {
            return Some(value.clone()).filter(|value| !value.is_empty());
        }
        // In a service file, libpq uses the first occurrence.
        let in_service = self.service.iter().find(|(given, _)| given == name);
        if let Some((_, value)) = in_service {
            return Some(value.clone()).filter(|value| !value.is_empty());
        }
        let (variable, _) = VARIABLES.iter().find(|(_, parameter)| *parameter == name)?;
        self.environment.variable(variable).map(str::to_owned)
    }

    /// Parses a parameter that must be one of `words`. The first is the default.
    pub(crate) fn one_of<T: Clone>(&mut self, name: &str, words: &[(&str, T)]) -> Result<T, Error> {
        let Some(value) = self.take(name) else {
            return words
                .first()
                .map(|(_, default)| default.clone())
                .ok_or_else(|| Error::configuration(format!("no value for \"{name}\"")));
        };
        match words.iter().find(|(word, _)| *word == value) {
            Some((_, meaning)) => Ok(meaning.clone()),
            None => Err(Error::Configuration {
                message: format!("invalid value for connection parameter \"{name}\""),
                hint: Some(format!(
                    "It can be {}.",
                    list(words.iter().map(|(word, _)| *word))
                )),
            }),
        }
    }

    pub(crate) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Error> {
        let Some(value) = self.take(name) else {
            return Ok(None);
        };
        value.trim().parse().map(Some).map_err(|_| {
            Error::configuration(format!(
                "invalid integer value for connection parameter \"{name}\""
            ))
        })
    }

    /// The path of a file in the home directory, for parameters that default to one.
    pub(crate) fn home_file(&self, relative: &str) -> Option<PathBuf> {
        self.environment.home_file(relative)
    }

    fn check_variables(&self) -> Result<(), Error> {
        for variable in ["PGREQUIREPEER", "PGSSLCERTMODE", "PGSSLCRLDIR"] {
            if self.environment.variable(variable).is_some() {
                return Err(Error::configuration(format!(
                    "environment variable \"{variable}\" is not supported"
                )));
            }
        }
        Ok(())
    }

    fn check_names(&self, settings: &ConninfoPairs) -> Result<(), Error> {
        for (name, _) in settings {
            if UNSUPPORTED.contains(&name.as_str()) {
                return Err(Error::configuration(format!(
                    "connection parameter \"{name}\" is not supported"
                )));
            }
            if !SUPPORTED.contains(&name.as_str()) {
                return Err(Error::configuration(format!(
                    "invalid connection parameter \"{name}\""
                )));
            }
        }
        Ok(())
    }

    /// Validates the parameters whose accepted values have no effect.
    pub(crate) fn check_fixed(&mut self) -> Result<(), Error> {
        self.one_of("gssencmode", &[("prefer", ()), ("disable", ())])?;
        self.one_of(
            "max_protocol_version",
            &[("3.0", ()), ("3.2", ()), ("latest", ())],
        )?;
        self.one_of("min_protocol_version", &[("3.0", ())])
    }
}

/// Joins the words with commas, without duplicates.
fn list<'a>(words: impl Iterator<Item = &'a str>) -> String {
    let mut once: Vec<&str> = Vec::new();
    for word in words {
        if !once.contains(&word) {
            once.push(word);
        }
    }
    once.join(", ")
}

//! Classifies failed registry requests as temporary or permanent, and words them.

use std::time::Duration;

use crate::registry::addresses::Says;
use reqwest::StatusCode;
use walbraid_schemas::{Stop, StopKind};

use crate::auth::source::AuthError;
use crate::error::Error;
use crate::http;
use walbraid_schemas::error::ErrorCode;

const REGISTRY_LOGIN: &str = "schema registry authentication failed";
const PATH_HINT: &str = "Is a path missing in \"registry.url\", such as /apis/ccompat/v7?";
const LOGIN_HINT: &str = "Check \"registry.username\" and \"registry.password\", or the bearer \
                          token. The user needs read access to the topic's subjects; the \
                          producer also needs write access.";
const FULL_HINT: &str = "Raise the registry's limit, or delete unused subjects permanently (on \
                         Apicurio 2, only while no client registers schemas). A running \
                         producer or exporter then continues by itself.";
const READ_ONLY_HINT: &str = "Set the mode of the subject or the registry to READWRITE. A running \
                              producer or exporter then continues by itself.";

/// The error code with which Confluent Cloud's status 422 means "Schema Limit Exceeded".
const LIMIT_EXCEEDED: u64 = 403;
/// The API defines no code for a full registry, so its message counts too.
const LIMIT_PHRASES: [&str; 5] = [
    "schema limit",
    "subject limit",
    "maximum number of schemas",
    "maximum number of subjects",
    "quota exceeded",
];
/// The API's error code for a write in the mode READONLY or IMPORT.
const NOT_PERMITTED: u64 = 42_205;

/// Why a request failed.
#[derive(Debug)]
pub(super) enum RegistryFault {
    /// No credentials could be obtained.
    Credentials(AuthError),
    /// There was no response.
    Unreachable(String),
    /// The response is not one of the registry API.
    Unexpected(String),
    /// The response has an error status.
    Status {
        status: StatusCode,
        /// The registry's own code, from the body.
        error_code: Option<u64>,
        message: String,
        retry_after: Option<Duration>,
    },
}

/// What a request was about.
#[derive(Clone, Copy, Debug)]
pub(super) enum RequestTarget<'a> {
    SubjectList,
    Compatibility,
    Subject(&'a str),
    Removal(&'a str),
    Schema(i32),
}

impl RegistryFault {
    pub(super) fn status(&self) -> Option<u16> {
        match self {
            Self::Status { status, .. } => Some(status.as_u16()),
            _ => None,
        }
    }

    /// Whether the registry objects to the schema itself, so that another request may succeed.
    pub(super) fn is_invalid_schema(&self) -> bool {
        self.status() == Some(422) && self.explain_blocked_write("").is_none()
    }

    /// The error for a write that waits for the registry's administrator, if this is one.
    fn explain_blocked_write(&self, subject: &str) -> Option<Stop> {
        let Self::Status {
            status: StatusCode::UNPROCESSABLE_ENTITY,
            error_code,
            message,
            ..
        } = self
        else {
            return None;
        };
        let (state, hint) = match *error_code {
            Some(NOT_PERMITTED) => ("read-only", READ_ONLY_HINT),
            code if code == Some(LIMIT_EXCEEDED) || reports_limit(message) => ("full", FULL_HINT),
            _ => return None,
        };
        let problem = format!("schema registry is {state}: cannot change subject \"{subject}\"");
        let stop = Stop::new(StopKind::RegistryIncompatible, problem);
        Some(stop.detail(quote_response(message)).hint(hint))
    }

    /// Ranks the faults of several addresses.
    pub(super) fn rank(&self) -> Says {
        match self {
            Self::Status {
                status: StatusCode::NOT_FOUND,
                ..
            } => Says::Unknown,
            Self::Status { status, .. } if !http::is_temporary(*status) => Says::Refused,
            _ => Says::Nothing,
        }
    }

    /// Only a full or read-only registry gives a temporary error of the kind
    /// [`StopKind::RegistryIncompatible`].
    pub(super) fn classify(self, target: RequestTarget<'_>) -> Error {
        if let RequestTarget::Subject(subject) | RequestTarget::Removal(subject) = target
            && let Some(stop) = self.explain_blocked_write(subject)
        {
            return Error::temporary(stop);
        }
        match self {
            Self::Credentials(AuthError::Failed(reason)) => {
                let stop = unreachable(format!("{REGISTRY_LOGIN}: {reason}"));
                stop.hint(LOGIN_HINT)
                    .with_code(ErrorCode::RefusedLogin)
                    .into()
            }
            Self::Credentials(error) => {
                Error::temporary(unreachable(format!("schema registry: {error}")))
            }
            Self::Unreachable(reason) => Error::temporary(
                unreachable(format!("schema registry cannot be reached: {reason}")).hint(
                    "Check \"registry.url\", and that the registry is running. With TLS, also \
                     check \"registry.ca_file\" and \"registry.cert_file\".",
                ),
            ),
            // A proxy may respond in place of a registry that is restarting. A retry logs only the
            // message, so that mentions the path too.
            Self::Unexpected(reason) => Error::temporary(
                unreachable(format!(
                    "unexpected response from the schema registry (is a path missing in its \
                     URL?): {reason}"
                ))
                .hint(PATH_HINT),
            ),
            Self::Status { status, .. } if http::is_temporary(status) => {
                Error::temporary(unreachable(format!("schema registry returned {status}")))
            }
            Self::Status {
                status, message, ..
            } => {
                let mut stop = refusal(status, target).detail(quote_response(&message));
                stop.code = match status {
                    StatusCode::CONFLICT => Some(ErrorCode::SchemaConflict),
                    StatusCode::UNAUTHORIZED => Some(ErrorCode::RefusedLogin),
                    StatusCode::FORBIDDEN => Some(ErrorCode::Forbidden),
                    _ => None,
                };
                stop.into()
            }
        }
    }
}

/// Whether a message says that the registry is full. A quoted schema or name does not count.
fn reports_limit(message: &str) -> bool {
    let unquoted = message.split(['{', '"', '\'']).next().unwrap_or_default();
    let text = unquoted.to_lowercase();
    LIMIT_PHRASES.iter().any(|phrase| text.contains(*phrase))
}

fn quote_response(message: &str) -> String {
    format!("The registry reports: {}.", message.trim_end_matches('.'))
}

fn unreachable(message: String) -> Stop {
    Stop::new(StopKind::RegistryUnreachable, message)
}

fn refusal(status: StatusCode, target: RequestTarget<'_>) -> Stop {
    let (kind, request) = match target {
        RequestTarget::SubjectList => (
            StopKind::RegistryUnreachable,
            "to list its subjects".to_owned(),
        ),
        RequestTarget::Compatibility => (StopKind::RegistryIncompatible, "the setting".to_owned()),
        RequestTarget::Removal(name) => (
            StopKind::RegistryUnreachable,
            format!("to delete subject \"{name}\""),
        ),
        RequestTarget::Subject(name) => (
            StopKind::RegistryIncompatible,
            format!("subject \"{name}\""),
        ),
        RequestTarget::Schema(id) => (
            StopKind::RegistryIncompatible,
            format!("to return schema {id}"),
        ),
    };
    let message = format!("schema registry refuses {request}: {status}");
    match (status.as_u16(), target) {
        (401, _) => unreachable(format!("{REGISTRY_LOGIN}: {status}")).hint(LOGIN_HINT),
        (403, _) => unreachable(message).hint(LOGIN_HINT),
        (404 | 405, RequestTarget::SubjectList | RequestTarget::Subject(_)) => unreachable(
            format!("no schema registry at the address of \"registry.url\": it returned {status}"),
        )
        .hint(PATH_HINT),
        (409, _) => Stop::new(kind, message).hint("Set the subject's compatibility to NONE."),
        _ => Stop::new(kind, message).hint(
            "Check \"registry.url\" and \"registry.context\". The registry must implement \
             Confluent's API and accept Avro schemas.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use crate::registry::addresses::Addresses;
    use crate::registry::config::RegistryConfig;

    use super::*;

    fn fault(status: Option<u16>) -> RegistryFault {
        status.map_or(RegistryFault::Unreachable(String::new()), |status| {
            RegistryFault::Status {
                status: StatusCode::from_u16(status).unwrap(),
                error_code: None,
                message: String::new(),
                retry_after: None,
            }
        })
    }

    #[test]
    fn reads_and_writes_treat_a_status_alike() {
        for target in [RequestTarget::Subject("s"), RequestTarget::Schema(1)] {
            let permanent = |status| {
                let error = fault(status).classify(target);
                (!error.is_temporary).then_some(error.stop.kind)
            };
            for status in [None, Some(408), Some(429), Some(500), Some(503)] {
                assert_eq!(permanent(status), None, "{status:?}");
            }
            for status in [400, 409, 422] {
                let code = fault(Some(status)).classify(target).stop.code;
                assert_eq!(code == Some(ErrorCode::SchemaConflict), status == 409);
                assert_eq!(
                    permanent(Some(status)),
                    Some(StopKind::RegistryIncompatible)
                );
            }
            for status in [401, 403] {
                let code = fault(Some(status)).classify(target).stop.code;
                assert_eq!(code == Some(ErrorCode::Forbidden), status == 403);
                assert_eq!(permanent(Some(status)), Some(StopKind::RegistryUnreachable));
            }
        }
    }

    #[test]
    fn a_full_or_read_only_registry_is_named_and_retried() {
        for (status, error_code, expected, is_temporary, is_invalid) in [
            (422, 403, "is full", true, false),
            (422, 42_205, "is read-only", true, false),
            (422, 42_201, "refuses subject", false, true),
            (403, 403, "refuses subject", false, false),
        ] {
            let fault = RegistryFault::Status {
                status: StatusCode::from_u16(status).unwrap(),
                error_code: Some(error_code),
                message: String::new(),
                retry_after: None,
            };
            assert_eq!(fault.is_invalid_schema(), is_invalid, "{fault:?}");
            let error = fault.classify(RequestTarget::Subject("s"));
            assert!(error.stop.message.contains(expected), "{}", error.stop);
            assert_eq!(error.is_temporary, is_temporary, "{}", error.stop);
        }
    }

    #[test]
    fn a_full_registry_is_also_recognized_by_its_message() {
        for (message, is_full) in [
            ("Schema Limit Exceeded; error code: 403", true),
            ("Reached the maximum number of schemas", true),
            ("Schema size limit exceeded", false),
            (r#"Invalid schema {"doc":"schema limit"}"#, false),
        ] {
            for error_code in [None, Some(422), Some(42_201)] {
                let fault = RegistryFault::Status {
                    status: StatusCode::UNPROCESSABLE_ENTITY,
                    error_code,
                    message: message.to_owned(),
                    retry_after: None,
                };
                let error = fault.classify(RequestTarget::Subject("s"));
                assert_eq!(error.is_temporary, is_full, "{message} {error_code:?}");
            }
        }
    }

    #[test]
    fn a_server_that_is_no_registry_gets_the_path_hint() {
        let check = |fault: RegistryFault, target, has_hint, is_temporary| {
            let error = fault.classify(target);
            assert_eq!(error.stop.kind, StopKind::RegistryUnreachable);
            assert_eq!(error.stop.hint.as_deref() == Some(PATH_HINT), has_hint);
            assert_eq!(error.is_temporary, is_temporary);
        };
        check(fault(Some(404)), RequestTarget::SubjectList, true, false);
        check(fault(Some(404)), RequestTarget::Subject("s"), true, false);
        check(fault(Some(405)), RequestTarget::Subject("s"), true, false);
        check(
            RegistryFault::Unexpected(String::new()),
            RequestTarget::Schema(1),
            true,
            true,
        );
        check(fault(Some(503)), RequestTarget::SubjectList, false, true);
        check(fault(None), RequestTarget::SubjectList, false, true);
    }

    #[tokio::test]
    async fn the_most_informative_fault_of_several_addresses_is_reported() {
        let config = RegistryConfig {
            urls: vec![String::new(); 2],
            ..RegistryConfig::default()
        };
        let addresses = Addresses::of(&config, |_| Ok::<_, ()>(()))
            .unwrap()
            .unwrap();
        let check = async |statuses: [Option<u16>; 2], expected| {
            let faults = RefCell::new(statuses.map(fault).into_iter());
            let request = |_| std::future::ready(Err::<(), _>(faults.borrow_mut().next().unwrap()));
            assert_eq!(
                addresses
                    .ask(request, RegistryFault::rank)
                    .await
                    .unwrap_err()
                    .status(),
                expected
            );
        };
        check([Some(401), None], Some(401)).await;
        check([None, Some(404)], None).await;
        check([Some(404), None], None).await;
        check([Some(404); 2], Some(404)).await;
    }
}

//! Connection errors, classified by what the caller does about them.
//!
//! An unreachable server or a closed connection is retried. Configuration, TLS, authentication and
//! unsupported-feature errors need an operator. A server error is classified by its SQLSTATE. A
//! protocol error is a bug in the client or the server. No error text contains a password or a row.

pub(crate) mod classify;
pub(crate) mod remedy;
pub(crate) mod server_error;
pub(crate) mod server_version;
pub(crate) mod sqlstate;

use std::io;

use crate::error::server_error::ServerError;
use crate::error::sqlstate::SqlState;

/// The cause of an [`Error::Unreachable`] whose only host is a standby, when a primary is wanted.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct StandbyRefusal(pub &'static str);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection string, a file that it names, or a setting is invalid.
    #[error("{message}")]
    Configuration {
        /// What is wrong, naming the parameter.
        message: String,
        hint: Option<String>,
    },
    /// The connection attempt failed or timed out.
    #[error("could not connect to server at {server}: {source}")]
    Unreachable {
        /// Host and port, or the socket path.
        server: String,
        source: io::Error,
    },
    /// The server does not support TLS, or its certificate is rejected.
    #[error("could not establish TLS with server at {server}: {message}")]
    Tls {
        /// Host and port.
        server: String,
        message: String,
        hint: Option<String>,
    },
    /// The server rejects the login, or fails to prove that it knows the password.
    #[error("authentication failed at server {server}: {message}")]
    Authentication {
        /// Host and port, or the socket path.
        server: String,
        message: String,
        /// Whether the server requests a password, and none is configured.
        lacks_password: bool,
        /// The server's error, if the server rejected the login.
        error: Option<Box<ServerError>>,
    },
    /// The server reports an error.
    #[error("{0}")]
    Server(#[source] Box<ServerError>),
    /// The server's version does not support an option.
    #[error("{option} needs PostgreSQL {needs} or newer, the server is {has}")]
    Unsupported {
        /// The option, as it is written in the command.
        option: &'static str,
        /// First major version that has it.
        needs: u32,
        /// Major version of the server.
        has: u32,
    },
    /// The peer violated the protocol, or a message to it cannot be encoded.
    #[error("protocol error: {0}")]
    Protocol(String),
    /// An established connection was closed or lost.
    #[error("connection to server was lost{}", reason(.source))]
    Closed {
        /// The I/O error, or `None` if the server closed the socket.
        source: Option<io::Error>,
    },
}

fn reason(source: &Option<io::Error>) -> String {
    source
        .as_ref()
        .map_or_else(String::new, |error| format!(": {error}"))
}

impl Error {
    /// The error that the server sent, if any.
    pub fn server_error(&self) -> Option<&ServerError> {
        match self {
            Error::Server(error) => Some(error),
            Error::Authentication { error, .. } => error.as_deref(),
            _ => None,
        }
    }

    /// The SQLSTATE of the server's error.
    pub fn sqlstate(&self) -> Option<SqlState> {
        self.server_error().map(|error| error.sqlstate)
    }

    /// The DETAIL field of the server's error.
    pub fn detail(&self) -> Option<&str> {
        self.server_error()
            .and_then(|error| error.detail.as_deref())
    }

    /// This crate's hint, or the HINT field of the server's error.
    pub fn hint(&self) -> Option<&str> {
        match self {
            Error::Configuration { hint, .. } | Error::Tls { hint, .. } => hint.as_deref(),
            _ => self.server_error().and_then(|error| error.hint.as_deref()),
        }
    }

    /// Whether the error is temporary, so that the caller should retry.
    pub fn is_transient(&self) -> bool {
        match self {
            Error::Unreachable { .. } | Error::Closed { .. } => true,
            Error::Server(error) => error.sqlstate.is_transient(),
            Error::Configuration { .. }
            | Error::Tls { .. }
            | Error::Authentication { .. }
            | Error::Unsupported { .. }
            | Error::Protocol(_) => false,
        }
    }

    /// Whether the session is unusable after this error.
    pub fn ends_session(&self) -> bool {
        match self {
            Error::Server(error) => error.ends_session(),
            Error::Configuration { .. } | Error::Unsupported { .. } => false,
            _ => true,
        }
    }

    /// Whether the address leads to a standby, when a primary is wanted.
    pub(crate) fn is_standby(&self) -> bool {
        matches!(self, Error::Unreachable { source, .. }
            if source.get_ref().is_some_and(|cause| cause.is::<StandbyRefusal>()))
    }

    pub(crate) fn configuration(message: impl Into<String>) -> Error {
        Error::Configuration {
            message: message.into(),
            hint: None,
        }
    }

    /// An input or output error on an established connection.
    pub(crate) fn lost(source: io::Error) -> Error {
        match source.kind() {
            // rustls reports a TLS protocol violation with this kind.
            io::ErrorKind::InvalidData if !is_tls_interruption(&source) => {
                Error::Protocol(source.to_string())
            }
            io::ErrorKind::UnexpectedEof => Error::Closed { source: None },
            _ => Error::Closed {
                source: Some(source),
            },
        }
    }
}

/// Whether TLS failed on a damaged record, or because the peer gave up. Neither depends on a
/// setting or a certificate, so another connection can succeed.
pub(crate) fn is_tls_interruption(error: &io::Error) -> bool {
    use rustls::AlertDescription::{BadRecordMac, CloseNotify, InternalError, UserCanceled};
    use rustls::Error::{AlertReceived, DecryptError};
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(
            DecryptError | AlertReceived(BadRecordMac | CloseNotify | InternalError | UserCanceled)
        )
    )
}

impl From<ServerError> for Error {
    fn from(error: ServerError) -> Error {
        Error::Server(Box::new(error))
    }
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Error {
        if let Some(db_error) = error.as_db_error() {
            return Error::Server(Box::new(ServerError::from(db_error)));
        }
        if error.is_closed() {
            return Error::Closed { source: None };
        }
        let message = chain(&error);
        match error
            .into_source()
            .map(|source| source.downcast::<io::Error>())
        {
            Some(Ok(source)) => Error::lost(*source),
            _ => Error::Protocol(message),
        }
    }
}

/// The text of an error followed by that of its causes, without repetitions.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use rustls::AlertDescription::{BadRecordMac, CertificateRequired, InternalError, UnknownCA};
    use rustls::Error::{AlertReceived, DecryptError};

    use super::*;

    #[test]
    fn only_an_interruption_of_tls_is_temporary() {
        for (cause, is_transient) in [
            (DecryptError, true),
            (AlertReceived(BadRecordMac), true),
            (AlertReceived(InternalError), true),
            (AlertReceived(CertificateRequired), false),
            (AlertReceived(UnknownCA), false),
        ] {
            let error = Error::lost(io::Error::new(io::ErrorKind::InvalidData, cause));
            assert_eq!(error.is_transient(), is_transient, "{error}");
        }
    }
}

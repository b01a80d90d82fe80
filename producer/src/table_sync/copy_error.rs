//! Classifies and words the errors of a copy.

use std::sync::Arc;

use walbraid_schemas::sql::quote;
use walbraid_schemas::table_sync::{CopyFailure, FailureKind};
use walbraid_schemas::{Column, Stop, StopKind};
use walbraid_wire::{STANDBY_SERVER, ServerRole, SqlState};

use crate::error::ProducerFailure;

const COPY_STOPPED: &str = "The copy is stopped until the producer is restarted.";

/// Why an attempt to copy a table failed.
#[derive(Clone, Debug)]
pub(super) struct CopyError {
    pub failure: CopyFailure,
    pub class: CopyErrorClass,
    /// The error of a session that reads for the copy, if `failure` only repeats it.
    session_error: Option<Arc<walbraid_wire::Error>>,
}

/// The consequence of a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum CopyErrorClass {
    /// The next attempt will probably succeed, so the subscriber is not told at once.
    Temporary,
    /// The subscriber is told, and the copy is retried until a person has fixed the cause.
    Lasting,
    /// The same, for text that has no UTF-8 form and is not known to be in the table's rows.
    InvalidText,
    /// The subscriber is told. Each further attempt would read the table in vain, so there is none.
    Final,
}

impl CopyError {
    pub(super) fn lasting(kind: FailureKind, message: impl Into<String>, hint: &str) -> Self {
        Self {
            failure: CopyFailure::new(kind, message, Some(hint.to_owned())),
            class: CopyErrorClass::Lasting,
            session_error: None,
        }
    }

    pub(super) fn temporary(message: &str) -> Self {
        Self {
            failure: CopyFailure::new(FailureKind::Other, message, None),
            class: CopyErrorClass::Temporary,
            session_error: None,
        }
    }

    pub(super) fn altered() -> Self {
        Self::temporary("the table, its partitions or its types changed after the snapshot")
    }

    /// The final error for the columns that hold text without a UTF-8 form.
    pub(super) fn invalid_values(columns: &[&Column]) -> Self {
        let names = Vec::from_iter(columns.iter().map(|one| quote::identifier(&one.name)));
        let subject = match names.as_slice() {
            [] => "a row has".to_owned(),
            [name] => format!("column {name} has"),
            all => format!("columns {} have", all.join(", ")),
        };
        let method = if columns.iter().any(|column| column.key) {
            "ALTER TABLE ... TYPE ... USING, because an UPDATE or DELETE would put the old replica \
             identity into the stream and stop it"
        } else {
            "UPDATE"
        };
        let hint = format!(
            "Correct the values on the publisher with {method}; see `walbraid help \
             marks convert-invalid-text`. {COPY_STOPPED}"
        );
        let message = format!("{subject} bytes that cannot be converted to UTF-8");
        Self {
            class: CopyErrorClass::Final,
            ..Self::lasting(FailureKind::Other, message, &hint)
        }
    }

    fn from_server(server: &str, error: &walbraid_wire::Error) -> Self {
        let stop = error.to_stop(server, ServerRole::Publisher);
        Self::from_stop(stop, error.is_transient())
    }

    /// The same error for a copy that reads the standby.
    pub(super) fn attribute_to_standby(self) -> Self {
        match &self.session_error {
            Some(error) => Self::from_server(STANDBY_SERVER, error),
            None => self,
        }
    }

    /// The failure as the subscriber is told it.
    pub(super) fn into_failure(self) -> CopyFailure {
        self.failure
            .with_stopped(self.class == CopyErrorClass::Final)
    }

    /// Leaves out the detail, which can contain row values.
    pub(super) fn from_stop(stop: Stop, is_temporary: bool) -> Self {
        let kind = match stop.kind {
            StopKind::MissingRight | StopKind::KafkaAuthorization => FailureKind::Denied,
            _ => FailureKind::Other,
        };
        Self {
            failure: CopyFailure::new(kind, stop.message, stop.hint),
            class: if is_temporary {
                CopyErrorClass::Temporary
            } else {
                CopyErrorClass::Lasting
            },
            session_error: None,
        }
    }
}

impl From<walbraid_wire::Error> for CopyError {
    fn from(error: walbraid_wire::Error) -> Self {
        match error.sqlstate() {
            Some(SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN) => Self::altered(),
            Some(SqlState::LOCK_NOT_AVAILABLE) => {
                Self::temporary("another session of the publisher holds an exclusive lock")
            }
            // The server's message quotes bytes of the value.
            Some(state) if matches!(state.code(), "22021" | "22P05") => Self {
                class: CopyErrorClass::InvalidText,
                ..Self::lasting(
                    FailureKind::Other,
                    "the publisher's catalog has bytes that cannot be converted to UTF-8",
                    "Correct the names of the published tables, columns and types.",
                )
            },
            Some(state) if state.code() == "72000" => Self::lasting(
                FailureKind::Other,
                "publisher: snapshot too old",
                "Raise old_snapshot_threshold above the duration of the copy, or set it to -1.",
            ),
            _ => {
                let mut converted = Self::from_server("publisher", &error);
                converted.session_error = Some(Arc::new(error));
                converted
            }
        }
    }
}

impl From<tokio_postgres::Error> for CopyError {
    fn from(error: tokio_postgres::Error) -> Self {
        walbraid_wire::Error::from(error).into()
    }
}

impl From<ProducerFailure> for CopyError {
    fn from(failure: ProducerFailure) -> Self {
        let is_temporary = failure.as_definite().is_none();
        Self::from_stop(failure.into(), is_temporary)
    }
}

impl From<walbraid_kafka::Error> for CopyError {
    fn from(error: walbraid_kafka::Error) -> Self {
        Self::from_stop(error.stop, error.is_temporary)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_connection_names_the_server_that_the_copy_reads() {
        let lost = || walbraid_wire::Error::Closed { source: None };
        let of_primary = CopyError::from(ProducerFailure::from(lost()));
        for (error, server) in [
            (CopyError::from(lost()), "publisher"),
            (CopyError::from(lost()).attribute_to_standby(), "standby"),
            (of_primary.attribute_to_standby(), "publisher"),
        ] {
            assert!(error.failure.message.starts_with(server), "{error:?}");
            assert_eq!(error.class, CopyErrorClass::Temporary);
        }
    }

    #[test]
    fn only_a_final_error_is_sent_as_stopped_whatever_its_hint() {
        let denied = CopyError::lasting(FailureKind::Denied, "denied", "Grant it.");
        for (error, expected) in [
            (CopyError::invalid_values(&[]), true),
            (CopyError::altered(), false),
            (denied, false),
        ] {
            let mut failure = error.into_failure();
            // Older subscribers know only the hint.
            let hint = failure.hint.take().unwrap_or_default();
            assert_eq!(hint.ends_with(COPY_STOPPED), expected, "{hint}");
            assert_eq!(failure.is_stopped(), expected, "{failure:?}");
            failure.hint = Some(COPY_STOPPED.to_owned());
            assert_eq!(failure.is_stopped(), expected, "{failure:?}");
        }
    }
}

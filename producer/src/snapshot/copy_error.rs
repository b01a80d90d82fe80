//! Classifies and words the errors of a copy.

use walbraid_schemas::snapshot::{CopyFailure, FailureKind};
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::{ServerRole, SqlState};

/// Why an attempt to copy a table failed.
#[derive(Clone, Debug)]
pub(super) struct CopyError {
    pub failure: CopyFailure,
    /// The next attempt will probably succeed, so the subscriber is not told at once.
    pub is_temporary: bool,
}

impl CopyError {
    pub(super) fn lasting(kind: FailureKind, message: impl Into<String>, hint: &str) -> Self {
        Self {
            failure: CopyFailure::new(kind, message, Some(hint.to_owned())),
            is_temporary: false,
        }
    }

    pub(super) fn temporary(message: &str) -> Self {
        Self {
            failure: CopyFailure::new(FailureKind::Other, message, None),
            is_temporary: true,
        }
    }

    pub(super) fn altered() -> Self {
        Self::temporary("the table was altered, rewritten or repartitioned after the snapshot")
    }

    /// Leaves out the detail, which can contain row values.
    fn from_stop(stop: Stop, is_temporary: bool) -> Self {
        let kind = match stop.kind {
            StopKind::MissingRight | StopKind::KafkaAuthorization => FailureKind::Denied,
            _ => FailureKind::Other,
        };
        Self {
            failure: CopyFailure::new(kind, stop.message, stop.hint),
            is_temporary,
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
            Some(state) if state.code() == "72000" => Self::lasting(
                FailureKind::Other,
                "publisher: snapshot too old",
                "Raise old_snapshot_threshold above the duration of the copy, or set it to -1.",
            ),
            _ => Self::from_stop(
                error.to_stop("publisher", ServerRole::Publisher),
                error.is_transient(),
            ),
        }
    }
}

impl From<tokio_postgres::Error> for CopyError {
    fn from(error: tokio_postgres::Error) -> Self {
        walbraid_wire::Error::from(error).into()
    }
}

impl From<walbraid_kafka::Error> for CopyError {
    fn from(error: walbraid_kafka::Error) -> Self {
        Self::from_stop(error.stop, error.is_temporary)
    }
}

//! Classifies PostgreSQL errors: the stop kind, and so the exit code, that each one has.
//!
//! One SQLSTATE can mean different things. `undefined_object` is a missing publication on the
//! publisher and a missing type on the subscriber, so the caller states the server's role. The
//! caller also decides whether to retry, with [`Error::is_transient`].

use walbraid_schemas::{RECREATE_STREAM, Stop, StopKind};

use crate::error::Error;
use crate::error::remedy::name_url_key;
use crate::error::server_error::{ServerError, Severity};
use crate::error::sqlstate::SqlState;

/// The hint for a server that has no free walsender.
pub const FREE_A_WALSENDER: &str = "Raise max_wal_senders, or terminate a walsender that is not \
     needed.";

/// An allocation of this size or more comes from a corrupt length, not from a real row.
const ROW_MEMORY_BYTES_MAX: u64 = 4 << 30;

/// What a server was being used for when it failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerRole {
    /// Decoding changes.
    Publisher,
    /// Applying changes.
    Subscriber,
    /// Answering an administrative command, on either side.
    Administered,
}

impl SqlState {
    /// The stop kind of this code on a server in `role`.
    pub fn stop_kind(self, role: ServerRole) -> StopKind {
        use ServerRole::{Administered, Publisher, Subscriber};
        match (self, role) {
            (Self::INSUFFICIENT_PRIVILEGE, _) => StopKind::MissingRight,
            (Self::DATABASE_DROPPED, _) => StopKind::Usage,
            (Self::DISK_FULL, _) => StopKind::DiskFull,
            (Self::READ_ONLY_SQL_TRANSACTION, Subscriber | Administered) => {
                StopKind::SubscriberReadOnly
            }
            (Self::CONFIGURATION_LIMIT_EXCEEDED, Publisher) => StopKind::NoFreeSlotOrWalsender,
            (Self::CONFIGURATION_LIMIT_EXCEEDED, Subscriber) => StopKind::OriginLimit,
            (Self::OBJECT_IN_USE, Publisher | Administered) => StopKind::SlotInUse,
            (Self::LOCK_NOT_AVAILABLE, Publisher | Administered) => StopKind::OpenTransactions,
            (Self::UNDEFINED_FILE, Publisher) => StopKind::SlotInvalidated,
            // A dropped publication, or publications with different column lists.
            (Self::UNDEFINED_OBJECT | Self::FEATURE_NOT_SUPPORTED, Publisher) => {
                StopKind::Publication
            }
            (Self::QUERY_CANCELED | Self::PROTOCOL_VIOLATION, Subscriber) => {
                StopKind::SubscriberError
            }
            _ => match (self.class(), role) {
                ("28", _) => StopKind::Authentication,
                ("3D", _) => StopKind::Usage,
                // A value that cannot be converted to UTF-8.
                ("22", Publisher) => StopKind::Undecodable,
                ("22" | "23", Subscriber) => StopKind::RowRefused,
                ("3F" | "42", Subscriber) => StopKind::SubscriberShape,
                ("08" | "57", Subscriber) => StopKind::ServerUnreachable,
                (_, Subscriber) => StopKind::SubscriberError,
                _ if self.is_transient() => StopKind::ServerUnreachable,
                _ => StopKind::Internal,
            },
        }
    }
}

impl ServerError {
    /// This error as a stop. `server` is "publisher" or "subscriber".
    pub fn to_stop(&self, server: &str, role: ServerRole) -> Stop {
        let mut stop = Stop::new(
            self.sqlstate.stop_kind(role),
            format!("{server}: {}", self.message),
        );
        match (self.sqlstate, role) {
            // On the subscriber, a pooler's error keeps the stop kind of its SQLSTATE.
            (_, ServerRole::Publisher | ServerRole::Administered) if self.is_from_pooler() => {
                stop.kind = StopKind::Usage;
            }
            // The message contains the setting's name in every language.
            (SqlState::TOO_MANY_CONNECTIONS, _) if self.message.contains("max_wal_senders") => {
                stop.kind = StopKind::NoFreeSlotOrWalsender;
            }
            // PostgreSQL 18 only warns about a dropped publication, and skips its tables.
            (SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, ServerRole::Publisher)
                if self.severity == Severity::Warning =>
            {
                stop.kind = StopKind::Publication;
            }
            (_, ServerRole::Publisher) if self.is_row_too_long() => {
                let message = format!(
                    "{server} cannot send a row whose text exceeds 1 GB: {}",
                    self.message
                );
                stop = Stop::new(StopKind::Undecodable, message).hint(format!(
                    "The row cannot be removed from the WAL. Publish its table without the large \
                     column: use a column list, or move it to another table. {RECREATE_STREAM}"
                ));
            }
            _ => {}
        }
        if stop.kind == StopKind::NoFreeSlotOrWalsender {
            stop = stop.hint(FREE_A_WALSENDER);
        }
        Stop {
            detail: self.detail.clone(),
            hint: self.hint.clone().or(stop.hint),
            ..stop
        }
    }

    /// Whether a connection pooler caused the error.
    pub(super) fn is_from_pooler(&self) -> bool {
        match self.sqlstate.code() {
            // PgBouncer has this code for every refusal. PostgreSQL itself names its routine.
            "08P01" => {
                self.ends_session() && self.routine.is_none()
                    || self.message.contains("startup parameter")
            }
            // A prepared statement is missing or exists already, so the backend is shared.
            "26000" | "42P05" => true,
            _ => false,
        }
    }

    /// Whether a row exceeded the largest allocation that the walsender can make.
    fn is_row_too_long(&self) -> bool {
        // The server does not translate internal errors.
        let size = self
            .message
            .strip_prefix("invalid memory alloc request size ");
        let size = size.and_then(|size| size.parse::<u64>().ok());
        self.sqlstate == SqlState::PROGRAM_LIMIT_EXCEEDED
            || self.sqlstate.class() == "XX" && size.is_some_and(|size| size < ROW_MEMORY_BYTES_MAX)
    }
}

impl Error {
    /// This error as a stop, with a hint if one is known. `server` is "publisher" or "subscriber".
    pub fn to_stop(&self, server: &str, role: ServerRole) -> Stop {
        self.to_stop_with_url(server, &name_url_key(server), role)
    }

    /// Like `to_stop`, but hints refer to the connection string as `url`.
    pub fn to_stop_with_url(&self, server: &str, url: &str, role: ServerRole) -> Stop {
        let describe = |kind| match (kind, role) {
            _ if self.is_standby() => format!("{server} is a standby: {self}"),
            (StopKind::ServerUnreachable, ServerRole::Publisher | ServerRole::Subscriber) => {
                format!("{server} cannot be reached: {self}")
            }
            _ => format!("{server}: {self}"),
        };
        let stop = |kind| Stop {
            detail: self.detail().map(str::to_owned),
            hint: self.hint().map(str::to_owned),
            ..Stop::new(kind, describe(kind))
        };
        let mut stop = match self {
            Error::Server(error) => error.to_stop(server, role),
            Error::Configuration { .. } | Error::Unsupported { .. } => stop(StopKind::Usage),
            Error::Unreachable { .. } | Error::Closed { .. } | Error::Tls { .. } => {
                stop(StopKind::ServerUnreachable)
            }
            Error::Authentication { .. } => stop(StopKind::Authentication),
            Error::Protocol(_) => stop(StopKind::Internal),
        };
        stop.hint = stop.hint.or_else(|| self.suggest_remedy(server, url));
        stop
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_has_its_exit_codes() {
        let roles = [
            ServerRole::Publisher,
            ServerRole::Subscriber,
            ServerRole::Administered,
        ];
        for (code, expected) in [
            ("08006", [10, 10, 10]),
            ("08P01", [1, 41, 1]),
            ("0A000", [15, 41, 1]),
            ("22021", [33, 27, 1]),
            ("23505", [1, 27, 1]),
            ("25006", [10, 35, 35]),
            ("26000", [2, 41, 2]),
            ("28P01", [11, 11, 11]),
            ("3D000", [2, 2, 2]),
            ("40P01", [10, 41, 10]),
            ("42501", [12, 12, 12]),
            ("42704", [15, 26, 1]),
            ("53100", [36, 36, 36]),
            ("53300", [10, 41, 10]),
            ("53400", [14, 39, 1]),
            ("54000", [33, 41, 1]),
            ("55006", [16, 41, 16]),
            ("55P03", [42, 41, 42]),
            ("57014", [10, 41, 10]),
            ("57P01", [10, 10, 10]),
            ("57P04", [2, 2, 2]),
            ("58P01", [18, 41, 1]),
        ] {
            let error = ServerError::with_message(SqlState::from_code(code), String::new());
            let error = Error::from(error);
            let found = roles.map(|role| error.to_stop("server", role).exit_code());
            assert_eq!(found, expected, "{code}");
        }
    }
}

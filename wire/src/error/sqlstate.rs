//! SQLSTATE, PostgreSQL's five-character error code.
//!
//! This module defines the codes that walbraid checks for, and which codes are temporary. The
//! process that receives an error decides how to handle it.

use std::fmt;

/// The code of a server's error, always five ASCII characters.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SqlState([u8; 5]);

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        impl SqlState {
            $($(#[$doc])* pub const $name: SqlState = SqlState(*$code);)*
        }
    };
}

codes! {
    SUCCESSFUL_COMPLETION = b"00000";
    CONNECTION_EXCEPTION = b"08000";
    CONNECTION_FAILURE = b"08006";
    PROTOCOL_VIOLATION = b"08P01";
    FEATURE_NOT_SUPPORTED = b"0A000";
    NUMERIC_VALUE_OUT_OF_RANGE = b"22003";
    INVALID_PARAMETER_VALUE = b"22023";
    INVALID_TEXT_REPRESENTATION = b"22P02";
    INTEGRITY_CONSTRAINT_VIOLATION = b"23000";
    NOT_NULL_VIOLATION = b"23502";
    FOREIGN_KEY_VIOLATION = b"23503";
    UNIQUE_VIOLATION = b"23505";
    CHECK_VIOLATION = b"23514";
    EXCLUSION_VIOLATION = b"23P01";
    ACTIVE_SQL_TRANSACTION = b"25001";
    READ_ONLY_SQL_TRANSACTION = b"25006";
    IN_FAILED_SQL_TRANSACTION = b"25P02";
    IDLE_IN_TRANSACTION_SESSION_TIMEOUT = b"25P03";
    TRANSACTION_TIMEOUT = b"25P04";
    INVALID_AUTHORIZATION_SPECIFICATION = b"28000";
    INVALID_PASSWORD = b"28P01";
    /// The database does not exist.
    INVALID_CATALOG_NAME = b"3D000";
    SERIALIZATION_FAILURE = b"40001";
    DEADLOCK_DETECTED = b"40P01";
    SYNTAX_ERROR = b"42601";
    INSUFFICIENT_PRIVILEGE = b"42501";
    UNDEFINED_COLUMN = b"42703";
    /// Also reported for a missing publication or role.
    UNDEFINED_OBJECT = b"42704";
    /// Also reported for a slot that already exists.
    DUPLICATE_OBJECT = b"42710";
    UNDEFINED_FUNCTION = b"42883";
    UNDEFINED_TABLE = b"42P01";
    DUPLICATE_TABLE = b"42P07";
    INSUFFICIENT_RESOURCES = b"53000";
    DISK_FULL = b"53100";
    OUT_OF_MEMORY = b"53200";
    /// Also reported if no walsender is free.
    TOO_MANY_CONNECTIONS = b"53300";
    /// Also reported if no replication slot or origin is free.
    CONFIGURATION_LIMIT_EXCEEDED = b"53400";
    PROGRAM_LIMIT_EXCEEDED = b"54000";
    /// Also reported for an insufficient `wal_level` or an invalidated slot.
    OBJECT_NOT_IN_PREREQUISITE_STATE = b"55000";
    /// Also reported for a slot or origin that another session is using.
    OBJECT_IN_USE = b"55006";
    LOCK_NOT_AVAILABLE = b"55P03";
    QUERY_CANCELED = b"57014";
    ADMIN_SHUTDOWN = b"57P01";
    CRASH_SHUTDOWN = b"57P02";
    /// The server is starting up or shutting down.
    CANNOT_CONNECT_NOW = b"57P03";
    DATABASE_DROPPED = b"57P04";
    IDLE_SESSION_TIMEOUT = b"57P05";
    SYSTEM_ERROR = b"58000";
    IO_ERROR = b"58030";
    /// Also reported for WAL that has been removed.
    UNDEFINED_FILE = b"58P01";
    INTERNAL_ERROR = b"XX000";
}

impl SqlState {
    /// Parses a code. An invalid one becomes `XX000`.
    pub fn from_code(code: &str) -> SqlState {
        match <[u8; 5]>::try_from(code.as_bytes()) {
            Ok(bytes) if bytes.iter().all(u8::is_ascii_alphanumeric) => SqlState(bytes),
            _ => SqlState::INTERNAL_ERROR,
        }
    }

    pub fn code(&self) -> &str {
        // Built from ASCII only.
        std::str::from_utf8(&self.0).unwrap_or("XX000")
    }

    /// The first two characters, which name the class.
    pub fn class(&self) -> &str {
        self.code().get(..2).unwrap_or("XX")
    }

    /// Whether the error is temporary, so that the same statement may succeed on a retry.
    ///
    /// Examples are deadlocks, serialization failures, lock timeouts, cancellations, shutdowns,
    /// lost connections, and a server that is out of connections, memory or disk space.
    pub fn is_transient(&self) -> bool {
        match *self {
            SqlState::PROTOCOL_VIOLATION | SqlState::CONFIGURATION_LIMIT_EXCEEDED => false,
            SqlState::LOCK_NOT_AVAILABLE | SqlState::OBJECT_IN_USE => true,
            SqlState::IDLE_IN_TRANSACTION_SESSION_TIMEOUT | SqlState::TRANSACTION_TIMEOUT => true,
            SqlState::READ_ONLY_SQL_TRANSACTION => true,
            SqlState::DATABASE_DROPPED | SqlState::UNDEFINED_FILE => false,
            _ => matches!(self.class(), "08" | "40" | "53" | "57" | "58"),
        }
    }
}

impl fmt::Display for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

impl fmt::Debug for SqlState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_passes_by_itself() {
        let check = |code: &str, transient: bool| {
            assert_eq!(
                SqlState::from_code(code).is_transient(),
                transient,
                "{code}"
            );
        };
        check("40P01", true);
        check("40001", true);
        check("55P03", true);
        check("55006", true);
        check("57014", true);
        check("57P01", true);
        check("57P03", true);
        check("53100", true);
        check("53300", true);
        check("53400", false);
        check("08006", true);
        check("08P01", false);
        check("25006", true);
        check("23505", false);
        check("42P01", false);
        check("28P01", false);
        check("58P01", false);
        check("not a code", false);
    }
}

//! Decides whether a failure is *final* or calls for a retry.
//!
//! An error or a missing row may be due to an earlier unit that has not committed yet. So such a
//! result is final only at the *head*, the oldest uncommitted unit, and only if the attempt began
//! with its predecessor's effects visible. That holds if its BEGIN was sent after the predecessor's
//! COMMIT had returned, or if that COMMIT ran before it on the same connection. With several
//! lanes, the others must also have applied all earlier transactions.
//!
//! Temporary errors, such as a shutdown, a lack of resources or a deadlock, are never final. The
//! unit runs again after a pause that grows up to a limit. Retries are counted by [`Cause`].

use walbraid_schemas::error::StopKind;
pub use walbraid_schemas::process::backoff::BackOff;

/// Why a unit is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cause {
    /// A deadlock (SQLSTATE 40P01).
    Deadlock,
    /// A lock timeout (SQLSTATE 55P03).
    LockTimeout,
    /// A serialization failure (SQLSTATE 40001), or another error of class 40 except a deadlock.
    Serialization,
    /// A cancelled statement (SQLSTATE 57014).
    Cancelled,
    /// A shutdown or a timeout that ends the session: class 57 except 57014, or 25P03 or 25P04.
    Shutdown,
    /// A connection error (SQLSTATE class 08), or a session that was lost without an error message.
    Connection,
    /// A full disk (SQLSTATE 53100).
    DiskFull,
    /// A lack of resources other than disk space (the rest of SQLSTATE class 53).
    Resources,
    /// The transaction is read-only (SQLSTATE 25006).
    ReadOnly,
    /// An error from the server's operating system (SQLSTATE class 58).
    System,
    /// An error was not final, because an earlier transaction may not have been visible yet.
    NotHead,
    /// A missing row or a conflict was not final, because an earlier transaction might explain it.
    NotFound,
    /// The unit was rolled back because it held a lock for which an earlier unit waited.
    Blocked,
    /// The unit was rolled back to free its worker or its locks, which an earlier unit may need.
    MadeWay,
    /// The subscriber's table definitions may have changed since the catalog was read.
    Shape,
    /// A multi-row statement failed. Or the unit had several transactions of a stream that compares
    /// commit times, and had to be divided because the subscriber has another stream.
    Batch,
}

impl Cause {
    /// All causes, in the order of their counters.
    pub const ALL: &'static [Self] = &[
        Self::Deadlock,
        Self::LockTimeout,
        Self::Serialization,
        Self::Cancelled,
        Self::Shutdown,
        Self::Connection,
        Self::DiskFull,
        Self::Resources,
        Self::ReadOnly,
        Self::System,
        Self::NotHead,
        Self::NotFound,
        Self::Blocked,
        Self::MadeWay,
        Self::Shape,
        Self::Batch,
    ];

    /// Returns the cause's name in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Deadlock => "deadlock",
            Self::LockTimeout => "lock_timeout",
            Self::Serialization => "serialization",
            Self::Cancelled => "cancelled",
            Self::Shutdown => "shutdown",
            Self::Connection => "connection",
            Self::DiskFull => "disk_full",
            Self::Resources => "resources",
            Self::ReadOnly => "read_only",
            Self::System => "system",
            Self::NotHead => "not_head",
            Self::NotFound => "not_found",
            Self::Blocked => "blocked_head",
            Self::MadeWay => "made_way",
            Self::Shape => "shape",
            Self::Batch => "batch",
        }
    }
}

/// How the engine treats a unit that failed with a given SQLSTATE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The error is temporary and never final, so the unit is retried.
    Transient(Cause),
    /// The session is in an unexpected state, so the lane is taken over. A trigger can raise any
    /// SQLSTATE, so a repetition counts as the unit's own error, and stops the lane once final.
    Desynchronized,
    /// A table definition may have changed. The lane stops if rereading the catalog does not help.
    Shape,
    /// Once the error is final and every remedy has failed, the lane stops with this kind.
    Definite(StopKind),
}

/// Classifies an error by its SQLSTATE.
pub fn verdict(sqlstate: &str) -> Verdict {
    use Verdict::{Definite, Desynchronized, Shape, Transient};
    match sqlstate {
        "40P01" => return Transient(Cause::Deadlock),
        "55P03" => return Transient(Cause::LockTimeout),
        "57014" => return Transient(Cause::Cancelled),
        "53100" => return Transient(Cause::DiskFull),
        "25006" => return Transient(Cause::ReadOnly),
        "25P03" | "25P04" => return Transient(Cause::Shutdown),
        "25001" | "25P01" | "25P02" | "26000" | "34000" | "42P05" => return Desynchronized,
        "42501" => return Definite(StopKind::MissingRight),
        "WB010" => return Definite(StopKind::Conflict),
        // The store of prepared transactions raises these codes.
        "WB001" | "WB002" | "WB003" => return Definite(StopKind::Prepared),
        _ => {}
    }
    match sqlstate.get(..2) {
        Some("08") => Transient(Cause::Connection),
        Some("40") => Transient(Cause::Serialization),
        Some("53") => Transient(Cause::Resources),
        Some("57") => Transient(Cause::Shutdown),
        Some("58") => Transient(Cause::System),
        Some("22" | "23" | "44" | "54" | "P0") => Definite(StopKind::RowRefused),
        Some("42" | "3F") => Shape,
        _ => Definite(StopKind::SubscriberError),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_sqlstate_says() {
        use Verdict::{Definite, Desynchronized, Shape, Transient};
        let cases = [
            ("40P01", Transient(Cause::Deadlock)),
            ("55P03", Transient(Cause::LockTimeout)),
            ("40001", Transient(Cause::Serialization)),
            ("57014", Transient(Cause::Cancelled)),
            ("57P01", Transient(Cause::Shutdown)),
            ("57P02", Transient(Cause::Shutdown)),
            ("57P03", Transient(Cause::Shutdown)),
            ("08006", Transient(Cause::Connection)),
            ("53100", Transient(Cause::DiskFull)),
            ("53200", Transient(Cause::Resources)),
            ("53300", Transient(Cause::Resources)),
            ("25006", Transient(Cause::ReadOnly)),
            ("25P02", Desynchronized),
            ("42P05", Desynchronized),
            ("42703", Shape),
            ("54000", Definite(StopKind::RowRefused)),
            ("42501", Definite(StopKind::MissingRight)),
            ("23502", Definite(StopKind::RowRefused)),
            ("22P02", Definite(StopKind::RowRefused)),
            ("P0001", Definite(StopKind::RowRefused)),
            ("55000", Definite(StopKind::SubscriberError)),
            // "Object in use": the unit's own session is using the object, so a retry cannot help.
            ("55006", Definite(StopKind::SubscriberError)),
            ("0A000", Definite(StopKind::SubscriberError)),
            ("", Definite(StopKind::SubscriberError)),
        ];
        for (sqlstate, expected) in cases {
            assert_eq!(verdict(sqlstate), expected, "{sqlstate}");
        }
    }

    #[test]
    fn pauses_grow_up_to_their_bound() {
        let back_off = BackOff {
            first_ms: 20,
            max_ms: 1_000,
        };
        let pauses: Vec<u64> = [1, 2, 3, 7, 60].map(|n| back_off.pause_ms(n)).to_vec();
        assert_eq!(pauses, [20, 40, 80, 1_000, 1_000]);
    }
}

//! The SQL that closes and opens a database, as the body of init's function or as a DO statement.
//!
//! Sessions are ended in a separate transaction, because only those that log in after a commit have
//! the new setting. The arguments are compared or stored as JSON, and never become SQL.

use walbraid_schemas::sql::quote::literal;

use super::closure::STATE;
use super::sessions::OTHER_SESSIONS;

/// Holds the function that `init` leaves.
pub(crate) const GATE_SCHEMA: &str = "walbraid_gate";
pub(crate) const GATE_FUNCTION: &str = "run_step";

/// Orders the steps of all sessions.
pub(super) const LOCK: &str = "pg_advisory_xact_lock(hashtext('walbraid'), hashtext('write gate'))";

/// One step. Those that follow `Close` have no effect unless the stream has closed the database.
#[derive(Clone, Copy, Debug)]
pub(crate) enum GateStep {
    /// Marks the database as left by its clients, whether or not it is closed.
    Leave,
    /// Removes that mark.
    Return,
    /// Makes new sessions read-only, and stores the record.
    Close,
    /// Takes CONNECT from the roles that can write, in the transaction of `Close`. The function of
    /// 0.4.0 ignores it.
    RefuseWriters,
    /// Restores the setting and the privileges. The record stays until the read-only sessions have
    /// been ended.
    Open,
    /// Signals the sessions that have the previous setting. It follows closing and opening.
    EndSessions,
}

impl GateStep {
    fn name(self) -> &'static str {
        match self {
            Self::Leave => "leave",
            Self::Return => "return",
            Self::Close => "close",
            Self::RefuseWriters => "refuse writers",
            Self::Open => "open",
            Self::EndSessions => "end sessions",
        }
    }

    /// A statement that calls init's function.
    pub(super) fn build_call(self, stream: &str) -> String {
        let (step, stream) = (self.name(), literal(stream));
        format!("SELECT {GATE_SCHEMA}.{GATE_FUNCTION}('{step}'::text, {stream}::text)")
    }

    /// A PL/pgSQL block that runs with the session's privileges. It needs a safe search path.
    pub(crate) fn build_block(self, stream: &str) -> String {
        let (step, stream, body) = (self.name(), literal(stream), build_body());
        format!("DECLARE step text := '{step}'; stream_name text := {stream};\nBEGIN\n{body}END;")
    }
}

/// A PL/pgSQL block that reads the variables `step` and `stream_name`.
pub(crate) fn build_body() -> String {
    include_str!("step.sql")
        .replace("{refusal}", include_str!("refusal.sql").trim_end())
        .replace("{logins}", &super::logins::build_select("current_user"))
        .replace("{mark}", super::departure::MARK_PREFIX)
        .replace("{lock}", LOCK)
        .replace("{state}", STATE.trim_end())
        .replace("{sessions}", OTHER_SESSIONS.trim_end())
}

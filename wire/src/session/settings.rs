//! Verifies a new session, because a proxy may have changed the startup exchange.
//!
//! A proxy can drop startup parameters and replace BackendKeyData. So the process ID is queried,
//! and the settings are set again in SQL and read back in a separate transaction.

use std::collections::BTreeMap;

use postgres_protocol::escape::escape_literal;

use crate::error::Error;
use crate::error::server_error::{ServerError, Severity};
use crate::error::sqlstate::SqlState;
use crate::session::connection::{Connection, TextRow};
use crate::session::replica_mode::{REPLICATION_ROLE, set_replication_role};

/// Startup parameters that cannot be set once the session has started.
const STARTUP_ONLY: [&str; 10] = [
    "database",
    "ignore_system_indexes",
    "jit_debugging_support",
    "jit_profiling_support",
    "log_connections",
    "log_disconnections",
    "options",
    "post_auth_delay",
    "replication",
    "user",
];

impl Connection {
    /// Sets parameters for the rest of the session, and fails unless they read back unchanged.
    pub async fn pin_settings(&mut self, settings: &[(&str, &str)]) -> Result<(), Error> {
        let settings: BTreeMap<String, &str> = settings
            .iter()
            .map(|(name, value)| (name.to_ascii_lowercase(), *value))
            .filter(|(name, _)| !STARTUP_ONLY.contains(&name.as_str()))
            .collect();
        let (mut first, mut writes, mut reads) = (String::new(), Vec::new(), Vec::new());
        for (key, value) in &settings {
            let (name, value) = (escape_literal(key), escape_literal(value));
            let read = format!("pg_catalog.current_setting({name})");
            if key == REPLICATION_ROLE {
                first = set_replication_role(&value);
                writes.push(read.clone());
            } else {
                writes.push(format!("pg_catalog.set_config({name}, {value}, false)"));
            }
            reads.push(read);
        }
        // set_config returns the canonical spelling, such as "3s" for "3000".
        let [write, read] = [writes, reads].map(|list| format!("SELECT {}", list.join(", ")));
        let [written, read] = self.query_pair(&(first + &write), &read).await?;
        let (written, read) = (take_last_row(written)?, take_last_row(read)?);
        for (index, name) in settings.keys().enumerate() {
            let [expected, found] =
                [&written, &read].map(|row| row.value(index).unwrap_or_default());
            if expected != found {
                return Err(pooled(format!(
                    "Setting {name} is \"{found}\" after it was set to \"{expected}\"."
                )));
            }
        }
        Ok(())
    }

    /// Sets the client encoding and queries the process ID. The SET also makes proxies that
    /// multiplex only unmodified sessions dedicate a backend to this one.
    pub(crate) async fn query_pid(&mut self) -> Result<i32, Error> {
        let query = "SET client_encoding = 'UTF8'; SELECT pg_catalog.pg_backend_pid()";
        let row = take_last_row(self.simple_query(query).await?)?;
        let pid = row.value(0).and_then(|pid| pid.parse().ok());
        pid.ok_or_else(|| Error::Protocol("pg_backend_pid() returned no number".to_owned()))
    }

    /// Fails if a transaction pooler is detected: it lent this session's backend to another
    /// connection, served by `other_pid`, or it moves this session to a different backend.
    pub(crate) async fn require_dedicated(&mut self, other_pid: Option<i32>) -> Result<(), Error> {
        let pid = self.backend_pid();
        if other_pid == Some(pid) || self.query_pid().await? != pid {
            return Err(pooled(format!(
                "Server process {pid} is not dedicated to one connection."
            )));
        }
        Ok(())
    }
}

/// An ordinary backend reads a replication command as SQL. Other errors are returned unchanged.
pub(crate) fn explain_replication_error(error: Error) -> Error {
    if error.sqlstate() == Some(SqlState::SYNTAX_ERROR) {
        return pooled(
            "The startup parameter \"replication\" did not reach the server.".to_owned(),
        );
    }
    error
}

fn take_last_row(mut rows: Vec<TextRow>) -> Result<TextRow, Error> {
    rows.pop()
        .ok_or_else(|| Error::Protocol("a query for session settings returned no row".to_owned()))
}

/// Has the SQLSTATE and the severity with which poolers themselves reject what they do not support.
fn pooled(detail: String) -> Error {
    let message = "the server is reached through a pooler that shares sessions".to_owned();
    let mut error = ServerError::with_message(SqlState::PROTOCOL_VIOLATION, message);
    error.severity = Severity::Fatal;
    error.detail = Some(detail);
    error.into()
}

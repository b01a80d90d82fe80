//! Hints for connection errors, used if the server sends no HINT.
//!
//! The caller names the server, which determines the configuration key that a hint mentions. Of the
//! errors inside a session, four have a hint: a read-only server, a missing privilege on a
//! replication origin function, a lock timeout, and a pooler.
//!
//! Errors are identified by SQLSTATE. Those that share one are told apart by text that the server
//! does not translate, such as the name of a routine or a file.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use crate::error::Error;
use crate::error::server_error::ServerError;
use crate::error::sqlstate::SqlState;

/// The server name that makes a hint refer to `publisher.standby_url`.
pub const STANDBY_SERVER: &str = "standby";

/// The server's function that looks the role up.
const ROLE_LOOKUP: &str = "InitializeSessionUserId";
/// The server's function that checks the CONNECT privilege.
const CONNECT_CHECK: &str = "CheckMyDatabase";

/// The files of `init`'s scripts that this process has found, by server.
static INIT_SCRIPTS: Mutex<BTreeMap<&str, String>> = Mutex::new(BTreeMap::new());

/// Makes the hint for a refused login to `side` name the file of `init`'s script.
pub fn use_init_script(side: &'static str, file: String) {
    let mut scripts = INIT_SCRIPTS.lock().unwrap_or_else(PoisonError::into_inner);
    scripts.insert(side, file);
}

impl Error {
    /// The hint for this error, if one is known. `side` is "publisher" or "subscriber", and `url`
    /// names the setting that holds its connection string.
    pub(super) fn suggest_remedy(&self, side: &str, url: &str) -> Option<String> {
        let remedy = match self {
            _ if self.is_standby() => name_primary(url),
            Error::Unreachable { .. } => format!(
                "Check host and port in {url}, and that the server is running and accepts \
                 connections."
            ),
            Error::Authentication {
                lacks_password,
                error,
                ..
            } => match error {
                Some(error) => refused(error, side, url)?,
                None if *lacks_password => format!(
                    "Set the password in a passfile (~/.pgpass, readable by its owner only), in \
                     PGPASSWORD, or in {url}.{}",
                    suggest_script(side)
                ),
                None => return None,
            },
            Error::Server(error) => refused(error, side, url)?,
            _ => return None,
        };
        Some(remedy)
    }
}

fn refused(error: &ServerError, side: &str, url: &str) -> Option<String> {
    let remedy = match error.sqlstate {
        SqlState::READ_ONLY_SQL_TRANSACTION => name_primary(url),
        SqlState::INSUFFICIENT_PRIVILEGE if error.routine.as_deref() == Some(CONNECT_CHECK) => {
            format!(
                "Grant CONNECT on the database to the user in {url}.{}",
                suggest_script(side)
            )
        }
        SqlState::INSUFFICIENT_PRIVILEGE => {
            let function = origin_function(&error.message)?;
            format!(
                "As a superuser, GRANT EXECUTE ON FUNCTION pg_catalog.{function} to the role of \
                 {url}. See \"walbraid help privileges\" for all required privileges."
            )
        }
        SqlState::INVALID_PASSWORD => format!(
            "Check the user in {url}, and the password there, in PGPASSWORD, or in the passfile.{}",
            suggest_script(side)
        ),
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION
            if error.routine.as_deref() == Some(ROLE_LOOKUP) =>
        {
            format!(
                "Create the role, give it the LOGIN attribute, or specify another user in {url}.{}",
                suggest_script(side)
            )
        }
        SqlState::INVALID_AUTHORIZATION_SPECIFICATION if error.message.contains("pg_hba.conf") => {
            format!(
                "Add an entry to the server's pg_hba.conf, or check user, database and sslmode \
                 in {url}."
            )
        }
        SqlState::LOCK_NOT_AVAILABLE => format!(
            "Another session or a prepared transaction holds a lock. Find it in pg_locks on the \
             {side}, and retry after it ends."
        ),
        SqlState::INVALID_CATALOG_NAME if side == STANDBY_SERVER => {
            format!("Specify the publisher's database in {url}.")
        }
        SqlState::INVALID_CATALOG_NAME => {
            format!("Create the database, or specify another one in {url}.")
        }
        _ if error.is_from_pooler() => avoid_pooler(url),
        _ => return None,
    };
    Some(remedy)
}

/// The sentence that follows the remedy for a refused login to one of a stream's servers.
fn suggest_script(side: &str) -> String {
    if !matches!(side, "publisher" | "subscriber") {
        return String::new();
    }
    let scripts = INIT_SCRIPTS.lock().unwrap_or_else(PoisonError::into_inner);
    let file = scripts.get(side).cloned();
    let script = file.unwrap_or_else(|| format!("init's script for the {side}"));
    format!(
        " If this is the first login, have an administrator run {script}, which prepares the \
         role. \"walbraid init --print-sql {side}\" prints it."
    )
}

fn name_primary(url: &str) -> String {
    format!("Specify the primary in {url}, or list all hosts there.")
}

/// The hint for a URL that leads to a pooler instead of the server.
pub fn no_pooler(side: &str) -> String {
    avoid_pooler(&name_url_key(side))
}

fn avoid_pooler(url: &str) -> String {
    format!(
        "Point {url} at the server itself instead of a pooler: walbraid needs dedicated sessions \
         that keep their settings."
    )
}

/// The configuration key of a server's connection string, in quotes.
pub(super) fn name_url_key(side: &str) -> String {
    match side {
        STANDBY_SERVER => "\"publisher.standby_url\"".to_owned(),
        _ => format!("\"{side}.url\""),
    }
}

/// The replication origin function that a message names. The name is never translated.
fn origin_function(message: &str) -> Option<&str> {
    let is_part = |one: char| one.is_ascii_alphanumeric() || one == '_';
    message
        .split(|one| !is_part(one))
        .find(|word| word.starts_with("pg_replication_origin_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suggest(error: &Error, side: &str) -> Option<String> {
        error.suggest_remedy(side, &name_url_key(side))
    }

    fn check(error: &Error, expected: Option<&str>) {
        let found = suggest(error, "publisher");
        match expected {
            Some(words) => assert!(
                found.as_ref().is_some_and(|f| f.contains(words)),
                "{found:?}"
            ),
            None => assert_eq!(found, None),
        }
    }

    #[test]
    fn who_is_not_let_in_learns_what_to_look_at() {
        let server = |code: &str, message: &str, routine: Option<&str>| {
            let state = SqlState::from_code(code);
            let mut error = ServerError::with_message(state, message.to_owned());
            error.routine = routine.map(str::to_owned);
            Error::from(error)
        };
        let refused = |lacks_password| Error::Authentication {
            server: "a:1".to_owned(),
            message: String::new(),
            lacks_password,
            error: None,
        };
        check(&server("28P01", "", None), Some("PGPASSWORD"));
        check(&refused(true), Some("passfile"));
        for error in [
            server("28P01", "", None),
            server("28000", "", Some(ROLE_LOOKUP)),
            server("42501", "", Some(CONNECT_CHECK)),
            refused(true),
        ] {
            check(&error, Some("run init's script for the publisher"));
            assert!(suggest(&error, "server").is_some_and(|remedy| !remedy.contains("init")));
        }
        check(&refused(false), None);
        check(
            &server("28000", "Rolle »a« existiert nicht", Some(ROLE_LOOKUP)),
            Some("Create the role"),
        );
        check(
            &server("28000", "no pg_hba.conf entry for host", None),
            Some("pg_hba.conf"),
        );
        check(&server("28000", "peer", None), None);
        check(&server("3D000", "", None), Some("\"publisher.url\""));
        let of_standby = "Specify the publisher's database in \"publisher.standby_url\".";
        let remedy = suggest(&server("3D000", "", None), "standby");
        assert_eq!(remedy.as_deref(), Some(of_standby));
        check(&server("42P01", "", None), None);
        check(
            &server("08P01", "unsupported startup parameter: DateStyle", None),
            Some("pooler"),
        );
        check(&server("08P01", "invalid message", None), None);
        check(
            &server(
                "42501",
                "permission denied for function pg_replication_origin_oid",
                None,
            ),
            Some("GRANT EXECUTE ON FUNCTION pg_catalog.pg_replication_origin_oid to"),
        );
        check(
            &server("42501", "permission denied for table t", None),
            None,
        );
        check(
            &server(
                "25006",
                "cannot execute INSERT in a read-only transaction",
                None,
            ),
            Some("or list all hosts there."),
        );
        let source = std::io::Error::from(std::io::ErrorKind::ConnectionRefused);
        let server = "a:1".to_owned();
        check(
            &Error::Unreachable { server, source },
            Some("\"publisher.url\""),
        );
        check(&Error::Closed { source: None }, None);
    }
}

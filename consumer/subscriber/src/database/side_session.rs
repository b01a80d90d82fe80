//! Sessions on the subscriber beside the workers': they apply nothing, and ask, read or flush.

use futures_util::future::try_join;
use walbraid_reader::error::{Cause, Failure};
use walbraid_schemas::error::StopKind;
use walbraid_wire::{ConnectOptions, Sql, sql};

use super::session::{APPLY_SETTINGS, TEXT_SETTINGS};

/// Settings of the side session.
const SETTINGS: &[(&str, &str)] = &[
    ("search_path", "pg_catalog"),
    ("synchronous_commit", "off"),
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_read_only", "off"),
    ("statement_timeout", "0"),
    ("lock_timeout", "1000"),
    ("idle_in_transaction_session_timeout", "0"),
    ("idle_session_timeout", "0"),
    ("TimeZone", "UTC"),
];

/// Ends a long statement when this process dies. Some server platforms refuse the setting.
pub const CHECK_CLIENT: &str = "SET client_connection_check_interval = 1000";

/// Opens a side session.
pub async fn open(options: &ConnectOptions, name: &str) -> Result<Sql, Failure> {
    let mut settings = SETTINGS.to_vec();
    settings.push(("application_name", name));
    open_with(options, &settings).await
}

/// Opens a session for copies or DDL. It writes as a worker does, but no timeout ends a statement.
/// The settings in `own` take precedence.
pub async fn open_writer(
    options: &ConnectOptions,
    name: &str,
    own: &[(&str, &str)],
) -> Result<Sql, Failure> {
    let common = [
        ("application_name", name),
        ("statement_timeout", "0"),
        ("lock_timeout", "0"),
        ("standard_conforming_strings", "on"),
    ];
    let mut settings = [TEXT_SETTINGS, APPLY_SETTINGS, &common].concat();
    settings.retain(|(setting, _)| own.iter().all(|(other, _)| other != setting));
    settings.extend(own);
    let session = open_with(options, &settings).await?;
    let _ = session.batch_execute(CHECK_CLIENT).await;
    Ok(session)
}

/// Opens a session with other settings on the server that is written to. Its transactions take as
/// long as they do: who sets a limit for a role or a database means its users.
pub async fn open_with(
    options: &ConnectOptions,
    settings: &[(&str, &str)],
) -> Result<Sql, Failure> {
    // The future is large, and each caller's frame would hold copies of it.
    let session = Box::pin(sql(options, settings)).await?;
    // It may not have what the workers have committed on the primary, such as what is prepared.
    let is_stand_by = "SELECT pg_catalog.pg_is_in_recovery()";
    let lift_timeout = async {
        if session.server_version().major < 17 {
            return Ok(());
        }
        session.batch_execute("SET transaction_timeout = 0").await
    };
    let (row, ()) = try_join(session.query_typed_one(is_stand_by, &[]), lift_timeout).await?;
    if row.try_get(0)? {
        let message = "the subscriber is a standby".to_owned();
        let kind = StopKind::SubscriberReadOnly;
        return Err(Failure::transient(Cause::ReadOnly, kind, message));
    }
    Ok(session)
}

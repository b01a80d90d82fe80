//! Reads and writes `walbraid.ddl_state`: the last applied transaction with schema changes.

use futures_util::future::try_join;
use tokio_postgres::types::{PgLsn, Type};
use tokio_postgres::{Client, Error};
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_wire::Sql;

/// A commit is visible a moment before the server invalidates the plans on its tables, and its
/// locks are released after that. A reader of the LSN therefore waits for this lock ("wald").
const LOCK_KEY: &str = "2002873444, hashtext($1)";

/// The commit LSN of that transaction, for a role that may only read.
pub async fn read(client: &Client, stream: &str) -> Result<Option<PgLsn>, Error> {
    let select = "SELECT commit_lsn FROM walbraid.ddl_state WHERE stream = $1";
    let found = client.query_opt(select, &[&stream]).await?;
    found.map(|row| row.try_get(0)).transpose()
}

/// The commit LSN of that transaction or `0/0`, for the consumer's role. On return, all sessions
/// have been told of its schema changes.
pub async fn last_applied(sql: &Sql, stream: &str) -> Result<Lsn, Failure> {
    let select = "SELECT commit_lsn FROM walbraid.ddl_state_writer WHERE stream = $1";
    let wait = format!("SELECT pg_advisory_xact_lock_shared({LOCK_KEY})");
    let parameters = [(&stream as _, Type::TEXT)];
    // Joined requests are sent in their order.
    let read = sql.query_typed(select, &parameters);
    let (found, _) = try_join(read, sql.query_typed(&wait, &parameters)).await?;
    let lsn: Option<PgLsn> = found.first().map(|row| row.try_get(0)).transpose()?;
    Ok(lsn.map_or(Lsn::INVALID, |lsn| Lsn(lsn.into())))
}

/// Stores the commit LSN, in the transaction that applies the schema changes.
pub async fn set_last_applied(sql: &Sql, stream: &str, lsn: Lsn) -> Result<(), Failure> {
    let upsert = "INSERT INTO walbraid.ddl_state_writer VALUES ($1, $2)
                  ON CONFLICT (stream) DO UPDATE SET commit_lsn = $2, applied_at = now()";
    let lock = format!("SELECT pg_advisory_xact_lock({LOCK_KEY})");
    sql.query_typed(&lock, &[(&stream, Type::TEXT)]).await?;
    sql.execute(upsert, &[&stream, &PgLsn::from(lsn.0)]).await?;
    Ok(())
}

//! Reads and writes `walbraid.ddl_state`: the last applied transaction with schema changes.

use tokio_postgres::types::PgLsn;
use tokio_postgres::{Client, Error};
use walbraid_reader::error::Failure;
use walbraid_schemas::Lsn;
use walbraid_wire::Sql;

/// The commit LSN of that transaction, for a role that may only read.
pub async fn read(client: &Client, stream: &str) -> Result<Option<PgLsn>, Error> {
    let select = "SELECT commit_lsn FROM walbraid.ddl_state WHERE stream = $1";
    let found = client.query_opt(select, &[&stream]).await?;
    found.map(|row| row.try_get(0)).transpose()
}

/// The commit LSN of that transaction or `0/0`, for the consumer's role.
pub async fn last_applied(sql: &Sql, stream: &str) -> Result<Lsn, Failure> {
    let select = "SELECT commit_lsn FROM walbraid.ddl_state_writer WHERE stream = $1";
    let found = sql.query_opt(select, &[&stream]).await?;
    let lsn: Option<PgLsn> = found.map(|row| row.try_get(0)).transpose()?;
    Ok(lsn.map_or(Lsn::INVALID, |lsn| Lsn(lsn.into())))
}

/// Stores the commit LSN, in the transaction that applies the schema changes.
pub async fn set_last_applied(sql: &Sql, stream: &str, lsn: Lsn) -> Result<(), Failure> {
    let upsert = "INSERT INTO walbraid.ddl_state_writer VALUES ($1, $2)
                  ON CONFLICT (stream) DO UPDATE SET commit_lsn = $2, applied_at = now()";
    sql.execute(upsert, &[&stream, &PgLsn::from(lsn.0)]).await?;
    Ok(())
}

//! The roles that can log in to a database, and whether closing it lets them keep that right.

use tokio_postgres::Row;
use tokio_postgres::types::Oid;
use walbraid_schemas::Stop;

use crate::servers::session::Session;

/// A role that can log in to the database.
#[derive(Debug)]
pub(crate) struct DatabaseLogin {
    pub(crate) name: String,
    /// It owns one of the application's tables.
    pub(crate) is_owner: bool,
    pub(crate) may_write: bool,
    /// It can only read, or is an administrator's, walbraid's or a replication client's.
    pub(crate) is_kept: bool,
}

/// The logins before and after a closing that refuses writers.
pub(crate) struct LoginChange {
    pub(crate) before: Vec<DatabaseLogin>,
    pub(crate) after: Vec<DatabaseLogin>,
}

/// `actor` is an SQL expression for the name of the role that closes the database.
pub(super) fn build_select(actor: &str) -> String {
    include_str!("logins.sql")
        .trim_end()
        .replace("{actor}", actor)
}

pub(super) async fn list(session: &Session, actor: Oid) -> Result<Vec<DatabaseLogin>, Stop> {
    let select = build_select("pg_get_userbyid($1)") + " ORDER BY name";
    let read = |row: &Row| DatabaseLogin {
        name: row.get("name"),
        is_owner: row.get("is_owner"),
        may_write: row.get("may_write"),
        is_kept: row.get("is_kept"),
    };
    let rows = session.fetch_all(&select, &[&actor]).await?;
    Ok(rows.iter().map(read).collect())
}

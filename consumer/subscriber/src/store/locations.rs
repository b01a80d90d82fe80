//! The server and database in which a stream was set up or last consumed, in the row of lane 0.
//!
//! A copy of a subscriber has all of the original's state, so only its location tells them apart. A
//! server that has replaced the original counts as a copy until a consumer has run on it.

use tokio_postgres::Client;
use tokio_postgres::types::Type;
use walbraid_reader::error::Failure;
use walbraid_schemas::sql::quote::literal;

use crate::store::schema;

/// The session's location. Every machine has a loopback address, so the client's host name, `$2`,
/// takes its place.
const HERE: &str = "(
    SELECT CASE WHEN NOT (address <<= '127.0.0.0/8' OR address = '::1') THEN host(address)
               ELSE $2 END || ' port ' || current_setting('port') AS server,
           pg_postmaster_start_time() AS started_at, datname::text AS database, oid AS database_oid
    FROM pg_database, inet_server_addr() AS address WHERE datname = current_database()) AS here";

const COLUMNS: &str =
    "(location_server, location_started_at, location_database, location_database_oid)";
const VALUES: &str = "(here.server, here.started_at, here.database, here.database_oid)";

/// A database on a server.
#[derive(Clone, Debug)]
pub struct DatabaseLocation {
    /// The server's own address and port.
    pub server: String,
    pub database: String,
}

fn read_host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or_else(|_| "localhost".to_owned(), |name| name.trim().to_owned())
}

async fn update(client: &Client, stream: &str, returning: &str) -> Result<(), Failure> {
    let update = format!(
        "UPDATE walbraid.lanes SET {COLUMNS} = {VALUES} FROM {HERE}
         WHERE stream = $1 AND lane = 0 AND {COLUMNS} IS DISTINCT FROM {VALUES} {returning}"
    );
    let host = read_host_name();
    client
        .query_typed(&update, &[(&stream, Type::TEXT), (&host, Type::TEXT)])
        .await?;
    Ok(())
}

/// Records the location of a new stream, inside the transaction that creates its lanes.
pub(super) async fn record(client: &Client, stream: &str) -> Result<(), Failure> {
    update(client, stream, "").await?;
    Ok(())
}

/// Records the location for the owner of lane 0. The commit does not wait for standbys.
pub async fn renew(client: &Client, stream: &str) -> Result<(), Failure> {
    update(
        client,
        stream,
        "RETURNING set_config('synchronous_commit', 'local', true)",
    )
    .await
}

/// The recorded location, if it is not this one. A restart keeps the server's address, a rename
/// keeps the database's OID, and a restore in place keeps its name.
pub async fn find_other(
    client: &Client,
    stream: &str,
) -> Result<Option<DatabaseLocation>, Failure> {
    if !schema::is_installed(client).await? {
        return Ok(None);
    }
    let select = format!(
        "SELECT location_server, location_database FROM walbraid.lanes, {HERE}
         WHERE stream = $1 AND lane = 0 AND location_server IS NOT NULL AND NOT (
             (location_server = here.server OR location_started_at = here.started_at)
             AND (location_database = here.database OR location_database_oid = here.database_oid))"
    );
    let host = read_host_name();
    let found = client
        .query_typed_opt(&select, &[(&stream, Type::TEXT), (&host, Type::TEXT)])
        .await?;
    let Some(row) = found else {
        return Ok(None);
    };
    Ok(Some(DatabaseLocation {
        server: row.try_get("location_server")?,
        database: row.try_get("location_database")?,
    }))
}

/// The statement with which a user declares that this database has replaced the original.
pub fn build_reset(stream: &str) -> String {
    let stream = literal(stream);
    format!("UPDATE walbraid.lanes SET location_server = NULL WHERE stream = {stream};")
}

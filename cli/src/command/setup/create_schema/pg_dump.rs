//! Runs the `pg_dump` that is first in `PATH`. The password reaches it through the environment.

use std::process::Stdio;

use tokio::process::Command;
use walbraid_schemas::{Stop, StopKind, quote};
use walbraid_wire::ConnectOptions;

use super::archive::{self, ArchiveEntry};
use crate::servers::session::{OrStop, Session};

const ARGUMENTS: [&str; 12] = [
    "--schema-only",
    "--exclude-schema=walbraid_ddl",
    "--format=custom",
    "--encoding=UTF8",
    "--no-password",
    "--no-privileges",
    "--no-comments",
    "--no-publications",
    "--no-subscriptions",
    "--no-security-labels",
    "--no-toast-compression",
    "--lock-wait-timeout=30000",
];

/// pg_dump locks each table that it dumps, and fails on one that the role cannot read. The second
/// column is null if the role cannot use the schema at all.
const UNREADABLE: &str = "
SELECT DISTINCT n.nspname::text, CASE WHEN usable THEN c.relname::text END
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace,
     has_schema_privilege(n.oid, 'USAGE') AS usable
WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384
  AND NOT (usable AND has_table_privilege(c.oid, 'SELECT'))";

/// Fails unless there is a pg_dump that can dump the publisher.
pub(super) async fn require(publisher: &Session) -> Result<(), Stop> {
    let sql = "SELECT current_setting('server_version_num')::int / 10000";
    let needed: i32 = publisher
        .query_one(sql, &[])
        .await
        .or_stop("publisher")?
        .get(0);
    let hint = format!(
        "Install pg_dump {needed} or newer (on Debian, postgresql-client-{needed}) and put it \
         first in PATH, or create the tables yourself and omit --create-schema."
    );
    let version = output(Command::new("pg_dump").arg("--version")).await;
    let version = version.map_err(|stop| stop.hint(hint.clone()))?;
    let version = String::from_utf8_lossy(&version);
    let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
    let message = match numbers.find_map(|digits| digits.parse::<i32>().ok()) {
        Some(found) if found >= needed => return Ok(()),
        Some(found) => format!(
            "pg_dump version {found} is too old for the publisher, which runs PostgreSQL {needed}"
        ),
        None => "\"pg_dump --version\" printed no version".to_owned(),
    };
    Err(Stop::new(StopKind::Usage, message).hint(hint))
}

/// Dumps the publisher's schema, without the tables that the role cannot read.
pub(super) async fn run(
    connect: &ConnectOptions,
    publisher: &Session,
) -> Result<Vec<ArchiveEntry>, Stop> {
    let mut command = Command::new("pg_dump");
    let (conninfo, variables) = connect.for_libpq("-c standard_conforming_strings=on");
    command
        .args(ARGUMENTS)
        .arg(format!("--dbname={conninfo}"))
        .envs(variables);
    for row in publisher
        .query(UNREADABLE, &[])
        .await
        .or_stop("publisher")?
    {
        let table = row
            .get::<_, Option<&str>>(1)
            .map_or("*".to_owned(), quote::identifier);
        command.arg(format!(
            "--exclude-table={}.{table}",
            quote::identifier(row.get(0))
        ));
    }
    archive::parse(&output(&mut command).await?).ok_or_else(|| {
        Stop::new(
            StopKind::Usage,
            "pg_dump wrote an archive in an unsupported format",
        )
        .hint("Use the pg_dump of the publisher's version, or create the tables yourself.")
    })
}

async fn output(command: &mut Command) -> Result<Vec<u8>, Stop> {
    let failed = |message: String| Stop::new(StopKind::Usage, message);
    match command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await
    {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(output) => Err(failed(format!("pg_dump failed ({})", output.status))
            .detail(String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Err(failed(
            "--create-schema needs pg_dump, which was not found in PATH".to_owned(),
        )),
        Err(error) => Err(failed(format!("cannot run pg_dump: {error}"))),
    }
}

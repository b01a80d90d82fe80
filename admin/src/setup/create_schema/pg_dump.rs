//! Gets from `pg_dump` the statements for the kinds of objects that the planner cannot create, such
//! as aggregates and operators. The password reaches it through the environment.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;
use tokio_postgres::Row;
use walbraid_catalog::CreationBatch;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::{Stop, StopKind, quote};
use walbraid_wire::ConnectOptions;

use super::archive::{self, ArchiveEntry, ObjectAddress};
use crate::session::Session;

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

/// Every user-defined object, with a name that is the same on both servers.
const OBJECTS: &str = "
SELECT classid, objid, (pg_identify_object(classid, objid, 0)).identity
FROM (SELECT classid, objid FROM pg_depend WHERE objid >= 16384
      UNION SELECT tableoid, oid FROM pg_namespace
      UNION SELECT tableoid, oid FROM pg_extension) o";

/// The entries that complete a foreign table. The planner completes the other objects.
const PARTS: [&str; 3] = ["TABLE ATTACH", "DEFAULT", "CHECK CONSTRAINT"];

/// Plans the `wanted` objects, and whatever they need that the subscriber lacks.
pub(super) async fn plan_batch(
    connect: &ConnectOptions,
    (publisher, subscriber): (&Session, &Session),
    wanted: &[ObjectAddress],
) -> Result<CreationBatch, Stop> {
    let mut batch = CreationBatch::default();
    if wanted.is_empty() {
        return Ok(batch);
    }
    let mut entries = run(connect, publisher).await?;
    let identity = |row: &Row| -> (u32, Option<String>) { (row.get(0), row.get(2)) };
    let present = subscriber.fetch_all(OBJECTS, &[]).await?;
    let present: HashSet<_> = present.iter().map(identity).collect();
    let objects = publisher.fetch_all(OBJECTS, &[]).await?;
    let existing = objects
        .iter()
        .filter(|row| present.contains(&identity(row)));
    let existing: HashSet<ObjectAddress> = existing.map(|row| (row.get(0), row.get(1))).collect();
    entries.retain(|entry| !existing.contains(&entry.address));
    let by_id: HashMap<_, _> = entries.iter().map(|entry| (entry.id, entry)).collect();
    let mut queue = Vec::from_iter(entries.iter().filter(|one| wanted.contains(&one.address)));
    let mut chosen = BTreeSet::new();
    while let Some(entry) = queue.pop() {
        if !chosen.insert(entry.id) {
            continue;
        }
        queue.extend(entry.dependencies.iter().filter_map(|id| by_id.get(id)));
        if entry.kind == "FOREIGN TABLE" {
            let parts = entries
                .iter()
                .filter(|one| PARTS.contains(&one.kind.as_str()));
            queue.extend(parts.filter(|one| one.dependencies.contains(&entry.id)));
        }
    }
    for entry in entries.iter().filter(|entry| chosen.contains(&entry.id)) {
        let sql = match entry.kind.as_str() {
            // pg_dump assumes that the schema "public" exists.
            "SCHEMA" => format!("CREATE SCHEMA {}", quote::identifier(&entry.name)),
            _ => entry.sql.clone(),
        };
        let object = format!("{} {}", entry.kind.to_lowercase(), entry.name);
        batch.statements.push((object, sql));
        // An operator or an aggregate can need a table.
        let table = (entry.kind == "TABLE").then(|| TableName::new(&entry.schema, &entry.name));
        batch.tables.extend(table);
    }
    Ok(batch)
}

/// The pg_dump in `PATH` that has the publisher's major version, or else the first newer one.
async fn find(publisher: &Session) -> Result<PathBuf, Stop> {
    let sql = "SELECT current_setting('server_version_num')::int / 10000";
    let needed: i32 = publisher.fetch_one(sql, &[]).await?.get(0);
    // The default is the one that the C library searches.
    let path = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
    // An empty entry means the current directory.
    let programs = std::env::split_paths(&path).map(|folder| Path::new(".").join(folder));
    let programs = programs.map(|folder| folder.join("pg_dump"));
    let (mut newer, mut refusal) = (None, None);
    for program in programs.filter(|program| program.is_file()) {
        match major_version(&program).await {
            Ok(found) if found == needed => return Ok(program),
            Ok(found) if found > needed => _ = newer.get_or_insert(program),
            Ok(found) => {
                let message = format!(
                    "pg_dump version {found} is too old for the publisher, which runs PostgreSQL \
                     {needed}"
                );
                refusal.get_or_insert(Stop::new(StopKind::Usage, message));
            }
            Err(stop) => _ = refusal.get_or_insert(stop),
        }
    }
    newer.ok_or_else(|| {
        let absent = "--create-schema needs pg_dump, which was not found in PATH";
        let stop = refusal.unwrap_or_else(|| Stop::new(StopKind::Usage, absent));
        stop.hint(format!(
            "Install pg_dump {needed} or newer (on Debian, postgresql-client-{needed}) and put it \
             in PATH, or create the aggregates, operators and similar objects yourself."
        ))
    })
}

async fn major_version(program: &Path) -> Result<i32, Stop> {
    let version = output(Command::new(program).arg("--version")).await?;
    let version = String::from_utf8_lossy(&version);
    let mut numbers = version.split(|letter: char| !letter.is_ascii_digit());
    let major = numbers.find_map(|digits| digits.parse().ok());
    major.ok_or_else(|| Stop::new(StopKind::Usage, "\"pg_dump --version\" printed no version"))
}

/// Dumps the publisher's schema, without the tables that the role cannot read.
async fn run(connect: &ConnectOptions, publisher: &Session) -> Result<Vec<ArchiveEntry>, Stop> {
    let mut command = Command::new(find(publisher).await?);
    let (conninfo, variables) = connect.for_libpq("-c standard_conforming_strings=on");
    command
        .args(ARGUMENTS)
        .arg(format!("--dbname={conninfo}"))
        .envs(variables);
    for row in publisher.fetch_all(UNREADABLE, &[]).await? {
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
        Err(error) => Err(failed(format!("cannot run pg_dump: {error}"))),
    }
}

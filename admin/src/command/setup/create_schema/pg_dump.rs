//! Gets from `pg_dump` the statements for the kinds of objects that the planner cannot create, such
//! as aggregates and operators. The password reaches it through the environment.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use tokio::process::Command;
use tokio_postgres::Row;
use walbraid_catalog::CreationBatch;
use walbraid_schemas::inventory::TableName;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote;
use walbraid_schemas::{Stop, StopKind};
use walbraid_wire::ConnectOptions;

use super::archive::{self, ArchiveEntry, ObjectAddress};
use crate::config::Config;
use crate::servers::session::Session;
use crate::servers::table_sync::copy_targets::list;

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

/// Plans the `wanted` objects, and whatever they need that the subscriber lacks. Fails if one of
/// them is in a mapped schema or uses one, because pg_dump's statements are not translated.
pub(super) async fn plan_batch(
    config: &Config,
    (publisher, subscriber): (&Session, &Session),
    wanted: &[ObjectAddress],
) -> Result<CreationBatch, Stop> {
    let mut batch = CreationBatch::default();
    if wanted.is_empty() {
        return Ok(batch);
    }
    let mut entries = run(&config.producer.publisher.connect, publisher).await?;
    let identity = |row: &Row| -> (u32, Option<String>) { (row.get(0), row.get(2)) };
    let present = subscriber.fetch_all(OBJECTS, &[]).await?;
    let present: HashSet<_> = present.iter().map(identity).collect();
    let objects = publisher.fetch_all(OBJECTS, &[]).await?;
    let existing = objects
        .iter()
        .filter(|row| present.contains(&identity(row)));
    let existing: HashSet<ObjectAddress> = existing.map(|row| (row.get(0), row.get(1))).collect();
    let map = config.schema_map();
    // With a map, the subscriber's object of the same name may be an unrelated one.
    let is_missing = |entry: &ArchiveEntry| !map.is_empty() && wanted.contains(&entry.address);
    entries.retain(|entry| {
        is_mapped(entry, map) || is_missing(entry) || !existing.contains(&entry.address)
    });
    refuse_mapped(&entries, wanted, map)?;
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
        batch.statements.push((describe_entry(entry), sql));
        // An operator or an aggregate can need a table.
        let table = (entry.kind == "TABLE").then(|| TableName::new(&entry.schema, &entry.name));
        batch.tables.extend(table);
    }
    Ok(batch)
}

/// Whether the subscriber has another name for the entry's schema. Extensions keep theirs.
fn is_mapped(entry: &ArchiveEntry, map: &SchemaMap) -> bool {
    entry.kind != "EXTENSION" && map.to_subscriber(&entry.schema) != Some(entry.schema.as_str())
}

/// Fails if a wanted entry is mapped, or needs one that is.
fn refuse_mapped(
    entries: &[ArchiveEntry],
    wanted: &[ObjectAddress],
    map: &SchemaMap,
) -> Result<(), Stop> {
    let mapped = entries.iter().filter(|entry| is_mapped(entry, map));
    let mut affected: HashSet<i64> = mapped.map(|entry| entry.id).collect();
    let mut known = 0;
    while affected.len() > known {
        known = affected.len();
        for entry in entries {
            if entry.dependencies.iter().any(|id| affected.contains(id)) {
                affected.insert(entry.id);
            }
        }
    }
    let refused = entries
        .iter()
        .filter(|entry| affected.contains(&entry.id) && wanted.contains(&entry.address));
    let refused = Vec::from_iter(refused.map(describe_entry));
    if refused.is_empty() {
        return Ok(());
    }
    let message = format!(
        "cannot create objects that are in a mapped schema or use one: {}; nothing was changed",
        list(&refused)
    );
    Err(Stop::new(StopKind::SubscriberShape, message)
        .detail("Only pg_dump can write their statements, and it uses the publisher's names.")
        .hint(
            "Create them and what they need on the subscriber yourself, with the subscriber's \
             schema names, and repeat the command. Plain --create-schema needs only those that \
             the tables use.",
        ))
}

fn describe_entry(entry: &ArchiveEntry) -> String {
    format!("{} {}", entry.kind.to_lowercase(), entry.name)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_is_in_a_mapped_schema_or_uses_one_is_refused() {
        let rows: [(&str, &str, &[i64], bool); 8] = [
            ("OPERATOR", "other", &[1], true),
            ("FUNCTION", "other", &[2], true),
            ("AGGREGATE", "app", &[], true),
            ("CAST", "", &[2], true),
            ("AGGREGATE", "billing", &[], true),
            ("SCHEMA", "", &[], false),
            ("EXTENSION", "", &[5], false),
            ("AGGREGATE", "other", &[6], false),
        ];
        let entries = Vec::from_iter((0_u32..).zip(rows).map(|(id, row)| ArchiveEntry {
            id: id.into(),
            address: (1, id),
            kind: row.0.to_owned(),
            schema: row.1.to_owned(),
            dependencies: row.2.to_vec(),
            ..ArchiveEntry::default()
        }));
        let map = SchemaMap::parse(&["app=billing"]).unwrap();
        for (entry, (.., is_refused)) in entries.iter().zip(rows) {
            let refuses = |map: &SchemaMap| refuse_mapped(&entries, &[entry.address], map).is_err();
            assert_eq!(refuses(&map), is_refused, "{entry:?}");
            assert!(!refuses(&SchemaMap::default()), "{entry:?}");
        }
    }
}

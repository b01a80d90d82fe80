//! Installs, upgrades and removes the subscriber's `walbraid` schema, and lists its privileges.
//!
//! Each version has a step that creates it from the previous one, and a new schema runs all steps.
//! Released steps never change. Installing is idempotent and takes one transaction, under a lock
//! that serializes concurrent setups. A schema of a newer version is refused.
//!
//! All other code reads [`VERSION`] alone. A caller passes [`upgrade`] or [`is_installed`] first. A
//! consumer of the previous release may keep running during an upgrade, until it is restarted.

pub mod blockers;

use tokio_postgres::Client;
use walbraid_reader::error::Failure;
use walbraid_schemas::error::{ErrorCode, Stop, StopKind};
use walbraid_schemas::sql::quote;

/// The version that this process installs and understands.
pub const VERSION: i32 = 9;

/// What makes each version, from the first on.
pub const STEPS: [&str; VERSION as usize] = [
    include_str!("schema/version_1.sql"),
    include_str!("schema/version_2.sql"),
    include_str!("schema/version_3.sql"),
    concat!(
        include_str!("schema/version_4/marks.sql"),
        include_str!("schema/version_4/holds.sql"),
        include_str!("schema/version_4/lanes.sql"),
        include_str!("schema/version_4/watermarks.sql"),
        include_str!("schema/version_4/table_sync.sql"),
        include_str!("schema/version_4/fan_out.sql"),
        include_str!("schema/version_4/conflicts.sql"),
        include_str!("schema/version_4/tombstones.sql"),
        include_str!("schema/version_4/row_versions.sql"),
        include_str!("schema/version_4/resolution.sql"),
        include_str!("schema/version_4/finish.sql"),
    ),
    concat!(
        include_str!("schema/version_5/start.sql"),
        include_str!("schema/version_5/key_hashes.sql"),
        "CREATE FUNCTION walbraid.unmatched_keys(oid[]) \
         RETURNS TABLE (relation oid, name text, reason text) LANGUAGE sql STABLE AS $$",
        include_str!("schema/version_5/unmatched_keys.sql"),
        "$$;",
        include_str!("schema/version_5/tombstones.sql"),
        include_str!("schema/version_5/delete_triggers.sql"),
        include_str!("schema/version_5/new_tables.sql"),
        include_str!("schema/version_5/tracking_gaps.sql"),
        include_str!("schema/version_5/own_rows.sql"),
        include_str!("schema/version_5/definers.sql"),
        include_str!("schema/version_5/ddl.sql"),
        include_str!("schema/version_5/writer_views.sql"),
        include_str!("schema/version_5/missed_updates.sql"),
        include_str!("schema/version_5/deferred_ddl.sql"),
        include_str!("schema/version_5/two_way_copies.sql"),
        include_str!("schema/version_5/migrations.sql"),
        include_str!("schema/version_5/finish.sql"),
    ),
    concat!(
        include_str!("schema/version_6/start.sql"),
        include_str!("schema/version_6/lanes.sql"),
        include_str!("schema/version_6/anchors.sql"),
        include_str!("schema/version_6/stream_ends.sql"),
        include_str!("schema/version_6/switches.sql"),
        include_str!("schema/version_6/clones.sql"),
        include_str!("schema/version_6/schema_maps.sql"),
        include_str!("schema/version_6/reports.sql"),
        include_str!("schema/version_6/table_sync.sql"),
        include_str!("schema/version_6/deferred.sql"),
        include_str!("schema/version_6/former_labels.sql"),
        include_str!("schema/version_6/inventories.sql"),
        include_str!("schema/version_6/readers.sql"),
        include_str!("schema/version_6/watch.sql"),
        include_str!("schema/version_6/own_writes.sql"),
        include_str!("schema/version_6/groups.sql"),
        // It gives the new objects the schema's owner.
        include_str!("schema/version_6/owners.sql"),
        include_str!("schema/version_6/finish.sql"),
    ),
    concat!(
        // The locks and the owners need the same care as in version 6.
        include_str!("schema/version_6/start.sql"),
        include_str!("schema/version_7/ended_streams.sql"),
        include_str!("schema/version_7/key_plans.sql"),
        include_str!("schema/version_7/locations.sql"),
        include_str!("schema/version_7/moved_exports.sql"),
        include_str!("schema/version_7/paused_jobs.sql"),
        include_str!("schema/version_7/prepared_schemas.sql"),
        include_str!("schema/version_7/write_watches.sql"),
        include_str!("schema/version_6/owners.sql"),
        include_str!("schema/version_7/finish.sql"),
    ),
    concat!(
        include_str!("schema/version_6/start.sql"),
        include_str!("schema/version_8/copy_causes.sql"),
        include_str!("schema/version_8/postponed_keys.sql"),
        include_str!("schema/version_8/schema_starts.sql"),
        include_str!("schema/version_8/scrubs.sql"),
        include_str!("schema/version_6/owners.sql"),
        include_str!("schema/version_8/finish.sql"),
    ),
    concat!(
        include_str!("schema/version_6/start.sql"),
        include_str!("schema/version_9/deferred.sql"),
        include_str!("schema/version_9/ended_streams.sql"),
        include_str!("schema/version_9/equal_tables.sql"),
        include_str!("schema/version_9/lanes.sql"),
        include_str!("schema/version_9/resolution.sql"),
        include_str!("schema/version_9/scrubs.sql"),
        include_str!("schema/version_9/switches.sql"),
        include_str!("schema/version_9/table_sync.sql"),
        include_str!("schema/version_9/unfinished_objects.sql"),
        include_str!("schema/version_6/owners.sql"),
        include_str!("schema/version_9/finish.sql"),
    ),
];

/// Lists the key columns of the tables in `$1` that tombstones cannot match.
pub(crate) const UNMATCHED_KEYS: &str = include_str!("schema/version_5/unmatched_keys.sql");

/// Takes the locks of an upgrade without queueing for long. The steps before version 6 do not.
const LOCK_TABLES: &str = include_str!("schema/version_6/start.sql");

/// The hint for an outdated schema.
pub(crate) const UPGRADE_HINT: &str = "Run `walbraid setup` as the owner of schema \"walbraid\" to \
    upgrade it.";

/// Keeps two setups of one database apart ("walb", "inst").
const INSTALL_LOCK: &str = "SELECT pg_catalog.pg_advisory_xact_lock(2002873442, 1768846196)";

/// What an installation did.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Installed {
    /// The schema was made.
    Made,
    /// The schema was of an older version.
    Upgraded,
    /// It was there already.
    Found,
}

/// Makes or upgrades the schema unless it is there.
pub async fn install(client: &Client) -> Result<Installed, Failure> {
    client
        .batch_execute("BEGIN; SET LOCAL synchronous_commit = on")
        .await?;
    let outcome = install_in_transaction(client).await;
    finish(client, outcome).await
}

async fn install_in_transaction(client: &Client) -> Result<Installed, Failure> {
    client.query_one(INSTALL_LOCK, &[]).await?;
    let found = version(client).await?;
    let (from, installed) = match found {
        None => {
            drop_if_unused(client).await?;
            crate::state_role::assume_state_role(client).await?;
            (0, Installed::Made)
        }
        Some(VERSION) => return Ok(Installed::Found),
        Some(older @ 1..VERSION) => (older.unsigned_abs(), Installed::Upgraded),
        Some(other) => return Err(Failure::Definite(describe_version(other))),
    };
    // The steps name built-in objects without their schema. If this database is also a publisher,
    // its DDL capture must not report their grants.
    let settings = "SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL walbraid.installs = on";
    client.batch_execute(settings).await?;
    if installed == Installed::Upgraded {
        client.batch_execute(LOCK_TABLES).await?;
    }
    for step in STEPS.iter().skip(from as usize) {
        client.batch_execute(step).await?;
    }
    Ok(installed)
}

/// The quoted owner of the schema's tables, unless the session's role has its privileges.
pub(crate) async fn find_other_owner(client: &Client) -> Result<Option<String>, Failure> {
    let select = "SELECT relowner::regrole::text FROM pg_class
                  WHERE oid = 'walbraid.lanes'::regclass AND NOT pg_has_role(relowner, 'USAGE')";
    let row = client.query_opt(select, &[]).await?;
    Ok(row.map(|row| row.try_get(0)).transpose()?)
}

async fn has_version_table(client: &Client) -> Result<bool, Failure> {
    let exists = "SELECT pg_catalog.to_regclass('walbraid.version') IS NOT NULL";
    Ok(client.query_typed_one(exists, &[]).await?.try_get(0)?)
}

/// The installed version. A dump without data restores the schema without a version, which counts
/// as no schema.
pub async fn version(client: &Client) -> Result<Option<i32>, Failure> {
    if !has_version_table(client).await? {
        return Ok(None);
    }
    let select = "SELECT pg_catalog.max(version) FROM walbraid.version";
    Ok(client.query_typed_one(select, &[]).await?.try_get(0)?)
}

/// Whether the database has the schema. Fails if it has another version than [`VERSION`].
pub async fn is_installed(client: &Client) -> Result<bool, Failure> {
    match version(client).await? {
        Some(VERSION) => Ok(true),
        Some(other) => Err(Failure::Definite(describe_version(other))),
        None => Ok(false),
    }
}

/// Fails unless the database has the schema, in [`VERSION`].
pub async fn require(client: &Client) -> Result<(), Failure> {
    if is_installed(client).await? {
        return Ok(());
    }
    let message = "schema \"walbraid\" does not exist on the subscriber";
    let stop = Stop::new(StopKind::NotSetUp, message).hint("Run walbraid setup.");
    Err(Failure::Definite(stop))
}

/// Brings an installed schema to [`VERSION`], for a caller that writes to it. Fails if the role may
/// not, and temporarily while other sessions lock its tables. The commit does not wait for
/// synchronous standbys.
pub async fn upgrade(client: &Client) -> Result<(), Failure> {
    match require(client).await {
        Err(Failure::Definite(stop)) if stop.code == Some(ErrorCode::OutdatedSchema) => {}
        other => return other,
    }
    client.batch_execute("BEGIN").await?;
    match finish(client, install_in_transaction(client).await).await {
        Ok(Installed::Found) => Ok(()),
        Ok(_) => {
            tracing::info!(
                event = "schema_upgraded",
                "upgraded schema \"walbraid\" to version {VERSION}"
            );
            Ok(())
        }
        Err(Failure::Definite(cause)) => {
            let message = format!(
                "could not upgrade schema \"walbraid\" on the subscriber to version {VERSION}: {}",
                cause.message
            );
            let hint = cause.hint.unwrap_or_else(|| UPGRADE_HINT.to_owned());
            Err(Failure::Definite(
                Stop::new(StopKind::NotSetUp, message).hint(hint),
            ))
        }
        Err(other) => Err(other),
    }
}

/// Removes the schema; only when no stream stands in it any more.
pub async fn remove(client: &Client) -> Result<bool, Failure> {
    client
        .batch_execute("BEGIN; SET LOCAL synchronous_commit = on")
        .await?;
    let outcome = remove_in_transaction(client).await;
    finish(client, outcome).await
}

async fn remove_in_transaction(client: &Client) -> Result<bool, Failure> {
    client.query_one(INSTALL_LOCK, &[]).await?;
    drop_if_unused(client).await
}

/// Drops the schema if it exists and holds neither a stream nor the record of an ended one.
async fn drop_if_unused(client: &Client) -> Result<bool, Failure> {
    if !has_version_table(client).await? {
        return Ok(false);
    }
    let empty = "SELECT NOT EXISTS (SELECT FROM walbraid.streams)";
    if !client.query_one(empty, &[]).await?.try_get::<_, bool>(0)?
        || super::ended_streams::has_any(client).await?
    {
        return Ok(false);
    }
    client.batch_execute("DROP SCHEMA walbraid CASCADE").await?;
    Ok(true)
}

/// Ends the transaction as its outcome says.
pub(crate) async fn finish<T>(client: &Client, outcome: Result<T, Failure>) -> Result<T, Failure> {
    match outcome {
        Ok(value) => {
            client.batch_execute("COMMIT").await?;
            Ok(value)
        }
        Err(failure) => {
            // The first error is the one to tell; a lost connection rolls back by itself.
            let _ = client.batch_execute("ROLLBACK").await;
            Err(failure)
        }
    }
}

fn describe_version(found: i32) -> Stop {
    let message = format!("schema \"walbraid\" has version {found}, not {VERSION}");
    let stop = Stop::new(StopKind::NotSetUp, message);
    if found < VERSION {
        stop.hint(UPGRADE_HINT).with_code(ErrorCode::OutdatedSchema)
    } else {
        stop.hint("Use the walbraid version that created the schema, or a newer one.")
    }
}

/// The functions a consuming role must be allowed to call.
pub(crate) const FUNCTIONS: &[&str] = &[
    "pg_catalog.pg_replication_origin_create(text)",
    "pg_catalog.pg_replication_origin_drop(text)",
    "pg_catalog.pg_replication_origin_oid(text)",
    "pg_catalog.pg_replication_origin_progress(text, boolean)",
    "pg_catalog.pg_replication_origin_session_setup(text)",
    "pg_catalog.pg_replication_origin_session_reset()",
    "pg_catalog.pg_replication_origin_xact_setup(pg_lsn, timestamptz)",
    "pg_catalog.pg_replication_origin_xact_reset()",
];

/// [`FUNCTIONS`] with the signatures that they have in a major version.
pub(crate) fn functions(major: u32) -> Vec<&'static str> {
    let signature = |function: &'static str| match major >= 19 && function.contains("session_setup")
    {
        true => "pg_catalog.pg_replication_origin_session_setup(text, integer)",
        false => function,
    };
    FUNCTIONS.iter().copied().map(signature).collect()
}

/// The SQL that gives a role what consuming takes, but for the rights on the user's tables. From
/// 15 on a plain role is enough; on 14 it must be a superuser.
pub fn rights_sql(role: &str, server_version: u32) -> Vec<String> {
    let role = quote::identifier(role);
    let mut statements: Vec<String> = functions(server_version / 10_000)
        .iter()
        .map(|function| format!("GRANT EXECUTE ON FUNCTION {function} TO {role};"))
        .collect();
    if server_version >= 150_000 {
        statements.push(format!(
            "GRANT SET ON PARAMETER session_replication_role TO {role};"
        ));
    }
    statements.push(format!("GRANT USAGE ON SCHEMA walbraid TO {role};"));
    statements.push(format!(
        "GRANT SELECT ON ALL TABLES IN SCHEMA walbraid TO {role};"
    ));
    statements.push(format!("GRANT UPDATE ON walbraid.lanes TO {role};"));
    statements.push(format!(
        "GRANT INSERT, DELETE ON walbraid.progress TO {role};"
    ));
    statements.push(format!(
        "GRANT INSERT, UPDATE, DELETE ON walbraid.explained, walbraid.recordings, \
         walbraid.prepared, walbraid.prepared_pieces TO {role};"
    ));
    statements.push(format!(
        "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA walbraid TO {role};"
    ));
    statements
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_step_makes_the_version_that_is_understood() {
        let version = format!("SET version = {VERSION},");
        assert!(STEPS.last().unwrap().contains(&version));
    }

    #[test]
    fn who_finds_another_version_is_told_what_to_do() {
        let check = |found, hint: &str| {
            assert_eq!(describe_version(found).hint.as_deref(), Some(hint));
        };
        check(VERSION - 1, UPGRADE_HINT);
        check(
            VERSION + 1,
            "Use the walbraid version that created the schema, or a newer one.",
        );
    }

    #[test]
    fn rights_depend_on_the_servers_version() {
        let sets = |version| {
            rights_sql("me", version)
                .iter()
                .any(|sql| sql.contains("session_replication_role"))
        };
        assert!(!sets(140_000));
        assert!(sets(150_000));
        assert!(
            rights_sql("a\"b", 180_000)
                .iter()
                .all(|sql| sql.contains("\"a\"\"b\""))
        );
    }
}

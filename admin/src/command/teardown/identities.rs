//! Gives the subscriber the publisher's records of replaced replica identities.
//!
//! REPLICA IDENTITY FULL is replicated, but the comment that records its cause is not. With that
//! comment, init's undo restores the application's own identity on the new server too.

use walbraid_schemas::Stop;
use walbraid_schemas::sql::quote::identifier;

use super::report::TeardownReport;
use crate::config::Config;
use crate::servers::script::locks::{self, TableLock};
use crate::servers::script::text_array;
use crate::servers::session::{self, Session};
use crate::servers::table_sync::copy_targets::list;

/// The tables on which walbraid has set FULL, with their former identities. That is NULL if the
/// table has a key: an export on the subscriber may need FULL, and the undo would not know that.
const REPLACED: &str = "
SELECT nspname::text, relname::text, CASE
    WHEN former = 'NOTHING' OR former = 'DEFAULT' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)
    THEN former END AS former
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, substring(
    obj_description(reltype, 'pg_type'),
    '(?n)^walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING|INDEX)') former
WHERE relreplident = 'f' AND former IS NOT NULL";

/// Names the tables that keep FULL. A failure is only reported, because a slot that stays would do
/// more harm.
pub(super) async fn carry_records(
    config: &Config,
    subscriber: &Session,
    report: &mut TeardownReport,
) {
    match Box::pin(copy_records(config, subscriber)).await {
        Ok(left) if left.is_empty() => {}
        Ok(left) => report.kept.push(format!(
            "REPLICA IDENTITY FULL on the subscriber's {}; the undo does not restore it",
            list(&left)
        )),
        Err(stop) => report.kept.push(format!(
            "any REPLICA IDENTITY FULL that the subscriber got from the publisher: {}",
            stop.message
        )),
    }
}

/// Returns the tables that still lack a record.
async fn copy_records(config: &Config, subscriber: &Session) -> Result<Vec<String>, Stop> {
    let publisher = session::primary(config, "walbraid teardown").await?;
    let mut schemas = Vec::new();
    let mut names: Vec<String> = Vec::new();
    let mut formers = Vec::new();
    for row in publisher.fetch_all(REPLACED, &[]).await? {
        let schema = config.schema_map().rename_schema(row.get("nspname"));
        schemas.push(identifier(&schema));
        names.push(row.get("relname"));
        formers.push(row.get::<_, Option<String>>("former").unwrap_or_default());
    }
    let unrecorded = format!(
        "FROM unnest({}, {}, {}) t (space, name, former)
JOIN pg_class c ON relname = name::name AND relnamespace = to_regnamespace(space),
    obj_description(reltype, 'pg_type') note
WHERE relreplident = 'f' AND (note ~ 'walbraid set REPLICA IDENTITY') IS NOT TRUE",
        text_array(&schemas),
        text_array(&names),
        text_array(&formers)
    );
    let changes = format!(
        "SELECT c.oid, c.oid::regclass::text, format('COMMENT ON TYPE %s IS %L', reltype::regtype,
    concat_ws(E'\\n', note, 'walbraid set REPLICA IDENTITY FULL instead of ' || former))
{unrecorded} AND former <> '' AND pg_has_role(relowner, 'USAGE')"
    );
    let change = "PERFORM set_config('walbraid.installs', 'on', true); EXECUTE next_table.change;";
    let body = locks::change_tables(&changes, TableLock::AgainstDdl, change);
    // A refusal leaves its table in the result.
    locks::run_procedure(subscriber, &body).await?;
    let select = format!("SELECT c.oid::regclass::text AS name {unrecorded} ORDER BY 1");
    let left = subscriber.fetch_all(&select, &[]).await?;
    Ok(left.iter().map(|row| row.get("name")).collect())
}

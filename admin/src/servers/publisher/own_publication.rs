//! The publication that `setup` has created, which `teardown` therefore removes.
//!
//! A comment marks it. A publication that an administrator's script has created has none.

use walbraid_producer::SLOTS_OF_DATABASE;
use walbraid_schemas::Stop;
use walbraid_schemas::schema_map::SchemaMap;
use walbraid_schemas::sql::quote::{identifier, literal};

use super::identity_changes::SCHEMA_CHANGES;
use super::keyless;
use crate::config::Config;
use crate::servers::script::{locks, run_script};
use crate::servers::session::Session;

const MARK: &str = "Created by walbraid setup";

const DEFAULT_SCHEMA: &str = "public";

/// The publisher's schemas that a stream is about if the user has named none.
pub(crate) fn assume_schemas(map: &SchemaMap, is_whole: bool) -> Vec<String> {
    let keeps_name = map.to_subscriber(DEFAULT_SCHEMA) == Some(DEFAULT_SCHEMA);
    let default = (map.is_empty() || is_whole && keeps_name).then_some(DEFAULT_SCHEMA);
    let mapped = map.pairs().map(|(source, _)| source);
    Vec::from_iter(default.into_iter().chain(mapped).map(str::to_owned))
}

/// The statements that mark a new publication. Another stream's capture must not report them.
pub(crate) fn write_mark(name: &str) -> String {
    format!(
        "SET LOCAL walbraid.installs = on;\nCOMMENT ON PUBLICATION {} IS {};\n\
         SET LOCAL walbraid.installs = '';\n",
        identifier(name),
        literal(MARK)
    )
}

/// The publication that `setup` would create, if it does not exist.
pub(crate) async fn find_missing(
    config: &Config,
    publisher: &Session,
) -> Result<Option<String>, Stop> {
    let Some(name) = config.name_own_publication() else {
        return Ok(None);
    };
    let select = "SELECT FROM pg_publication WHERE pubname = $1::text";
    Ok(publisher
        .fetch_optional(select, &[&name])
        .await?
        .is_none()
        .then_some(name))
}

/// Drops the stream's publication if setup has created it, and restores the replica identities.
/// Returns its name in that case.
///
/// PostgreSQL does not record which publications a slot reads. So the publication stays while its
/// own slot exists, or one that has no publication of its own name.
pub(crate) async fn drop_unused(
    config: &Config,
    publisher: &Session,
) -> Result<Option<String>, Stop> {
    let settings = &config.producer.publisher;
    let select = format!(
        "SELECT pubname::text AS name FROM pg_publication p
         WHERE pubname = ANY ($1) AND obj_description(oid, 'pg_publication') = $2
             AND NOT EXISTS (SELECT FROM ({SLOTS_OF_DATABASE}) slots
                 WHERE slot_name::text IN (p.pubname::text, $3)
                     OR slot_name NOT IN (SELECT pubname FROM pg_publication))
         ORDER BY 1 LIMIT 1"
    );
    let row = publisher
        .fetch_optional(&select, &[&settings.publications, &MARK, &settings.slot])
        .await?;
    let Some(name) = row.map(|row| row.get::<_, String>("name")) else {
        return Ok(None);
    };
    let statement = format!("DROP PUBLICATION {};", identifier(&name));
    let script =
        locks::run_giving_way(&statement, SCHEMA_CHANGES) + &keyless::forget_publication(&name);
    if run_script(publisher, &script).await?.is_some() {
        return Ok(None);
    }
    // The teardown's report names the identities that this role may not restore.
    locks::run_procedure(publisher, &keyless::write_restoration()).await?;
    Ok(Some(name))
}

//! Gives the subscriber the publisher's records of replaced replica identities.
//!
//! REPLICA IDENTITY FULL is replicated, but the comment that records its cause is not. With that
//! comment, init's undo restores the application's own identity on the new server too.

use walbraid_schemas::Stop;
use walbraid_schemas::quote::qualified;

use super::report::TeardownReport;
use crate::config::Config;
use crate::servers::copies::copy_targets::list;
use crate::servers::script::locks::{self, TableLock};
use crate::servers::script::text_array;
use crate::servers::session::{self, Session};

const RECORDS: &str = "
SELECT nspname::text, relname::text, line
FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace, substring(
    obj_description(reltype, 'pg_type'),
    '(?n)^walbraid set REPLICA IDENTITY FULL instead of (?:DEFAULT|NOTHING)$') line
WHERE relreplident = 'f' AND line IS NOT NULL";

/// A failure is only reported, because a slot that stays would do more harm.
pub(super) async fn carry_records(
    config: &Config,
    subscriber: &Session,
    report: &mut TeardownReport,
) {
    let mut tables = Vec::new();
    let copied = Box::pin(copy_records(config, subscriber, &mut tables)).await;
    if let Some(cause) = copied.unwrap_or_else(|stop| Some(stop.message)) {
        let tables = if tables.is_empty() {
            "tables without a key".to_owned()
        } else {
            list(&tables)
        };
        report.kept.push(format!(
            "REPLICA IDENTITY FULL on the subscriber's {tables}: {cause}"
        ));
    }
}

/// Returns the server's message if the role may not write the records.
async fn copy_records(
    config: &Config,
    subscriber: &Session,
    tables: &mut Vec<String>,
) -> Result<Option<String>, Stop> {
    let publisher = session::primary(config, "walbraid teardown").await?;
    let mut lines: Vec<String> = Vec::new();
    for row in publisher.fetch_all(RECORDS, &[]).await? {
        let schema = config.schema_map().rename_schema(row.get("nspname"));
        tables.push(qualified(&schema, row.get("relname")));
        lines.push(row.get("line"));
    }
    let select = format!(
        "SELECT c.oid, c.oid::regclass::text,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, concat_ws(E'\\n', note, line))
FROM unnest({}, {}) t (name, line) JOIN pg_class c ON relname = (parse_ident(name))[2]::name
    AND relnamespace = to_regnamespace(quote_ident((parse_ident(name))[1])),
    obj_description(reltype, 'pg_type') note
WHERE relreplident = 'f' AND (note ~ 'walbraid set REPLICA IDENTITY') IS NOT TRUE",
        text_array(tables),
        text_array(&lines)
    );
    let change = "PERFORM set_config('walbraid.installs', 'on', true); EXECUTE next_table.change;";
    locks::run_procedure(
        subscriber,
        &locks::change_tables(&select, TableLock::AgainstDdl, change),
    )
    .await
}

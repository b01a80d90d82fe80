//! Removes the DDL capture with the last stream that can use it.
//!
//! One capture serves all streams of a database, and the publisher does not know which slots are
//! walbraid's. The capture therefore stays while the database has any other pgoutput slot.

use walbraid_producer::REMOVE_CAPTURE;
use walbraid_schemas::Stop;
use walbraid_schemas::ddl::CAPTURE_SCHEMA;

use crate::report::output::{block, line};
use crate::servers::capture::run_script;
use crate::servers::copy_targets::list;
use crate::servers::session::{OrStop, Session};

/// No row unless setup made the schema.
const OTHER_SLOTS: &str = "
SELECT ARRAY(SELECT format('\"%s\"', slot_name) FROM pg_replication_slots
             WHERE database = current_database() AND plugin = 'pgoutput' AND NOT temporary
             ORDER BY 1)
FROM pg_namespace
WHERE nspname = $1 AND starts_with(obj_description(oid, 'pg_namespace'), 'walbraid')";

/// The stream's own slot must be gone. Returns what was removed.
pub(super) async fn remove(publisher: &Session) -> Result<Option<String>, Stop> {
    let found = publisher.query_opt(OTHER_SLOTS, &[&CAPTURE_SCHEMA]).await;
    let Some(row) = found.or_stop("publisher")? else {
        return Ok(None);
    };
    let what = format!("DDL capture (schema \"{CAPTURE_SCHEMA}\") on the publisher");
    let slots: Vec<String> = row.get(0);
    if !slots.is_empty() {
        let slots = list(&slots);
        line(format_args!(
            "kept {what}: other streams may use it (slots {slots})"
        ));
        return Ok(None);
    }
    let Some(refusal) = run_script(publisher, REMOVE_CAPTURE).await? else {
        return Ok(Some(what));
    };
    block(format_args!(
        "-- Run this as a superuser, in the publisher's database:\n\
         BEGIN;\n{REMOVE_CAPTURE}\nCOMMIT;"
    ));
    tracing::warn!(
        event = "capture_not_removed",
        hint = "Have a superuser run the statements on standard output.",
        "the {what} was not removed: {refusal}"
    );
    Ok(None)
}

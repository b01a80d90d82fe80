//! The SQL that creates the publication, unless that would make the application's writes fail, and
//! that installs the DDL capture.

use walbraid_schemas::quote::literal;

use super::request::SqlRequest;
use crate::config::{Config, KeylessTables};
use crate::servers::capture;
use crate::servers::keyless::{self, KeylessHandling};
use crate::servers::script::{PIN_SEARCH_PATH, do_block, text_array};

const LATER_TABLES: &str = "RAISE WARNING 'UPDATE and DELETE will fail on a table that is created \
    later without a key'\n        USING HINT = 'Give such a table REPLICA IDENTITY FULL. walbraid \
    does so with publisher.keyless_tables = \"full\" and ddl.mode = \"replicate\".';";

const NO_EVENT_TRIGGERS: &str = "RAISE insufficient_privilege USING\n        \
    MESSAGE = 'this role may not create event triggers, which replicated DDL needs',\n        \
    HINT = 'Run the script as the server''s administrator, or start again with init --no-ddl.';";

/// Creates the publication `name`, if there is one to create, and handles its tables without a key.
pub(crate) fn statements(config: &Config, request: &SqlRequest, name: Option<&String>) -> String {
    let sets_full = config.keyless_tables == Some(KeylessTables::Full);
    let publications = &config.producer.publisher.publications;
    let mut sql = match name {
        Some(name) => {
            let handles_later_tables = sets_full && config.producer_options.replicates_ddl;
            create_publication(name, request, sets_full, handles_later_tables)
        }
        None => {
            "-- The configured publication must exist. This script does not create it.\n".into()
        }
    };
    if sets_full {
        sql += "-- For the tables that were published already.\n";
        sql += &keyless::set_full_statement(publications);
    }
    sql
}

/// Fails unless the administrator could install the capture, if the stream has one.
pub(super) fn require_event_triggers(config: &Config) -> String {
    match config.producer_options.replicates_ddl {
        true => capture::probe_event_triggers(NO_EVENT_TRIGGERS),
        false => String::new(),
    }
}

/// Installs the capture, if the stream has one. It must come last, because it changes settings.
pub(crate) fn install_capture(config: &Config, role: &str) -> String {
    if !config.producer_options.replicates_ddl {
        return String::new();
    }
    let script = capture::build_script(config, role);
    format!("-- The rest installs the DDL capture.\nSET LOCAL lock_timeout = '3s';\n{script}")
}

/// The tables are checked in the statement that publishes them, so no other session ever sees a
/// publication that is refused.
fn create_publication(
    name: &str,
    request: &SqlRequest,
    sets_full: bool,
    handles_later_tables: bool,
) -> String {
    let handling = KeylessHandling {
        sets_full,
        refuses: true,
    };
    let check = keyless::handle_tables(&[name.to_owned()], handling);
    let later_tables = if handles_later_tables {
        "NULL;"
    } else {
        LATER_TABLES
    };
    let statement = do_block(&format!(
        "{PIN_SEARCH_PATH}
DECLARE
    new_name name := {};
    wanted_schemas name[] := {};
    is_whole boolean := {};
    has_goal boolean := {};
{}{check}
IF tried_form = table_list THEN
    RAISE WARNING 'the publication lists the present tables, because this server refuses a schema'
        USING HINT = 'Add each table that is created later with ALTER PUBLICATION.';
ELSE
    {later_tables}
END IF;
END;",
        literal(name),
        text_array(&request.schemas),
        request.is_whole,
        request.has_goal,
        include_str!("publication.sql")
    ));
    format!(
        "-- Creates the publication. UPDATE and DELETE fail on a published table without a\n\
         -- replica identity, so the statement fails if it would leave such a table.\n{statement}"
    )
}

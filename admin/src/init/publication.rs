//! The SQL that creates the publication, unless that would make the application's writes fail.

use walbraid_schemas::quote::{identifier, literal};

use super::request::SqlRequest;
use super::script::{FROM_15, list};
use crate::config::{Config, KeylessTables};
use crate::servers::keyless::{self, KeylessHandling};
use crate::servers::script::do_block;

const LATER_TABLES: &str = "RAISE WARNING 'UPDATE and DELETE will fail on a table that is created \
    later without a key'\n        USING HINT = 'Give such a table REPLICA IDENTITY FULL. walbraid \
    does so with publisher.keyless_tables = \"full\" and ddl.mode = \"replicate\".';";

/// The last part of the publisher's script.
pub(super) fn statements(config: &Config, request: &SqlRequest) -> String {
    let sets_full = config.keyless_tables == Some(KeylessTables::Full);
    let publications = &config.producer.publisher.publications;
    let mut sql = match &request.publication {
        Some(name) => {
            let handles_later_tables = sets_full && config.producer_options.replicates_ddl;
            create_publication(name, &request.schemas, sets_full, handles_later_tables)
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

/// The tables are checked in the statement that publishes them, so no other session ever sees a
/// publication that is refused. PostgreSQL 14 cannot publish a schema, so there the publication
/// lists the present tables.
fn create_publication(
    name: &str,
    schemas: &[String],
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
    let create = format!("CREATE PUBLICATION {}", identifier(name));
    let of_schemas = literal(&format!("{create} FOR TABLES IN SCHEMA {}", list(schemas)));
    let (create, name) = (literal(&create), literal(name));
    let schemas = Vec::from_iter(schemas.iter().map(|schema| literal(schema))).join(", ");
    let statement = do_block(&format!(
        "IF EXISTS (SELECT FROM pg_catalog.pg_publication WHERE pubname = {name}) THEN
    RAISE NOTICE 'publication \"%\" already exists, and is left unchanged', {name};
    RETURN;
ELSIF {FROM_15} THEN
    EXECUTE {of_schemas};
ELSE
    EXECUTE {create} || coalesce((
        WITH listed AS (
            SELECT c.oid::regclass
            FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND nspname IN ({schemas}))
        SELECT ' FOR TABLE ' || pg_catalog.string_agg('ONLY '::text || oid::text, ', ') FROM listed
        WHERE NOT EXISTS (
            SELECT FROM pg_catalog.pg_partition_ancestors(oid)
            WHERE relid <> oid AND relid IN (TABLE listed))
    ), '');
END IF;
{check}
IF {FROM_15} THEN
    {later_tables}
ELSE
    RAISE WARNING 'on PostgreSQL 14, add tables created later with ALTER PUBLICATION';
END IF;"
    ));
    format!(
        "-- Creates the publication. UPDATE and DELETE fail on a published table without a\n\
         -- replica identity, so the statement fails if it would leave such a table.\n{statement}"
    )
}

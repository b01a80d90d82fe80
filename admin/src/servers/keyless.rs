//! Published tables without a key, on which the publisher refuses UPDATE and DELETE.
//!
//! This module builds the PL/pgSQL blocks behind `publisher.keyless_tables`. They handle the tables
//! that exist; the DDL capture handles later ones.

use walbraid_producer::REPLICA_IDENTITIES;
use walbraid_schemas::Stop;

use super::script::{PIN_SEARCH_PATH, do_block, run_script, text_array};
use super::session::{OrStop, Session};

/// ALTER TABLE blocks a table's users while it waits for its lock.
const LIMIT_LOCK_WAITS: &str = "PERFORM set_config('lock_timeout', '3s', true);";

/// Describes the tables whose updates or deletes these publications publish.
fn describe_published(publications: &[String]) -> String {
    format!(
        "WITH published (id, root, publication) AS (
    SELECT leaf, nullif(c.oid, leaf), to_jsonb(p)
    FROM pg_publication p JOIN pg_publication_tables USING (pubname)
    JOIN pg_namespace n ON nspname = schemaname
    JOIN pg_class c ON (relnamespace, relname) = (n.oid, tablename), LATERAL (
        SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid) WHERE isleaf) tree (leaf)
    WHERE pubname = ANY ({}) AND (pubupdate OR pubdelete))
{}",
        text_array(publications),
        REPLICA_IDENTITIES.trim_end()
    )
}

/// What a block does about tables that have no replica identity.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeylessHandling {
    /// It gives them REPLICA IDENTITY FULL.
    pub(crate) sets_full: bool,
    /// It fails if a table would still refuse UPDATE and DELETE, and lists those tables.
    pub(crate) refuses: bool,
}

/// A block for the tables of these publications.
pub(crate) fn handle_tables(publications: &[String], handling: KeylessHandling) -> String {
    let unidentified = if handling.sets_full {
        "EXECUTE one.set_full;
        RAISE NOTICE 'set REPLICA IDENTITY FULL on table %, which has no key', one.name;"
    } else {
        "remedies := remedies || format('ALTER TABLE %s REPLICA IDENTITY FULL;', one.name);"
    };
    let alternative = if handling.sets_full {
        ""
    } else {
        " To have this script run them, set keyless_tables = \"full\" in [publisher], and print it \
         again with: walbraid init --print-sql publisher"
    };
    let refusal = if handling.refuses {
        format!(
            "IF remedies <> '{{}}' THEN
    RAISE EXCEPTION 'publishing would make UPDATE and DELETE fail on % table(s) without a usable \
             replica identity', cardinality(remedies) USING
        DETAIL = E'Nothing was published. These tables need a change first:\\n'
            || array_to_string(remedies, E'\\n'),
        HINT = 'Give each table a primary key, or run the statements above.{alternative}';
END IF;\n"
        )
    } else {
        String::new()
    };
    format!(
        "DECLARE one record; remedies text[] := '{{}}';
BEGIN
{PIN_SEARCH_PATH}
{LIMIT_LOCK_WAITS}
FOR one IN {} LOOP
    IF one.has_hidden_column THEN
        remedies := remedies || format('-- %s needs a primary key without a generated column',
            to_json(one.name::text));
    ELSIF one.lacks_key AND NOT one.is_full THEN
        {unidentified}
    END IF;
END LOOP;
{refusal}END;",
        describe_published(publications)
    )
}

/// A statement that gives the keyless tables of existing publications REPLICA IDENTITY FULL.
pub(crate) fn set_full_statement(publications: &[String]) -> String {
    let handling = KeylessHandling {
        sets_full: true,
        refuses: false,
    };
    do_block(&handle_tables(publications, handling))
}

/// Runs [`set_full_statement`] if a table needs it, and returns the number of those tables. If the
/// role does not own them all, nothing changes.
pub(crate) async fn set_full(publisher: &Session, publications: &[String]) -> Result<usize, Stop> {
    let select = format!(
        "SELECT FROM ({}) t WHERE lacks_key AND NOT is_full AND NOT has_hidden_column",
        describe_published(publications)
    );
    let tables = publisher.query(&select, &[]).await.or_stop("publisher")?;
    if tables.is_empty() {
        return Ok(0);
    }
    let Some(refusal) = run_script(publisher, &set_full_statement(publications)).await? else {
        return Ok(tables.len());
    };
    tracing::warn!(
        event = "keyless_tables_refused",
        hint = "Have an administrator run the output of `walbraid init --print-sql publisher`.",
        "could not set REPLICA IDENTITY FULL on the published tables without a key: {refusal}"
    );
    Ok(0)
}

/// Describes the tables whose replica identity walbraid has replaced.
fn describe_replaced() -> String {
    format!(
        "SELECT * FROM (
WITH published (id, root, publication) AS (
    SELECT typrelid, NULL::oid, NULL::jsonb FROM pg_type t
    JOIN pg_description ON (classoid, objoid) = (t.tableoid, t.oid) WHERE typrelid <> 0)
{}) t WHERE former IS NOT NULL AND is_full",
        REPLICA_IDENTITIES.trim_end()
    )
}

/// The names of the tables that have REPLICA IDENTITY FULL because of walbraid.
pub(crate) async fn list_replaced(publisher: &Session) -> Result<Vec<String>, Stop> {
    let select = format!("SELECT name::text FROM ({}) t", describe_replaced());
    let rows = publisher.query(&select, &[]).await.or_stop("publisher")?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// A statement that restores the former replica identity of the tables that are no longer
/// published.
pub(crate) fn restore_statement() -> String {
    do_block(&format!(
        "DECLARE one record; needed oid[];
BEGIN
{PIN_SEARCH_PATH}
{LIMIT_LOCK_WAITS}
PERFORM set_config('walbraid.installs', 'on', true);
needed := ARRAY(
    SELECT unnest(id || ARRAY(SELECT relid FROM pg_partition_tree(id)))
    FROM pg_publication JOIN pg_publication_tables USING (pubname),
        to_regclass(format('%I.%I', schemaname, tablename)) id
    WHERE pubupdate OR pubdelete);
FOR one IN {} LOOP
    IF one.lacks_key AND one.name = ANY (needed) THEN
        RAISE WARNING 'table % keeps REPLICA IDENTITY FULL, because it is published', one.name;
    ELSE
        EXECUTE one.set_former;
    END IF;
END LOOP;
END;",
        describe_replaced()
    ))
}

/// A statement that adds publications to those whose keyless tables the capture handles, or
/// removes them.
pub(crate) fn configure_capture(publications: &[String], sets_full: bool) -> String {
    do_block(&format!(
        "DECLARE labels text := (
    SELECT string_agg(quote_literal(name), ', ' ORDER BY name) FROM (
        SELECT enumlabel FROM pg_enum
        WHERE enumtypid = to_regtype('walbraid_ddl.keyless_publication')
        {} SELECT unnest({})::name) listed (name));
BEGIN
    DROP TYPE IF EXISTS walbraid_ddl.keyless_publication;
    EXECUTE format('CREATE TYPE walbraid_ddl.keyless_publication AS ENUM (%s)', labels);
END;",
        if sets_full { "UNION" } else { "EXCEPT" },
        text_array(publications)
    ))
}

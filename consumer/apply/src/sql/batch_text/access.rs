//! Two statements that prove that the statements between them did not use certain tables.
//!
//! They compare the session's statistics for the tables, their partitions and their indexes. The
//! server does not flush those inside a transaction. The parameter is an array of table OIDs.

use crate::sql::statement::{Expect, Statement, StatementText};

const OID_ARRAY_OID: u32 = 1028;

const SETTING: &str = "'walbraid.accesses'";

const ACCESSES: &str = "(WITH RECURSIVE part (oid) AS (SELECT pg_catalog.unnest($1) UNION \
    SELECT pg_catalog.unnest(ARRAY(\
    SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = part.oid UNION ALL \
    SELECT indexrelid FROM pg_catalog.pg_index WHERE indrelid = part.oid)) FROM part) \
    SELECT pg_catalog.concat(pg_catalog.sum(pg_catalog.pg_stat_get_xact_numscans(oid) \
    + pg_catalog.pg_stat_get_xact_blocks_fetched(oid) \
    + pg_catalog.pg_stat_get_xact_tuples_inserted(oid))) FROM part)";

pub(crate) fn note_accesses() -> Statement {
    build_statement(format!(
        "SELECT pg_catalog.set_config({SETTING}, {ACCESSES}, true)"
    ))
}

/// Fails like a wrong row count if a table was used, or if the server keeps no statistics.
pub(crate) fn check_accesses() -> Statement {
    build_statement(format!(
        "SELECT WHERE CASE WHEN pg_catalog.current_setting('track_counts') <> 'on' \
         OR pg_catalog.current_setting({SETTING}) <> {ACCESSES} \
         THEN (SELECT true FROM pg_catalog.generate_series(1, 2) AS rerun_row_by_row) END"
    ))
}

fn build_statement(sql: String) -> Statement {
    Statement::new(
        StatementText::of_types(sql, vec![OID_ARRAY_OID]),
        Expect::Anything,
    )
}

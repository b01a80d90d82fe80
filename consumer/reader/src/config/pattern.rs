//! Tables that the consumer skips by name.

pub use walbraid_schemas::sql::pattern::{Pattern, PatternError};

use super::options::Options;

/// Whether the name is one that pg_repack, pg_reorg or pg-osc gives to its work tables.
///
/// The consumer skips such a table only if the subscriber has no relation of that name.
pub fn is_work_table(schema: &str, table: &str) -> bool {
    let after = |prefixes: &[&str]| {
        prefixes
            .iter()
            .find_map(|prefix| table.strip_prefix(prefix))
    };
    let is_oid = |rest: &str| rest.parse::<u32>().is_ok();
    let repacks = matches!(schema, "repack" | "reorg");
    repacks && after(&["log_", "table_"]).is_some_and(is_oid)
        || after(&["pgosc_at_", "pgosc_st_"]).is_some()
}

/// Whether this is a work table that is never created or copied on the subscriber. With replicated
/// DDL, those of pg-osc are ordinary tables, because one of them takes its original's place.
pub fn is_skipped_work_table(options: &Options, schema: &str, table: &str) -> bool {
    is_work_table(schema, table) && !(options.replicates_ddl && table.starts_with("pgosc_"))
}

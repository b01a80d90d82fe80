//! Recognizes the work tables of maintenance tools by their names.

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

//! The tables of pg_cron. No stream applies them, because it runs the jobs in every filled table.

/// The extension is not relocatable.
pub const SCHEDULER_SCHEMA: &str = "cron";

/// The jobs, and the log of their runs.
pub const SCHEDULER_TABLES: [&str; 2] = ["job", "job_run_details"];

/// A subquery for the OIDs of pg_cron's tables and sequences.
pub const SCHEDULER_RELATIONS: &str = "(
    SELECT d.objid FROM pg_catalog.pg_depend d
    WHERE d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass
        AND d.refobjid = (SELECT e.oid FROM pg_catalog.pg_extension e WHERE e.extname = 'pg_cron')
        AND d.classid = 'pg_catalog.pg_class'::pg_catalog.regclass AND d.deptype = 'e')";

/// Whether pg_cron has a table of this name. An application can have one too, so the catalog must
/// confirm it.
pub fn is_scheduler_name(schema: &str, table: &str) -> bool {
    schema == SCHEDULER_SCHEMA && SCHEDULER_TABLES.contains(&table)
}

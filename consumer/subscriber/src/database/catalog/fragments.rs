//! Subqueries that follow partitions and foreign keys through the catalog's indexes, so that their
//! cost does not depend on the number of tables in the database.

/// A table and the partitions below it; `pg_partition_tree` would lock them.
macro_rules! tree {
    ($root:expr) => {
        concat!(
            "(WITH RECURSIVE below (oid) AS (
        SELECT ",
            $root,
            "
        UNION ALL
        SELECT i.inhrelid FROM below
        JOIN pg_catalog.pg_inherits i ON i.inhparent = below.oid
        JOIN pg_catalog.pg_class p ON p.oid = i.inhrelid AND p.relispartition
    ) SELECT below.oid FROM below)"
        )
    };
}

/// The topmost table or index above a partition, or else the relation itself.
macro_rules! root {
    ($oid:literal) => {
        concat!(
            "coalesce(pg_catalog.pg_partition_root(",
            $oid,
            ")::pg_catalog.oid, ",
            $oid,
            ")"
        )
    };
}

/// The foreign keys that reference a table. `pg_constraint.confrelid` has no index.
macro_rules! referencing {
    ($table:literal) => {
        concat!(
            "LATERAL (
        SELECT * FROM pg_catalog.pg_constraint
        WHERE confrelid = ",
            $table,
            " AND oid = ANY (ARRAY (
            SELECT objid FROM pg_catalog.pg_depend
            WHERE refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass AND deptype = 'n'
              AND refobjid = ",
            $table,
            "))
        OFFSET 0)"
        )
    };
}

pub(super) use {referencing, root, tree};

//! Subqueries that follow partitions and foreign keys through the catalog's indexes, so that their
//! cost does not depend on the number of tables in the database.

/// The rows of a catalog that meet a condition on the preceding tables. Unlike a join, it uses the
/// catalog's index under any planner settings.
macro_rules! lookup {
    ($catalog:literal, $condition:literal) => {
        concat!(
            "LATERAL (SELECT * FROM pg_catalog.",
            $catalog,
            " WHERE ",
            $condition,
            " OFFSET 0)"
        )
    };
}

/// A table and the partitions below it; `pg_partition_tree` would lock them.
macro_rules! tree {
    ($root:expr) => {
        concat!(
            "(WITH RECURSIVE below (oid) AS (
        SELECT ",
            $root,
            "
        UNION ALL
        SELECT i.inhrelid FROM below CROSS JOIN LATERAL (
            SELECT inhrelid FROM pg_catalog.pg_inherits WHERE inhparent = below.oid OFFSET 0) i
        WHERE (SELECT p.relispartition FROM pg_catalog.pg_class p WHERE p.oid = i.inhrelid)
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

/// The foreign keys that reference a table. `pg_constraint.confrelid` has no index. A key depends
/// on columns, which sets it apart from the table's partitions.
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
              AND refobjsubid > 0 AND refobjid = ",
            $table,
            "))
        OFFSET 0)"
        )
    };
}

pub(super) use {lookup, referencing, root, tree};

//! The queries of [`super::versions`]. All return the columns that [`super::invalidation`] reads.
//!
//! The session's `search_path` is `pg_catalog`. Rows are found through arrays and lateral
//! subqueries, because the planner would turn some joins around and scan a whole index.

use std::sync::LazyLock;

use super::fingerprint::{FINGERPRINTS, SOURCES};
use super::fragments::tree;

/// The catalog rows that describe each relation `r`, the tables above and below it, and their
/// types, functions and sequences. A partition's siblings are not read.
///
/// A row version is named by its xmin, but not in pg_class and pg_index, where new files count.
/// Every foreign key has triggers on both its tables and on all their partitions. The key's other
/// triggers belong to the constraints above those, unless the other table is partitioned.
macro_rules! definition {
    () => {
        concat!(
            "
SELECT r.oid, facts.* FROM pg_class r, LATERAL (
WITH RECURSIVE kin (oid) AS (
    SELECT oid FROM ",
            tree!("r.oid"),
            " part
    UNION ALL SELECT relid::oid FROM pg_partition_ancestors(r.oid) WHERE relid <> r.oid
), used_type (oid) AS (
    SELECT DISTINCT atttypid FROM pg_attribute
    WHERE attrelid = r.oid AND attnum > 0 AND atttypid >= 16384
    UNION ALL
    SELECT below.oid FROM used_type, LATERAL (
        SELECT typbasetype, typelem, typrelid FROM pg_type WHERE oid = used_type.oid OFFSET 0
    ) y, LATERAL (
        VALUES (y.typbasetype), (y.typelem)
        UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = y.typrelid AND attnum > 0
        UNION ALL SELECT rngsubtype FROM pg_range WHERE rngtypid = used_type.oid
        UNION ALL SELECT rngtypid FROM pg_range WHERE rngmultitypid = used_type.oid OFFSET 0
    ) below (oid) WHERE below.oid >= 16384
), type AS (
    SELECT oid, xmin, typrelid, typnamespace FROM pg_type WHERE oid = ANY (ARRAY (TABLE used_type))
), own_trigger AS (
    SELECT oid, xmin, tgconstraint, tgconstrrelid FROM pg_trigger
    WHERE tgrelid = ANY (ARRAY (TABLE kin))
), foreign_key (oid) AS (
    SELECT DISTINCT tgconstraint FROM own_trigger WHERE tgconstrrelid <> 0
    UNION ALL
    SELECT (SELECT conparentid FROM pg_constraint WHERE oid = foreign_key.oid)
    FROM foreign_key WHERE oid <> 0
), object (class, oid, version) AS (
    SELECT tableoid, oid, concat_ws('.', relname, relkind, relispartition, relhassubclass,
        relrowsecurity, relforcerowsecurity, relreplident,
        (SELECT nspname FROM pg_namespace WHERE oid = relnamespace),
        ARRAY (SELECT inhparent || ' ' || xmin FROM pg_inherits WHERE inhrelid = c.oid ORDER BY 1))
    FROM pg_class c WHERE oid = ANY (ARRAY (TABLE kin))
    UNION ALL
    SELECT r.tableoid, indexrelid, concat_ws('.', indisunique, indisprimary, indisexclusion,
        indimmediate, indisvalid, indislive, indisreplident, indkey, indclass, indcollation,
        (SELECT relname FROM pg_class WHERE oid = indexrelid),
        (SELECT inhparent FROM pg_inherits WHERE inhrelid = indexrelid))
    FROM pg_index WHERE indrelid = ANY (ARRAY (TABLE kin))
    UNION ALL
    SELECT tableoid, oid, xmin::text FROM pg_constraint
    WHERE conrelid = ANY (ARRAY (TABLE kin)) AND (contype <> 'f' OR conparentid = 0)
    UNION ALL
    SELECT tableoid, oid, xmin::text FROM pg_constraint
    WHERE contypid = ANY (ARRAY (TABLE used_type))
    UNION ALL
    SELECT tableoid, oid, xmin::text FROM pg_attrdef WHERE adrelid = ANY (ARRAY (TABLE kin))
), needed (class, oid) AS (
    SELECT d.* FROM object, LATERAL (
        SELECT refclassid, refobjid FROM pg_depend
        WHERE classid = object.class AND objid = object.oid AND deptype = 'n' OFFSET 0) d
    UNION ALL
    SELECT d.* FROM kin, LATERAL (
        SELECT classid, objid FROM pg_depend
        WHERE refclassid = r.tableoid AND refobjid = kin.oid AND refobjsubid > 0 OFFSET 0) d
    WHERE d.classid = r.tableoid
), fact (version, relation, type, function) AS (
    SELECT concat_ws('.', class, oid, version),
           CASE class WHEN r.tableoid THEN oid END, NULL::oid, NULL::oid
    FROM object
    UNION ALL
    SELECT concat_ws('.', 't', oid, xmin), nullif(tgconstrrelid, 0), NULL, NULL FROM own_trigger
    UNION ALL
    SELECT concat_ws('.', 'r', oid, xmin), NULL, NULL, NULL
    FROM pg_rewrite WHERE ev_class = ANY (ARRAY (TABLE kin))
    UNION ALL
    SELECT concat_ws('.', 'a', attrelid, attnum, xmin, CASE WHEN attcollation >= 16384
        THEN (SELECT xmin FROM pg_collation WHERE oid = attcollation) END), NULL, NULL, NULL
    FROM pg_attribute
    WHERE attrelid = ANY (ARRAY (TABLE kin UNION ALL SELECT typrelid FROM type)) AND attnum > 0
    UNION ALL
    SELECT concat_ws('.', 'y', oid, xmin,
        (SELECT nspname FROM pg_namespace WHERE oid = typnamespace),
        ARRAY (SELECT oid || ' ' || xmin FROM pg_enum WHERE enumtypid = type.oid ORDER BY 1)),
        nullif(typrelid, 0), oid, NULL
    FROM type
    UNION ALL
    SELECT concat_ws('.', 's', seqrelid, xmin), seqrelid, NULL, NULL FROM pg_sequence
    WHERE seqrelid = ANY (ARRAY (SELECT oid FROM needed WHERE class = r.tableoid))
    UNION ALL
    SELECT concat_ws('.', 'p', oid, xmin), NULL, NULL, oid FROM pg_proc WHERE oid = ANY (ARRAY (
        SELECT oid FROM needed WHERE class = 'pg_proc'::regclass
        UNION ALL SELECT (SELECT oprcode::oid FROM pg_operator WHERE oid = needed.oid)
        FROM needed WHERE class = 'pg_operator'::regclass))
)
SELECT concat_ws('.', row_security_active(r.oid), sum(hashtextextended(version COLLATE \"C\", 0))),
       array_agg(relation) FILTER (WHERE relation IS NOT NULL),
       array_agg(type) FILTER (WHERE type IS NOT NULL),
       array_agg(function) FILTER (WHERE function IS NOT NULL),
       EXISTS (SELECT FROM pg_trigger WHERE tgenabled IN ('R', 'A')
               AND tgconstraint = ANY (ARRAY (SELECT oid FROM foreign_key WHERE oid <> 0))),
       ARRAY (SELECT oid FROM pg_class WHERE relkind = 'p'
              AND oid = ANY (ARRAY (SELECT tgconstrrelid FROM own_trigger)))
FROM fact) facts"
        )
    };
}

/// The own definitions of the relations `$1`.
pub(super) const OWN: &str = concat!(definition!(), " WHERE r.oid = ANY ($1::oid[])");

/// The own definition of the relation `$2` in schema `$1`.
pub(super) const OWN_BY_NAME: &str = concat!(
    definition!(),
    "
WHERE r.relname = $2
  AND r.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1)"
);

/// For the partitioned tables `$1`, whether a foreign key fires on any of their partitions.
pub(super) const NEIGHBORS: &str = concat!(
    "
SELECT top.oid, '', array_agg(part.oid), NULL::oid[], NULL::oid[],
       bool_or((
           SELECT count(*) > 0 FROM pg_trigger t
           WHERE t.tgrelid = part.oid AND t.tgconstrrelid <> 0 AND t.tgenabled IN ('R', 'A'))),
       '{}'::oid[]
FROM unnest($1::oid[]) top (oid) CROSS JOIN LATERAL ",
    tree!("top.oid"),
    " part
GROUP BY top.oid"
);

/// The fingerprints of the relations `$1`, which cover all that their foreign keys can reach.
pub(super) static REACHED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT relation, version,
                CASE WHEN row_number() OVER () = 1 THEN ({SOURCES}) END,
                NULL::oid[], NULL::oid[], true, '{{}}'::oid[]
         FROM ({FINGERPRINTS}) found (relation, version)"
    )
});

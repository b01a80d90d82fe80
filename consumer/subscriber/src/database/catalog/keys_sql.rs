//! The queries of [`super::keys`]. Each takes the relation's oid.

use super::fragments::{lookup, referencing, root, tree};

/// Tables above the relation, itself, and those below it.
macro_rules! kin {
    () => {
        concat!(
            "above (oid) AS (
    SELECT $1::pg_catalog.oid
    UNION SELECT relid::pg_catalog.oid FROM pg_catalog.pg_partition_ancestors($1::pg_catalog.oid)
), kin AS (SELECT oid FROM above UNION ",
            tree!("$1::pg_catalog.oid"),
            ")"
        )
    };
}

/// The topmost foreign key of one, if a trigger of it or of its partitions fires in replica mode.
macro_rules! fired {
    ($key:literal) => {
        concat!(
            "LATERAL (
    WITH RECURSIVE up (oid, parent) AS (
        SELECT ",
            $key,
            ".oid, ",
            $key,
            ".conparentid
        UNION ALL
        SELECT p.oid, p.conparentid FROM up JOIN pg_catalog.pg_constraint p ON p.oid = up.parent
    ), down (oid, top) AS (
        SELECT oid, oid FROM up WHERE parent = 0
        UNION ALL
        SELECT p.oid, down.top FROM down
        JOIN pg_catalog.pg_constraint p ON p.conparentid = down.oid AND p.conparentid > 0
    )
    SELECT down.top FROM down
    WHERE (SELECT pg_catalog.bool_or(t.tgenabled IN ('R', 'A')) FROM pg_catalog.pg_trigger t
           WHERE t.tgconstraint = down.oid)
    LIMIT 1)"
        )
    };
}

/// Whether the foreign key `k` changes the referencing rows.
macro_rules! acts {
    () => {
        "(k.confdeltype IN ('c', 'n', 'd') OR k.confupdtype IN ('c', 'n', 'd'))"
    };
}

/// The topmost keys that fire, of those in `candidate`. A key whose parent is a candidate has the
/// same result and is skipped.
macro_rules! own {
    () => {
        concat!(
            "own AS MATERIALIZED (
    SELECT c.* FROM pg_catalog.pg_constraint c WHERE c.oid = ANY (ARRAY (
        SELECT fired.top FROM candidate k CROSS JOIN ",
            fired!("k"),
            " fired
        WHERE k.conparentid NOT IN (SELECT oid FROM candidate)))
)"
        )
    };
}

/// Columns of tables with the type below their domains. The tables are those in `wanted (oid)`.
macro_rules! base {
    () => {
        "base (relation, number, name, collated, type, modifier) AS (
    SELECT a.attrelid, a.attnum, a.attname, a.attcollation, a.atttypid, a.atttypmod
    FROM pg_catalog.pg_attribute a
    WHERE a.attrelid IN (SELECT oid FROM wanted) AND a.attnum > 0 AND NOT a.attisdropped
    UNION ALL
    SELECT b.relation, b.number, b.name, b.collated, t.typbasetype, t.typtypmod
    FROM base b JOIN LATERAL (SELECT * FROM pg_catalog.pg_type WHERE oid = b.type OFFSET 0) t
        ON t.typtype = 'd'
), citext AS (
    SELECT d.objid AS oid FROM pg_catalog.pg_depend d
    JOIN pg_catalog.pg_extension x ON x.oid = d.refobjid AND x.extname = 'citext'
    JOIN pg_catalog.pg_type t ON t.oid = d.objid AND t.typname = 'citext'
    WHERE d.classid = 'pg_catalog.pg_type'::pg_catalog.regclass AND d.deptype = 'e'
      AND d.refclassid = 'pg_catalog.pg_extension'::pg_catalog.regclass
), kind AS NOT MATERIALIZED (
    SELECT t.oid, t.typname::text AS name, t.typelem AS element,
           t.typcategory = 'A' AND t.typelem <> 0 AS is_array,
           CASE WHEN t.typtype = 'e' THEN 'enum'
                WHEN t.oid IN (SELECT oid FROM citext) THEN 'citext'
                ELSE 'base' END AS form
    FROM pg_catalog.pg_type t
)"
    };
}

/// What describes a type `k` with the element `e`.
macro_rules! described {
    () => {
        "k.oid AS type_oid, k.name AS type_name, k.form AS type_form,
       e.oid AS element_oid, e.name AS element_name, e.form AS element_form"
    };
}

/// `lower()` of a column, as the server stores it; the column's number is the only group. Between
/// the two stands what makes a text of other types: a mark alone, or a function for char(n) and for
/// name.
macro_rules! lowered {
    () => {
        concat!(
            "[{]FUNCEXPR :funcid 870 [^{}]*",
            "(?:[{](?:RELABELTYPE|FUNCEXPR :funcid (?:401|406)) [^{}]*)?",
            "[{]VAR :varno 1 :varattno ([0-9]+) [^{}]*[}]",
            "(?:[^{}]*[}])+"
        )
    };
}

/// The key columns of the indexes in `wanted_index (oid, exclusion operators)`, compared as their
/// operator classes do: the column's own type where the class takes it or anything like it.
macro_rules! key {
    () => {
        concat!(
            "key AS (
    SELECT x.indexrelid, x.indrelid, place, x.indkey[place] AS number,
           x.indcollation[place] AS collated, x.indclass[place] AS class,
           w.operators[place + 1] AS operator,
           CASE WHEN x.indkey[place] = 0
                THEN lowered.columns[(SELECT pg_catalog.count(*)
                                      FROM pg_catalog.generate_series(0, place) before
                                      WHERE x.indkey[before] = 0)] END AS lowered
    FROM wanted_index w CROSS JOIN ",
            lookup!("pg_index", "indexrelid = w.oid"),
            " x
    CROSS JOIN LATERAL (
        SELECT CASE WHEN x.indexprs::text ~ '^[(](?:",
            lowered!(),
            " ?)+[)]$' THEN ARRAY (
            SELECT found[1]::int2
            FROM pg_catalog.regexp_matches(x.indexprs::text, '",
            lowered!(),
            "', 'g') found) END AS columns
    ) lowered
    CROSS JOIN LATERAL (
        SELECT n::int - 1 AS place FROM pg_catalog.unnest(x.indclass) WITH ORDINALITY u (class, n)
    ) places
), compared AS (
    SELECT key.*, b.name, b.modifier, b.collated AS column_collation,
           key.number = 0 AS lower, o.opcfamily, o.opcdefault, own.keeps,
           CASE WHEN own.keeps THEN b.type ELSE o.opcintype END AS type
    FROM key
    JOIN pg_catalog.pg_opclass o ON o.oid = key.class
    JOIN pg_catalog.pg_type i ON i.oid = o.opcintype
    LEFT JOIN base b ON b.relation = key.indrelid
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_type d
                        WHERE d.oid = b.type AND d.typtype = 'd')
        AND (b.number = key.number
             OR (o.opcintype = 'pg_catalog.text'::pg_catalog.regtype
                 AND b.number = key.lowered))
    CROSS JOIN LATERAL (
        SELECT coalesce(i.typtype = 'p' OR o.opcintype = b.type OR key.number = 0
                        OR (b.type = 'pg_catalog.varchar'::pg_catalog.regtype
                            AND o.opcintype = 'pg_catalog.text'::pg_catalog.regtype), false)
               AS keeps
    ) own
), equal AS (
    SELECT m.amopopr AS operator, c.opcfamily < 16384 AS builtin
    FROM pg_catalog.pg_opclass c
    JOIN pg_catalog.pg_am a ON a.oid = c.opcmethod AND a.amname = 'btree'
    JOIN pg_catalog.pg_amop m ON m.amopfamily = c.opcfamily AND m.amopstrategy = 3
        AND m.amoplefttype = c.opcintype AND m.amoprighttype = c.opcintype
    WHERE c.opcdefault
), typed AS (
    SELECT c.*, coalesce(c.type, 0) AS key_type,
           CASE WHEN c.keeps THEN coalesce(c.modifier, -1) ELSE -1 END AS key_modifier,
           coalesce(l.collisdeterministic, true) AND coalesce(r.collisdeterministic, true)
               AS deterministic,
           CASE WHEN c.operator IS NULL
                THEN c.opcfamily < 16384
                     OR (c.opcdefault AND c.type IN (SELECT oid FROM citext))
                ELSE EXISTS (SELECT FROM equal q WHERE q.operator = c.operator
                             AND (q.builtin OR c.type IN (SELECT oid FROM citext)))
           END AS stock_equality,
           c.operator IS NOT NULL
               AND NOT EXISTS (SELECT FROM equal q WHERE q.operator = c.operator)
               AS compared_otherwise
    FROM compared c
    LEFT JOIN pg_catalog.pg_collation l ON l.oid = c.collated
    LEFT JOIN pg_catalog.pg_collation r ON r.oid = c.column_collation
)"
        )
    };
}

/// The topmost table, whether row level security applies, and whether a foreign key may
/// fire in replica mode. The latter is assumed wherever partitions are involved.
pub(super) const ROOT: &str = concat!(
    "WITH RECURSIVE ",
    kin!(),
    "
SELECT c.oid AS root, n.nspname || '.' || c.relname AS root_name,
       pg_catalog.row_security_active($1::pg_catalog.oid) AS row_security,
       (c.relkind = 'p' OR EXISTS (
           SELECT FROM pg_catalog.pg_trigger t
           WHERE t.tgrelid = c.oid AND t.tgconstrrelid <> 0 AND (
               pg_catalog.pg_partition_root(t.tgconstrrelid) IS NOT NULL
               OR (SELECT pg_catalog.bool_or(o.tgenabled IN ('R', 'A'))
                   FROM pg_catalog.pg_trigger o WHERE o.tgconstraint = t.tgconstraint))
       )) AS may_fire
FROM above
JOIN pg_catalog.pg_class c ON c.oid = above.oid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
ORDER BY c.relispartition LIMIT 1"
);

/// The types of the relation's columns, and whether a sequence fills them. Without `OFFSET 0`, the
/// server would hash all the database's columns and defaults for each execution.
pub(super) const TYPES: &str = concat!(
    "WITH RECURSIVE wanted (oid) AS (SELECT $1::pg_catalog.oid), ",
    base!(),
    "
SELECT b.name::text AS attname, b.modifier, true AS stock_equality,
       coalesce(l.collisdeterministic, true) AS deterministic,
       EXISTS (SELECT FROM pg_catalog.pg_attribute a
               WHERE a.attrelid = b.relation AND a.attnum = b.number AND a.attidentity <> ''
               OFFSET 0)
           OR EXISTS (SELECT FROM pg_catalog.pg_attrdef d
                      JOIN pg_catalog.pg_depend p ON p.objid = d.oid
                          AND p.classid = 'pg_catalog.pg_attrdef'::pg_catalog.regclass
                          AND p.refclassid = 'pg_catalog.pg_class'::pg_catalog.regclass
                      JOIN pg_catalog.pg_class s ON s.oid = p.refobjid AND s.relkind = 'S'
                      WHERE d.adrelid = b.relation AND d.adnum = b.number OFFSET 0) AS numbered, ",
    described!(),
    "
FROM base b
JOIN pg_catalog.pg_type t ON t.oid = b.type AND t.typtype <> 'd'
JOIN kind k ON k.oid = b.type
LEFT JOIN kind e ON e.oid = k.element AND k.is_array
LEFT JOIN pg_catalog.pg_collation l ON l.oid = b.collated"
);

/// Key columns of unique indexes and exclusion constraints of the kin, by topmost index.
pub(super) const INDEXES: &str = concat!(
    "WITH RECURSIVE ",
    kin!(),
    ", wanted_index AS (
    SELECT x.indexrelid AS oid,
           (SELECT c.conexclop FROM pg_catalog.pg_constraint c
            WHERE c.conrelid = x.indrelid AND c.conindid = x.indexrelid
              AND c.conexclop IS NOT NULL LIMIT 1) AS operators
    FROM pg_catalog.pg_index x WHERE x.indexrelid = ANY (ARRAY (
        SELECT ",
    root!("x.indexrelid"),
    " FROM pg_catalog.pg_index x
        WHERE x.indrelid = ANY (ARRAY (TABLE kin)) AND x.indislive
          AND (x.indisunique OR x.indisexclusion)))
), wanted AS (
    SELECT x.indrelid AS oid FROM wanted_index w
    JOIN pg_catalog.pg_index x ON x.indexrelid = w.oid
), ",
    base!(),
    ", ",
    key!(),
    "
SELECT t.indexrelid AS index, c.relname::text AS index_name, t.name::text AS attname,
       coalesce(t.lower AND t.name IS NOT NULL, false) AS lower, t.key_modifier AS modifier,
       t.deterministic, t.stock_equality, t.compared_otherwise,
       x.indpred IS NOT NULL AS partial,
       x.indisexclusion OR t.operator IS NOT NULL AS exclusion,
       r.relispartition AND x.indrelid IN (SELECT oid FROM above) AS branch,
       NOT coalesce((pg_catalog.to_jsonb(x) ->> 'indnullsnotdistinct')::bool, false)
           AS nulls_distinct, ",
    described!(),
    "
FROM typed t
JOIN pg_catalog.pg_index x ON x.indexrelid = t.indexrelid
JOIN pg_catalog.pg_class c ON c.oid = t.indexrelid
JOIN pg_catalog.pg_class r ON r.oid = x.indrelid
JOIN kind k ON k.oid = CASE t.key_type WHEN 0 THEN 'pg_catalog.record'::pg_catalog.regtype
                       ELSE t.key_type END
LEFT JOIN kind e ON e.oid = k.element AND k.is_array
ORDER BY t.indexrelid, t.place"
);

/// Columns of the foreign keys of the kin that are checked, in the order of the index referenced.
pub(super) const FOREIGN_KEYS: &str = concat!(
    "WITH RECURSIVE ",
    kin!(),
    ", candidate AS (
    SELECT oid, conparentid FROM pg_catalog.pg_constraint
    WHERE contype = 'f' AND conrelid = ANY (ARRAY (TABLE kin))
), ",
    own!(),
    ", wanted_index AS (
    SELECT DISTINCT conindid AS oid, NULL::pg_catalog.oid[] AS operators FROM own
), wanted AS (
    SELECT DISTINCT confrelid AS oid FROM own
), ",
    base!(),
    ", ",
    key!(),
    "
SELECT c.oid AS constraint_oid, c.conname::text AS conname, a.attname::text AS attname,
       pg_catalog.row_number() OVER (PARTITION BY c.oid ORDER BY t.place) = 1 AS first,
       coalesce((pg_catalog.to_jsonb(c) ->> 'conperiod')::bool, false) AS period,
       r.oid AS root, n.nspname || '.' || r.relname AS root_name,
       ir.oid AS index, ir.relname::text AS index_name,
       t.key_modifier AS modifier, t.deterministic, t.stock_equality, ",
    described!(),
    "
FROM own c
JOIN pg_catalog.pg_class r ON r.oid = ",
    root!("c.confrelid"),
    "
JOIN pg_catalog.pg_namespace n ON n.oid = r.relnamespace
JOIN pg_catalog.pg_class ir ON ir.oid = ",
    root!("c.conindid"),
    "
JOIN typed t ON t.indexrelid = c.conindid
JOIN pg_catalog.pg_attribute a ON a.attrelid = c.conrelid
    AND a.attnum = c.conkey[pg_catalog.array_position(c.confkey, t.number)]
JOIN kind k ON k.oid = t.key_type
LEFT JOIN kind e ON e.oid = k.element AND k.is_array
ORDER BY c.oid, t.place"
);

/// Foreign keys to the kin that are checked, and whose rows change with a key.
pub(super) const REFERENCED: &str = concat!(
    "WITH RECURSIVE ",
    kin!(),
    ", candidate AS (
    SELECT k.oid, k.conparentid FROM kin CROSS JOIN ",
    referencing!("kin.oid"),
    " k
), ",
    own!(),
    ", changed (key, root) AS (
    SELECT k.oid, ",
    root!("k.conrelid"),
    " FROM own k WHERE ",
    acts!(),
    "
    UNION
    SELECT changed.key, ",
    root!("k.conrelid"),
    "
    FROM changed CROSS JOIN LATERAL ",
    tree!("changed.root"),
    " part CROSS JOIN ",
    referencing!("part.oid"),
    " k WHERE ",
    acts!(),
    "
)
SELECT c.conname::text AS conname, ",
    root!("c.conindid"),
    " AS index,
       ARRAY (SELECT root FROM changed WHERE key = c.oid ORDER BY root) AS cascades,
       ARRAY (SELECT n.nspname || '.' || r.relname FROM changed
              JOIN pg_catalog.pg_class r ON r.oid = changed.root
              JOIN pg_catalog.pg_namespace n ON n.oid = r.relnamespace
              WHERE key = c.oid ORDER BY root) AS cascade_names
FROM own c
ORDER BY c.oid"
);

/// Topmost tables that reference the relation's, at whatever distance.
pub(super) const TRUNCATES: &str = concat!(
    "WITH RECURSIVE reach (root) AS (
    SELECT ",
    root!("$1::pg_catalog.oid"),
    "
    UNION
    SELECT ",
    root!("k.conrelid"),
    "
    FROM reach CROSS JOIN LATERAL ",
    tree!("reach.root"),
    " part CROSS JOIN ",
    referencing!("part.oid"),
    " k
)
SELECT r.oid AS root, n.nspname || '.' || r.relname AS root_name
FROM reach
JOIN pg_catalog.pg_class r ON r.oid = reach.root
JOIN pg_catalog.pg_namespace n ON n.oid = r.relnamespace
WHERE r.oid <> ",
    root!("$1"),
    "
ORDER BY r.oid"
);

/// User triggers and rules of the kin that fire in replica mode.
macro_rules! kin_fires {
    () => {
        "
SELECT t.tgname::text AS name, t.tgtype::int AS bits
FROM pg_catalog.pg_trigger t
WHERE NOT t.tgisinternal AND t.tgenabled IN ('R', 'A')
  AND t.tgrelid = ANY (ARRAY (TABLE kin))
  AND NOT pg_catalog.starts_with(t.tgname, 'walbraid_track_')
UNION
SELECT r.rulename::text, CASE r.ev_type WHEN '2' THEN 16 WHEN '3' THEN 4 WHEN '4' THEN 8 ELSE 0 END
FROM pg_catalog.pg_rewrite r
WHERE r.ev_class = $1 AND r.ev_enabled IN ('R', 'A') AND r.ev_type <> '1'"
    };
}

/// [`FIRES`] for a relation on which no foreign key fires.
pub(super) const OWN_FIRES: &str =
    concat!("WITH RECURSIVE ", kin!(), kin_fires!(), " ORDER BY name");

/// User triggers and rules of the kin that fire in replica mode, and triggers of tables whose rows
/// change with a key.
pub(super) const FIRES: &str = concat!(
    "WITH RECURSIVE ",
    kin!(),
    ", reach (oid, is_changed) AS (
    SELECT oid, false FROM kin
    UNION
    SELECT part.oid, true FROM reach CROSS JOIN ",
    referencing!("reach.oid"),
    " k CROSS JOIN ",
    fired!("k"),
    " fired CROSS JOIN LATERAL ",
    tree!(root!("k.conrelid")),
    " part WHERE ",
    acts!(),
    "
)",
    kin_fires!(),
    "
UNION
SELECT t.tgname::text, 24
FROM pg_catalog.pg_trigger t
WHERE t.tgrelid = ANY (ARRAY (SELECT oid FROM reach WHERE is_changed))
  AND NOT t.tgisinternal AND t.tgenabled IN ('R', 'A')
  AND NOT pg_catalog.starts_with(t.tgname, 'walbraid_track_')
ORDER BY name"
);

/// Functions that expressions of the kin call. The server's own are not listed: nothing depends on
/// what cannot be dropped. One in C that is immutable is taken to look at its arguments alone.
pub(super) const CALLS: &str = concat!(
    "WITH RECURSIVE ",
    kin!(),
    ", domain (oid) AS (
    SELECT a.atttypid FROM pg_catalog.pg_attribute a
    WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped
    UNION
    SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END
    FROM domain CROSS JOIN ",
    lookup!("pg_type", "oid = domain.oid"),
    " t
    WHERE t.typtype = 'd' OR (t.typcategory = 'A' AND t.typelem <> 0)
), expression (class, oid, default_of) AS (
    SELECT 'pg_catalog.pg_constraint'::pg_catalog.regclass, c.oid, NULL::name
    FROM pg_catalog.pg_constraint c
    WHERE c.contype = 'c' AND (c.conrelid = ANY (ARRAY (SELECT oid FROM kin))
                               OR c.contypid = ANY (ARRAY (SELECT oid FROM domain)))
    UNION ALL
    SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, x.indexrelid, NULL
    FROM pg_catalog.pg_index x WHERE x.indrelid = ANY (ARRAY (SELECT oid FROM kin))
    UNION ALL
    SELECT 'pg_catalog.pg_class'::pg_catalog.regclass, kin.oid, NULL FROM kin
    UNION ALL
    SELECT 'pg_catalog.pg_attrdef'::pg_catalog.regclass, d.oid,
           CASE WHEN a.attgenerated = '' THEN a.attname END
    FROM pg_catalog.pg_attrdef d CROSS JOIN ",
    lookup!("pg_attribute", "attrelid = d.adrelid AND attnum = d.adnum"),
    " a
    WHERE d.adrelid = ANY (ARRAY (SELECT oid FROM kin))
), called AS (
    SELECT e.default_of, coalesce(o.oprcode::pg_catalog.oid, d.refobjid) AS oid
    FROM expression e CROSS JOIN ",
    lookup!("pg_depend", "classid = e.class AND objid = e.oid"),
    " d
    LEFT JOIN pg_catalog.pg_operator o ON o.oid = d.refobjid
        AND d.refclassid = 'pg_catalog.pg_operator'::pg_catalog.regclass
    WHERE d.refclassid IN ('pg_catalog.pg_proc'::pg_catalog.regclass,
                           'pg_catalog.pg_operator'::pg_catalog.regclass)
)
SELECT DISTINCT called.default_of::text AS default_of, n.nspname || '.' || p.proname AS function,
       p.provolatile <> 'i' AS may_look
FROM called CROSS JOIN ",
    lookup!("pg_proc", "oid = called.oid"),
    " p CROSS JOIN ",
    lookup!("pg_namespace", "oid = p.pronamespace"),
    " n
JOIN pg_catalog.pg_language l ON l.oid = p.prolang
WHERE l.lanname NOT IN ('internal', 'c') OR p.provolatile <> 'i'
ORDER BY function"
);

-- The views and routines whose OIDs are in $1, and those that use them, each after what it uses.
-- The members of an extension go only with it.
WITH RECURSIVE part (class, id, column_number, is_routine, whole) AS MATERIALIZED (
    SELECT part.*, false, ev_class FROM pg_rewrite r, LATERAL (
        SELECT r.tableoid, r.oid, 0
        UNION ALL SELECT 'pg_class'::regclass::oid, ev_class, 0
        UNION ALL SELECT 'pg_class'::regclass::oid, ev_class, attnum
        FROM pg_attribute WHERE attrelid = ev_class AND attnum > 0) part
    WHERE rulename = '_RETURN' AND ev_class >= 16384
    UNION ALL SELECT tableoid, oid, 0, true, oid FROM pg_proc WHERE oid >= 16384 AND prokind <> 'a'
), blocking (is_routine, whole, depth) AS (
    SELECT is_routine, whole, 0 FROM part
    WHERE whole = ANY ($1::oid[]) AND NOT EXISTS (
        SELECT FROM pg_depend WHERE classid IN ('pg_class'::regclass, 'pg_proc'::regclass)
            AND objid = whole AND deptype IN ('e', 'i'))
    UNION
    SELECT p.is_routine, p.whole, depth + 1 FROM blocking b, LATERAL (
        SELECT CASE WHEN b.is_routine THEN 'pg_proc'::regclass ELSE 'pg_class' END, b.whole
        UNION ALL SELECT 'pg_type'::regclass, unnest(ARRAY[t.oid, typarray])
        FROM pg_class c JOIN pg_type t ON t.oid = reltype WHERE c.oid = b.whole AND NOT b.is_routine
    ) used (class, id)
    JOIN pg_depend d ON (refclassid, refobjid) = (used.class::oid, used.id)
    JOIN part p ON (p.class, p.id, p.column_number) = (classid, objid, objsubid)
    WHERE (p.is_routine, p.whole) <> (b.is_routine, b.whole) AND depth < 100
)
SELECT is_routine, whole AS oid FROM blocking GROUP BY 1, 2 ORDER BY max(depth), whole

-- The views and routines that use the quoted column $2 of the table or type $1, or of its partitions
-- and children, and the views that have a column of one of their row types.
WITH RECURSIVE family (oid) AS (
    SELECT to_regclass($1)::oid
    UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid
), holder (type, relation) AS (
    SELECT reltype, 0::oid FROM family JOIN pg_class USING (oid)
    UNION SELECT coalesce(reltype, objid), CASE WHEN relkind IN ('v', 'm') THEN objid ELSE 0 END
    FROM holder JOIN pg_depend ON (refclassid, refobjid) = ('pg_type'::regclass, type)
    LEFT JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
    WHERE classid = 'pg_type'::regclass OR objsubid > 0
)
SELECT ARRAY(
    SELECT relation FROM holder WHERE relation <> 0
    UNION SELECT coalesce(ev_class, objid) FROM family JOIN pg_attribute ON attrelid = family.oid
    JOIN pg_depend ON (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum)
    LEFT JOIN pg_rewrite r ON (r.tableoid, r.oid) = (classid, objid)
    WHERE attname = (parse_ident($2))[1]::name
        AND (classid = 'pg_proc'::regclass OR rulename = '_RETURN')) AS blocking

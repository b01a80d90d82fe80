-- The dependencies of views and routines on other objects, as JSON for lost_dependencies.sql.
SELECT coalesce(json_agg(found), '[]')::text AS dependencies FROM (
    SELECT classid, objid, refclassid, refobjid, refobjsubid, coalesce(ev_class, objid) AS whole
    FROM pg_depend LEFT JOIN pg_rewrite r ON (r.tableoid, r.oid) = (classid, objid)
    WHERE classid IN ('pg_class'::regclass, 'pg_proc'::regclass, 'pg_rewrite'::regclass)
        AND objid >= 16384 AND deptype = 'n' AND refobjid IS DISTINCT FROM ev_class
        AND (classid <> 'pg_class'::regclass
            OR (SELECT relkind IN ('v', 'm') FROM pg_class WHERE oid = objid))
        AND (r.oid IS NULL OR rulename = '_RETURN')) found

ARRAY(
        SELECT DISTINCT (SELECT nspname::text FROM pg_namespace WHERE oid = oprnamespace)
        FROM pg_operator o JOIN pg_depend ON (refclassid, refobjid) = (o.tableoid, o.oid)
        WHERE oprname = '=' AND o.oid >= 16384 AND objid = ANY (parts))
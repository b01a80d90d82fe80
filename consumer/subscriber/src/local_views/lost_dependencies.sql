-- The views and routines in $1, a result of dependencies.sql, that needed an object which is gone.
SELECT ARRAY(
    SELECT DISTINCT whole FROM json_to_recordset($1::text::json)
        AS d (classid oid, objid oid, refclassid oid, refobjid oid, refobjsubid int, whole oid)
    WHERE CASE
        WHEN EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (d.classid, d.objid)) THEN false
        ELSE pg_describe_object(refclassid, refobjid, 0) IS NULL OR EXISTS (
            SELECT FROM pg_attribute
            WHERE (attrelid, attnum) = (refobjid, refobjsubid) AND attisdropped) END) AS blocking

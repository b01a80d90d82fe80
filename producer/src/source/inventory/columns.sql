-- The columns of all logged tables, in the order of the fields of `MemberColumn`.
SELECT c.oid, a.attnum, a.attname, {kind}, a.xmin::text::oid, a.atthasmissing,
    -- A default that was written with the column shows that the command was not VACUUM FULL.
    c.relfilenode <> c.oid AND a.xmin = c.xmin AND a.cmin::text::int8 > c.cmin::text::int8
        AND d.xmin IS DISTINCT FROM a.xmin,
    -- No DDL updates the row of `ctid`. CREATE TABLE stores the defaults one command later.
    a.xmin = created.xmin AND a.cmin::text::int8 - created.cmin::text::int8 IN (0, 1),
    NOT a.atthasdef AND a.xmin = c.xmin AND a.cmin = c.cmin AND a.attnum = c.relnatts,
    t.oid
FROM pg_class c
JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND a.attgenerated = ''
JOIN pg_attribute created ON created.attrelid = c.oid AND created.attnum = -1
JOIN pg_type t ON t.oid = a.atttypid
LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384
ORDER BY 1, 2

-- The indexes that enforce nothing and the extended statistics on the quoted column $2 of table $1,
-- or of its partitions and children. They have the columns of describe_view.sql that its caller
-- reads.
WITH RECURSIVE family (oid) AS (
    SELECT to_regclass($1)::oid
    UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid
), dependent AS (
    SELECT classid, objid FROM family JOIN pg_attribute ON attrelid = family.oid
    JOIN pg_depend ON (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum)
    WHERE attname = (parse_ident($2))[1]::name
)
SELECT oid, kind, name, format('DROP %s %s', upper(kind), name) AS removal, creation,
    NULL::text AS rows_table, false AS is_temporary, true AS may_own,
    '' AS membership, NULL::text AS owner, '' AS schema, {operator schemas} AS operator_schemas
FROM (
    SELECT c.oid, 'index', c.oid::regclass::text, replace(pg_get_indexdef(c.oid),
        quote_ident(relname) || ' ON ONLY ', quote_ident(relname) || ' ON ')
    FROM pg_class c JOIN pg_index ON indexrelid = c.oid
    WHERE (c.tableoid, c.oid) IN (TABLE dependent)
      AND NOT (indisunique OR indisexclusion OR relispartition)
    UNION ALL SELECT oid, 'statistics', format('%s.%I', stxnamespace::regnamespace, stxname),
        format('%s; ALTER STATISTICS %s.%I OWNER TO %s', pg_get_statisticsobjdef(oid),
            stxnamespace::regnamespace, stxname, stxowner::regrole)
    FROM pg_statistic_ext WHERE (tableoid, oid) IN (TABLE dependent)
) listed (oid, kind, name, creation), LATERAL (SELECT ARRAY[oid]) own (parts)
ORDER BY oid DESC

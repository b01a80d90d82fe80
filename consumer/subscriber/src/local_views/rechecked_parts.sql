-- The constraints, indexes and statistics of other tables that PostgreSQL would check or build again,
-- as the apply role, if the quoted column $2 of the table or type $1 changed its type. If $2 is null,
-- the table loses a partition. They have the columns of describe_view.sql that its caller reads.
WITH RECURSIVE family (oid) AS (
    SELECT to_regclass($1)::oid
    UNION SELECT inhrelid FROM pg_inherits JOIN family ON inhparent = family.oid
), dependent (class, id) AS (
    SELECT DISTINCT coalesce(k.tableoid, classid), coalesce(k.oid, objid)
    FROM family JOIN pg_attribute ON attrelid = family.oid
    JOIN pg_depend ON (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, attrelid, attnum)
    LEFT JOIN pg_constraint k ON (classid, objid) = ('pg_class'::regclass, conindid) AND contype = 'x'
    WHERE attname = (parse_ident($2))[1]::name OR $2 IS NULL AND EXISTS (
        SELECT FROM pg_constraint WHERE (tableoid, oid, contype) = (classid, objid, 'f'))
)
SELECT id AS oid, kind, name, removal, creation, NULL::text AS rows_table, false AS is_temporary,
    pg_has_role(owner_id, 'USAGE') AND pg_has_role(owner_id, CASE
        WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END)
        AS may_own,
    format('GRANT %s TO %I', owner_id::regrole, current_user) AS membership,
    owner_id::regrole::text AS owner,
    CASE WHEN kind <> 'constraint' OR parts[2] <> 0 THEN nspname::text ELSE '' END AS schema,
    {operator schemas} AS operator_schemas
FROM dependent, LATERAL (
    SELECT 'constraint', format('%I on %s', conname, whole), conrelid, contypid, ARRAY[oid, conindid],
        format('ALTER %s %s DROP CONSTRAINT %I', keyword, whole, conname),
        format('ALTER %s %s ADD CONSTRAINT %I %s', keyword, whole, conname, pg_get_constraintdef(oid))
    FROM pg_constraint, LATERAL (
        SELECT 'TABLE', conrelid::regclass::text WHERE contypid = 0
        UNION ALL SELECT 'DOMAIN', contypid::regtype::text WHERE contypid <> 0) w (keyword, whole)
    WHERE (tableoid, oid) = (class, id) AND coninhcount = 0 AND conparentid = 0
        -- The query that checks a foreign key is planned with the expressions of its table.
        AND (contype <> 'f' OR EXISTS (
            SELECT FROM (SELECT conrelid UNION SELECT relid::oid FROM pg_partition_tree(conrelid)) t (relid)
            JOIN pg_depend own ON (own.refclassid, own.refobjid) = ('pg_class'::regclass, relid)
            JOIN pg_depend calls ON (calls.classid, calls.objid) = (own.classid, own.objid)
            WHERE own.deptype IN ('a', 'i') AND calls.refobjid >= 16384
                AND own.classid NOT IN ('pg_attrdef'::regclass, 'pg_policy'::regclass, 'pg_trigger'::regclass)
                AND calls.refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass)
                AND NOT EXISTS (
                    SELECT FROM pg_depend e
                    WHERE (e.classid, e.objid, e.deptype) = (calls.refclassid, calls.refobjid, 'e'))))
    UNION ALL
    SELECT 'index', oid::regclass::text, indrelid, 0, ARRAY[oid], 'DROP INDEX ' || oid::regclass,
        replace(pg_get_indexdef(oid), quote_ident(relname) || ' ON ONLY ', quote_ident(relname) || ' ON ')
    FROM pg_class c JOIN pg_index ON indexrelid = oid
    WHERE (c.tableoid, oid) = (class, id) AND NOT relispartition
    UNION ALL
    SELECT 'statistics', name, stxrelid, 0, ARRAY[oid], 'DROP STATISTICS ' || name,
        pg_get_statisticsobjdef(oid)
    FROM pg_statistic_ext, format('%s.%I', stxnamespace::regnamespace, stxname) name
    WHERE (tableoid, oid) = (class, id)
) part (kind, name, relation, domain, parts, removal, creation), LATERAL (
    SELECT relowner, relnamespace FROM pg_class WHERE oid = relation
    UNION ALL SELECT typowner, typnamespace FROM pg_type WHERE oid = domain
) whole (owner_id, space) JOIN pg_namespace n ON n.oid = space
WHERE relation NOT IN (TABLE family)
ORDER BY id

-- The members of extensions in the mapped schemas, and their namesakes among the other objects.
-- `home` is the schema in which this server has those other objects. Every step follows an index.
WITH RECURSIVE member (catalog, id) AS (
    SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e'
    -- Row types, array types, multiranges and their constructors.
    UNION SELECT d.* FROM member m, LATERAL (
        SELECT classid, objid FROM pg_depend
        WHERE (refclassid, refobjid) = (m.catalog, m.id) AND deptype = 'i' OFFSET 0) d
), named (class, catalog, id, space, name) AS NOT MATERIALIZED (
    SELECT 'relation'::text, tableoid, oid, relnamespace, relname FROM pg_class
    UNION ALL SELECT 'type', tableoid, oid, typnamespace, typname FROM pg_type
    UNION ALL SELECT 'routine', tableoid, oid, pronamespace, proname FROM pg_proc
    UNION ALL SELECT 'operator', tableoid, oid, oprnamespace, oprname FROM pg_operator
    UNION ALL SELECT 'operator class', tableoid, oid, opcnamespace, opcname FROM pg_opclass
    UNION ALL SELECT 'collation', tableoid, oid, collnamespace, collname FROM pg_collation
    UNION ALL SELECT 'configuration', tableoid, oid, cfgnamespace, cfgname FROM pg_ts_config
    UNION ALL SELECT 'dictionary', tableoid, oid, dictnamespace, dictname FROM pg_ts_dict
    UNION ALL SELECT 'other', tableoid, oid, opfnamespace, opfname FROM pg_opfamily
    UNION ALL SELECT 'other', tableoid, oid, prsnamespace, prsname FROM pg_ts_parser
    UNION ALL SELECT 'other', tableoid, oid, tmplnamespace, tmplname FROM pg_ts_template
), mapped AS MATERIALIZED (
    SELECT u.schema, s.oid AS space, h.oid AS home
    FROM unnest(ARRAY[{schemas}]::text[], ARRAY[{homes}]::text[]) u (schema, home)
    JOIN pg_namespace s ON s.nspname = u.schema::name
    LEFT JOIN pg_namespace h ON h.nspname = u.home::name
), kept AS MATERIALIZED (
    SELECT DISTINCT p.schema, p.home, n.name, n.class
    FROM member m CROSS JOIN LATERAL (
        SELECT * FROM named WHERE id = m.id AND catalog = m.catalog OFFSET 0) n
    JOIN mapped p ON p.space = n.space
)
SELECT coalesce(json_agg(json_build_array(schema, name, class, is_member))::text, '[]') FROM (
    SELECT schema, name, class, true AS is_member FROM kept
    UNION ALL
    SELECT k.schema, k.name, n.class, false
    FROM (SELECT DISTINCT schema, home, name FROM kept WHERE home IS NOT NULL) k, LATERAL (
        SELECT * FROM named WHERE name = k.name AND space = k.home OFFSET 0) n
    WHERE (n.catalog, n.id) NOT IN (SELECT * FROM member)) found

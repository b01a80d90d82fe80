-- One row for each object that is no part of another, without its definition. The version changes
-- with every catalog row of the object and its parts. Objects refer to each other by an address,
-- which holds the OIDs of a catalog and of its row. The query locks only catalogs.
WITH RECURSIVE space AS (
    SELECT oid, nspname::text AS schema FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), internal AS MATERIALIZED (
    SELECT classid, objid, refclassid, refobjid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND deptype IN ('i', 'e') AND classid <> ALL (
        '{pg_attrdef, pg_constraint, pg_trigger, pg_rewrite}'::regclass[])
), rare (class, oid, place, xid) AS MATERIALIZED (
    SELECT tableoid, oid, ctid, xmin FROM pg_extension
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_am
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_cast
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_collation
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_conversion
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_default_acl WHERE defaclnamespace = 0
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_foreign_data_wrapper
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_foreign_server
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_opclass
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_operator
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_opfamily
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_ts_config
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_ts_dict
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_ts_parser
    UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_ts_template
), whole AS MATERIALIZED (
    SELECT class, w.oid, class::int8 << 32 | w.oid::int8 AS top, kind, coalesce(schema, '') AS schema,
        name::text, weight
    FROM (
        SELECT tableoid, oid, 'relation', relnamespace, relname, relnatts FROM pg_class
        WHERE relkind IN ('r', 'p', 'v', 'm', 'S', 'f')
        UNION ALL SELECT tableoid, oid, 'type', typnamespace, typname, 0 FROM pg_type
        UNION ALL SELECT tableoid, oid, 'routine', pronamespace, proname, octet_length(prosrc) / 1000
        FROM pg_proc
        UNION ALL SELECT tableoid, oid, 'schema', oid, '', 0 FROM pg_namespace
        UNION ALL SELECT tableoid, oid, 'schema', defaclnamespace, '', 0 FROM pg_default_acl
        UNION ALL SELECT class, oid, 'other', 0, '', 0 FROM rare WHERE oid >= 16384
    ) w (class, oid, kind, namespace, name, weight) LEFT JOIN space s ON s.oid = namespace
    WHERE (schema IS NOT NULL OR kind = 'other')
        AND NOT EXISTS (SELECT FROM internal WHERE (classid, objid) = (class, w.oid))
), link (class, oid, whole_class, whole) AS MATERIALIZED (
    SELECT classid, objid, refclassid, refobjid FROM internal
    WHERE refclassid <> 'pg_constraint'::regclass
    UNION ALL SELECT 'pg_class'::regclass, indexrelid, 'pg_class'::regclass, indrelid FROM pg_index
    UNION ALL SELECT tableoid, oid, 'pg_class'::regclass, adrelid FROM pg_attrdef
    UNION ALL SELECT tableoid, oid, 'pg_class'::regclass, tgrelid FROM pg_trigger
    UNION ALL SELECT tableoid, oid, 'pg_class'::regclass, ev_class FROM pg_rewrite
    UNION ALL SELECT tableoid, oid, 'pg_class'::regclass, polrelid FROM pg_policy
    UNION ALL SELECT tableoid, oid, 'pg_class'::regclass, stxrelid FROM pg_statistic_ext
    UNION ALL SELECT tableoid, oid,
        CASE contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
        greatest(conrelid, contypid)
    FROM pg_constraint
), part (class, oid, top) AS (
    SELECT class, oid, top FROM whole
    UNION
    SELECT l.class, l.oid, top FROM part p JOIN link l ON (whole_class, whole) = (p.class, p.oid)
), versions AS (
    SELECT top, sum(hashtidextended(place, xid::text::int8) >> 24)::int8 AS version
    FROM (
        SELECT * FROM rare
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_attrdef
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_class
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_constraint
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_default_acl
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_namespace
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_policy
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_proc
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_rewrite
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_statistic_ext
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_trigger
        UNION ALL SELECT tableoid, oid, ctid, xmin FROM pg_type
        UNION ALL SELECT classid, objid, ctid, xmin FROM pg_depend
        WHERE classid = 'pg_class'::regclass AND deptype = 'a'
        UNION ALL SELECT classoid, objoid, ctid, xmin FROM pg_description
        UNION ALL SELECT 'pg_class'::regclass, attrelid, ctid, xmin FROM pg_attribute
        WHERE attnum > 0 OR attacl IS NOT NULL
        UNION ALL SELECT 'pg_class'::regclass, ftrelid, ctid, xmin FROM pg_foreign_table
        UNION ALL SELECT 'pg_class'::regclass, indexrelid, ctid, xmin FROM pg_index
        UNION ALL SELECT 'pg_class'::regclass, inhrelid, ctid, xmin FROM pg_inherits
        UNION ALL SELECT 'pg_class'::regclass, seqrelid, ctid, xmin FROM pg_sequence
        UNION ALL SELECT 'pg_opfamily'::regclass, amopfamily, ctid, xmin FROM pg_amop
        UNION ALL SELECT 'pg_opfamily'::regclass, amprocfamily, ctid, xmin FROM pg_amproc
        UNION ALL SELECT 'pg_proc'::regclass, aggfnoid::oid, ctid, xmin FROM pg_aggregate
        UNION ALL SELECT 'pg_ts_config'::regclass, mapcfg, ctid, xmin FROM pg_ts_config_map
        UNION ALL SELECT 'pg_type'::regclass, enumtypid, ctid, xmin FROM pg_enum
    ) r JOIN part USING (class, oid) GROUP BY top
), sizes AS (
    SELECT top, count(*) AS parts FROM part GROUP BY top
), needs AS (
    -- The clones of a foreign key for partitions are not compared.
    SELECT a.top, array_agg(DISTINCT b.top) FILTER (WHERE k.oid IS NULL) AS needs,
        array_agg(DISTINCT b.top) FILTER (WHERE k.conparentid = 0) AS referenced
    FROM pg_depend JOIN part a ON (a.class, a.oid) = (classid, objid)
    JOIN part b ON (b.class, b.oid) = (refclassid, refobjid)
    LEFT JOIN pg_constraint k ON (k.tableoid, k.oid) = (classid, objid) AND k.contype = 'f'
    WHERE deptype IN ('n', 'a', 'P') AND (a.top <> b.top OR k.confrelid = k.conrelid)
    GROUP BY 1
), mentioned (top, address) AS MATERIALIZED (
    SELECT top, unnest(ARRAY(SELECT m.class::int8 << 32 | m.id::int8 FROM {mentions of caller} m))
    FROM whole w JOIN pg_proc caller ON caller.oid = w.oid WHERE kind = 'routine'
), mentions AS (
    SELECT m.top, array_agg(DISTINCT b.top) AS mentions
    FROM mentioned m JOIN part b ON (b.class::int8 << 32 | b.oid::int8) = address GROUP BY 1
), roles AS (
    SELECT top, array_agg(DISTINCT refobjid) AS ids
    FROM pg_shdepend JOIN part ON (class, oid) = (classid, objid)
    WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND refclassid = 'pg_authid'::regclass
    GROUP BY 1
), parents AS (
    SELECT c.tableoid::int8 << 32 | inhrelid::int8 AS top,
        c.tableoid::int8 << 32 | inhparent::int8 AS parent
    FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid WHERE relispartition
)
SELECT top, kind, schema, name, version, (weight + parts)::int8 AS weight, parent,
    coalesce(needs, '{}') AS needs, coalesce(referenced, mentions, '{}') AS referenced,
    ARRAY(SELECT quote_ident(pg_get_userbyid(id)) FROM unnest(ids) id) AS roles
FROM whole JOIN versions USING (top) JOIN sizes USING (top) LEFT JOIN needs USING (top)
LEFT JOIN mentions USING (top) LEFT JOIN roles USING (top) LEFT JOIN parents USING (top)

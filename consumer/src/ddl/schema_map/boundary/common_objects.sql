-- The schemas and names of the object of kind $1, schema $2, name $3 and argument types $4, and of
-- what depends on it, directly or not. Only a table has a name here, and ends the search.
-- $5 and $6 pair each target of a stream with each of that stream's sources.
WITH RECURSIVE users (class, id) AS (
    SELECT found.* FROM pg_namespace n, LATERAL (
        SELECT tableoid, oid FROM pg_proc
        WHERE $1::text = 'ROUTINE' AND (proname, pronamespace) = ($3::text::name, n.oid)
            AND replace(oidvectortypes(proargtypes), '"', '') = replace($4::text, '"', '')
        UNION ALL SELECT tableoid, oid FROM pg_type
        WHERE $1 IN ('TYPE', 'DOMAIN') AND (typname, typnamespace) = ($3::name, n.oid)
        UNION ALL SELECT tableoid, oid FROM pg_collation
        WHERE $1 = 'COLLATION' AND (collname, collnamespace) = ($3::name, n.oid)
        UNION ALL SELECT n.tableoid, n.oid WHERE $1 = 'SCHEMA'
        -- A sequence that a column owns follows its table.
        UNION ALL SELECT tableoid, oid FROM pg_class c
        WHERE $1 IN ('SEQUENCE', 'VIEW', 'MATERIALIZED VIEW')
            AND (relname, relnamespace) = ($3::name, n.oid) AND NOT EXISTS (
                SELECT FROM pg_depend
                WHERE (classid, objid, refclassid) = (c.tableoid, c.oid, c.tableoid)
                    AND deptype IN ('a', 'i'))) found
    WHERE nspname = $2::text::name
    UNION SELECT linked.* FROM users, LATERAL (
        SELECT classid, objid FROM pg_depend WHERE (refclassid, refobjid) = (class, id)
        -- A part, such as a default or a view's rule, leads to its whole.
        UNION ALL SELECT refclassid, refobjid FROM pg_depend
        WHERE (classid, objid) = (class, id) AND deptype IN ('a', 'i')
        -- PostgreSQL records no dependency of a body that is text, so the names in it decide.
        UNION ALL SELECT caller.tableoid, caller.oid FROM (
            SELECT * FROM {mentionable objects} o
            WHERE (o.class, o.id) = (users.class, users.id) OFFSET 0) o
        JOIN pg_namespace n ON n.oid = o.space, LATERAL (
            SELECT tableoid, * FROM pg_proc
            WHERE oid >= 16384 AND strpos(lower(prosrc), lower(replace(o.name, '"', '""'))) > 0
            OFFSET 0) caller
        WHERE {words of caller} @> ARRAY[o.name, n.nspname]
            -- In a mapped routine, the name of a source means that stream's own schema.
            AND NOT EXISTS (
                SELECT FROM unnest($5::text[], $6::text[]) m (target, source)
                JOIN pg_namespace home ON home.nspname = m.target::name
                WHERE home.oid = pronamespace AND n.nspname = m.source::name)) linked
    WHERE NOT EXISTS (
        SELECT FROM pg_class c WHERE (c.tableoid, c.oid) = (class, id) AND relkind IN ('r', 'p')))
SELECT DISTINCT nspname::text, name::text FROM users, LATERAL (
    SELECT relnamespace, CASE WHEN relkind IN ('r', 'p') THEN relname END
    FROM pg_class WHERE (tableoid, oid) = (class, id)
    UNION ALL SELECT typnamespace, NULL FROM pg_type WHERE (tableoid, oid) = (class, id)
    UNION ALL SELECT pronamespace, NULL FROM pg_proc WHERE (tableoid, oid) = (class, id)
    UNION ALL SELECT collnamespace, NULL FROM pg_collation WHERE (tableoid, oid) = (class, id)
) located (namespace, name) JOIN pg_namespace n ON n.oid = namespace
ORDER BY 1, 2

-- The routines that a generated column, an index, a constraint or a policy evaluates, and whose
-- text or search_path names a source together with one of its objects. $1 and $2 are the sources
-- and targets. The routine or its user is one of the objects with the schemas $3 and the names $4.
WITH RECURSIVE changed (space, name) AS MATERIALIZED (
    SELECT n.oid, u.name::name FROM unnest($3::text[], $4::text[]) u (schema, name)
    JOIN pg_namespace n ON n.nspname = u.schema::name
), used (is_changed, routine) AS (
    SELECT (h.space, h.name) IN (TABLE changed), d.refobjid
    FROM pg_depend d, LATERAL (
        SELECT adrelid FROM pg_attrdef f JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
        WHERE (f.tableoid, f.oid) = (d.classid, d.objid) AND attgenerated <> ''
        UNION ALL
        SELECT coalesce((SELECT indrelid FROM pg_index WHERE indexrelid = d.objid), d.objid)
        WHERE d.classid = 'pg_class'::regclass
        UNION ALL SELECT greatest(conrelid, contypid) FROM pg_constraint
        WHERE (tableoid, oid) = (d.classid, d.objid)
        UNION ALL SELECT polrelid FROM pg_policy WHERE (tableoid, oid) = (d.classid, d.objid)
    ) e (id), LATERAL (
        SELECT relnamespace, relname FROM pg_class WHERE oid = e.id
        UNION ALL SELECT typnamespace, typname FROM pg_type WHERE oid = e.id) h (space, name)
    WHERE d.refclassid = 'pg_proc'::regclass AND d.refobjid >= 16384
    UNION
    SELECT u.is_changed OR (p.pronamespace, p.proname) IN (TABLE changed), next.id
    FROM used u JOIN pg_proc p ON p.oid = u.routine, LATERAL (
        SELECT refobjid FROM pg_depend
        WHERE (classid, objid) = (p.tableoid, p.oid) AND refclassid = classid
        -- PostgreSQL records no dependency of a body that is text.
        UNION ALL SELECT c.oid FROM regexp_split_to_table(p.prosrc, '\W+') word
        JOIN pg_proc c ON c.proname IN (word::name, lower(word)::name)
        JOIN pg_namespace n ON n.oid = c.pronamespace
        WHERE c.oid >= 16384 AND strpos(lower(concat(p.prosrc, p.proconfig)), lower(nspname)) > 0
    ) next (id)
)
SELECT DISTINCT p.oid::regprocedure::text, m.source
FROM used u JOIN pg_proc p ON p.oid = u.routine JOIN pg_language l ON l.oid = p.prolang,
    unnest($1::text[], $2::text[]) m (source, target)
WHERE (u.is_changed OR (p.pronamespace, p.proname) IN (TABLE changed))
    AND lanname NOT IN ('c', 'internal')
    AND NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid) = (p.tableoid, p.oid) AND deptype = 'e')
    AND CASE WHEN concat(p.prosrc, ' ', p.proconfig)
            ~* ('(^|\W)' || regexp_replace(m.source, '\W', '.', 'g') || '(\W|$)')
    THEN EXISTS (
        SELECT FROM (
            SELECT tableoid, oid, relnamespace, relname FROM pg_class
            WHERE relkind NOT IN ('i', 'I')
            UNION ALL SELECT tableoid, oid, pronamespace, proname FROM pg_proc
            UNION ALL SELECT tableoid, oid, typnamespace, typname FROM pg_type
            WHERE typtype IN ('e', 'd', 'r')) o (class, id, space, name)
        JOIN pg_namespace n ON n.oid = o.space
        WHERE nspname::text IN (m.source, m.target) AND o.id <> p.oid
            AND CASE WHEN strpos(lower(p.prosrc), lower(o.name)) > 0
                THEN p.prosrc ~* ('(^|\W)' || regexp_replace(o.name, '\W', '.', 'g') || '(\W|$)')
                END
            -- A member of an extension keeps its schema.
            AND NOT EXISTS (
                SELECT FROM pg_depend WHERE (classid, objid) = (o.class, o.id) AND deptype = 'e'))
    END
ORDER BY 1, 2

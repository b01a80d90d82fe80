-- The objects that are no part of another.
SELECT 'schema', 'pg_namespace'::regclass::oid, oid, 0, schema, qualifier, NULL::oid, NULL::oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(nspowner))],
    ARRAY['initial owner', CASE WHEN nspowner < 16384 THEN 'true' END]
FROM space WHERE ('pg_namespace'::regclass::oid, oid) NOT IN (SELECT * FROM member)
    /*+ AND oid = ANY ($2) +*/

UNION ALL
SELECT 'extension', e.tableoid, e.oid, 0, coalesce(s.schema, ''), quote_ident(e.extname), NULL, NULL,
    0, ARRAY['schema', e.extnamespace::regnamespace::text], ARRAY['version', e.extversion]
FROM pg_extension e LEFT JOIN space s ON s.oid = e.extnamespace WHERE e.oid >= 16384
    /*+ AND e.oid = ANY ($2) +*/

UNION ALL
SELECT 'object', c.tableoid, c.oid, 0, s.schema, 'COLLATION ' || c.oid::regcollation::text, NULL,
    NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(c.collowner)), 'definition', '(' || concat_ws(', ',
        CASE c.collprovider
            WHEN 'c' THEN format('lc_collate = %L, lc_ctype = %L', c.collcollate, c.collctype)
            ELSE format('provider = %s, locale = %L',
                CASE c.collprovider WHEN 'i' THEN 'icu' ELSE 'builtin' END,
                coalesce(j ->> 'colllocale', j ->> 'colliculocale', j ->> 'collcollate')) END,
        'rules = ' || quote_literal(j ->> 'collicurules'),
        CASE WHEN NOT c.collisdeterministic THEN 'deterministic = false' END) || ')'],
    '{}'
FROM pg_collation c JOIN space s ON s.oid = c.collnamespace, to_jsonb(c) j
WHERE (c.tableoid, c.oid) NOT IN (SELECT * FROM member) /*+ AND c.oid = ANY ($2) +*/

-- A canonical function must exist before its type, so only pg_dump can create such a range.
UNION ALL
SELECT 'object', 'pg_type'::regclass, t.oid, 0, t.schema, 'TYPE ' || t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, CASE g.rngcanonical::oid WHEN 0 THEN 'definition' ELSE 'range' END,
        format('AS RANGE (%s, multirange_type_name = %s)', options, format_type(m.oid, NULL)),
        'canonical', nullif(g.rngcanonical::oid, 0)::regprocedure::text],
    ARRAY['public', 'USAGE', 'range', options, 'multirange', quote_ident(m.typname),
        'multirange schema', m.typnamespace::regnamespace::text,
        'address', CASE WHEN g.rngcanonical::oid <> 0 THEN 'pg_type'::regclass::oid || ' ' || t.oid END]
FROM typ t JOIN pg_range g ON g.rngtypid = t.oid JOIN pg_type b ON b.oid = g.rngsubtype
JOIN pg_type m ON m.oid = g.rngmultitypid JOIN pg_opclass c ON c.oid = g.rngsubopc,
    concat_ws(', ', 'subtype = ' || format_type(b.oid, NULL),
        CASE WHEN NOT c.opcdefault THEN
            format('subtype_opclass = %s.%I', c.opcnamespace::regnamespace, c.opcname) END,
        'collation = ' || nullif(g.rngcollation, b.typcollation)::regcollation::text,
        'subtype_diff = ' || nullif(g.rngsubdiff::oid, 0)::regproc::text) options
WHERE t.typtype = 'r'

UNION ALL
SELECT 'enum', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'labels',
        (SELECT json_agg(enumlabel ORDER BY enumsortorder)::text FROM pg_enum
         WHERE enumtypid = t.oid)],
    '{public,USAGE}'
FROM typ t WHERE t.typtype = 'e'

UNION ALL
SELECT 'domain', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'base type', concat(format_type(t.typbasetype, t.typtypmod), l.clause),
        'default', pg_get_expr(t.typdefaultbin, 0),
        'not null', CASE WHEN t.typnotnull THEN 'true' END],
    ARRAY['public', 'USAGE', 'expressions', json_build_array(pg_get_expr(t.typdefaultbin, 0))::text]
FROM typ t JOIN pg_type b ON b.oid = t.typbasetype
LEFT JOIN collations l ON l.oid = t.typcollation AND l.oid <> b.typcollation
WHERE t.typtype = 'd'

UNION ALL
SELECT 'composite type', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'attributes', (
        SELECT json_agg(concat(quote_ident(a.attname), ' ', format_type(a.atttypid, a.atttypmod),
                               l.clause) ORDER BY a.attnum)::text
        FROM pg_attribute a JOIN pg_type b ON b.oid = a.atttypid
        LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> b.typcollation
        WHERE a.attrelid = t.typrelid AND a.attnum > 0), 'attribute comments', (
        SELECT jsonb_object_agg(quote_ident(a.attname), d.description)::text
        FROM pg_description d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.objoid, d.objsubid)
        WHERE (d.objoid, d.classoid) = (t.typrelid, 'pg_class'::regclass))],
    '{public,USAGE,revision,2}'
FROM typ t WHERE t.typtype = 'c'

UNION ALL
SELECT 'function', p.tableoid, p.oid, 0, s.schema, p.oid::regprocedure::text, NULL, NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(p.proowner)),
        'definition', rtrim(pg_get_functiondef(p.oid), chr(10)),
        'signature', concat(p.prokind, ' (', pg_get_function_identity_arguments(p.oid), ') ',
                            pg_get_function_result(p.oid), ', defaults: ', p.pronargdefaults)],
    ARRAY['public', 'EXECUTE', 'qualifier', s.qualifier, 'unquoted', p.proname::text,
        'arguments', to_json(p.proargtypes::oid[]::regtype[])::text,
        'required arguments', (p.pronargs - p.pronargdefaults)::text, 'parsed body',
        CASE WHEN p.prosqlbody IS NOT NULL OR p.pronargdefaults > 0 THEN quote_ident(p.proname) END]
FROM pg_proc p JOIN space s ON s.oid = p.pronamespace
WHERE p.prokind <> 'a' AND (p.tableoid, p.oid) NOT IN (SELECT * FROM member)
    /*+ AND p.oid = ANY ($2) +*/

UNION ALL
SELECT 'table', 'pg_class'::regclass, r.oid, 0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'partition bound', r.bound,
        'unlogged', CASE WHEN r.relpersistence = 'u' AND r.relkind = 'r' THEN 'true' END,
        'partition key', CASE r.relkind WHEN 'p' THEN pg_get_partkeydef(r.oid) END,
        'partition of', CASE WHEN r.relispartition THEN parents.names ->> 0 END,
        'inherits', CASE WHEN NOT r.relispartition THEN parents.names::text END,
        'replica identity', CASE r.relreplident
            WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' WHEN 'i' THEN 'USING INDEX' END,
        'row security', CASE WHEN r.relrowsecurity THEN 'enabled' END,
        'forced row security', CASE WHEN r.relforcerowsecurity THEN 'true' END,
        'access method', r.method,
        'of type', format_type(nullif(r.reloftype, 0), NULL),
        'detach pending', CASE WHEN parents.is_pending /*+ AND false +*/ THEN 'true' END,
        -- Their names contain OIDs. A constraint's name on a partition depends on the version.
        'internal triggers', (
            SELECT json_agg(one ORDER BY one COLLATE "C")::text
            FROM pg_trigger g JOIN pg_constraint k ON k.oid = g.tgconstraint AND k.contype <> 't'
            JOIN pg_proc f ON f.oid = g.tgfoid, concat_ws(' ', g.tgenabled, f.proname,
                CASE k.conparentid WHEN 0 THEN k.conname ELSE '' END) one
            WHERE g.tgrelid = r.oid AND g.tgisinternal AND g.tgenabled <> 'O' AND r.relkind = 'r')],
    ARRAY['unquoted', r.relname, 'local', r.local, 'qualifier', r.qualifier, 'from', r.name,
        'revision', '2', 'whole rows', CASE WHEN r.has_whole_rows THEN 'true' END,
        'rewritten', CASE WHEN r.relfilenode NOT IN (0, r.oid) THEN 'true' END,
        'expressions', CASE r.relkind WHEN 'p' THEN (
            SELECT json_build_array(pg_get_expr(partexprs, partrelid))::text
            FROM pg_partitioned_table WHERE partrelid = r.oid) END]
FROM rel r, LATERAL (
    SELECT json_agg(inhparent::regclass::text ORDER BY inhseqno), bool_or(inhdetachpending)
    FROM pg_inherits WHERE inhrelid = r.oid) parents (names, is_pending)
WHERE r.relkind IN ('r', 'p')

UNION ALL
SELECT CASE r.relkind WHEN 'v' THEN 'view' ELSE 'materialized view' END, 'pg_class'::regclass, r.oid,
    0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'query', rtrim(pg_get_viewdef(r.oid), ';'),
        'access method', r.method],
    ARRAY['revision', '2', 'unquoted', r.relname, 'unpopulated', CASE WHEN r.relkind = 'm' THEN (
        SELECT 'true' FROM pg_class WHERE oid = r.oid AND NOT relispopulated) END]
FROM rel r WHERE r.relkind IN ('v', 'm')

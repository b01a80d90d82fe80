-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
        /*+ AND classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = ANY ($2) +*/
), space AS MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
        /*+ AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($2) AND deptype = 'i')) +*/
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member) /*+ AND t.oid = ANY ($2) +*/
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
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
        WHERE a.attrelid = t.typrelid AND a.attnum > 0)],
    ARRAY['public', 'USAGE', 'revision', '2', '+attribute comments', (
        SELECT jsonb_object_agg(quote_ident(a.attname), d.description)::text
        FROM pg_description d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.objoid, d.objsubid)
        WHERE (d.objoid, d.classoid) = (t.typrelid, 'pg_class'::regclass))]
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
        'forced row security', CASE WHEN r.relforcerowsecurity THEN 'true' END],
    ARRAY['unquoted', r.relname, 'local', r.local, 'qualifier', r.qualifier, 'from', r.name,
        'revision', '2', '+access method', r.method,
        '+of type', format_type(nullif(r.reloftype, 0), NULL),
        '+detach pending', CASE WHEN parents.is_pending /*+ AND false +*/ THEN 'true' END,
        -- Their names contain OIDs. A constraint's name on a partition depends on the version.
        '+internal triggers', (
            SELECT json_agg(one ORDER BY one COLLATE "C")::text
            FROM pg_trigger g JOIN pg_constraint k ON k.oid = g.tgconstraint AND k.contype <> 't'
            JOIN pg_proc f ON f.oid = g.tgfoid, concat_ws(' ', g.tgenabled, f.proname,
                CASE k.conparentid WHEN 0 THEN k.conname ELSE '' END) one
            WHERE g.tgrelid = r.oid AND g.tgisinternal AND g.tgenabled <> 'O' AND r.relkind = 'r'),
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
    ARRAY['owner', r.owner, 'options', r.options, 'query', rtrim(pg_get_viewdef(r.oid), ';')],
    ARRAY['revision', '2', '+access method', r.method]
FROM rel r WHERE r.relkind IN ('v', 'm')

UNION ALL
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END,
        'storage', u.storage, 'compression', u.compression, 'statistics target', u.target] END,
    CASE r.relkind WHEN 'm' THEN
        ARRAY['+storage', u.storage, '+compression', u.compression, '+statistics target', u.target]
    END || ARRAY['revision', '2',
        -- PostgreSQL 19 keeps a version number of its own among the options.
        '+column options', (
            SELECT json_agg(o ORDER BY o)::text FROM unnest(a.attoptions) o
            WHERE NOT starts_with(o, 'pg_attver=')),
        '+not null no inherit', CASE WHEN k.connoinherit THEN 'true' END,
        '+not null comment', (
            SELECT description FROM pg_description
            WHERE k.oid IS NOT NULL AND (objoid, classoid) = (k.oid, 'pg_constraint'::regclass)),
        'table', r.name, 'local', quote_ident(a.attname), 'unquoted', a.attname::text,
        'owner', r.owner, 'position', a.attnum::text, 'not null name', quote_ident(k.conname),
        'domain', CASE t.typtype WHEN 'd' THEN 'true' END,
        'inherited', CASE WHEN NOT a.attislocal OR r.relkind IN ('v', 'm') THEN 'true' END,
        'storage', CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> t.typstorage::text END,
        'missing value', CASE WHEN a.atthasmissing THEN array_to_string(a.attmissingval, '') END,
        'original', CASE WHEN a.xmin = row_type.xmin THEN 'true' END,
        'from', CASE WHEN g.oid IS NOT NULL THEN r.name END,
        'expressions', CASE WHEN g.oid IS NOT NULL THEN
            json_build_array(pg_get_expr(g.adbin, g.adrelid))::text END]
FROM rel r JOIN pg_attribute a ON a.attrelid = r.oid AND a.attnum > 0
JOIN pg_type t ON t.oid = a.atttypid
JOIN pg_type row_type ON row_type.oid = r.reltype
LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> t.typcollation
LEFT JOIN pg_attrdef g ON (g.adrelid, g.adnum) = (r.oid, a.attnum) AND a.attgenerated <> ''
LEFT JOIN pg_constraint k ON (k.conrelid, k.conkey[1]) = (r.oid, a.attnum) AND k.contype = 'n'
    AND $1 >= 18, LATERAL (
    SELECT CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> a.attstorage::text END,
        CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        nullif(a.attstattarget, -1)::text) u (storage, compression, target)
WHERE r.relkind <> 'S'

UNION ALL
SELECT 'default', d.tableoid, d.oid, 0, r.schema, r.name || '.' || quote_ident(a.attname),
    'pg_class'::regclass, r.oid, a.attnum, ARRAY['definition', e],
    ARRAY['table', r.name, 'local', quote_ident(a.attname), 'expressions', json_build_array(e)::text]
FROM rel r JOIN pg_attrdef d ON d.adrelid = r.oid
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum) AND a.attgenerated = '',
    pg_get_expr(d.adbin, d.adrelid) e

UNION ALL
SELECT CASE d.deptype WHEN 'i' THEN 'identity' ELSE 'sequence' END, 'pg_class'::regclass, r.oid, 0,
    r.schema, CASE d.deptype WHEN 'i' THEN owning ELSE r.name END,
    CASE d.deptype WHEN 'i' THEN d.refclassid END, d.refobjid, coalesce(d.refobjsubid, 0),
    CASE d.deptype
        WHEN 'i' THEN ARRAY['definition', o, 'sequence', r.name,
            'mode', CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END]
        ELSE ARRAY['definition', 'AS ' || format_type(s.seqtypid, NULL) || ' ' || o,
            'owner', r.owner, 'owned by', owning,
            'unlogged', CASE WHEN r.relpersistence = 'u' AND $1 >= 15 THEN 'true' END] END,
    ARRAY['table', d.refobjid::regclass::text, 'local', quote_ident(a.attname), 'owner', r.owner,
        'sequence', r.local, 'revision', '2',
        'persistence', CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END,
        -- An identity's sequence follows its table, unless it is changed by itself.
        '+persistence', (
            SELECT CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END FROM pg_class
            WHERE d.deptype = 'i' AND $1 >= 15 AND oid = d.refobjid
                AND relpersistence <> r.relpersistence)]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning

UNION ALL
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x')],
    (SELECT notes FROM index_notes WHERE oid = i.indexrelid) || ARRAY['revision', '2',
        '+index comment', (
            SELECT description FROM pg_description
            WHERE (objoid, classoid) = (i.indexrelid, 'pg_class'::regclass)),
        'qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident THEN 'key'
                      WHEN i.indexrelid IS NOT NULL THEN 'secondary' END,
        'inherited', CASE WHEN k.conparentid <> 0 THEN pg_partition_root(k.conindid)::text
                          WHEN NOT k.conislocal THEN 'true' END,
        'from', coalesce(r.name,
            '(SELECT NULL::' || format_type(t.typbasetype, t.typtypmod) || ') AS d (value)'),
        'expressions', json_build_array(
            pg_get_expr(k.conbin, k.conrelid), pg_get_expr(i.indpred, i.indrelid))::text]
FROM pg_constraint k LEFT JOIN rel r ON r.oid = k.conrelid LEFT JOIN typ t ON t.oid = k.contypid
LEFT JOIN pg_index i ON i.indexrelid = k.conindid AND k.contype <> 'f',
    pg_get_constraintdef(k.oid) e
WHERE k.oid >= 16384 AND (r.oid IS NOT NULL OR t.oid IS NOT NULL)
    AND (k.contype IN ('p', 'u', 'x', 'c') OR k.contype = 'f' AND k.conparentid = 0)
    /*+ AND k.oid = ANY (ARRAY(
        SELECT oid FROM pg_constraint WHERE conrelid = ANY ($2)
        UNION ALL SELECT oid FROM pg_constraint WHERE contypid = ANY ($2))) +*/

UNION ALL
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END],
    (SELECT notes FROM index_notes WHERE oid = c.oid) || ARRAY['revision', '2',
        'table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident THEN 'key' ELSE 'secondary' END,
        'inherited', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::text END,
        'expressions', CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN to_json(ARRAY(
            SELECT pg_get_indexdef(c.oid, n, false) FROM generate_series(1, i.indnatts) n
            WHERE i.indkey[n - 1] = 0) || pg_get_expr(i.indpred, i.indrelid))::text END]
FROM rel r JOIN pg_index i ON i.indrelid = r.oid JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT EXISTS (
    SELECT FROM pg_constraint
    WHERE (conrelid, conindid) = (r.oid, c.oid) AND contype IN ('p', 'u', 'x'))
    /*+ AND i.indrelid = ANY ($2) +*/

UNION ALL
SELECT o.kind, o.class, o.oid, 0, r.schema, quote_ident(o.name) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', o.definition, 'enabled', CASE o.enabled
        WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' END],
    ARRAY['table', r.name, 'local', quote_ident(o.name), 'from', format('%1$s old, %1$s new', r.name),
        'inherited', CASE WHEN o.definition IS NULL THEN 'true' END,
        'only', CASE WHEN o.differs_from_clones THEN 'ONLY ' END, 'expressions',
        json_build_array(substring(o.definition FROM ' WHEN \((.*)\) EXECUTE FUNCTION '))::text]
FROM rel r JOIN (
    -- A trigger's clone on a partition has only its own state. PostgreSQL 14 calls it internal.
    SELECT 'trigger', tableoid, oid, tgrelid, tgname, tgenabled,
        CASE tgparentid WHEN 0 THEN pg_get_triggerdef(oid) END, (
            SELECT true FROM pg_inherits JOIN pg_trigger c ON c.tgrelid = inhrelid
            WHERE inhparent = g.tgrelid AND c.tgparentid = g.oid AND c.tgenabled <> g.tgenabled
            LIMIT 1)
    FROM pg_trigger g
    WHERE NOT starts_with(tgname, 'walbraid_track_') AND (NOT tgisinternal OR tgparentid <> 0
        AND (tgconstraint = 0 OR (SELECT contype = 't' FROM pg_constraint WHERE oid = tgconstraint)))
        /*+ AND tgrelid = ANY ($2) +*/
    UNION ALL
    SELECT 'rule', tableoid, oid, ev_class, rulename, ev_enabled, rtrim(pg_get_ruledef(oid), ';'),
        NULL
    FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384 /*+ AND false +*/
) o (kind, class, oid, relation, name, enabled, definition, differs_from_clones) ON o.relation = r.oid

UNION ALL
SELECT 'policy', p.tableoid, p.oid, 0, r.schema, quote_ident(p.polname) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', concat(
        'AS ', CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END, ' FOR ', command,
        ' TO ', coalesce(array_to_string(roles.names, ', '), 'PUBLIC'),
        ' USING (' || pg_get_expr(p.polqual, r.oid) || ')',
        ' WITH CHECK (' || pg_get_expr(p.polwithcheck, r.oid) || ')')],
    ARRAY['table', r.name, 'local', quote_ident(p.polname), 'command', command,
        'permissive', CASE WHEN p.polpermissive THEN 'true' END,
        'from', r.name, 'roles', to_json(roles.names)::text, 'expressions',
        json_build_array(pg_get_expr(p.polqual, r.oid), pg_get_expr(p.polwithcheck, r.oid))::text]
FROM rel r JOIN pg_policy p ON p.polrelid = r.oid, LATERAL (
    SELECT array_agg(quote_ident(rolname) ORDER BY rolname) FROM pg_roles
    WHERE oid = ANY (p.polroles)) roles (names), LATERAL (
    SELECT CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
        WHEN 'd' THEN 'DELETE' ELSE 'ALL' END) commands (command)
/*+ WHERE p.polrelid = ANY ($2) +*/

UNION ALL
SELECT 'statistics', x.tableoid, x.oid, 0, s.schema, s.qualifier || '.' || quote_ident(x.stxname),
    'pg_class'::regclass, r.oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(x.stxowner)),
        'definition', pg_get_statisticsobjdef(x.oid)],
    ARRAY['table', r.name, 'local', quote_ident(x.stxname), 'qualifier', s.qualifier, 'from', r.name,
        'revision', '2', '+statistics target', nullif(x.stxstattarget, -1)::text,
        'expressions', to_json(pg_get_statisticsobjdef_expressions(x.oid))::text]
FROM rel r JOIN pg_statistic_ext x ON x.stxrelid = r.oid JOIN space s ON s.oid = x.stxnamespace
/*+ WHERE x.stxrelid = ANY ($2) +*/

UNION ALL
SELECT 'default privileges', d.tableoid, d.oid, 0, coalesce(s.schema, ''),
    clause || ' ON ' || objects, NULL, NULL, 0, '{}',
    ARRAY['clause', clause, 'objects', objects, 'owner', owner, 'roles', json_build_array(owner)::text,
        'public', CASE WHEN s.oid IS NULL THEN
            CASE d.defaclobjtype WHEN 'f' THEN 'EXECUTE' WHEN 'T' THEN 'USAGE' END END]
FROM pg_default_acl d LEFT JOIN space s ON s.oid = d.defaclnamespace,
    quote_ident(pg_get_userbyid(d.defaclrole)) owner,
    concat('FOR ROLE ', owner, ' IN SCHEMA ' || s.qualifier) clause,
    jsonb_extract_path_text('{"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES",
        "n": "SCHEMAS", "L": "LARGE OBJECTS"}', d.defaclobjtype::text) objects
WHERE (d.defaclnamespace = 0 OR s.oid IS NOT NULL) /*+ AND false +*/

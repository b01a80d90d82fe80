-- Columns with their defaults and identities, and sequences.
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END] END
    || CASE WHEN r.relkind <> 'v' THEN
        ARRAY['storage', u.storage, 'compression', u.compression, 'statistics target', u.target]
    END || ARRAY[
        -- PostgreSQL 19 keeps a version number of its own among the options.
        'column options', (
            SELECT json_agg(o ORDER BY o)::text FROM unnest(a.attoptions) o
            WHERE NOT starts_with(o, 'pg_attver=')),
        'not null no inherit', CASE WHEN k.connoinherit THEN 'true' END,
        'not null comment', (
            SELECT description FROM pg_description
            WHERE k.oid IS NOT NULL AND (objoid, classoid) = (k.oid, 'pg_constraint'::regclass))],
    ARRAY['revision', '2',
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
            'mode', CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END,
            -- An identity's sequence follows its table, unless it is changed by itself.
            'persistence', (
                SELECT CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END
                FROM pg_class
                WHERE $1 >= 15 AND oid = d.refobjid AND relpersistence <> r.relpersistence)]
        ELSE ARRAY['definition', 'AS ' || format_type(s.seqtypid, NULL) || ' ' || o,
            'owner', r.owner, 'owned by', owning,
            'unlogged', CASE WHEN r.relpersistence = 'u' AND $1 >= 15 THEN 'true' END] END,
    ARRAY['table', d.refobjid::regclass::text, 'local', quote_ident(a.attname), 'owner', r.owner,
        'sequence', r.local, 'revision', '2',
        'persistence', CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning

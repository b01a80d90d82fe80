-- The indexes that belong to no constraint.
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity',
            CASE WHEN i.indisreplident OR i.indexrelid = r.former_index THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END]
        || (SELECT facts FROM index_details WHERE oid = c.oid),
    (SELECT notes FROM index_details WHERE oid = c.oid) || ARRAY['revision', '2',
        'table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident OR i.indexrelid = r.former_index
                      THEN 'key' ELSE 'secondary' END,
        'inherited', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::text END,
        'expressions', CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN to_json(ARRAY(
            SELECT pg_get_indexdef(c.oid, n, false) FROM generate_series(1, i.indnatts) n
            WHERE i.indkey[n - 1] = 0) || pg_get_expr(i.indpred, i.indrelid))::text END]
FROM rel r JOIN pg_index i ON i.indrelid = r.oid JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT EXISTS (
    SELECT FROM pg_constraint
    WHERE (conrelid, conindid) = (r.oid, c.oid) AND contype IN ('p', 'u', 'x'))
    /*+ AND i.indrelid = ANY ($2) +*/

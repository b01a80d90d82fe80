-- The constraints of tables and domains.
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity',
            CASE WHEN i.indisreplident OR i.indexrelid = r.former_index THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x'),
        'index comment', (
            SELECT description FROM pg_description
            WHERE (objoid, classoid) = (i.indexrelid, 'pg_class'::regclass))]
        || (SELECT facts FROM index_details WHERE oid = i.indexrelid),
    (SELECT notes FROM index_details WHERE oid = i.indexrelid) || ARRAY['revision', '2',
        'qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident OR i.indexrelid = r.former_index
                      THEN 'key'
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

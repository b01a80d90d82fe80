SELECT c.oid::regclass AS name, relname, relowner, lacks_key,
    relreplident = 'f' AS is_full, former, is_replaced,
    lacks_key OR former = 'NOTHING' OR relreplident = 'i' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate
            AND NOT indkey::int2[] && (stored_columns || virtual_columns)) AS needs_replacement,
    spare_index IS NULL AND (lists_columns AND lacks_key OR hides_stored OR hides_virtual)
        AS has_hidden_column,
    CASE WHEN spare_index IS NULL AND hides_stored AND NOT (hides_virtual OR lists_columns)
        THEN omitting END AS omitting_publications,
    CASE WHEN spare_index IS NOT NULL OR lacks_key AND relreplident <> 'f' THEN format(
        'COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY %s', reltype::regtype,
        concat_ws(E'\n', users_note, format('walbraid set REPLICA IDENTITY %s instead of %s',
            CASE WHEN spare_index IS NULL THEN 'FULL' ELSE 'USING INDEX' END,
            CASE WHEN is_replaced THEN former WHEN relreplident = 'n' THEN 'NOTHING'
                ELSE 'DEFAULT' END)),
        c.oid::regclass, identity)
    END AS set_identity, identity,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key, bool_or(root IS NOT NULL) AS has_root,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        array_agg(DISTINCT publication ->> 'pubname')
            FILTER (WHERE publication ->> 'pubgencols' <> 's') AS omitting,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY (?:FULL|USING INDEX) instead of ',
        '(DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former,
    LATERAL (
        SELECT coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 's'), '{}'),
            coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 'v'), '{}')
        FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
    ) g (stored_columns, virtual_columns),
    LATERAL (
        SELECT former IS NOT NULL AND relreplident::text
                = CASE WHEN note ~ 'FULL instead of [A-Z]+$' THEN 'f' ELSE 'i' END,
            omitting IS NOT NULL AND stored_columns && coalesce(listed_key, stored_columns),
            virtual_columns && coalesce(listed_key, virtual_columns)
        FROM (SELECT CASE WHEN NOT lacks_key AND relreplident <> 'f' THEN key_columns END) k (listed_key)
    ) h (is_replaced, hides_stored, hides_virtual)
    LEFT JOIN LATERAL (
        SELECT (SELECT relname FROM pg_class WHERE oid = indexrelid) FROM pg_index
        WHERE (hides_stored OR hides_virtual) AND lacks_key AND (relreplident <> 'f' OR is_replaced)
            AND relkind = 'r' AND NOT (lists_columns OR has_root)
            AND indrelid = c.oid AND indisunique AND indisvalid AND indimmediate
            AND NOT indisexclusion AND indpred IS NULL AND indexprs IS NULL AND NOT EXISTS (
                SELECT FROM pg_attribute
                WHERE attrelid = c.oid AND attnum = ANY (indkey[0:indnkeyatts - 1])
                    AND (NOT attnotnull OR attgenerated <> '' OR EXISTS (
                        SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'n'
                            AND conkey[1] = attnum AND NOT convalidated)))
        ORDER BY indnkeyatts, indexrelid LIMIT 1) s (spare_index) ON true,
    concat(coalesce('USING INDEX ' || quote_ident(spare_index), 'FULL')) identity
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text

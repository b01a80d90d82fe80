SELECT c.oid::regclass AS name, relname, lacks_key,
    relreplident = 'f' AS is_full, former,
    lists_columns AND lacks_key
        OR current_setting('server_version_num')::integer >= 180000 AND EXISTS (
            SELECT FROM pg_attribute
            WHERE attrelid = c.oid AND NOT attisdropped
                AND (attgenerated = 'v' OR attgenerated = 's' AND omits_stored)
                AND (lacks_key OR relreplident = 'f' OR attnum = ANY (key_columns))
    ) AS has_hidden_column,
    format('COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY FULL', reltype::regtype,
        concat_ws(E'\n', users_note, 'walbraid set REPLICA IDENTITY FULL instead of '
            || CASE relreplident WHEN 'n' THEN 'NOTHING' ELSE 'DEFAULT' END),
        c.oid::regclass) AS set_full,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        bool_or(publication ->> 'pubgencols' <> 's') AS omits_stored,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text

SELECT c.oid::regclass AS name, relname, reltoastrelid, exported_name, wanting <> '{}' AS is_wanted,
    is_full, recorded <> '{}' AS is_recorded, obstacle, exports <> '{}' AS is_kept,
    pg_has_role(relowner, 'USAGE') AS is_owned, forget_record,
    CASE WHEN exports <> '{}' THEN
        CASE WHEN NOT is_full OR exports <> recorded AND (recorded <> '{}' OR is_keyless_full)
        THEN format('COMMENT ON TYPE %s IS %L', reltype::regtype, concat_ws(E'\n', other_lines,
            format('walbraid set REPLICA IDENTITY FULL instead of %s for exports %s',
                CASE WHEN is_full THEN coalesce(former, 'FULL') ELSE present END,
                array_to_string(exports, ' '))))
            || CASE WHEN is_full THEN '' ELSE alter_identity || 'FULL' END END
    WHEN recorded = '{}' THEN NULL
    WHEN NOT is_full OR former = 'FULL' OR obstacle IS NULL AND has_wider_filter THEN forget_record
    WHEN restored IS NOT NULL THEN forget_record || alter_identity || restored
    -- The table has no key, so it passes to identities.sql.
    ELSE format('COMMENT ON TYPE %s IS %L', reltype::regtype, concat_ws(E'\n', other_lines,
        'walbraid set REPLICA IDENTITY FULL instead of '
            || CASE former WHEN 'NOTHING' THEN former ELSE 'DEFAULT' END))
    END AS change
FROM (
    SELECT id, coalesce(array_agg(export) FILTER (WHERE is_selected), '{}') AS wanting,
        min(named) FILTER (WHERE is_selected)::regclass AS exported_name,
        bool_or(rule -> 'tracks_conflicts' = 'true') AS has_tracking_subscriber
    FROM (
        -- A partition is sent under the name of its highest published ancestor.
        SELECT DISTINCT ON (id, export) id, export, rule, coalesce(root, id) AS named
        FROM published LEFT JOIN rules ON (rule -> 'publications') ? (publication ->> 'pubname')
        ORDER BY id, export, root IS NULL, (SELECT count(*) FROM pg_partition_ancestors(root))) p
    LEFT JOIN LATERAL (
        SELECT NOT bool_or(effect = 'exclude') AND (bool_or(effect = 'name')
            OR bool_or(effect = 'include' AND relname !~ '^pgosc_(at|st|op)_'
                AND NOT (nspname IN ('repack', 'reorg') AND relname ~ '^(log|table)_[0-9]+$')))
        FROM (SELECT relname, (SELECT nspname FROM pg_namespace WHERE oid = relnamespace)
              FROM pg_class WHERE oid = named OFFSET 0) n,
            jsonb_to_recordset(rule -> 'patterns') AS r (effect text, schema_like text, table_like text)
        WHERE nspname LIKE schema_like AND relname LIKE table_like
            AND (SELECT relpersistence = 'p' FROM pg_class WHERE oid = id)) s (is_selected) ON true
    GROUP BY id) t,
    LATERAL (
        SELECT oid, relname, relnamespace, relkind, relowner, reltype,
            reltoastrelid, relreplident, relreplident = 'f' AS is_full,
            format('; ALTER TABLE ONLY %s REPLICA IDENTITY ', oid::regclass) AS alter_identity,
            oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(oid)) AS lineage,
            string_to_array(obj_description(reltype, 'pg_type'), E'\n') AS lines
        FROM pg_class WHERE oid = id OFFSET 0) c
    LEFT JOIN LATERAL (
        SELECT line, parts[1], string_to_array(parts[2], ' ')
        FROM unnest(lines) line, regexp_match(line, '^walbraid set REPLICA IDENTITY FULL instead of '
            '(DEFAULT|NOTHING|FULL|INDEX [0-9]+ ON [0-9,]+) for exports (.+)$') parts
        WHERE starts_with(line, 'walbraid') AND parts IS NOT NULL LIMIT 1
    ) r (record_line, former, listed) ON true,
    LATERAL (
        SELECT coalesce(listed, '{}'), other_lines,
            format('COMMENT ON TYPE %s IS %L', reltype::regtype, other_lines),
            other_lines ~ 'walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING)$' IS TRUE
        FROM nullif(array_to_string(array_remove(lines, record_line), E'\n'), '') other_lines
        OFFSET 0) n (recorded, other_lines, forget_record, is_keyless_full)
    -- The index of the present identity, or under FULL that of the former one. A rebuilt index has
    -- another OID, and a renamed one another name, so it is found by its columns.
    LEFT JOIN LATERAL (
        SELECT indexrelid, numbers, indisprimary, ARRAY(
            SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (key))
        FROM pg_index, LATERAL (SELECT indkey[0:indnkeyatts - 1]) k (key),
            array_to_string(key, ',') numbers
        WHERE indrelid = c.oid AND indisunique AND indisvalid AND indimmediate AND CASE
            WHEN NOT is_full THEN relreplident = 'i' AND indisreplident
            WHEN former = 'DEFAULT' THEN indisprimary
            ELSE numbers = split_part(former, ' ', 4) AND indpred IS NULL AND indexprs IS NULL
                AND NOT EXISTS (
                    SELECT FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum = ANY (key) AND NOT attnotnull) END
        ORDER BY indexrelid::text = split_part(former, ' ', 2) DESC, indexrelid LIMIT 1
    ) i (key_index, key_numbers, is_primary, key_names) ON true,
    LATERAL (
        SELECT CASE WHEN key_index IS NOT NULL THEN format('INDEX %s ON %s', key_index, key_numbers)
                WHEN relreplident = 'n' THEN 'NOTHING' ELSE 'DEFAULT' END,
            (SELECT CASE former WHEN 'DEFAULT' THEN former
                    ELSE 'USING INDEX ' || quote_ident(k.relname) END
             FROM pg_class k WHERE k.oid = key_index),
            -- Only FULL allows a row filter on columns outside the key.
            recorded <> '{}' AND EXISTS (
                SELECT FROM unnest(lineage) one, LATERAL (
                    SELECT objid, refobjsubid FROM pg_depend
                    WHERE (refclassid, refobjid) = ('pg_class'::regclass, one) AND refobjsubid > 0
                        AND classid = 'pg_publication_rel'::regclass OFFSET 0) d
                WHERE (SELECT attname FROM pg_attribute
                       WHERE (attrelid, attnum) = (one, refobjsubid)) <> ALL (key_names)
                    AND (SELECT pubupdate OR pubdelete FROM pg_publication WHERE oid = (
                        SELECT prpubid FROM pg_publication_rel WHERE oid = objid)))
    ) f (present, restored, has_wider_filter),
    -- Under FULL, any publication that omits a column makes UPDATE and DELETE fail.
    LATERAL (
        SELECT CASE WHEN EXISTS (
            SELECT FROM unnest(lineage) one, LATERAL (
                SELECT prpubid FROM pg_publication_rel l
                WHERE prrelid = one AND to_jsonb(l) ->> 'prattrs' IS NOT NULL OFFSET 0) l
            WHERE (SELECT (pubupdate OR pubdelete) AND (pubviaroot OR one = c.oid)
                   FROM pg_publication WHERE oid = prpubid))
        THEN 'column list'
        WHEN 'v' = ANY (generated) THEN 'virtual column'
        WHEN 's' = ANY (generated) AND (
            -- The tables and schemas of the publications that omit them; 0 stands for all tables.
            -- PostgreSQL 14 has no pg_publication_namespace.
            SELECT array_agg(CASE WHEN puballtables THEN 0 ELSE member END)
            FROM pg_publication o LEFT JOIN LATERAL (
                SELECT m.refobjid FROM pg_depend l, LATERAL (
                    SELECT refobjid FROM pg_depend
                    WHERE (classid, objid) = (l.classid, l.objid) OFFSET 0) m
                WHERE (l.refclassid, l.refobjid) = (o.tableoid, o.oid) OFFSET 0) d (member) ON true
            WHERE (pubupdate OR pubdelete) AND to_jsonb(o) ->> 'pubgencols' <> 's'
        ) && (0::oid || lineage || ARRAY(
            SELECT (SELECT relnamespace FROM pg_class WHERE oid = one) FROM unnest(lineage) one))
        THEN 'stored column'
        -- Conflict tracking knows rows by the primary key or by the identity's index.
        WHEN NOT is_full AND NOT is_primary AND (has_tracking_subscriber OR EXISTS (
            SELECT FROM pg_trigger WHERE tgrelid = c.oid AND to_regnamespace('walbraid')
                = (SELECT pronamespace FROM pg_proc WHERE oid = tgfoid)))
            AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)
        THEN 'tracked index' END
        FROM (SELECT ARRAY(
            SELECT attgenerated FROM pg_attribute
            WHERE attrelid = c.oid AND NOT attisdropped AND attgenerated <> '') OFFSET 0) g (generated)
        OFFSET 0) o (obstacle),
    -- An export without a rule here keeps its place in the record.
    LATERAL (
        SELECT ARRAY(
            SELECT one FROM (
                SELECT unnest(recorded) EXCEPT SELECT export FROM rules UNION SELECT unnest(wanting)
            ) u (one) WHERE obstacle IS NULL ORDER BY one COLLATE "C")
        OFFSET 0) e (exports)
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
-- A root promises whole rows only while all its partitions log them.
ORDER BY (relkind = 'p') = (exports <> '{}'), c.oid::regclass::text

-- Selects each collation whose library has another version than the recorded one, with the indexes
-- and the other rules that depend on it. OID 100 is the database's default.
WITH RECURSIVE key_parts (index_id, type_id, collation_id) AS (
    SELECT indexrelid, atttypid, attcollation
    FROM pg_index JOIN pg_attribute ON attrelid = indexrelid AND attnum <= indnkeyatts
    -- Composite types, ranges and jsonb compare the text inside them.
    UNION SELECT index_id, part.* FROM key_parts JOIN pg_type t ON t.oid = type_id, LATERAL (
        SELECT atttypid, attcollation FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0
        UNION ALL SELECT rngsubtype, rngcollation FROM pg_range
        WHERE t.oid IN (rngtypid, rngmultitypid)
        UNION ALL SELECT greatest(typelem, typbasetype), 0
        UNION ALL SELECT 0, 100 WHERE t.oid = 'jsonb'::regtype) part
), objects (space, name, is_index, collations, tree) AS (
    SELECT relnamespace, c.oid::regclass::text, true, collations,
        concat(indexprs::text, indpred::text)
    FROM (SELECT index_id, array_agg(collation_id) FROM key_parts GROUP BY 1) k (id, collations)
    JOIN pg_index ON indexrelid = id AND indisvalid
    JOIN pg_class c ON c.oid = id AND relkind = 'i' AND relpersistence <> 't'
    UNION ALL
    SELECT connamespace, format('constraint %I on %s', conname,
        CASE conrelid WHEN 0 THEN contypid::regtype::text ELSE conrelid::regclass::text END),
        false, '{}', conbin::text
    FROM pg_constraint WHERE contype = 'c'
    UNION ALL
    SELECT relnamespace, format('the partition key of %s', c.oid::regclass), false,
        CASE partstrat WHEN 'r' THEN string_to_array(partcollation::text, ' ')::oid[] END,
        partexprs::text
    FROM pg_partitioned_table JOIN pg_class c ON c.oid = partrelid
), uses AS (
    SELECT DISTINCT o.name, is_index, id
    FROM objects o JOIN pg_namespace n ON n.oid = space, LATERAL (
        SELECT unnest(collations)
        -- pg_depend omits the default, and has no collation that a column brings into a call.
        UNION SELECT c.oid
        FROM regexp_matches(tree, '(?::(?:op)?funcid ([0-9]+) [^{}]*)?:inputcollid ([0-9]+)', 'g') m
        JOIN pg_collation c ON c.oid = m[2]::oid
        -- These functions look only at the bytes.
        WHERE NOT collisdeterministic OR NOT EXISTS (
            SELECT FROM pg_proc p WHERE p.oid = m[1]::oid AND p.oid < 16384
                AND proname ~ '^(text|bpchar)(eq|ne|n?like|cat)$|length$|^[blr]trim$|^jsonb?_')
    ) used (id)
    WHERE nspname NOT IN ('pg_catalog', 'information_schema', 'walbraid', 'walbraid_ddl')
), versions AS MATERIALIZED (
    SELECT id, c.oid::regcollation::text AS name, collversion AS recorded,
        pg_collation_actual_version(c.oid) AS actual
    FROM (SELECT DISTINCT id FROM uses) u JOIN pg_collation c ON c.oid = id AND id <> 100
    UNION ALL {default collation}
)
SELECT id = 100 AS is_default, v.name, recorded, actual, current_database()::text AS database,
    coalesce(array_agg(u.name ORDER BY u.name) FILTER (WHERE is_index), '{}') AS indexes,
    coalesce(array_agg(u.name ORDER BY u.name) FILTER (WHERE NOT is_index), '{}') AS rules
FROM versions v JOIN uses u USING (id)
WHERE recorded <> actual
GROUP BY id, v.name, recorded, actual ORDER BY id

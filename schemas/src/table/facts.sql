WITH RECURSIVE columns AS (
    SELECT attrelid, attnum, attname, atttypid, attnotnull, attgenerated
    FROM pg_attribute
    WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 AND NOT attisdropped
), steps AS (
    -- Walks from each column's type through its domains, and then from an array to its element.
    SELECT DISTINCT atttypid AS start, false AS is_element, atttypid AS top, atttypid AS current,
        -1 AS modifier
    FROM columns
    UNION ALL
    SELECT s.start, s.is_element OR t.typtype <> 'd',
        CASE WHEN t.typtype = 'd' THEN s.top ELSE t.typelem END,
        CASE WHEN t.typtype = 'd' THEN t.typbasetype ELSE t.typelem END,
        CASE WHEN t.typtype = 'd' THEN t.typtypmod ELSE -1 END
    FROM steps s
    JOIN pg_type t ON t.oid = s.current
    WHERE t.typtype = 'd'
        OR NOT s.is_element AND t.oid = (SELECT e.typarray FROM pg_type e WHERE e.oid = t.typelem)
), types AS MATERIALIZED (
    SELECT s.start, s.is_element, d.typnotnull, json_build_object(
        'name', tn.nspname || '.' || t.typname,
        'domain', CASE WHEN d.typtype = 'd' THEN dn.nspname || '.' || d.typname END,
        'modifier', nullif(s.modifier, -1),
        'labels', CASE WHEN t.typtype = 'e' THEN ARRAY(
            SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder) END
    ) AS facts
    FROM steps s
    JOIN pg_type t ON t.oid = s.current AND t.typtype <> 'd'
    JOIN pg_namespace tn ON tn.oid = t.typnamespace
    JOIN pg_type d ON d.oid = s.top
    JOIN pg_namespace dn ON dn.oid = d.typnamespace
), described AS (
    SELECT c.attrelid, json_agg(json_build_object(
        'name', c.attname,
        'number', c.attnum,
        'is_required', nullif(c.attnotnull OR t.typnotnull, false),
        -- A default cannot name a column, so the table need not be given, and is then not locked.
        'default', (
            SELECT pg_get_expr(d.adbin, 0)
            FROM pg_attrdef d
            JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum)
            WHERE (d.adrelid, d.adnum) = (c.attrelid, c.attnum) AND a.attgenerated = ''),
        'generated_from', CASE WHEN c.attgenerated = 's' THEN (
            SELECT json_agg(a.attname ORDER BY a.attnum)
            FROM pg_attrdef d
            -- PostgreSQL 14 records the dependencies for the column, not for its expression.
            CROSS JOIN LATERAL (
                VALUES (d.tableoid, d.oid, 0), ('pg_class'::regclass::oid, d.adrelid, d.adnum)
            ) dependent (classid, objid, objsubid)
            JOIN pg_depend p USING (classid, objid, objsubid)
            JOIN pg_attribute a ON (a.attrelid, a.attnum) = (p.refobjid, p.refobjsubid)
            WHERE (d.adrelid, d.adnum) = (c.attrelid, c.attnum)
                AND p.refclassid = 'pg_class'::regclass AND a.attnum > 0 AND a.attnum <> c.attnum
        ) END,
        'type', t.facts,
        'element_type', e.facts
    ) ORDER BY c.attnum) AS facts
    FROM columns c
    JOIN types t ON t.start = c.atttypid AND NOT t.is_element
    LEFT JOIN types e ON e.start = c.atttypid AND e.is_element
    GROUP BY c.attrelid
), indexes AS (
    SELECT i.indrelid, i.indisprimary, key.names, nulls.is_null_unique,
        key.is_nullable AND NOT nulls.is_null_unique OR EXISTS (
            -- A partition's index can be deferrable although its parent's is not.
            WITH RECURSIVE tree (oid) AS (
                SELECT i.indexrelid
                UNION ALL
                SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid
            )
            SELECT FROM tree
            WHERE NOT (SELECT indimmediate FROM pg_index WHERE indexrelid = tree.oid)
        ) AS is_ambiguous,
        row_number() OVER (
            PARTITION BY i.indrelid ORDER BY i.indisprimary DESC, i.indisreplident DESC,
                -- The index that was the replica identity before export.whole_rows replaced it.
                NOT i.indisprimary AND (
                    SELECT obj_description(reltype, 'pg_type') ~ format(
                        'walbraid set REPLICA IDENTITY FULL instead of INDEX [0-9]+ ON %s for ',
                        array_to_string(i.indkey[0:i.indnkeyatts - 1], ','))
                    FROM pg_class WHERE oid = i.indrelid AND relreplident = 'f') IS TRUE DESC,
                c.relname
        ) AS place
    FROM pg_index i
    JOIN pg_class c ON c.oid = i.indexrelid
    CROSS JOIN LATERAL (
        SELECT array_agg(a.attname ORDER BY k.place) AS names,
            bool_or(NOT a.attnotnull AND NOT t.typnotnull) AS is_nullable
        FROM unnest(i.indkey) WITH ORDINALITY AS k (attnum, place)
        JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = k.attnum
        JOIN pg_type t ON t.oid = a.atttypid
        WHERE k.place <= i.indnkeyatts
    ) key
    -- PostgreSQL 14 lacks this column.
    CROSS JOIN LATERAL (
        SELECT (to_jsonb(i) ->> 'indnullsnotdistinct')::bool IS TRUE AS is_null_unique
    ) nulls
    WHERE i.indrelid = ANY ($1::oid[]) AND i.indisunique AND (i.indisvalid OR i.indisprimary)
        AND i.indpred IS NULL AND i.indexprs IS NULL
)
SELECT wanted.oid, json_strip_nulls(json_build_object(
    'database', current_database(),
    'is_known', EXISTS (SELECT FROM pg_class WHERE oid = wanted.oid),
    CASE WHEN best.indisprimary THEN 'primary_key' ELSE 'unique_key' END, best.names,
    'is_null_unique', nullif(best.is_null_unique, false),
    'ambiguous_key', CASE WHEN first.is_ambiguous THEN first.names END,
    'ancestors', (
        SELECT json_agg(ARRAY[n.nspname, c.relname] ORDER BY c.oid)
        FROM pg_partition_ancestors(wanted.oid) a
        JOIN pg_class c ON c.oid = a.relid AND c.oid <> wanted.oid
        JOIN pg_namespace n ON n.oid = c.relnamespace),
    -- Only PostgreSQL 18 has both of these catalog columns.
    'may_publish_generated',
        EXISTS (SELECT FROM pg_publication p WHERE to_jsonb(p) ->> 'pubgencols' = 's') OR EXISTS (
            SELECT FROM pg_publication_rel r
            WHERE r.prrelid = wanted.oid AND (to_jsonb(r) ->> 'prattrs') IS NOT NULL OFFSET 0),
    'dropped_numbers', (
        SELECT json_agg(a.attnum ORDER BY a.attnum) FROM pg_attribute a
        WHERE a.attrelid = wanted.oid AND a.attisdropped),
    -- DROP EXPRESSION leaves no trace but a new version of the column's row. So a column is free of
    -- doubt if that row is as CREATE TABLE or ADD COLUMN left it, or has a value for older rows.
    'doubtful_numbers', (
        SELECT json_agg(a.attnum ORDER BY a.attnum)
        FROM pg_attribute a
        JOIN pg_class c ON c.oid = a.attrelid
        JOIN pg_attribute created ON created.attrelid = c.oid AND created.attnum = -1
        WHERE a.attrelid = wanted.oid AND a.attnum > 0 AND NOT a.attisdropped
            AND (a.attgenerated = 's' OR NOT (a.atthasmissing
                OR a.xmin = created.xmin AND a.cmin::text::int8 - created.cmin::text::int8 IN (0, 1)
                OR a.xmin = c.xmin AND a.cmin = c.cmin AND a.attnum = c.relnatts))),
    'columns', described.facts
))::text AS facts
FROM unnest($1::oid[]) AS wanted (oid)
LEFT JOIN described ON described.attrelid = wanted.oid
LEFT JOIN indexes first ON first.indrelid = wanted.oid AND first.place = 1
LEFT JOIN (
    SELECT DISTINCT ON (indrelid) * FROM indexes WHERE NOT is_ambiguous ORDER BY indrelid, place
) best ON best.indrelid = wanted.oid

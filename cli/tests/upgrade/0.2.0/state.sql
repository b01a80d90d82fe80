-- Describes the rows and the schema at the end of the workload, alike on every server version.
SELECT string_agg(line, E'\n' ORDER BY line COLLATE "C") FROM (
    SELECT 'row item' || item::text FROM item
    UNION ALL SELECT 'row price' || price::text FROM price
    UNION ALL SELECT 'row review' || review::text FROM review
    UNION ALL SELECT 'row stock' || stock::text FROM stock
    UNION ALL SELECT 'row titles' || titles::text FROM titles
    UNION ALL SELECT 'enum ' || enum_range(NULL::mood)::text
    UNION ALL SELECT concat_ws(' ', 'relation', relname, relkind) FROM pg_class
    WHERE relnamespace = 'public'::regnamespace
    UNION ALL SELECT concat_ws(' ', 'column', relname || '.' || attname,
        format_type(atttypid, atttypmod), CASE WHEN attnotnull THEN 'NOT NULL' END,
        CASE attidentity WHEN 'a' THEN 'IDENTITY' END, pg_get_expr(adbin, adrelid))
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'
    UNION ALL SELECT concat_ws(' ', 'constraint', conname, pg_get_constraintdef(oid))
    FROM pg_constraint WHERE connamespace = 'public'::regnamespace AND contype <> 'n'
    UNION ALL SELECT 'index ' || indexdef FROM pg_indexes WHERE schemaname = 'public'
) AS lines (line)

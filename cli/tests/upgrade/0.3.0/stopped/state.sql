-- Describes the rows and the valid indexes at the end of the workload.
SELECT string_agg(line, E'\n' ORDER BY line COLLATE "C") FROM (
    SELECT 'row item' || item::text FROM item
    UNION ALL SELECT 'row stock' || stock::text FROM stock
    UNION ALL SELECT 'index ' || pg_get_indexdef(indexrelid) FROM pg_index
    WHERE indisvalid AND indrelid IN ('item'::regclass, 'stock'::regclass)
) AS lines (line)

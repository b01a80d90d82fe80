WITH slot AS (
    SELECT slot_name::text AS name, plugin = 'pgoutput' AS has_publication
    FROM pg_replication_slots
    WHERE database = current_database() AND NOT temporary AND NOT starts_with(slot_name, $2::text)
    UNION ALL SELECT slot_name::text, true FROM ({slots}) recorded
    WHERE slot_name NOT IN (SELECT slot_name FROM pg_replication_slots)
), reader AS (
    -- The server does not store a slot's publications. init gives both the same name.
    SELECT name, true AS is_slot,
        CASE WHEN has_publication THEN regexp_replace(name, '_moved$', '') END AS publication
    FROM slot
    -- Without the capture, a slot on a standby shows only in that standby's physical slot.
    UNION ALL SELECT pubname::text, false, pubname::text FROM pg_publication
    WHERE starts_with(pubname, 'walbraid_')
        AND NOT EXISTS (SELECT FROM slot WHERE name IN (pubname::text, pubname::text || '_moved'))
        AND EXISTS (
            SELECT FROM pg_replication_slots
            WHERE slot_type = 'physical' AND catalog_xmin IS NOT NULL)
), published AS MATERIALIZED (
    SELECT t.pubname::text AS pubname, coalesce(part.relid::oid, c.oid) AS id,
        coalesce(to_jsonb(t) ->> 'rowfilter', 'true') AS row_filter
    FROM pg_publication_tables t JOIN pg_namespace n ON n.nspname = t.schemaname
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
    LEFT JOIN LATERAL pg_partition_tree(c.oid::regclass) part ON part.isleaf)
-- For the reader's tables: its row filter, and the stream's if that has the table too.
SELECT r.name, r.is_slot,
    CASE WHEN r.publication <> ALL ($1::text[]) AND r.publication IN (
        SELECT pubname::text FROM pg_publication WHERE NOT puballtables)
    THEN (
        SELECT jsonb_agg(DISTINCT jsonb_build_array(of_reader, of_stream))::text FROM (
            SELECT min(row_filter) FILTER (WHERE pubname = r.publication) AS of_reader,
                string_agg(row_filter, ' OR ') FILTER (WHERE pubname = ANY ($1::text[]))
                    AS of_stream
            FROM published GROUP BY id) pair
        WHERE of_reader IS NOT NULL)
    END AS filters
FROM reader r ORDER BY r.name

-- Decodes slot $1 up to position $3, or about $4 changes, and selects the tables that foreign
-- transactions have changed after position $2. No row value leaves the server.
--
-- The stream's own transactions record their progress, or contain a message with the prefix $5.
-- If $6 is "on", the server omits all that have a replication origin, which saves decoding ours.
WITH change AS (
    SELECT lsn, xid::text,
        data = 'message: transactional: 1 prefix: ' || $5::text || ', sz: 0 content:' AS is_claim,
        CASE WHEN data LIKE 'table %' THEN substring(
            CASE WHEN data LIKE '%: TRUNCATE: %' THEN data ELSE left(data, 300) END,
            '^table ((?:"[^"]*"|[^":])*):') END AS names
    FROM pg_logical_slot_peek_changes($1, $3, $4, 'only-local', $6::text, 'skip-empty-xacts', 'on')
), foreign_transaction AS (
    SELECT array_agg(DISTINCT names) AS lists FROM change GROUP BY xid
    HAVING max(lsn) > $2 AND bool_or(is_claim OR names IN ('walbraid.progress',
        'walbraid.table_sync', 'walbraid.copy_chunks', 'walbraid.parked')) IS NOT TRUE
), written AS (
    SELECT DISTINCT parse_ident(found[1]) AS parts
    FROM (SELECT DISTINCT unnest(lists) FROM foreign_transaction) t (names),
        regexp_matches(names, '(?:"[^"]*"|[^", ])+', 'g') found
)
SELECT (SELECT CASE WHEN count(*) >= $4 THEN max(lsn) ELSE $3 END FROM change) AS end_lsn,
    ARRAY(SELECT c.oid FROM written LEFT JOIN pg_namespace n ON nspname = parts[1]
        LEFT JOIN pg_class c ON relnamespace = n.oid AND relname = parts[2]
        WHERE parts[1] NOT IN ('walbraid', 'walbraid_ddl')) AS relations

-- The key columns of the tables in $1 whose equal values may have different hashes: each with its
-- table and the reason. This is the body of walbraid.unmatched_keys, and a query of `check`.
WITH RECURSIVE part (relation, name, type, collation_id, has_own_equality) AS (
    SELECT indrelid, attname, atttypid, attcollation,
        NOT (opcdefault OR p.oid < 10000 AND opcname <> 'record_image_ops')
        OR indcollation[n] <> attcollation AND EXISTS (
            SELECT FROM pg_collation
            WHERE oid IN (indcollation[n], attcollation) AND NOT collisdeterministic)
    FROM (
        SELECT DISTINCT ON (indrelid) * FROM pg_index
        WHERE indrelid = ANY ($1) AND (indisprimary OR indisreplident)
            AND indimmediate AND indisvalid
        ORDER BY indrelid, indisprimary DESC) i
    CROSS JOIN generate_series(0, indnkeyatts - 1) n
    JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n]
    JOIN pg_opclass p ON p.oid = indclass[n]
    UNION
    SELECT relation, name, inner_type, coalesce(inner_collation, collation_id),
        has_own_equality OR is_special
    FROM part JOIN pg_type t ON t.oid = type, LATERAL (
        SELECT typbasetype, NULL::oid, false WHERE typtype = 'd'
        UNION ALL SELECT typelem, NULL, false
            WHERE typtype = 'b' AND typoutput = 'array_out'::regproc
        UNION ALL SELECT rngtypid, NULL, false FROM pg_range
            WHERE typtype = 'm' AND rngmultitypid = type
        UNION ALL SELECT atttypid, attcollation, false FROM pg_attribute
            WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT rngsubtype, NULL,
                NOT (SELECT opcdefault FROM pg_opclass WHERE oid = rngsubopc) OR EXISTS (
                    SELECT FROM pg_collation WHERE oid = rngcollation AND NOT collisdeterministic)
            FROM pg_range WHERE rngtypid = type) inside (inner_type, inner_collation, is_special)
)
SELECT DISTINCT ON (relation, name) relation, name::text, CASE WHEN has_own_equality
    THEN 'it is compared by a special operator class or collation'
    ELSE format('equal values of type %s can be spelled differently', type::regtype) END
FROM part JOIN pg_type t ON t.oid = type
WHERE has_own_equality OR typtype = 'b' AND typoutput <> 'array_out'::regproc
    AND CASE WHEN type < 10000 THEN typname = 'tsquery' OR starts_with(typname, 'reg')
            OR typname = 'name' AND EXISTS (
                SELECT FROM pg_collation WHERE oid = collation_id AND NOT collisdeterministic)
        ELSE typname NOT IN ('citext', 'hstore', 'ltree') AND NOT EXISTS (
            -- The operator class declares that equal values are identical.
            SELECT FROM pg_opclass JOIN pg_amproc ON amprocfamily = opcfamily
            WHERE opcintype = type AND opcdefault AND amproclefttype = type
                AND amproc = 'btequalimage'::regproc) END
ORDER BY relation, name

-- Leaves one row in pg_temp.unmatched for each identity on which the table, the copy and the parked
-- changes disagree. `RowTally` explains its columns. An odd place is a version that a change adds.
CREATE TEMPORARY TABLE unmatched ON COMMIT DROP AS
SELECT * FROM (
    SELECT id,
        CASE WHEN NOT is_unique THEN greatest(least(own, own + added - copied), 0)
            WHEN copied = 0 AND last_place IS NULL THEN own ELSE 0 END AS kept,
        CASE WHEN NOT is_unique THEN greatest(added - copied, 0)
            WHEN copied = 0 AND last_place % 2 = 1 THEN 1 ELSE 0 END AS purged,
        greatest(copied - own - added, 0) AS lacking,
        differs AND copied > 0 AND last_place IS NULL AS is_different,
        is_unique AND own + added > 1 AND added > 0 AS is_reused,
        is_unique AND own > 1 AND (copied > 0 OR last_place IS NOT NULL) AS is_repeated
    FROM (
        SELECT id, is_unique, sum(own) AS own, sum(copied) AS copied, max(place) AS last_place,
            coalesce(sum((place % 2)::int4 * 2 - 1), 0) AS added,
            min(content) <> max(content) AS differs
        FROM pg_temp.versions GROUP BY id, is_unique) sums) judged
WHERE kept + purged + lacking > 0 OR is_different OR is_reused OR is_repeated

-- Version 5: a local delete writes one index entry, and finding a key's newest tombstone does not
-- read its older ones.

-- The tombstones of local deletes, until a consumer adds their commit time and moves them into the
-- parent. The local deletes of one key wait for each other, so they commit in the order of
-- created_at.
CREATE TABLE walbraid.new_tombstones () INHERITS (walbraid.tombstones) WITH (vacuum_truncate = off);
CREATE INDEX ON walbraid.new_tombstones (relation, key_hash, created_at);
ALTER TABLE walbraid.new_tombstones REPLICA IDENTITY FULL;

-- The planner would scan both parts of a union with a bitmap, which reads every entry. A query
-- should therefore ask for one value of is_new.
CREATE OR REPLACE VIEW walbraid.delete_times AS
    SELECT relation, origin, coalesce(commit_time, 'infinity') AS time_bound, false AS is_new
    FROM ONLY walbraid.tombstones
    UNION ALL SELECT relation, NULL, 'infinity', true FROM walbraid.new_tombstones;

-- A plan that was made while the table was empty is kept. The predicates are always true, but they
-- hide each index from the queries that it would serve only by its first column.
DROP INDEX walbraid.tombstones_relation_key_hash_idx, walbraid.tombstones_relation_coalesce_idx;
CREATE INDEX tombstones_by_key ON walbraid.tombstones
    (relation, key_hash, (coalesce(origin, '') COLLATE "C"), coalesce(commit_time, created_at))
    WHERE key_hash IS NOT NULL;
CREATE INDEX tombstones_by_time ON walbraid.tombstones (relation, coalesce(commit_time, 'infinity'))
    WHERE coalesce(commit_time, 'infinity') IS NOT NULL;

-- The order is part of these views, because the planner moves none through a security barrier.
CREATE VIEW walbraid.newest_tombstones WITH (security_barrier) AS
    SELECT relation, key_hash, coalesce(origin, '') COLLATE "C" AS deleter, xid, xmin AS writer,
        commit_time, created_at
    FROM ONLY walbraid.tombstones WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE')
    ORDER BY 1 DESC, 2 DESC, 3 DESC, coalesce(commit_time, created_at) DESC;
CREATE VIEW walbraid.newest_new_tombstones WITH (security_barrier) AS
    SELECT relation, key_hash, xid, xmin AS writer, created_at
    FROM walbraid.new_tombstones WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE')
    ORDER BY 1 DESC, 2 DESC, created_at DESC;
GRANT SELECT ON walbraid.newest_tombstones, walbraid.newest_new_tombstones TO PUBLIC;

-- The newest delete of a key, or TRUNCATE of its table. All fields are NULL if there is none. It
-- reads one tombstone of each origin. This node sorts last.
CREATE OR REPLACE FUNCTION walbraid.last_delete(tracked oid, hash bytea)
RETURNS walbraid.row_version LANGUAGE plpgsql SET enable_sort = off AS $$
DECLARE
    newest walbraid.row_version;
    wanted bytea;
    one record;
    deleted_at timestamptz;
BEGIN
    SELECT xid::text::xid, coalesce(pg_xact_commit_timestamp(writer), created_at)
    INTO newest.writer, newest.commit_time FROM walbraid.newest_new_tombstones
    WHERE relation = tracked AND key_hash = hash LIMIT 1;
    FOREACH wanted IN ARRAY ARRAY[hash, ''] LOOP
        SELECT * INTO one FROM walbraid.newest_tombstones
        WHERE relation = tracked AND key_hash = wanted LIMIT 1;
        WHILE one.deleter IS NOT NULL LOOP
            deleted_at := coalesce(
                one.commit_time, pg_xact_commit_timestamp(one.writer), one.created_at);
            IF deleted_at < newest.commit_time THEN
                NULL;
            ELSIF walbraid.remote_wins(nullif(one.deleter, ''), deleted_at, newest) THEN
                newest := (NULL, NULL, one.xid::text::xid, NULL, NULL, nullif(one.deleter, ''),
                    deleted_at);
            END IF;
            EXIT WHEN one.deleter = '';
            SELECT * INTO one FROM walbraid.newest_tombstones
            WHERE relation = tracked AND key_hash = wanted AND deleter < one.deleter LIMIT 1;
        END LOOP;
    END LOOP;
    RETURN newest;
END
$$;

-- Prunes up to `batch` tombstones of one source, and returns their number.
CREATE OR REPLACE FUNCTION walbraid.prune_source(wanted text, batch integer) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    horizon pg_lsn := (SELECT coalesce(min(lsn), 'FFFFFFFF/0') FROM walbraid.confirmed(wanted));
    cutoff timestamptz := now() - (SELECT max(max_retention) FROM walbraid.tracking);
    expired record;
BEGIN
    IF EXISTS (
        SELECT FROM walbraid.tracking t
        JOIN pg_replication_slots s ON s.slot_name = ANY (t.feedback_slots)
        WHERE NOT EXISTS (
            SELECT FROM walbraid.tracking
            WHERE feedback @> jsonb_build_array(jsonb_build_object('slot', s.slot_name))))
    THEN
        horizon := '0/0';
    END IF;
    -- While a peer is silent, the tombstones pile up and none is due.
    IF (SELECT lsn < horizon OR created_at < cutoff FROM ONLY walbraid.tombstones
        WHERE source = wanted AND lsn IS NOT NULL ORDER BY lsn LIMIT 1) IS NOT TRUE
    THEN
        RETURN 0;
    END IF;
    WITH pruned AS (
        DELETE FROM ONLY walbraid.tombstones WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM (
                SELECT ctid, lsn, created_at FROM ONLY walbraid.tombstones
                WHERE source = wanted AND lsn IS NOT NULL ORDER BY lsn LIMIT batch) oldest
            WHERE lsn < horizon OR created_at < cutoff))
        RETURNING relation, key_hash, lsn, commit_time),
    summarized AS (
        INSERT INTO walbraid.expired_deletes AS e
        SELECT relation, substr(key_hash, 1, 2), max(commit_time) FROM pruned
        WHERE lsn >= horizon GROUP BY 1, 2
        ON CONFLICT (relation, hash_prefix)
        DO UPDATE SET commit_time = greatest(e.commit_time, excluded.commit_time))
    SELECT count(*), max(lsn) AS lsn, max(commit_time) AS commit_time INTO expired FROM pruned;
    UPDATE walbraid.tracking t
    SET expired_through = greatest(expired_through, expired.commit_time),
        expired_lsn = pg_current_wal_insert_lsn()
    FROM walbraid.confirmed(wanted) c WHERE c.stream = t.stream AND c.lsn <= expired.lsn;
    RETURN expired.count;
END
$$;

-- One round of maintenance. Returns the number of tombstones that it changed or pruned.
CREATE OR REPLACE FUNCTION walbraid.prune_tombstones(batch integer) RETURNS bigint LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    current text := '';
    changed bigint;
    moved bigint;
BEGIN
    IF NOT pg_try_advisory_xact_lock(2002873442, 1953459554) THEN
        RETURN 0;
    END IF;
    -- The commit time is copied because VACUUM eventually truncates pg_commit_ts.
    UPDATE ONLY walbraid.tombstones
    SET lsn = (SELECT pg_current_wal_insert_lsn()),
        commit_time = coalesce(commit_time, pg_xact_commit_timestamp(xmin), created_at)
    WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM ONLY walbraid.tombstones WHERE source = '' AND lsn IS NULL LIMIT batch));
    GET DIAGNOSTICS changed = ROW_COUNT;
    WITH recorded AS (
        DELETE FROM walbraid.new_tombstones WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM walbraid.new_tombstones ORDER BY relation, key_hash LIMIT batch))
        RETURNING relation, key_hash, xid, created_at,
            pg_xact_commit_timestamp(xmin) AS commit_time)
    INSERT INTO walbraid.tombstones (relation, key_hash, xid, created_at, commit_time, lsn)
    SELECT relation, key_hash, xid, created_at, coalesce(commit_time, created_at),
        (SELECT pg_current_wal_insert_lsn())
    FROM recorded;
    GET DIAGNOSTICS moved = ROW_COUNT;
    changed := changed + moved;
    WHILE current IS NOT NULL LOOP
        changed := changed + walbraid.prune_source(current, batch);
        SELECT min(source) INTO current FROM ONLY walbraid.tombstones WHERE source > current;
    END LOOP;
    UPDATE walbraid.tracking t SET expired_through = NULL, expired_lsn = NULL
    FROM walbraid.confirmed('') c WHERE c.stream = t.stream AND c.lsn > t.expired_lsn;
    DELETE FROM walbraid.expired_deletes
    WHERE NOT EXISTS (SELECT FROM walbraid.tracking WHERE expired_through IS NOT NULL);
    RETURN changed;
END
$$;

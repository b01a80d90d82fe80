-- Version 4: who wrote or deleted a row, and whether a replicated change is newer.

-- A local row, or the delete of one. The origin is NULL for a local write.
CREATE TYPE walbraid.row_version AS (
    partition oid, place tid, writer xid, content jsonb, has_new_key boolean,
    origin text, commit_time timestamptz
);

CREATE VIEW walbraid.stream_origins AS
    SELECT o.roident, s.stream, o.roname
    FROM pg_replication_origin o LEFT JOIN walbraid.streams s ON starts_with(o.roname, concat_ws(
        '_', 'walbraid', (SELECT oid FROM pg_database WHERE datname = current_database()),
        s.stream, s.incarnation));
GRANT SELECT ON walbraid.stream_origins TO PUBLIC;

-- Adds the origin and commit time of the row's writer, if the server knows them. The origins of
-- `applying` are cached in a setting, which the optimistic statements read.
CREATE FUNCTION walbraid.with_commit(version walbraid.row_version, applying text)
RETURNS walbraid.row_version LANGUAGE plpgsql AS $$
DECLARE
    committed record;
    known oid[] := coalesce(nullif(current_setting('walbraid.origins', true), ''), '{}');
BEGIN
    IF current_setting('track_commit_timestamp') = 'off' THEN
        RETURN version;
    END IF;
    committed := pg_xact_commit_timestamp_origin(version.writer);
    version.commit_time := committed.timestamp;
    IF committed.roident = ANY (known) THEN
        version.origin := applying;
    ELSIF committed.roident <> 0 THEN
        SELECT coalesce(min(coalesce(stream, roname)), 'dropped origin ' || committed.roident)
        INTO version.origin FROM walbraid.stream_origins WHERE roident = committed.roident;
        IF version.origin = applying THEN
            PERFORM set_config('walbraid.origins', (known || committed.roident)::text, false);
        END IF;
    ELSE
        SELECT stream INTO version.origin FROM walbraid.streams
        WHERE stream = applying AND copied_at >= version.commit_time;
    END IF;
    RETURN version;
END
$$;

-- Whether the transaction used an origin of the stream, which is then cached.
CREATE FUNCTION walbraid.is_stream_writer(writer xid, applying text) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    RETURN (pg_xact_commit_timestamp_origin(writer)).roident <> 0 AND applying
        = (walbraid.with_commit((NULL, NULL, writer, NULL, NULL, NULL, NULL), applying)).origin;
END
$$;

-- Whether the stream wrote the row, or its writer is unknown. The planner inlines this function. No
-- origin has the id 65536; an empty array would make the comparison false for NULL.
CREATE FUNCTION walbraid.is_own_row(writer xid, applying text) RETURNS boolean LANGUAGE sql AS $$
    SELECT ((pg_xact_commit_timestamp_origin(writer)).roident = ANY (coalesce(
            nullif(current_setting('walbraid.origins', true), ''), '{65536}')::oid[])) IS NOT FALSE
        OR walbraid.is_stream_writer(writer, applying)
$$;

-- Changes of one stream never compete. A row without a commit time is very old, or was written by
-- the current transaction.
CREATE FUNCTION walbraid.remote_wins(
    stream text, remote_time timestamptz, version walbraid.row_version
) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF version.commit_time IS NULL OR version.origin = stream THEN
        RETURN true;
    ELSIF version.commit_time <> remote_time THEN
        RETURN remote_time > version.commit_time;
    END IF;
    IF stream IS DISTINCT FROM version.origin
        AND walbraid.node_of(stream) = walbraid.node_of(version.origin)
    THEN
        RAISE SQLSTATE 'WB010' USING
            MESSAGE = 'two nodes with the same system identifier and database name changed a row '
                'at the same time',
            HINT = 'Update the row again on the node whose version should win.';
    END IF;
    RETURN walbraid.node_of(stream) COLLATE "C" >= walbraid.node_of(version.origin);
END
$$;

-- The newest delete of a key, or TRUNCATE of its table. All fields are NULL if there is none.
CREATE FUNCTION walbraid.last_delete(tracked oid, hash bytea) RETURNS walbraid.row_version
LANGUAGE plpgsql AS $$
DECLARE
    newest walbraid.row_version;
    one record;
BEGIN
    FOR one IN
        SELECT origin, xid,
            coalesce(commit_time, pg_xact_commit_timestamp(writer), created_at) AS commit_time
        FROM walbraid.tombstones_writer WHERE relation = tracked AND key_hash IN (hash, '')
    LOOP
        CONTINUE WHEN one.commit_time < newest.commit_time;
        IF walbraid.remote_wins(one.origin, one.commit_time, newest) THEN
            newest := (NULL, NULL, one.xid::text::xid, NULL, NULL, one.origin, one.commit_time);
        END IF;
    END LOOP;
    RETURN newest;
END
$$;

-- Whether max_retention may have removed the tombstone of a later delete of this key.
CREATE FUNCTION walbraid.delete_expired(
    applying text, tracked oid, hash bytea, remote_time timestamptz
) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM walbraid.expired_deletes_writer e, walbraid.expiry_times t
        WHERE e.relation = tracked AND e.hash_prefix IN (substr(hash, 1, 2), '')
            AND t.stream = applying
            AND remote_time <= e.commit_time AND remote_time <= t.expired_through);
END
$$;

-- Whether an ALTER TABLE rewrote the row, which replaces its commit time. Such a transaction also
-- rebuilds every index. So does a TRUNCATE, but that leaves a tombstone.
CREATE FUNCTION walbraid.is_rewritten(tracked oid, version walbraid.row_version) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    IF version.place IS NULL OR version.origin IS NOT NULL
        OR pg_relation_filenode(version.partition) = version.partition
    THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
        WHERE i.indrelid = version.partition AND (i.indisprimary OR i.indisreplident)
            AND c.xmin = version.writer)
        AND (walbraid.last_delete(tracked, '')).commit_time IS DISTINCT FROM version.commit_time;
END
$$;

-- Waits for local transactions that committed before `remote_time` but are not visible yet, for
-- example because they wait for a synchronous standby. Once per transaction is enough.
CREATE FUNCTION walbraid.await_commits(remote_time timestamptz) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    deadline timestamptz;
BEGIN
    IF current_setting('walbraid.awaited_commits', true) = remote_time::text THEN
        RETURN;
    END IF;
    deadline := clock_timestamp() + nullif(current_setting('lock_timeout'), '0')::interval;
    WHILE EXISTS (
        SELECT FROM pg_locks WHERE granted GROUP BY virtualtransaction
        HAVING min(pg_xact_commit_timestamp(transactionid)) FILTER (WHERE mode = 'ExclusiveLock')
                <= remote_time
            AND bool_or(mode = 'RowExclusiveLock'
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())))
    LOOP
        IF clock_timestamp() > deadline THEN
            RAISE lock_not_available USING MESSAGE = 'an earlier local commit is not visible yet';
        END IF;
        PERFORM pg_sleep(0.01);
    END LOOP;
    PERFORM set_config('walbraid.awaited_commits', remote_time::text, true);
END
$$;

-- A missing row cannot be locked, so one stream's INSERT and another's DELETE of it would not see
-- each other. The first takes this advisory lock shared, the second exclusively. Keys share 128
-- locks, so that a large transaction cannot fill the lock table.
CREATE FUNCTION walbraid.key_lock(hash bytea) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT x'77616c626b657900'::bigint + get_byte(hash, 0) % 128
$$;

-- Called after a key was written; fails with `code` if the key has a later delete. Another
-- transaction may have deleted it in the meantime, and only a new snapshot shows its tombstone.
CREATE FUNCTION walbraid.recheck_deletes(
    stream text, tracked oid, hash bytea, remote_time timestamptz, code text DEFAULT '40001'
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- An assignment is cheaper than PERFORM.
    locked boolean := pg_advisory_xact_lock_shared(walbraid.key_lock(hash)) IS NOT NULL;
BEGIN
    PERFORM FROM walbraid.tombstones_writer WHERE relation = tracked AND key_hash IN (hash, '')
    UNION ALL SELECT FROM walbraid.expiry_times WHERE expired_through >= remote_time;
    IF FOUND THEN
        IF NOT walbraid.remote_wins(stream, remote_time, walbraid.last_delete(tracked, hash)) THEN
            RAISE USING ERRCODE = code, MESSAGE = 'the row was deleted concurrently';
        ELSIF walbraid.delete_expired(stream, tracked, hash, remote_time) THEN
            RAISE SQLSTATE 'WB010' USING
                MESSAGE = format('inserting into %s could undo a later delete: '
                    'conflicts.max_retention has removed tombstones that were still needed',
                    tracked::regclass),
                HINT = 'To accept that, run DELETE FROM walbraid.expired_deletes on the '
                    'subscriber, restart the consumer, and run `walbraid verify` afterwards.';
        END IF;
    END IF;
END
$$;

-- After a unique violation, the consumer reruns the transaction and checks each row.
CREATE FUNCTION walbraid.request_rerun() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RAISE unique_violation USING MESSAGE = 'walbraid retries this transaction with conflict checks';
END
$$;

-- Waits until the local clock has passed a remote commit. Otherwise a later local write of the same
-- row could get an earlier time, and lose on the other nodes.
CREATE FUNCTION walbraid.await_clock(remote_time timestamptz, limit_ms bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    ahead interval := remote_time - clock_timestamp();
BEGIN
    IF ahead > limit_ms * interval '1 ms' THEN
        RAISE SQLSTATE 'WB010' USING
            MESSAGE = format('clock skew: the commit time is %s in the future', ahead),
            HINT = 'Synchronize the clocks of both servers, or raise conflicts.max_clock_skew.';
    ELSIF ahead >= '0' THEN
        PERFORM pg_sleep_for(ahead + '1 ms');
    END IF;
    RETURN true;
END
$$;

-- Requests a rerun unless plain INSERTs into these tables were safe. It is declared STABLE so that
-- the planner inlines it, and drops the unused branch of the inner CASE.
CREATE FUNCTION walbraid.check_inserts(
    applying text, tables oid[], skew_ms bigint, remote_time timestamptz
) RETURNS SETOF boolean LANGUAGE sql STABLE AS $$
    SELECT true WHERE CASE
        WHEN EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE CASE WHEN cardinality(tables) = 1
                    THEN relation = tables[1] ELSE relation = ANY (tables) END
                AND time_bound >= remote_time AND origin IS DISTINCT FROM applying)
        OR EXISTS (
            SELECT FROM walbraid.expiry_times
            WHERE stream <> applying OR expired_through >= remote_time)
        THEN walbraid.request_rerun()
        WHEN remote_time >= clock_timestamp() THEN walbraid.await_clock(remote_time, skew_ms) END
$$;

-- Version 5: a replicated change that could undo an untracked delete marks its table.
--
-- A local delete without a tombstone does harm only if an older change of a peer then writes the
-- missing row. Such a change is older than the time since which the table's deletes are tracked.

-- That time. It is infinite while deletes are not tracked in every session, or their keys cannot be
-- matched.
CREATE FUNCTION walbraid.read_tracked_since(tables oid[]) RETURNS timestamptz LANGUAGE plpgsql AS $$
DECLARE
    relation oid;
    state record;
    since timestamptz := '-infinity';
BEGIN
    FOREACH relation IN ARRAY tables LOOP
        state := walbraid.inspect_triggers(relation);
        -- A primary key compares by its columns' own operators and collations.
        IF state.has_exotic_key
            OR EXISTS (SELECT FROM pg_index WHERE indrelid = relation AND indisreplident)
        THEN
            state.fits_key := state.fits_key
                AND NOT EXISTS (SELECT FROM walbraid.unmatched_keys(ARRAY[relation]));
        END IF;
        IF walbraid.misses_replica_role(relation) AND walbraid.is_two_way() THEN
            state.enabled_since := 'infinity';
        END IF;
        since := greatest(
            since, CASE WHEN state.fits_key THEN state.enabled_since ELSE 'infinity' END);
    END LOOP;
    RETURN since;
END
$$;

-- Declared IMMUTABLE, so that a prepared statement evaluates it only when it is planned. That is
-- sound if the statement depends on the tables and its transaction has written to them: any change
-- of their triggers waits for that transaction, and invalidates the plan. The inner function is
-- VOLATILE, so it takes a snapshot of its own, after those locks.
CREATE FUNCTION walbraid.tracked_since(tables oid[]) RETURNS timestamptz
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN walbraid.read_tracked_since(tables);
END
$$;

CREATE OR REPLACE FUNCTION walbraid.was_untracked(relation oid, since timestamptz) RETURNS boolean
LANGUAGE sql AS $$
    SELECT since <= walbraid.read_tracked_since(ARRAY[relation])
$$;

-- Has the transaction mark the table when it commits, if a peer may have applied an untracked
-- delete. Nobody else can have deleted from a table that this transaction created.
CREATE FUNCTION walbraid.note_untracked(relation oid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry text := concat(' ', relation, ' untracked_deletes,');
    noted text := coalesce(current_setting('walbraid.missed_updates', true), '');
BEGIN
    IF strpos(noted, entry) = 0 THEN
        IF walbraid.is_sent(relation) AND NOT walbraid.is_new_table(relation) THEN
            PERFORM set_config('walbraid.missed_updates', noted || entry, true);
        END IF;
    END IF;
END
$$;

-- A change of one partition's triggers invalidates no plan for the whole table, so without the
-- event trigger a consumer may have undone a delete without noticing.
CREATE FUNCTION walbraid.mark_lapsed_partitions(tracked oid) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM walbraid.lapsed_partitions(tracked) p WHERE NOT walbraid.is_unwritten(p))
        AND walbraid.is_sent(tracked)
    THEN
        PERFORM walbraid.mark_table(tracked, 'untracked_deletes',
            'the triggers that track deletes were disabled on a partition');
    END IF;
END
$$;

-- Called after a key was written; fails with `code` if the key has a later delete. Another
-- transaction may have deleted it in the meantime, and only a new snapshot shows its tombstone.
CREATE FUNCTION walbraid.recheck_key(
    stream text, tracked oid, hash bytea, remote_time timestamptz, code text, since timestamptz
) RETURNS void LANGUAGE plpgsql SET enable_bitmapscan = off AS $$
DECLARE
    -- An assignment is cheaper than PERFORM.
    locked boolean := pg_advisory_xact_lock_shared(walbraid.key_lock(hash)) IS NOT NULL;
BEGIN
    IF remote_time <= since THEN
        PERFORM walbraid.note_untracked(tracked);
    END IF;
    PERFORM FROM walbraid.tombstones_writer WHERE relation = tracked AND key_hash IN (hash, '')
    UNION ALL SELECT FROM walbraid.expiry_times WHERE expired_through >= remote_time LIMIT 1;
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

-- The planner inlines this function, so walbraid.tracked_since sees a constant.
CREATE OR REPLACE FUNCTION walbraid.recheck_deletes(
    stream text, tracked oid, hash bytea, remote_time timestamptz, code text DEFAULT '40001'
) RETURNS void LANGUAGE sql AS $$
    SELECT walbraid.recheck_key(
        stream, tracked, hash, remote_time, code, walbraid.tracked_since(ARRAY[tracked]))
$$;

-- Requests a rerun unless plain INSERTs into these tables were safe. It is declared STABLE so that
-- the planner inlines it, and drops the unused branch of the inner CASE.
CREATE OR REPLACE FUNCTION walbraid.check_inserts(
    applying text, tables oid[], skew_ms bigint, remote_time timestamptz
) RETURNS SETOF boolean LANGUAGE sql STABLE AS $$
    SELECT true WHERE CASE
        WHEN remote_time <= walbraid.tracked_since(tables) OR EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE is_new AND CASE WHEN cardinality(tables) = 1
                THEN relation = tables[1] ELSE relation = ANY (tables) END)
        OR EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE NOT is_new AND CASE WHEN cardinality(tables) = 1
                    THEN relation = tables[1] ELSE relation = ANY (tables) END
                AND time_bound >= remote_time AND origin IS DISTINCT FROM applying)
        OR EXISTS (
            SELECT FROM walbraid.expiry_times
            WHERE stream <> applying OR expired_through >= remote_time)
        THEN walbraid.request_rerun()
        WHEN remote_time >= clock_timestamp() THEN walbraid.await_clock(remote_time, skew_ms) END
$$;

-- Resolves an UPDATE or DELETE whose row is missing or was written by another origin. Returns
-- whether to apply the change, or NULL if it lost by time.
CREATE OR REPLACE FUNCTION walbraid.admit_change(
    entry walbraid.conflicts, plan jsonb, version walbraid.row_version, hash bytea
) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    kind text := entry.operation || '_missing';
    obstacle text := plan ->> 'incomplete';
    expired timestamptz;
BEGIN
    IF version.place IS NOT NULL THEN
        IF version.commit_time IS NULL OR version.origin = entry.stream THEN
            RETURN true;
        END IF;
        kind := entry.operation || '_origin_differs';
        IF plan -> 'resolutions' ->> kind <> 'last_update_wins' THEN
            obstacle := NULL;
        END IF;
    ELSIF entry.operation = 'update' AND (plan -> 'tracks_deletes')::boolean THEN
        version := walbraid.last_delete((plan ->> 'relation')::oid, hash);
        IF version.origin = entry.stream THEN
            version := NULL;
        ELSIF version.commit_time IS NOT NULL THEN
            kind := 'update_deleted';
        ELSIF walbraid.was_untracked((plan ->> 'relation')::oid, entry.remote_commit_time) THEN
            entry.note := 'the row may have been deleted before deletes were tracked on this table';
            -- Inserting the row could undo a later delete. Skipping the change marks the table.
            IF (plan -> 'converges')::boolean AND walbraid.is_sent((plan ->> 'relation')::oid)
                AND plan -> 'resolutions' ->> kind <> 'error'
            THEN
                plan := jsonb_set(plan, '{resolutions,update_missing}', '"skip"');
            END IF;
        ELSE
            SELECT expired_through INTO expired
            FROM walbraid.tracking_writer WHERE stream = entry.stream;
        END IF;
        IF expired IS NOT NULL THEN
            entry.note := 'the row may have been deleted: '
                'conflicts.max_retention has removed tombstones that were still needed';
            IF (plan -> 'converges')::boolean AND walbraid.delete_expired(
                entry.stream, (plan ->> 'relation')::oid, hash, entry.remote_commit_time)
            THEN
                obstacle := 'inserting it could undo a later delete';
            END IF;
        END IF;
    END IF;
    IF walbraid.resolve(entry, plan, kind, version,
        walbraid.remote_wins(entry.stream, entry.remote_commit_time, version), obstacle)
    THEN
        RETURN true;
    END IF;
    RETURN nullif(plan -> 'resolutions' ->> kind = 'last_update_wins', true);
END
$$;

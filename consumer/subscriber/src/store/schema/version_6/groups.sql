-- Version 6: a stream that compares commit times can apply several transactions as one *group*.
--
-- All rows of a group get one commit time. A stored time is compared only with the changes of
-- another origin, so that is harmless while the stream is the only one into the database.

-- PostgreSQL looks for a deadlock once, after deadlock_timeout, and cancels the session that looks.
-- It finds a cycle through a group only while the group waits too. A group therefore has the
-- shortest lock timeout. NOWAIT cannot replace that, because an INSERT has no such option.
--
-- A group also calls this function between its statements, and ends before a session that waits for
-- it looks.
CREATE FUNCTION walbraid.yield_to_waiters() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    long_ago timestamptz := clock_timestamp() - current_setting('deadlock_timeout')::interval / 2;
BEGIN
    IF now() < long_ago THEN
        PERFORM FROM pg_locks
        WHERE CASE WHEN waitstart < long_ago
            THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END;
        IF FOUND THEN
            RAISE lock_not_available USING MESSAGE =
                'walbraid retries these transactions, because another session waits for them';
        END IF;
    END IF;
END
$$;

-- The first statement of a group, whose latest commit time is `latest`. The order matters: a stream
-- that is set up after the check carries only writes that are later than the whole group. The lock
-- is that of walbraid.switch_tracking, so such a stream applies nothing until the group has ended.
CREATE FUNCTION walbraid.begin_group(latest timestamptz, skew_ms bigint) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM walbraid.await_clock(latest, skew_ms);
    IF pg_try_advisory_xact_lock_shared(2002873442, 1937205620) THEN
        IF (SELECT count(stream) FROM walbraid.streams) = 1 THEN
            PERFORM set_config('lock_timeout', '1', true);
            RETURN;
        END IF;
    END IF;
    RAISE SQLSTATE 'WB013' USING MESSAGE =
        'walbraid retries these transactions separately, because the database has another stream';
END
$$;

-- Whether a row that the stream inserts at or after `remote_time` can have a later delete.
CREATE FUNCTION walbraid.may_have_later_deletes(
    applying text, tracked oid, remote_time timestamptz
) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM walbraid.delete_times WHERE is_new AND relation = tracked)
        OR EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE NOT is_new AND relation = tracked
                AND time_bound >= remote_time AND origin IS DISTINCT FROM applying)
        OR EXISTS (SELECT FROM walbraid.expiry_times WHERE expired_through >= remote_time);
END
$$;

-- A stream can carry changes from before it was set up, for example if it joins an existing topic.
-- They cannot compete with what the database has applied alone: those rows have the times of their
-- groups, and those deletes have no tombstones. Such a change marks its table.
CREATE FUNCTION walbraid.read_join_time() RETURNS timestamptz LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM walbraid.lanes JOIN walbraid.tracking_writer USING (stream) WHERE epoch > 0;
    RETURN CASE WHEN FOUND THEN clock_timestamp() END;
END
$$;
ALTER TABLE walbraid.streams ADD COLUMN joined_at timestamptz;
ALTER TABLE walbraid.streams ALTER COLUMN joined_at SET DEFAULT walbraid.read_join_time();
COMMENT ON COLUMN walbraid.streams.joined_at IS
    'when setup announced the stream; null unless another one that tracks deletes had run by then';

CREATE OR REPLACE FUNCTION walbraid.mark_at_commit() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO walbraid.out_of_sync_writer AS m
        (stream, table_schema, table_name, cause, subject, reason, seen_lsn)
    SELECT l.stream, walbraid.stored_name(n.nspname), walbraid.stored_name(c.relname),
        coalesce(noted[2], 'update_missing'), '', walbraid.describe_note(noted[2]), NEW.end_lsn
    FROM walbraid.lanes l,
        string_to_table(current_setting('walbraid.missed_updates'), ',') entry,
        string_to_array(trim(entry), ' ') noted,
        pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE l.id = NEW.lane_id AND c.oid = noted[1]::oid
    ORDER BY c.oid, noted
    ON CONFLICT (stream, table_schema, table_name, cause, subject)
    DO UPDATE SET repairing = false, seen_lsn = greatest(m.seen_lsn, excluded.seen_lsn);
    RETURN NEW;
END
$$;

-- The reason of the mark for a cause in walbraid.missed_updates.
CREATE FUNCTION walbraid.describe_note(cause text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE coalesce(cause, 'update_missing')
        WHEN 'update_missing' THEN 'an UPDATE found no row on the subscriber and was skipped'
        WHEN 'old_shape'
        THEN 'the publisher wrote rows before it had a new column, so its values may differ'
        WHEN 'joined' THEN 'it received changes from before this stream was set up, which cannot '
            'be compared with those that another stream had already applied'
        ELSE 'a replicated row may have undone a local delete that was not tracked' END
$$;

-- Version 6: a stream that compares commit times can apply several transactions as one *group*.
--
-- All rows of a group get one commit time. A stored time is compared only with the changes of
-- another origin, so that is harmless while the stream is the only one into the database.

-- PostgreSQL looks for a deadlock once, after deadlock_timeout, and cancels the session that looks.
-- A group therefore gives up much sooner. It all but stops waiting before any session that waits
-- for one of its rows can have waited that long.
CREATE FUNCTION walbraid.limit_group_waits() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    patience interval := current_setting('deadlock_timeout');
    allowed interval := least(
        '50 ms', patience / 20, nullif(current_setting('lock_timeout')::interval, '0'));
BEGIN
    IF clock_timestamp() - now() > patience / 2 THEN
        allowed := '0';
    END IF;
    PERFORM set_config(
        'lock_timeout', greatest(1, extract(epoch FROM allowed) * 1000)::integer::text, true);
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
            PERFORM walbraid.limit_group_waits();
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

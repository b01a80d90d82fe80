-- Version 7: when a stream ended, and a record of that end which outlives the stream.
ALTER TABLE walbraid.streams ADD COLUMN stream_ended_at timestamptz;

COMMENT ON COLUMN walbraid.streams.stream_ended_at IS
    'when the lanes were fenced; valid while stream_end is';

CREATE TABLE walbraid.ended_streams (
    stream     text PRIMARY KEY,
    stream_end text NOT NULL,
    ended_at   timestamptz,
    last_lsn   pg_lsn,
    successor  text
);

COMMENT ON TABLE walbraid.ended_streams IS
    'the streams that a switch or a reversal has removed; setup refuses them until a teardown';
COMMENT ON COLUMN walbraid.ended_streams.stream_end IS 'switched or reversed';
COMMENT ON COLUMN walbraid.ended_streams.last_lsn IS
    'the publisher''s position up to which this database has its transactions';
COMMENT ON COLUMN walbraid.ended_streams.successor IS 'the stream in the other direction, if any';

-- A role keeps its access to a stream's record when the stream ends.
DO $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT a.privilege_type,
            CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.streams'::regclass
            AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    LOOP
        EXECUTE format('GRANT %s ON walbraid.ended_streams TO %s', one.privilege_type, one.role);
    END LOOP;
END
$$;

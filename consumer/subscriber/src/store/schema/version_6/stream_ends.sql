-- Version 6: how a stream ended, whether a reversal created it, and the records of promotions.

-- Earlier releases created this table at the first promotion. A row goes with the lanes, as their
-- fence does.
DO $$
BEGIN
    IF to_regclass('walbraid.promotions') IS NULL THEN
        CREATE TABLE walbraid.promotions (
            lane_id             integer PRIMARY KEY
                REFERENCES walbraid.lanes (id) ON DELETE CASCADE,
            complete_lsn        pg_lsn,
            complete_time       timestamptz,
            reached_lsn         pg_lsn,
            transactions_beyond bigint,
            is_short_of_target  boolean,
            is_finished         boolean NOT NULL DEFAULT false,
            target_lsn          pg_lsn,
            target_time_us      bigint
        );
    END IF;
END
$$;

COMMENT ON TABLE walbraid.promotions IS
    'one row for each promoted stream; with complete_lsn, its topic is no longer read';

ALTER TABLE walbraid.streams ADD COLUMN stream_end text, ADD COLUMN is_reversal boolean;

COMMENT ON COLUMN walbraid.streams.stream_end IS
    'promoted, reversing, reversed, reversal_failed, switching or switched; '
    'valid while a lane has the highest epoch';
COMMENT ON COLUMN walbraid.streams.is_reversal IS
    'true if cutover --reverse created the stream; null if that is unknown';

-- A promotion stored its row before it fenced the lanes. A reversal only fenced them.
UPDATE walbraid.streams s
SET stream_end = CASE WHEN EXISTS (
        SELECT FROM walbraid.promotions p JOIN walbraid.lanes l ON l.id = p.lane_id
        WHERE l.stream = s.stream) THEN 'promoted' ELSE 'reversed' END
WHERE EXISTS (
    SELECT FROM walbraid.lanes l WHERE l.stream = s.stream AND l.epoch = 9223372036854775807);

UPDATE walbraid.streams SET is_reversal = true WHERE right(stream, 8) = '_reverse';

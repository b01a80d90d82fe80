-- Version 6: the facts about a lane's stop get columns. They were part of the text in `reason`.
--
-- A consumer of version 5 does not write these columns, but it changes `since` whenever it writes
-- another stop. So they are valid only while `stop_since` equals `since`.
ALTER TABLE walbraid.lanes
    ADD COLUMN stop_since        timestamptz,
    ADD COLUMN stop_remedy       text,
    ADD COLUMN stop_xid          bigint,
    ADD COLUMN stop_commit_lsn   pg_lsn,
    ADD COLUMN stop_end_lsn      pg_lsn,
    ADD COLUMN stop_is_skippable boolean,
    ADD COLUMN stop_cause        text,
    ADD COLUMN stop_partition    integer,
    ADD COLUMN stop_offset       bigint;

COMMENT ON COLUMN walbraid.lanes.stop_since IS
    'the columns from stop_remedy to stop_offset are valid only while this equals since';
COMMENT ON COLUMN walbraid.lanes.stop_remedy IS
    'recreate-stream if the stream must restart from a new copy, otherwise other';
COMMENT ON COLUMN walbraid.lanes.stop_xid IS
    'the publisher''s transaction that cannot be applied';
COMMENT ON COLUMN walbraid.lanes.stop_offset IS
    'the first offset of the record batch in stop_partition that cannot be read';

-- The patterns are those of schemas/src/stop_text.rs. They limit the digits, so no cast can fail.
WITH parts AS (
    SELECT id,
           split_part(split_part(reason, E'\nHINT:  ', 1), E'\nDETAIL:  ', 1) AS message,
           substring(reason FROM E'\nHINT:  (.*)') AS hint
    FROM walbraid.lanes WHERE stop_kind IS NOT NULL AND reason IS NOT NULL
), matches AS (
    SELECT id, message, hint,
           regexp_match(
               substring(message FROM '^(.*?, cannot be applied: )'),
               '^stream "[^"]*": transaction ([0-9]{1,10}),.* '
               '(?:committed|prepared|rolled back) at ([0-9A-F]{1,8}/[0-9A-F]{1,8})'
               '(?:, finished at ([0-9A-F]{1,8}/[0-9A-F]{1,8}))?, cannot be applied: $') AS failed,
           regexp_match(
               hint,
               'To discard transaction ([0-9]{1,10}), '
               'run: walbraid skip --lsn ([0-9A-F]{1,8}/[0-9A-F]{1,8})$') AS skip,
           regexp_match(
               message,
               'cannot read the record batch at offset ([0-9]{1,18}) '
               'of partition ([0-9]{1,9}) of topic ') AS batch
    FROM parts
)
UPDATE walbraid.lanes l
SET stop_since = l.since,
    stop_remedy = CASE WHEN strpos(m.hint, 'walbraid resync --all') > 0 THEN 'recreate-stream'
                       ELSE 'other' END,
    stop_xid = coalesce(m.failed[1], m.skip[1])::bigint,
    stop_commit_lsn = coalesce(m.failed[2], m.skip[2])::pg_lsn,
    stop_end_lsn = (m.failed[3])::pg_lsn,
    stop_is_skippable = CASE WHEN coalesce(m.failed, m.skip) IS NOT NULL
                             THEN m.skip IS NOT NULL END,
    stop_cause = CASE WHEN m.failed IS NOT NULL
                      THEN substring(m.message FROM ', cannot be applied: (.*)')
                      WHEN m.skip IS NOT NULL THEN m.message END,
    -- The message of another kind of stop can quote a user's text.
    stop_partition = CASE WHEN l.stop_kind = 'undecodable' THEN (m.batch[2])::integer END,
    stop_offset = CASE WHEN l.stop_kind = 'undecodable' THEN (m.batch[1])::bigint END
FROM matches m WHERE m.id = l.id;

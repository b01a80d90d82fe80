-- Version 9: the columns of a stop's facts are always valid. A consumer of version 5 has written
-- its stops only as text, so this converts those rows as version 6 does.
COMMENT ON COLUMN walbraid.lanes.stop_since IS 'not used since version 9';

WITH parts AS (
    SELECT id,
           split_part(split_part(reason, E'\nHINT:  ', 1), E'\nDETAIL:  ', 1) AS message,
           substring(reason FROM E'\nHINT:  (.*)') AS hint
    FROM walbraid.lanes WHERE stop_kind IS NOT NULL AND reason IS NOT NULL
        AND stop_since IS DISTINCT FROM since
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
SET stop_remedy = CASE WHEN strpos(m.hint, 'walbraid resync --all') > 0 THEN 'recreate-stream'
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

-- Version 9: `stopped` always describes the current error. A consumer of version 5 has left it as
-- it was.
UPDATE walbraid.table_sync
SET stopped = error LIKE '%The copy is stopped until the producer is restarted.'
WHERE error IS NOT NULL
    AND (stopped_request, stopped_failures) IS DISTINCT FROM (request, failures);

COMMENT ON COLUMN walbraid.table_sync.stopped_request IS 'not used since version 9';
COMMENT ON COLUMN walbraid.table_sync.stopped_failures IS 'not used since version 9';

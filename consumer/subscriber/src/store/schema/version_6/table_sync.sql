-- Version 6: whether a copy's error has stopped the producer's attempts.

ALTER TABLE walbraid.table_sync
    ADD COLUMN stopped boolean,
    ADD COLUMN stopped_request uuid,
    ADD COLUMN stopped_failures integer;

COMMENT ON COLUMN walbraid.table_sync.stopped IS
    'after this error, the producer makes no further attempt until it is restarted';
COMMENT ON COLUMN walbraid.table_sync.stopped_request IS
    'stopped describes the current error only if this equals request';
COMMENT ON COLUMN walbraid.table_sync.stopped_failures IS
    'stopped describes the current error only if this equals failures';

UPDATE walbraid.table_sync
SET stopped = error LIKE '%The copy is stopped until the producer is restarted.',
    stopped_request = request, stopped_failures = failures
WHERE error IS NOT NULL;

CREATE OR REPLACE VIEW walbraid.table_sync_writer AS SELECT * FROM walbraid.table_sync
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

-- Version 6: takes all locks first, beside a running consumer of the previous release.
--
-- A consumer's sessions wait for each other's commits, so a lock request that stays in the queue
-- can stop them all without a deadlock that the server sees. A backup holds its locks for hours.
-- Each attempt therefore gives up soon, and releases the locks that it has.
DO $$
DECLARE
    owner regrole := (SELECT relowner FROM pg_class WHERE oid = 'walbraid.lanes'::regclass);
    former_timeout text := current_setting('lock_timeout');
    -- Locking a view also locks its table, in the order in which a consumer takes both.
    relations text := (
        SELECT string_agg(relation::text, ', ' ORDER BY place)
        FROM unnest(ARRAY[
            'table_sync_writer', 'deferred_ddl_writer', 'ddl_reports_writer',
            'former_labels_writer', 'inventories_writer', 'promotions', 'lanes', 'streams'
        ]) WITH ORDINALITY AS wanted (name, place), to_regclass('walbraid.' || name) AS relation);
BEGIN
    IF NOT pg_has_role(owner, 'USAGE') THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('only role %s can upgrade schema "walbraid"', owner),
            HINT = 'Run `walbraid setup` as the owner of schema "walbraid".';
    END IF;
    PERFORM set_config('lock_timeout', '100ms', true);
    FOR tries_left IN REVERSE 29..0 LOOP
        BEGIN
            EXECUTE 'LOCK TABLE ' || relations;
            EXIT;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF tries_left = 0 THEN
                RAISE lock_not_available USING
                    MESSAGE = 'cannot upgrade schema "walbraid": other sessions use its tables',
                    HINT = 'Try again once the backup, the table copy or the large transaction '
                        'has ended, or stop the consumers.';
            END IF;
        END;
        PERFORM pg_sleep(0.2);
    END LOOP;
    PERFORM set_config('lock_timeout', former_timeout, true);
END
$$;

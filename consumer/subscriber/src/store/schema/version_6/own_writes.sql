-- Version 6: a row that is over 2^31 transactions old does not count as newly written.

-- Whether the current transaction wrote a visible row. `age(xmin) <= 0` cannot tell: a frozen row
-- keeps its xmin, which lies in the future after 2^31 transactions.
CREATE OR REPLACE FUNCTION walbraid.is_own_write(writer xid) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    own int8 := pg_current_xact_id_if_assigned()::text::int8;
    widened int8 := own + (writer::text::int8 - own)::bit(32)::integer;
BEGIN
    IF (widened > own) IS NOT TRUE THEN
        RETURN widened = own IS TRUE;
    -- This spares most of the old rows the error below.
    ELSIF widened > pg_snapshot_xmax(pg_current_snapshot())::text::int8 + 100000000 THEN
        RETURN false;
    END IF;
    BEGIN
        RETURN pg_xact_status(widened::text::xid8) = 'in progress' IS TRUE;
    EXCEPTION WHEN invalid_parameter_value THEN
        RETURN false;
    END;
END
$$;

-- An error here must not fail the application's command. The table then counts as untracked.
CREATE OR REPLACE FUNCTION walbraid.track_after_command() RETURNS event_trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    tables oid[];
BEGIN
    IF NOT EXISTS (SELECT FROM walbraid.tracking) THEN
        RETURN;
    ELSIF tg_tag LIKE '% PUBLICATION' THEN
        tables := ARRAY(
            SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384
            EXCEPT SELECT relation FROM walbraid.tracking_starts);
    ELSE
        -- Of the partitions, only those that are new here or got a new index can have changed.
        tables := ARRAY(
            WITH RECURSIVE tree (oid, is_named) AS (
                SELECT objid, true FROM pg_event_trigger_ddl_commands()
                WHERE classid = 'pg_class'::regclass AND NOT in_extension
                    AND schema_name NOT IN ('pg_temp', 'walbraid')
                UNION
                SELECT inhrelid, false FROM tree,
                    LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = oid OFFSET 0) i)
            SELECT oid FROM tree
            WHERE is_named OR NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = tree.oid OFFSET 0)
                OR EXISTS (
                    SELECT FROM pg_index
                    WHERE indrelid = tree.oid AND age(xmin) <= 0 AND walbraid.is_own_write(xmin)
                    OFFSET 0));
        PERFORM walbraid.propagate_lapses(tables);
    END IF;
    PERFORM walbraid.track_changed_tables(tables, tg_tag LIKE '% PUBLICATION');
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'walbraid could not start to track deletes: %', SQLERRM;
END
$$;

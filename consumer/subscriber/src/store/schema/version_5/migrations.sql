-- Version 5: in two-way replication, a migration that a peer's rows may have crossed marks its
-- table.

-- Marks a table for every two-way stream.
CREATE FUNCTION walbraid.mark_table(marked oid, new_cause text, new_reason text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO walbraid.out_of_sync_writer
        (stream, table_schema, table_name, cause, subject, reason)
    SELECT stream, walbraid.stored_name(nspname), walbraid.stored_name(relname),
        new_cause, '', new_reason
    FROM walbraid.tracking_writer, pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid = marked AND scope IS NOT NULL
    ON CONFLICT (stream, table_schema, table_name, cause, subject)
    DO UPDATE SET repairing = false, seen_lsn = NULL
$$;

COMMENT ON COLUMN walbraid.tracking_starts.name IS
    'the qualified name under which walbraid.follow_name last saw the table';

-- Records that a tracked table is new, renamed or dropped.
--
-- Changes name their table, so a peer's rows for one table can reach another that took its name.
-- Their commit times do not tell: a peer writes to the old table until the migration reaches it. A
-- name that is given up therefore gets a tombstone, with relation 0. That is pruned once every peer
-- has passed this point and its earlier rows have arrived. Taking the name sooner marks the table.
CREATE FUNCTION walbraid.follow_name(tracked oid) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET quote_all_identifiers = off AS $$
DECLARE
    present text := (pg_identify_object('pg_class'::regclass, tracked, 0)).identity;
    former text;
BEGIN
    SELECT name INTO former FROM walbraid.tracking_starts WHERE relation = tracked;
    IF NOT FOUND OR former = present THEN
        RETURN;
    ELSIF former IS NOT NULL AND walbraid.is_two_way() THEN
        INSERT INTO walbraid.tombstones_writer (relation, key_hash, xid)
        VALUES (0, sha256(convert_to(former, getdatabaseencoding())), txid_current() & 4294967295);
    END IF;
    IF present IS NULL THEN
        DELETE FROM walbraid.tracking_starts_writer WHERE relation = tracked;
        RETURN;
    END IF;
    UPDATE walbraid.tracking_starts_writer SET name = present WHERE relation = tracked;
    PERFORM FROM walbraid.tracking_starts WHERE name = present AND relation <> tracked
    UNION ALL SELECT FROM walbraid.tombstones_writer
    WHERE relation = 0 AND key_hash = sha256(convert_to(present, getdatabaseencoding()));
    IF FOUND AND walbraid.is_sent(tracked) THEN
        PERFORM walbraid.mark_table(tracked, 'recreated',
            'it took the name of another table, whose rows may have been on their way');
    END IF;
END
$$;

-- Declared IMMUTABLE for the same reason as walbraid.tracked_since.
CREATE FUNCTION walbraid.count_columns(relation oid) RETURNS bigint LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    RETURN walbraid.read_column_count(relation);
END
$$;

-- Leaves out generated columns, and those that the current transaction has added.
CREATE FUNCTION walbraid.read_column_count(relation oid) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    RETURN count(*) FROM pg_attribute
    WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
        AND NOT walbraid.is_own_write(xmin);
END
$$;

-- Called for an INSERT that was mapped when its table had `known` columns. If it has more now, the
-- transaction marks it when it commits. Always true; the planner otherwise reduces it to that.
CREATE FUNCTION walbraid.check_shape(relation oid, known integer) RETURNS boolean
LANGUAGE sql AS $$
    SELECT walbraid.count_columns(relation) <= known OR set_config('walbraid.missed_updates',
        concat(replace(current_setting('walbraid.missed_updates', true),
            concat(' ', relation, ' old_shape,'), ''), ' ', relation, ' old_shape,'), true) <> ''
$$;

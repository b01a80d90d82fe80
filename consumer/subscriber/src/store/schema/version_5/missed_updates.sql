-- Version 5: an UPDATE that finds no row marks its table, in the same transaction.
--
-- The statement only notes the table's OID in the local setting walbraid.missed_updates, as ' OID,'.
-- An entry ' OID CAUSE,' stands for a mark with that cause.
-- The mark is written with the progress row, just before COMMIT. A transaction that waits for its
-- turn therefore holds no lock on a mark that an earlier one needs.

-- A name as walbraid stores it: in a database that cannot hold every character, a backslash and
-- everything outside ASCII become \u{CODE}.
CREATE FUNCTION walbraid.stored_name(name text) RETURNS text LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN getdatabaseencoding() IN ('UTF8', 'SQL_ASCII') THEN name ELSE (
        SELECT string_agg(
            CASE WHEN code < 128 AND code <> 92 THEN letter
                 ELSE concat(chr(92), 'u{', to_hex(code), '}') END, '' ORDER BY place)
        FROM string_to_table(name, NULL) WITH ORDINALITY letters (letter, place),
            convert_to(letter, 'UTF8') bytes,
            LATERAL (
                SELECT sum((get_byte(bytes, n)
                        & CASE WHEN n > 0 THEN 63 ELSE 255 >> length(bytes) END)
                    << 6 * (length(bytes) - 1 - n)) AS code
                FROM generate_series(0, length(bytes) - 1) n) decoded) END
$$;

CREATE FUNCTION walbraid.mark_at_commit() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO walbraid.out_of_sync_writer AS m
        (stream, table_schema, table_name, cause, subject, reason, seen_lsn)
    SELECT l.stream, walbraid.stored_name(n.nspname), walbraid.stored_name(c.relname),
        coalesce(noted[2], 'update_missing'), '', CASE WHEN noted[2] IS NULL
            THEN 'an UPDATE found no row on the subscriber and was skipped'
            WHEN noted[2] = 'old_shape'
            THEN 'the publisher wrote rows before it had a new column, so its values may differ'
            ELSE 'a replicated row may have undone a local delete that was not tracked' END,
        NEW.end_lsn
    FROM walbraid.lanes l,
        string_to_table(current_setting('walbraid.missed_updates'), ',') entry,
        string_to_array(trim(entry), ' ') noted,
        pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE l.id = NEW.lane_id AND c.oid = noted[1]::oid
    ORDER BY c.oid, noted
    ON CONFLICT (stream, table_schema, table_name, cause, subject)
    DO UPDATE SET repairing = false, seen_lsn = greatest(m.seen_lsn, excluded.seen_lsn);
    RETURN NEW;
END
$$;
CREATE TRIGGER mark_at_commit BEFORE INSERT ON walbraid.progress FOR EACH ROW
    WHEN (current_setting('walbraid.missed_updates', true) <> '')
    EXECUTE FUNCTION walbraid.mark_at_commit();
ALTER TABLE walbraid.progress ENABLE ALWAYS TRIGGER mark_at_commit;

-- An UPDATE that loses to a later delete leaves no difference, because the delete wins everywhere.
CREATE OR REPLACE FUNCTION walbraid.record_conflict(c walbraid.conflicts) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    entry text;
BEGIN
    INSERT INTO walbraid.conflicts_writer (
        stream, conflict_type, table_schema, table_name, operation, key, remote_row, remote_xid,
        remote_commit_lsn, remote_commit_time, local_row, local_origin, local_xid,
        local_commit_time, other_local_rows, resolution, outcome, note)
    VALUES (
        c.stream, c.conflict_type, c.table_schema, c.table_name, c.operation, c.key, c.remote_row,
        c.remote_xid, c.remote_commit_lsn, c.remote_commit_time, c.local_row, c.local_origin,
        c.local_xid, c.local_commit_time, c.other_local_rows, c.resolution, c.outcome, c.note)
    ON CONFLICT DO NOTHING;
    IF c.conflict_type IN ('update_missing', 'update_deleted') AND c.outcome = 'skipped'
        AND c.resolution <> 'last_update_wins'
    THEN
        entry := concat(' ', to_regclass(format('%I.%I', c.table_schema, c.table_name))::oid, ',');
        PERFORM set_config('walbraid.missed_updates', concat(
            replace(current_setting('walbraid.missed_updates', true), entry, ''), entry), true);
    END IF;
END
$$;

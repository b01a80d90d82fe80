-- The signing key, and the functions that sign with it.
--
-- The key is in a materialized view, because any role's pg_dump skips its rows. The view selects its
-- own rows. REFRESH therefore keeps the key, and leaves a restored database without one.

CREATE OR REPLACE FUNCTION walbraid_ddl.read_key() RETURNS bytea LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT key FROM walbraid_ddl.secret);
EXCEPTION WHEN object_not_in_prerequisite_state OR undefined_table THEN
    RETURN NULL;
END
$$;

-- Creates the view if it is missing, is empty, or has the definition of 0.2.0. Messages in the slot
-- may be signed with that view's key. Only REFRESH writes rows that every older snapshot sees.
DO $$
BEGIN
    IF walbraid_ddl.read_key() IS NOT NULL AND EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass
            AND refobjid = to_regprocedure('walbraid_ddl.keep_key()'))
    THEN
        RETURN;
    END IF;
    CREATE OR REPLACE FUNCTION walbraid_ddl.keep_key() RETURNS bytea LANGUAGE plpgsql AS $first$
    BEGIN
        RETURN coalesce(walbraid_ddl.read_key(), (
            SELECT string_agg(uuid_send(gen_random_uuid()), '') FROM generate_series(1, 8)));
    END
    $first$;
    CREATE MATERIALIZED VIEW walbraid_ddl.new_secret AS
        SELECT key FROM walbraid_ddl.keep_key() key WHERE key IS NOT NULL WITH NO DATA;
    REFRESH MATERIALIZED VIEW walbraid_ddl.new_secret;
    DROP MATERIALIZED VIEW IF EXISTS walbraid_ddl.secret;
    ALTER MATERIALIZED VIEW walbraid_ddl.new_secret RENAME TO secret;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.keep_key() RETURNS bytea LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT key FROM walbraid_ddl.secret);
END
$$;

-- A streamed message does not name its subtransaction, so the signed bytes do.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit_signed(document jsonb, subtransaction xid) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    signed bytea := int8send(pg_current_xact_id()::xid::text::int8)
        || int8send(subtransaction::text::int8)
        || convert_to(jsonb_strip_nulls(document || jsonb_build_object('format', 1,
            'major', current_setting('server_version_num')::integer / 10000))::text, 'UTF8');
BEGIN
    PERFORM pg_logical_emit_message(true, 'walbraid.ddl',
        sha256(substr(key, 65) || sha256(substr(key, 1, 64) || signed)) || signed)
    FROM walbraid_ddl.secret;
END
$$;

-- Emits a document in the current subtransaction.
--
-- A message has the LSN of the next WAL record, and can be decoded after that record. The next one
-- must therefore not be the application's: its row would count as one of the command, and a
-- savepoint that it begins could discard the message. `probe` writes no WAL, but `setval` does, and
-- so does an empty document, which producers drop. An opening command writes its own next record.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit(document jsonb) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
    subtransaction xid;
    place tid;
BEGIN
    INSERT INTO walbraid_ddl.probe DEFAULT VALUES RETURNING xmin, ctid INTO subtransaction, place;
    DELETE FROM walbraid_ddl.probe WHERE ctid = place;
    PERFORM walbraid_ddl.emit_signed(document, subtransaction);
    IF document -> 'subjects' <> 'null' THEN
        PERFORM setval('walbraid_ddl.last_change', (pg_current_wal_insert_lsn() - '0/0')::int8);
    ELSIF NOT document ? 'opens' THEN
        PERFORM walbraid_ddl.emit_signed('{}', subtransaction);
    END IF;
END
$$;

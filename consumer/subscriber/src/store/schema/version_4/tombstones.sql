-- Version 4: tombstones, which tell a deleted row from one that never existed.
--
-- A trigger records local deletes, key changes and truncations; apply statements record replicated
-- ones. A tombstone is pruned when every peer has reported that it applied the delete, and
-- everything that the peer committed before that report has been applied here.

-- One row for each stream that tracks deletes.
CREATE TABLE walbraid.tracking (
    stream          text     PRIMARY KEY REFERENCES walbraid.streams ON DELETE CASCADE,
    feedback_slots  text[]   NOT NULL,
    max_retention   interval NOT NULL,
    feedback        jsonb    NOT NULL DEFAULT '[]',
    token           uuid     NOT NULL DEFAULT gen_random_uuid(),
    expired_through timestamptz,
    expired_lsn     pg_lsn
);

COMMENT ON COLUMN walbraid.tracking.feedback IS
    'the publisher''s last report: the node, slot and applied LSN of each of its incoming streams';
COMMENT ON COLUMN walbraid.tracking.token IS
    'sent with each request for feedback; a report that does not repeat it is ignored';
COMMENT ON COLUMN walbraid.tracking.expired_through IS
    'commit time of the newest tombstone that max_retention removed before it was confirmed';

ALTER TABLE walbraid.streams ADD COLUMN copied_at timestamptz;

COMMENT ON COLUMN walbraid.streams.copied_at IS
    'end of setup --copy: rows written locally before this time came from the publisher';

-- Without a unique index, recording a delete never waits and never fails.
CREATE TABLE walbraid.tombstones (
    relation    oid         NOT NULL,
    key_hash    bytea       NOT NULL,
    origin      text,
    xid         bigint      NOT NULL,
    commit_time timestamptz,
    created_at  timestamptz NOT NULL DEFAULT clock_timestamp(),
    source      text        NOT NULL DEFAULT '',
    lsn         pg_lsn
) WITH (vacuum_truncate = off);
CREATE INDEX ON walbraid.tombstones (relation, key_hash);
CREATE INDEX ON walbraid.tombstones (relation, coalesce(commit_time, 'infinity'));
CREATE INDEX ON walbraid.tombstones (source, lsn);
ALTER TABLE walbraid.tombstones REPLICA IDENTITY FULL;

COMMENT ON COLUMN walbraid.tombstones.key_hash IS 'SHA-256 of the key; empty for a TRUNCATE';
COMMENT ON COLUMN walbraid.tombstones.origin IS 'the stream that deleted the row; NULL if local';
COMMENT ON COLUMN walbraid.tombstones.source IS
    'the stream in whose WAL peers must pass lsn; empty for the WAL of this server';

-- A bounded summary of the tombstones that max_retention removed before a peer confirmed them: the
-- newest commit time for the first two bytes of each key hash.
CREATE TABLE walbraid.expired_deletes (
    relation    oid,
    hash_prefix bytea,
    commit_time timestamptz NOT NULL,
    PRIMARY KEY (relation, hash_prefix)
);

CREATE VIEW walbraid.expired_deletes_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.expired_deletes
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
CREATE VIEW walbraid.tracking_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.tracking
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
CREATE VIEW walbraid.tombstones_writer WITH (security_barrier) AS
    SELECT *, xmin AS writer FROM walbraid.tombstones
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.tracking_writer, walbraid.tombstones_writer,
    walbraid.expired_deletes_writer TO PUBLIC;

-- Read for every transaction. They hide keys and tokens, so they need no costly security barrier.
CREATE VIEW walbraid.delete_times AS
    SELECT relation, origin, coalesce(commit_time, 'infinity') AS time_bound
    FROM walbraid.tombstones;
CREATE VIEW walbraid.expiry_times AS SELECT stream, expired_through FROM walbraid.tracking;
GRANT SELECT ON walbraid.delete_times, walbraid.expiry_times TO PUBLIC;

-- Maps values that a unique index treats as equal, such as 1.0 and 1.00, to one value. The argument
-- must not be of a domain type.
CREATE FUNCTION walbraid.canonical(value anyelement) RETURNS anyelement
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    kind regtype := pg_typeof(value);
BEGIN
    IF kind = ANY ('{text,varchar,bpchar}'::regtype[]) THEN
        -- The hashes differ only in a nondeterministic collation.
        IF hashtextextended(value, 0) <> hashtextextended(value COLLATE "C", 0) THEN
            RETURN hashtextextended(value, 0)::text;
        END IF;
        RETURN value::text;
    ELSIF kind = 'numeric'::regtype THEN
        RETURN trim_scale(value);
    ELSIF kind = 'interval'::regtype THEN
        RETURN justify_interval(value);
    ELSIF kind = ANY ('{float4,float8}'::regtype[]) THEN
        RETURN CASE WHEN value = 0 THEN abs(value) ELSE value END;
    ELSIF kind = 'jsonb'::regtype THEN
        RETURN to_jsonb(jsonb_hash_extended(value, 0));
    ELSIF kind >= 16384 THEN
        -- Only a superuser can create a base type, so its casts are safe in walbraid.track_delete.
        IF (SELECT typname = 'citext' AND typtype = 'b' FROM pg_type WHERE oid = kind) THEN
            RETURN lower(value::text COLLATE "default");
        END IF;
    END IF;
    RETURN value;
END
$$;

-- The same for every session, whatever its settings.
CREATE FUNCTION walbraid.key_hash(key record) RETURNS bytea LANGUAGE plpgsql STABLE
SET TimeZone = 'UTC' SET DateStyle = 'ISO' SET IntervalStyle = 'postgres'
SET extra_float_digits = 3 SET bytea_output = 'hex' SET lc_monetary = 'C' AS $$
BEGIN
    RETURN sha256(convert_to(key::text, getdatabaseencoding()));
END
$$;

-- The primary key, or else the replica identity index, or else all columns.
CREATE FUNCTION walbraid.key_columns(relation oid, OUT names text[], OUT is_unique boolean)
LANGUAGE sql STABLE AS $$
    SELECT coalesce(array_agg(a.attname::text ORDER BY a.attnum), '{}'), count(i.numbers) > 0
    FROM pg_attribute a LEFT JOIN (
        SELECT indkey[0:indnkeyatts - 1] AS numbers FROM pg_index
        WHERE indrelid = relation AND (indisprimary OR indisreplident)
            AND indimmediate AND indisvalid
        ORDER BY indisprimary DESC LIMIT 1) i ON true
    WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
        AND coalesce(a.attnum = ANY (i.numbers), true)
$$;

CREATE FUNCTION walbraid.row_key_hash(source record, names text[]) RETURNS bytea
LANGUAGE plpgsql STABLE AS $$
DECLARE
    name text;
    fields text[] := '{}';
    hash bytea;
BEGIN
    FOREACH name IN ARRAY names LOOP
        fields := fields || format('walbraid.canonical(CASE WHEN true THEN $1.%I END)', name);
    END LOOP;
    EXECUTE 'SELECT walbraid.key_hash(ROW(' || array_to_string(fields, ', ') || '))'
        INTO hash USING source;
    RETURN hash;
END
$$;

-- Arguments: the OID of the tracked table, then its key columns. Any table owner can create such a
-- trigger, so the arguments are not trusted.
CREATE FUNCTION walbraid.track_delete() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tracked oid := TG_ARGV[0];
    hash bytea := '';
BEGIN
    IF tracked <> TG_RELID THEN
        IF tracked NOT IN (SELECT relid FROM pg_partition_ancestors(TG_RELID)) THEN
            tracked := TG_RELID;
        END IF;
    END IF;
    IF TG_LEVEL = 'ROW' THEN
        BEGIN
            hash := walbraid.row_key_hash(OLD, TG_ARGV[1:]);
        EXCEPTION WHEN undefined_column THEN
            hash := walbraid.row_key_hash(OLD, (walbraid.key_columns(tracked)).names);
        END;
    END IF;
    INSERT INTO walbraid.tombstones (relation, key_hash, xid)
    SELECT tracked, hash, txid_current() & 4294967295 WHERE EXISTS (SELECT FROM walbraid.tracking);
    RETURN NULL;
END
$$;

-- The statements that create or enable a table's triggers, or NULL if they are up to date.
CREATE FUNCTION walbraid.missing_triggers(relation regclass) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog AS $$
    SELECT string_agg(format(
        'CREATE OR REPLACE TRIGGER %I AFTER %s ON %s FOR EACH %s '
        'EXECUTE FUNCTION walbraid.track_delete(%s);',
        wanted.name, wanted.event, relation, wanted.scope, a.listed), ' ')
    FROM walbraid.key_columns(relation) k,
    LATERAL (
        SELECT string_agg(quote_literal(v), ', ' ORDER BY n) AS listed,
            string_agg(convert_to(v, getdatabaseencoding()) || decode('00', 'hex'), '' ORDER BY n)
                AS stored,
            string_agg('OLD.' || quote_ident(v), ', ' ORDER BY n) FILTER (WHERE n > 1) AS old_key,
            string_agg('NEW.' || quote_ident(v), ', ' ORDER BY n) FILTER (WHERE n > 1) AS new_key
        FROM unnest(relation::oid::text || k.names) WITH ORDINALITY u (v, n)) a,
    LATERAL (VALUES
        ('walbraid_track_delete', 'DELETE', 'ROW'),
        ('walbraid_track_truncate', 'TRUNCATE', 'STATEMENT'),
        ('walbraid_track_key', 'UPDATE',
            format('ROW WHEN (record_image_ne(ROW(%s), ROW(%s)))', a.old_key, a.new_key))
    ) wanted (name, event, scope)
    WHERE (k.is_unique OR wanted.event <> 'UPDATE') AND NOT EXISTS (
        SELECT FROM pg_trigger t
        WHERE t.tgrelid = relation AND t.tgname = wanted.name::name
            AND (t.tgparentid <> 0 OR t.tgargs = a.stored AND t.tgenabled IN ('O', 'A')
                AND NOT EXISTS (
                    SELECT FROM pg_inherits i JOIN pg_trigger c ON c.tgrelid = i.inhrelid
                    WHERE i.inhparent = relation AND c.tgname = t.tgname AND c.tgparentid = t.oid
                        AND c.tgenabled NOT IN ('O', 'A'))))
$$;

-- Whether a local delete at or after this time could have left no tombstone, because the table's
-- trigger was created or enabled later.
CREATE FUNCTION walbraid.was_untracked(relation oid, since timestamptz) RETURNS boolean
LANGUAGE sql AS $$
    SELECT NOT EXISTS (
        SELECT FROM pg_trigger
        WHERE tgrelid = relation AND tgname = 'walbraid_track_delete' AND tgenabled IN ('O', 'A')
            AND coalesce(pg_xact_commit_timestamp(xmin) < since, true))
$$;

CREATE FUNCTION walbraid.add_tombstone(
    stream text, relation oid, key_hash bytea, xid bigint, lsn pg_lsn, commit_time timestamptz
) RETURNS boolean LANGUAGE plpgsql STRICT AS $$
BEGIN
    INSERT INTO walbraid.tombstones_writer
        (relation, key_hash, origin, xid, commit_time, source, lsn)
    VALUES (relation, key_hash, stream, xid, commit_time, stream, lsn);
    RETURN true;
END
$$;

-- The node that publishes a stream; this node for NULL.
CREATE FUNCTION walbraid.node_of(origin text) RETURNS text LANGUAGE sql AS $$
    SELECT CASE WHEN origin IS NULL
        THEN (SELECT system_identifier || '/' || current_database() FROM pg_control_system())
        ELSE coalesce((SELECT publisher_system_identifier || '/' || publisher_database
                       FROM walbraid.streams WHERE stream = origin), '') END
$$;

-- For each tracking stream but `source`: the LSN of `source` below which its publisher has applied
-- everything. A report about this node counts only if its slot is a feedback slot.
CREATE FUNCTION walbraid.confirmed(source text) RETURNS TABLE (stream text, lsn pg_lsn)
LANGUAGE sql AS $$
    SELECT t.stream, coalesce(min(f.lsn), '0/0')
    FROM walbraid.tracking t
    LEFT JOIN LATERAL jsonb_to_recordset(t.feedback) f (node text, slot text, lsn pg_lsn)
        ON f.node = (SELECT walbraid.node_of(nullif(source, '')))
        AND (source <> '' OR f.slot IN (SELECT unnest(feedback_slots) FROM walbraid.tracking))
    WHERE t.stream <> source
    GROUP BY 1
$$;

-- Prunes up to `batch` tombstones of one source, and returns their number.
CREATE FUNCTION walbraid.prune_source(wanted text, batch integer) RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    horizon pg_lsn := (SELECT coalesce(min(lsn), 'FFFFFFFF/0') FROM walbraid.confirmed(wanted));
    cutoff timestamptz := now() - (SELECT max(max_retention) FROM walbraid.tracking);
    expired record;
BEGIN
    IF EXISTS (
        SELECT FROM walbraid.tracking t
        JOIN pg_replication_slots s ON s.slot_name = ANY (t.feedback_slots)
        WHERE NOT EXISTS (
            SELECT FROM walbraid.tracking
            WHERE feedback @> jsonb_build_array(jsonb_build_object('slot', s.slot_name))))
    THEN
        horizon := '0/0';
    END IF;
    WITH pruned AS (
        DELETE FROM walbraid.tombstones WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM (
                SELECT ctid, lsn, created_at FROM walbraid.tombstones
                WHERE source = wanted AND lsn IS NOT NULL ORDER BY lsn LIMIT batch) oldest
            WHERE lsn < horizon OR created_at < cutoff))
        RETURNING relation, key_hash, lsn, commit_time),
    summarized AS (
        INSERT INTO walbraid.expired_deletes AS e
        SELECT relation, substr(key_hash, 1, 2), max(commit_time) FROM pruned
        WHERE lsn >= horizon GROUP BY 1, 2
        ON CONFLICT (relation, hash_prefix)
        DO UPDATE SET commit_time = greatest(e.commit_time, excluded.commit_time))
    SELECT count(*), max(lsn) AS lsn, max(commit_time) AS commit_time INTO expired FROM pruned;
    UPDATE walbraid.tracking t
    SET expired_through = greatest(expired_through, expired.commit_time),
        expired_lsn = pg_current_wal_insert_lsn()
    FROM walbraid.confirmed(wanted) c WHERE c.stream = t.stream AND c.lsn <= expired.lsn;
    RETURN expired.count;
END
$$;

-- One round of maintenance. Returns the number of tombstones that it changed or pruned.
CREATE FUNCTION walbraid.prune_tombstones(batch integer) RETURNS bigint LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    current text := '';
    changed bigint;
BEGIN
    IF NOT pg_try_advisory_xact_lock(2002873442, 1953459554) THEN
        RETURN 0;
    END IF;
    -- The commit time is copied because VACUUM eventually truncates pg_commit_ts.
    UPDATE walbraid.tombstones
    SET lsn = (SELECT pg_current_wal_insert_lsn()),
        commit_time = coalesce(commit_time, pg_xact_commit_timestamp(xmin), created_at)
    WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM walbraid.tombstones WHERE source = '' AND lsn IS NULL LIMIT batch));
    GET DIAGNOSTICS changed = ROW_COUNT;
    WHILE current IS NOT NULL LOOP
        changed := changed + walbraid.prune_source(current, batch);
        SELECT min(source) INTO current FROM walbraid.tombstones WHERE source > current;
    END LOOP;
    UPDATE walbraid.tracking t SET expired_through = NULL, expired_lsn = NULL
    FROM walbraid.confirmed('') c WHERE c.stream = t.stream AND c.lsn > t.expired_lsn;
    DELETE FROM walbraid.expired_deletes
    WHERE NOT EXISTS (SELECT FROM walbraid.tracking WHERE expired_through IS NOT NULL);
    RETURN changed;
END
$$;

-- Nobody will report on a removed stream, so its tombstones wait like local ones.
CREATE FUNCTION walbraid.release_tombstones() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM walbraid.tombstones_writer WHERE NOT EXISTS (SELECT FROM walbraid.tracking_writer);
    UPDATE walbraid.tombstones_writer SET source = '', lsn = NULL WHERE source = OLD.stream;
    RETURN NULL;
END
$$;
CREATE TRIGGER release_tombstones AFTER DELETE ON walbraid.tracking
    FOR EACH ROW EXECUTE FUNCTION walbraid.release_tombstones();

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA walbraid;
COMMENT ON SCHEMA walbraid IS 'walbraid: what this subscriber knows of its streams';
CREATE TYPE walbraid.row_version AS (
	partition oid,
	place tid,
	writer xid,
	content jsonb,
	has_new_key boolean,
	origin text,
	commit_time timestamp with time zone
);
CREATE FUNCTION walbraid.acknowledge_before(lane_id integer, gid text, prepare_lsn pg_lsn) RETURNS void
    LANGUAGE sql
    SET search_path TO 'pg_catalog'
    AS $_$
    DELETE FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 AND p.commit_end_lsn <= $3
$_$;
CREATE FUNCTION walbraid.acknowledge_commit(lane_id integer, gid text, xid bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
DECLARE
    found_one walbraid.prepared;
BEGIN
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2;
    IF NOT FOUND OR found_one.commit_end_lsn IS NULL
       OR found_one.xid <> coalesce($3, found_one.xid) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be acknowledged: it is not marked as applied',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    DELETE FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 AND p.xid = found_one.xid
      AND p.commit_end_lsn IS NOT NULL;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'WB003',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' is gone before its marker could be removed';
    END IF;
END
$_$;
CREATE FUNCTION walbraid.add_tombstone(stream text, relation oid, key_hash bytea, xid bigint, lsn pg_lsn, commit_time timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql STRICT
    AS $$
BEGIN
    INSERT INTO walbraid.tombstones_writer
        (relation, key_hash, origin, xid, commit_time, source, lsn)
    VALUES (relation, key_hash, stream, xid, commit_time, stream, lsn);
    RETURN true;
END
$$;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE walbraid.conflicts (
    id bigint NOT NULL,
    stream text NOT NULL,
    detected_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    conflict_type text NOT NULL,
    table_schema text NOT NULL,
    table_name text NOT NULL,
    operation text NOT NULL,
    key jsonb,
    remote_row jsonb,
    remote_xid bigint NOT NULL,
    remote_commit_lsn pg_lsn NOT NULL,
    remote_commit_time timestamp with time zone,
    local_row jsonb,
    local_origin text,
    local_xid bigint,
    local_commit_time timestamp with time zone,
    other_local_rows jsonb,
    resolution text NOT NULL,
    outcome text NOT NULL,
    note text
);
COMMENT ON COLUMN walbraid.conflicts.local_origin IS 'who wrote or deleted the local row: local, a stream, or another replication origin';
COMMENT ON COLUMN walbraid.conflicts.outcome IS 'what became of the remote change: applied, skipped or stopped';
CREATE FUNCTION walbraid.admit_change(entry walbraid.conflicts, plan jsonb, version walbraid.row_version, hash bytea) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    kind text := entry.operation || '_missing';
    obstacle text := plan ->> 'incomplete';
    expired timestamptz;
BEGIN
    IF version.place IS NOT NULL THEN
        IF version.commit_time IS NULL OR version.origin = entry.stream THEN
            RETURN true;
        END IF;
        kind := entry.operation || '_origin_differs';
        IF plan -> 'resolutions' ->> kind <> 'last_update_wins' THEN
            obstacle := NULL;
        END IF;
    ELSIF entry.operation = 'update' AND (plan -> 'tracks_deletes')::boolean THEN
        version := walbraid.last_delete((plan ->> 'relation')::oid, hash);
        IF version.origin = entry.stream THEN
            version := NULL;
        ELSIF version.commit_time IS NOT NULL THEN
            kind := 'update_deleted';
        ELSIF walbraid.was_untracked((plan ->> 'relation')::oid, entry.remote_commit_time) THEN
            entry.note := 'the row may have been deleted before deletes were tracked on this table';
            -- A node without a slot has no peer that could have applied the delete.
            IF (plan -> 'converges')::boolean
                AND EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())
            THEN
                obstacle := 'inserting it could undo a later delete';
            END IF;
        ELSE
            SELECT expired_through INTO expired
            FROM walbraid.tracking_writer WHERE stream = entry.stream;
        END IF;
        IF expired IS NOT NULL THEN
            entry.note := 'the row may have been deleted: '
                'conflicts.max_retention has removed tombstones that were still needed';
            IF (plan -> 'converges')::boolean AND walbraid.delete_expired(
                entry.stream, (plan ->> 'relation')::oid, hash, entry.remote_commit_time)
            THEN
                obstacle := 'inserting it could undo a later delete';
            END IF;
        END IF;
    END IF;
    IF walbraid.resolve(entry, plan, kind, version,
        walbraid.remote_wins(entry.stream, entry.remote_commit_time, version), obstacle)
    THEN
        RETURN true;
    END IF;
    RETURN nullif(plan -> 'resolutions' ->> kind = 'last_update_wins', true);
END
$$;
CREATE FUNCTION walbraid.apply_change(plan jsonb, change text[], old_hash bytea, new_hash bytea, remote_xid bigint, remote_lsn pg_lsn, remote_time timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    entry walbraid.conflicts;
    target walbraid.row_version;
    deleted walbraid.row_version;
    relation oid := plan ->> 'relation';
    changes_key boolean := coalesce(old_hash <> new_hash, false);
    applies boolean := true;
    names text[] := plan ->> 'row';
    shortened text[] := change;
BEGIN
    entry.stream := plan ->> 'stream';
    entry.table_schema := plan ->> 'schema';
    entry.table_name := plan ->> 'table';
    entry.operation := plan ->> 'operation';
    IF pg_column_size(change) > 2048 THEN
        shortened := change::varchar(2048)[];
    END IF;
    entry.key := jsonb_object((plan ->> 'key')::text[], shortened[cardinality(names) + 1:]);
    entry.remote_row := nullif(jsonb_object(names, shortened[:cardinality(names)]), '{}');
    entry.remote_xid := remote_xid;
    entry.remote_commit_lsn := remote_lsn;
    entry.remote_commit_time := remote_time;
    IF plan ? 'skew_ms' AND remote_time >= clock_timestamp() THEN
        PERFORM walbraid.await_clock(remote_time, (plan -> 'skew_ms')::bigint);
    END IF;
    IF entry.operation <> 'insert' THEN
        IF (plan -> 'converges')::boolean AND plan ?| '{keyless,incomplete}' THEN
            PERFORM walbraid.require_convergence(plan, changes_key);
        END IF;
        IF plan ? 'locate' THEN
            EXECUTE plan ->> 'locate' USING change;
        END IF;
        EXECUTE plan ->> 'find' INTO target USING change;
        IF target.place IS NULL AND plan ? 'hash' THEN
            EXECUTE plan ->> 'hash' INTO old_hash USING change;
            new_hash := old_hash;
        ELSIF target.place IS NULL AND (plan -> 'deletes_compete')::boolean
            AND (entry.operation = 'delete' OR changes_key)
        THEN
            PERFORM walbraid.await_commits(remote_time);
            PERFORM pg_advisory_xact_lock(walbraid.key_lock(old_hash));
            EXECUTE plan ->> 'find' INTO target USING change;
        END IF;
        IF target.place IS NOT NULL AND (plan -> 'reads_origins')::boolean THEN
            target := walbraid.with_commit(target, entry.stream);
        END IF;
        applies := walbraid.admit_change(entry, plan, target, old_hash);
        IF entry.operation = 'delete' OR changes_key THEN
            PERFORM walbraid.add_tombstone(
                entry.stream, relation, old_hash, remote_xid, remote_lsn, remote_time);
        END IF;
        IF applies IS NULL AND changes_key AND (plan -> 'converges')::boolean THEN
            target := NULL;
        ELSIF applies IS NOT TRUE THEN
            RETURN false;
        ELSIF entry.operation = 'delete' THEN
            RETURN walbraid.run_on(plan ->> 'delete', change, target);
        END IF;
    END IF;
    IF NOT (plan -> 'deletes_compete')::boolean OR target.place IS NOT NULL AND NOT changes_key THEN
        RETURN walbraid.write_row(entry, plan, change, target) IS TRUE;
    END IF;
    deleted := walbraid.last_delete(relation, new_hash);
    IF walbraid.remote_wins(entry.stream, remote_time, deleted) THEN
        applies := walbraid.write_row(entry, plan, change, target);
    ELSE
        PERFORM walbraid.resolve(entry, plan, 'update_deleted', deleted, false);
        applies := NULL;
    END IF;
    IF applies THEN
        PERFORM walbraid.recheck_deletes(entry.stream, relation, new_hash, remote_time);
        RETURN true;
    ELSIF applies IS NULL AND target.place IS NOT NULL AND (plan -> 'converges')::boolean THEN
        PERFORM walbraid.run_on(plan ->> 'delete', change, target);
    END IF;
    RETURN false;
END
$$;
CREATE FUNCTION walbraid.await_clock(remote_time timestamp with time zone, limit_ms bigint) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    ahead interval := remote_time - clock_timestamp();
BEGIN
    IF ahead > limit_ms * interval '1 ms' THEN
        RAISE SQLSTATE 'WB010' USING
            MESSAGE = format('clock skew: the commit time is %s in the future', ahead),
            HINT = 'Synchronize the clocks of both servers, or raise conflicts.max_clock_skew.';
    ELSIF ahead >= '0' THEN
        PERFORM pg_sleep_for(ahead + '1 ms');
    END IF;
    RETURN true;
END
$$;
CREATE FUNCTION walbraid.await_commits(remote_time timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    deadline timestamptz;
BEGIN
    IF current_setting('walbraid.awaited_commits', true) = remote_time::text THEN
        RETURN;
    END IF;
    deadline := clock_timestamp() + nullif(current_setting('lock_timeout'), '0')::interval;
    WHILE EXISTS (
        SELECT FROM pg_locks WHERE granted GROUP BY virtualtransaction
        HAVING min(pg_xact_commit_timestamp(transactionid)) FILTER (WHERE mode = 'ExclusiveLock')
                <= remote_time
            AND bool_or(mode = 'RowExclusiveLock'
                AND database = (SELECT oid FROM pg_database WHERE datname = current_database())))
    LOOP
        IF clock_timestamp() > deadline THEN
            RAISE lock_not_available USING MESSAGE = 'an earlier local commit is not visible yet';
        END IF;
        PERFORM pg_sleep(0.01);
    END LOOP;
    PERFORM set_config('walbraid.awaited_commits', remote_time::text, true);
END
$$;
CREATE FUNCTION walbraid.canonical(value anyelement) RETURNS anyelement
    LANGUAGE plpgsql STABLE STRICT
    AS $$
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
CREATE FUNCTION walbraid.check_inserts(applying text, tables oid[], skew_ms bigint, remote_time timestamp with time zone) RETURNS SETOF boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT true WHERE CASE
        WHEN EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE CASE WHEN cardinality(tables) = 1
                    THEN relation = tables[1] ELSE relation = ANY (tables) END
                AND time_bound >= remote_time AND origin IS DISTINCT FROM applying)
        OR EXISTS (
            SELECT FROM walbraid.expiry_times
            WHERE stream <> applying OR expired_through >= remote_time)
        THEN walbraid.request_rerun()
        WHEN remote_time >= clock_timestamp() THEN walbraid.await_clock(remote_time, skew_ms) END
$$;
CREATE FUNCTION walbraid.collision_conditions(relation oid) RETURNS TABLE(covered text, condition text)
    LANGUAGE sql STABLE
    AS $_$
    SELECT CASE c.relkind WHEN 'p' THEN '' ELSE 'ONLY ' END || c.oid::regclass::text, concat_ws(
        ' AND ', k.terms, pg_get_expr(i.indpred, i.indrelid),
        '(SELECT ' || pg_get_expr(i.indpred, i.indrelid) || ' FROM candidate)',
        '(SELECT ' || pg_get_partition_constraintdef(c.oid) || ' FROM candidate)')
    FROM pg_index i JOIN pg_class c ON c.oid = i.indrelid, LATERAL (
        SELECT string_agg(format(
            '((%1$s) %2$s OPERATOR(%3$s.%4$s) (SELECT %1$s FROM candidate)'
                || CASE to_jsonb(i) ->> 'indnullsnotdistinct'
                   WHEN 'true' THEN ' OR (%1$s) IS NULL AND (SELECT %1$s FROM candidate) IS NULL)'
                   ELSE ')' END,
            -- CASE yields the base type of a domain, which the enum operators need.
            'CASE WHEN true THEN ' || pg_get_indexdef(i.indexrelid, n + 1, false) || ' END',
            'COLLATE ' || nullif(i.indcollation[n], 0)::regcollation::text,
            o.oprnamespace::regnamespace, o.oprname), ' AND ') AS terms
        FROM generate_series(0, i.indnkeyatts - 1) n, pg_operator o
        WHERE o.oid = (
            SELECT a.amopopr FROM pg_opclass p JOIN pg_amop a
                ON (a.amopfamily, a.amoplefttype, a.amoprighttype, a.amopstrategy)
                 = (p.opcfamily, p.opcintype, p.opcintype, 3)
            WHERE p.oid = i.indclass[n])) k
    WHERE i.indrelid = ANY (relation || ARRAY(SELECT relid::oid FROM pg_partition_tree(relation)))
        AND i.indisunique AND i.indimmediate AND i.indisready AND NOT i.indisexclusion
        AND (i.indrelid = relation
            OR NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = i.indexrelid))
$_$;
CREATE FUNCTION walbraid.collisions(plan jsonb, change text[], target walbraid.row_version) RETURNS walbraid.row_version[]
    LANGUAGE plpgsql
    AS $$
DECLARE
    unique_index record;
    version walbraid.row_version;
    versions walbraid.row_version[] := '{}';
    candidate text;
BEGIN
    -- Adds the values of generated columns.
    SELECT format('SELECT %s FROM (%s) sent', string_agg(concat(
        '(' || pg_get_expr(adbin, adrelid) || ')::' || format_type(atttypid, atttypmod) || ' AS ',
        quote_ident(attname)), ', '), plan ->> 'candidate')
    INTO candidate
    FROM pg_attribute
    LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) AND attgenerated <> ''
    WHERE attrelid = (plan ->> 'relation')::oid AND attnum > 0 AND NOT attisdropped;
    FOR unique_index IN SELECT * FROM walbraid.collision_conditions((plan ->> 'relation')::oid) LOOP
        EXECUTE format('WITH candidate AS (%s) SELECT %s FROM %s AS t WHERE %s FOR UPDATE OF t',
            candidate, plan ->> 'version', unique_index.covered, unique_index.condition)
            INTO version USING change, target.partition, target.place;
        CONTINUE WHEN version.place IS NULL
            OR (version.partition, version.place) = (target.partition, target.place);
        version := walbraid.with_commit(version, plan ->> 'stream');
        CONTINUE WHEN version = ANY (versions);
        versions := CASE WHEN version.has_new_key
            THEN version || versions ELSE versions || version END;
    END LOOP;
    RETURN versions;
EXCEPTION WHEN insufficient_privilege OR undefined_function THEN
    RETURN '{}';
END
$$;
CREATE FUNCTION walbraid.commit_applied(lane_id integer, gid text, xid bigint, commit_end_lsn pg_lsn, committed_at timestamp with time zone, commit_offset bigint) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
BEGIN
    IF NOT walbraid.commit_prepared($1, $2, $3, $4, $5, $6) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be committed: it was applied before',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
END
$_$;
CREATE FUNCTION walbraid.commit_prepared(lane_id integer, gid text, xid bigint, commit_end_lsn pg_lsn, committed_at timestamp with time zone, commit_offset bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
DECLARE
    found_one walbraid.prepared;
BEGIN
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 FOR UPDATE;
    IF NOT FOUND OR found_one.xid <> coalesce($3, found_one.xid) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' cannot be committed: nothing was prepared',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    IF found_one.commit_end_lsn IS NOT NULL THEN
        RETURN false;
    END IF;
    UPDATE walbraid.prepared p
    SET commit_end_lsn = coalesce($4, p.prepare_end_lsn),
        committed_at = coalesce($5, pg_catalog.now()), commit_offset = $6
    WHERE p.lane_id = $1 AND p.gid = $2;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'WB003',
            MESSAGE = walbraid.prepared_name($1, $2, $3, NULL)
                      || ' is applied, and its marker cannot be kept';
    END IF;
    DELETE FROM walbraid.prepared_pieces p WHERE p.lane_id = $1 AND p.gid = $2;
    RETURN true;
END
$_$;
CREATE FUNCTION walbraid.confirmed(source text) RETURNS TABLE(stream text, lsn pg_lsn)
    LANGUAGE sql
    AS $$
    SELECT t.stream, coalesce(min(f.lsn), '0/0')
    FROM walbraid.tracking t
    LEFT JOIN LATERAL jsonb_to_recordset(t.feedback) f (node text, slot text, lsn pg_lsn)
        ON f.node = (SELECT walbraid.node_of(nullif(source, '')))
        AND (source <> '' OR f.slot IN (SELECT unnest(feedback_slots) FROM walbraid.tracking))
    WHERE t.stream <> source
    GROUP BY 1
$$;
CREATE FUNCTION walbraid.delete_expired(applying text, tracked oid, hash bytea, remote_time timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM walbraid.expired_deletes_writer e, walbraid.expiry_times t
        WHERE e.relation = tracked AND e.hash_prefix IN (substr(hash, 1, 2), '')
            AND t.stream = applying
            AND remote_time <= e.commit_time AND remote_time <= t.expired_through);
END
$$;
CREATE FUNCTION walbraid.forget_conflicts() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM walbraid.conflicts_writer WHERE stream = OLD.stream;
    DELETE FROM walbraid.skipped_changes_writer WHERE stream = OLD.stream;
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.is_own_row(writer xid, applying text) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT ((pg_xact_commit_timestamp_origin(writer)).roident = ANY (coalesce(
            nullif(current_setting('walbraid.origins', true), ''), '{65536}')::oid[])) IS NOT FALSE
        OR walbraid.is_stream_writer(writer, applying)
$$;
CREATE FUNCTION walbraid.is_rewritten(tracked oid, version walbraid.row_version) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF version.place IS NULL OR version.origin IS NOT NULL
        OR pg_relation_filenode(version.partition) = version.partition
    THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM pg_index i JOIN pg_class c ON c.oid = i.indexrelid
        WHERE i.indrelid = version.partition AND (i.indisprimary OR i.indisreplident)
            AND c.xmin = version.writer)
        AND (walbraid.last_delete(tracked, '')).commit_time IS DISTINCT FROM version.commit_time;
END
$$;
CREATE FUNCTION walbraid.is_stream_writer(writer xid, applying text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN (pg_xact_commit_timestamp_origin(writer)).roident <> 0 AND applying
        = (walbraid.with_commit((NULL, NULL, writer, NULL, NULL, NULL, NULL), applying)).origin;
END
$$;
CREATE FUNCTION walbraid.key_columns(relation oid, OUT names text[], OUT is_unique boolean) RETURNS record
    LANGUAGE sql STABLE
    AS $$
    SELECT coalesce(array_agg(a.attname::text ORDER BY a.attnum), '{}'), count(i.numbers) > 0
    FROM pg_attribute a LEFT JOIN (
        SELECT indkey[0:indnkeyatts - 1] AS numbers FROM pg_index
        WHERE indrelid = relation AND (indisprimary OR indisreplident)
            AND indimmediate AND indisvalid
        ORDER BY indisprimary DESC LIMIT 1) i ON true
    WHERE a.attrelid = relation AND a.attnum > 0 AND NOT a.attisdropped
        AND coalesce(a.attnum = ANY (i.numbers), true)
$$;
CREATE FUNCTION walbraid.key_hash(key record) RETURNS bytea
    LANGUAGE plpgsql STABLE
    SET "TimeZone" TO 'UTC'
    SET "DateStyle" TO 'ISO'
    SET "IntervalStyle" TO 'postgres'
    SET extra_float_digits TO '3'
    SET bytea_output TO 'hex'
    SET lc_monetary TO 'C'
    AS $$
BEGIN
    RETURN sha256(convert_to(key::text, getdatabaseencoding()));
END
$$;
CREATE FUNCTION walbraid.key_lock(hash bytea) RETURNS bigint
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT x'77616c626b657900'::bigint + get_byte(hash, 0) % 128
$$;
CREATE FUNCTION walbraid.last_delete(tracked oid, hash bytea) RETURNS walbraid.row_version
    LANGUAGE plpgsql
    AS $$
DECLARE
    newest walbraid.row_version;
    one record;
BEGIN
    FOR one IN
        SELECT origin, xid,
            coalesce(commit_time, pg_xact_commit_timestamp(writer), created_at) AS commit_time
        FROM walbraid.tombstones_writer WHERE relation = tracked AND key_hash IN (hash, '')
    LOOP
        CONTINUE WHEN one.commit_time < newest.commit_time;
        IF walbraid.remote_wins(one.origin, one.commit_time, newest) THEN
            newest := (NULL, NULL, one.xid::text::xid, NULL, NULL, one.origin, one.commit_time);
        END IF;
    END LOOP;
    RETURN newest;
END
$$;
CREATE FUNCTION walbraid.missing_triggers(relation regclass) RETURNS text
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog'
    AS $$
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
CREATE FUNCTION walbraid.node_of(origin text) RETURNS text
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN origin IS NULL
        THEN (SELECT system_identifier || '/' || current_database() FROM pg_control_system())
        ELSE coalesce((SELECT publisher_system_identifier || '/' || publisher_database
                       FROM walbraid.streams WHERE stream = origin), '') END
$$;
CREATE FUNCTION walbraid.prepare(lane_id integer, gid text, xid bigint, prepare_lsn pg_lsn, prepare_end_lsn pg_lsn, prepared_at timestamp with time zone, pieces integer, bytes bigint) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
DECLARE
    found_one walbraid.prepared;
BEGIN
    IF coalesce($3, 0) <= 0 OR coalesce($4, '0/0') = '0/0' OR $2 IS NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'WB001',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4) || ' cannot be stored',
            DETAIL = 'It has no gid, no xid, or no LSN.';
    END IF;
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 FOR UPDATE;
    IF NOT FOUND THEN
        INSERT INTO walbraid.prepared VALUES ($1, $2, $3, $4, $5, $6, $7, $8);
        RETURN true;
    END IF;
    IF found_one.xid <> $3 OR found_one.prepare_lsn <> $4 THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4)
                      || ' cannot be stored: its gid is in use',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    IF found_one.commit_end_lsn IS NOT NULL THEN
        DELETE FROM walbraid.prepared_pieces p WHERE p.lane_id = $1 AND p.gid = $2;
    END IF;
    RETURN false;
END
$_$;
CREATE FUNCTION walbraid.prepared_found(lane_id integer, gid text) RETURNS text
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog'
    AS $_$
    SELECT coalesce(
        (SELECT CASE
             WHEN p.commit_end_lsn IS NULL
             THEN pg_catalog.format('Under that gid xid %s stands, prepared at %s.',
                                    p.xid, p.prepare_lsn)
             ELSE pg_catalog.format('Under that gid xid %s stands, prepared at %s and applied '
                                    'with its commit that ends at %s.',
                                    p.xid, p.prepare_lsn, p.commit_end_lsn)
         END
         FROM walbraid.prepared p WHERE p.lane_id = $1 AND p.gid = $2),
        'Nothing stands under that gid.')
$_$;
CREATE FUNCTION walbraid.prepared_name(lane_id integer, gid text, xid bigint, lsn pg_lsn) RETURNS text
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog'
    AS $_$
    SELECT pg_catalog.format('prepared transaction "%s"', pg_catalog.translate($2, E'\n\r\t', '   '))
           || coalesce(', xid ' || $3::text, '') || coalesce(', at ' || $4::text, '')
           || coalesce((SELECT pg_catalog.format(', of slot "%s" of stream "%s"', s.slot, s.stream)
                        FROM walbraid.lanes l JOIN walbraid.streams s USING (stream)
                        WHERE l.id = $1), '')
$_$;
CREATE FUNCTION walbraid.prune_source(wanted text, batch integer) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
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
CREATE FUNCTION walbraid.prune_tombstones(batch integer) RETURNS bigint
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET enable_seqscan TO 'off'
    SET jit TO 'off'
    AS $$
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
CREATE FUNCTION walbraid.recheck_deletes(stream text, tracked oid, hash bytea, remote_time timestamp with time zone, code text DEFAULT '40001'::text) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    -- An assignment is cheaper than PERFORM.
    locked boolean := pg_advisory_xact_lock_shared(walbraid.key_lock(hash)) IS NOT NULL;
BEGIN
    PERFORM FROM walbraid.tombstones_writer WHERE relation = tracked AND key_hash IN (hash, '')
    UNION ALL SELECT FROM walbraid.expiry_times WHERE expired_through >= remote_time;
    IF FOUND THEN
        IF NOT walbraid.remote_wins(stream, remote_time, walbraid.last_delete(tracked, hash)) THEN
            RAISE USING ERRCODE = code, MESSAGE = 'the row was deleted concurrently';
        ELSIF walbraid.delete_expired(stream, tracked, hash, remote_time) THEN
            RAISE SQLSTATE 'WB010' USING
                MESSAGE = format('inserting into %s could undo a later delete: '
                    'conflicts.max_retention has removed tombstones that were still needed',
                    tracked::regclass),
                HINT = 'To accept that, run DELETE FROM walbraid.expired_deletes on the '
                    'subscriber, restart the consumer, and run `walbraid verify` afterwards.';
        END IF;
    END IF;
END
$$;
CREATE FUNCTION walbraid.record_conflict(c walbraid.conflicts) RETURNS void
    LANGUAGE plpgsql
    AS $$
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
END
$$;
CREATE FUNCTION walbraid.release_tombstones() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM walbraid.tombstones_writer WHERE NOT EXISTS (SELECT FROM walbraid.tracking_writer);
    UPDATE walbraid.tombstones_writer SET source = '', lsn = NULL WHERE source = OLD.stream;
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.remote_wins(stream text, remote_time timestamp with time zone, version walbraid.row_version) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF version.commit_time IS NULL OR version.origin = stream THEN
        RETURN true;
    ELSIF version.commit_time <> remote_time THEN
        RETURN remote_time > version.commit_time;
    END IF;
    IF stream IS DISTINCT FROM version.origin
        AND walbraid.node_of(stream) = walbraid.node_of(version.origin)
    THEN
        RAISE SQLSTATE 'WB010' USING
            MESSAGE = 'two nodes with the same system identifier and database name changed a row '
                'at the same time',
            HINT = 'Update the row again on the node whose version should win.';
    END IF;
    RETURN walbraid.node_of(stream) COLLATE "C" >= walbraid.node_of(version.origin);
END
$$;
CREATE FUNCTION walbraid.request_rerun() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RAISE unique_violation USING MESSAGE = 'walbraid retries this transaction with conflict checks';
END
$$;
CREATE FUNCTION walbraid.require_convergence(plan jsonb, changes_key boolean) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    obstacle text := plan ->> 'keyless';
BEGIN
    IF obstacle IS NULL AND (changes_key OR (SELECT count(*) > 1 FROM walbraid.tracking_writer))
    THEN
        obstacle := plan ->> 'incomplete';
    END IF;
    IF obstacle IS NOT NULL THEN
        RAISE SQLSTATE 'WB010' USING
            MESSAGE = format('relation "%s.%s" cannot converge under last_update_wins: %s',
                plan ->> 'schema', plan ->> 'table', obstacle),
            HINT = 'Give the table the same primary key and REPLICA IDENTITY FULL on every node. '
                'To apply the changes that are already queued, set policy = "default" for the '
                'table in [conflicts.tables] until they have drained.';
    END IF;
END
$$;
CREATE FUNCTION walbraid.resolve(entry walbraid.conflicts, plan jsonb, kind text, version walbraid.row_version, wins boolean, obstacle text DEFAULT NULL::text, index_name text DEFAULT NULL::text) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    problem text;
    remedy text;
BEGIN
    entry.conflict_type := kind;
    entry.resolution := plan -> 'resolutions' ->> kind;
    entry.local_row := version.content;
    entry.local_xid := version.writer::text;
    entry.local_commit_time := version.commit_time;
    IF version.commit_time IS NOT NULL THEN
        entry.local_origin := coalesce(version.origin, 'local');
    END IF;
    IF entry.resolution = 'error' THEN
        entry.outcome := 'stopped';
    ELSIF entry.resolution IN ('skip', 'keep_local')
        OR entry.resolution = 'last_update_wins' AND NOT wins
    THEN
        entry.outcome := 'skipped';
        IF entry.resolution = 'last_update_wins' AND (plan -> 'tracks_deletes')::boolean
            AND walbraid.is_rewritten((plan ->> 'relation')::oid, version)
        THEN
            entry.outcome := 'stopped';
            entry.note := 'ALTER TABLE rewrote the local row, so its commit time is unknown';
        END IF;
    ELSIF obstacle IS NULL THEN
        entry.outcome := 'applied';
    ELSE
        entry.outcome := CASE entry.resolution
            WHEN 'apply_or_skip' THEN 'skipped' ELSE 'stopped' END;
        entry.note := concat_ws('; ', entry.note, obstacle);
    END IF;
    IF entry.outcome <> 'stopped' THEN
        PERFORM walbraid.record_conflict(entry);
        RAISE INFO SQLSTATE 'WB011'
            USING MESSAGE = concat_ws(' ', kind, entry.resolution, entry.outcome, entry.note);
        RETURN entry.outcome = 'applied';
    END IF;
    RAISE INFO SQLSTATE 'WB012' USING MESSAGE = kind, DETAIL = to_jsonb(entry)::text;
    problem := concat_ws(': ',
        format('conflict detected on relation "%s.%s"', entry.table_schema, entry.table_name),
        'conflict=' || kind,
        'duplicate key value violates unique constraint "' || index_name || '"', entry.note);
    remedy := format('`walbraid conflicts` shows the row. Fix it on the subscriber or set '
        'conflicts.%s, and restart the consumer.', kind);
    IF entry.resolution = 'last_update_wins' AND index_name IS NOT NULL THEN
        remedy := '`walbraid conflicts` shows both rows. Change or delete one of them on the node '
            'that wrote it, and skip the transaction that replicates that row.';
    END IF;
    IF index_name IS NULL THEN
        RAISE SQLSTATE 'WB010' USING MESSAGE = problem, HINT = remedy;
    END IF;
    RAISE unique_violation USING MESSAGE = problem, HINT = remedy, CONSTRAINT = index_name;
END
$$;
CREATE FUNCTION walbraid.rollback_prepared(lane_id integer, gid text, xid bigint, prepare_end_lsn pg_lsn) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog'
    AS $_$
DECLARE
    found_one walbraid.prepared;
BEGIN
    SELECT * INTO found_one FROM walbraid.prepared p
    WHERE p.lane_id = $1 AND p.gid = $2 FOR UPDATE;
    IF NOT FOUND OR found_one.xid <> coalesce($3, found_one.xid)
       OR found_one.prepare_end_lsn <> coalesce(nullif($4, '0/0'), found_one.prepare_end_lsn) THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4)
                      || ' cannot be rolled back: nothing was prepared',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    IF found_one.commit_end_lsn IS NOT NULL THEN
        RAISE EXCEPTION USING ERRCODE = 'WB002',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4)
                      || ' cannot be rolled back: it was applied',
            DETAIL = walbraid.prepared_found($1, $2);
    END IF;
    DELETE FROM walbraid.prepared_pieces p WHERE p.lane_id = $1 AND p.gid = $2;
    DELETE FROM walbraid.prepared p WHERE p.lane_id = $1 AND p.gid = $2;
    IF NOT FOUND THEN
        RAISE EXCEPTION USING ERRCODE = 'WB003',
            MESSAGE = walbraid.prepared_name($1, $2, $3, $4) || ' cannot be removed';
    END IF;
END
$_$;
CREATE FUNCTION walbraid.row_key_hash(source record, names text[]) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $_$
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
$_$;
CREATE FUNCTION walbraid.run_on(statement text, change text[], target walbraid.row_version) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    changed bigint;
BEGIN
    EXECUTE statement USING change, target.partition, target.place;
    GET DIAGNOSTICS changed = ROW_COUNT;
    RETURN changed > 0;
END
$$;
CREATE FUNCTION walbraid.track_delete() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION walbraid.truncate_older(stream text, target text, remote_time timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql
    AS $_$
DECLARE
    is_older text := 'pg_xact_commit_timestamp(t.xmin) < $2 OR walbraid.remote_wins('
        '$1, $2, walbraid.with_commit((NULL, NULL, t.xmin, NULL, NULL, NULL, NULL), $1))';
    has_newer boolean;
BEGIN
    -- Also waits for other streams, whose uncommitted rows may be older.
    EXECUTE 'LOCK ' || target;
    EXECUTE format('SELECT EXISTS (SELECT FROM %s AS t WHERE NOT (%s))', target, is_older)
        INTO has_newer USING stream, remote_time;
    IF NOT has_newer THEN
        BEGIN
            EXECUTE 'TRUNCATE ' || target;
            RETURN true;
        EXCEPTION WHEN feature_not_supported THEN
            -- A foreign key references the table.
        END;
    END IF;
    EXECUTE format('DELETE FROM %s AS t WHERE %s', target, is_older) USING stream, remote_time;
    RETURN true;
END
$_$;
CREATE FUNCTION walbraid.was_untracked(relation oid, since timestamp with time zone) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT NOT EXISTS (
        SELECT FROM pg_trigger
        WHERE tgrelid = relation AND tgname = 'walbraid_track_delete' AND tgenabled IN ('O', 'A')
            AND coalesce(pg_xact_commit_timestamp(xmin) < since, true))
$$;
CREATE FUNCTION walbraid.with_commit(version walbraid.row_version, applying text) RETURNS walbraid.row_version
    LANGUAGE plpgsql
    AS $$
DECLARE
    committed record;
    known oid[] := coalesce(nullif(current_setting('walbraid.origins', true), ''), '{}');
BEGIN
    IF current_setting('track_commit_timestamp') = 'off' THEN
        RETURN version;
    END IF;
    committed := pg_xact_commit_timestamp_origin(version.writer);
    version.commit_time := committed.timestamp;
    IF committed.roident = ANY (known) THEN
        version.origin := applying;
    ELSIF committed.roident <> 0 THEN
        SELECT coalesce(min(coalesce(stream, roname)), 'dropped origin ' || committed.roident)
        INTO version.origin FROM walbraid.stream_origins WHERE roident = committed.roident;
        IF version.origin = applying THEN
            PERFORM set_config('walbraid.origins', (known || committed.roident)::text, false);
        END IF;
    ELSE
        SELECT stream INTO version.origin FROM walbraid.streams
        WHERE stream = applying AND copied_at >= version.commit_time;
    END IF;
    RETURN version;
END
$$;
CREATE FUNCTION walbraid.write_row(entry walbraid.conflicts, plan jsonb, change text[], target walbraid.row_version) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
DECLARE
    versions walbraid.row_version[];
    version walbraid.row_version;
    index_name text;
    kind text;
    wins boolean;
    obstacle text;
BEGIN
    IF target.place IS NOT NULL AND NOT (plan -> 'may_collide')::boolean THEN
        RETURN walbraid.run_on(plan ->> 'update', change, target);
    END IF;
    -- If the key is the only unique index, a lookup is far cheaper than a failed INSERT.
    IF plan ? 'occupant' THEN
        EXECUTE plan ->> 'occupant' INTO version USING change;
        IF version.place IS NOT NULL THEN
            version := walbraid.with_commit(version, entry.stream);
            wins := walbraid.remote_wins(entry.stream, entry.remote_commit_time, version);
            IF walbraid.resolve(entry, plan, 'insert_exists', version, wins) THEN
                RETURN walbraid.run_on(plan ->> 'update', change, version);
            END IF;
            RETURN nullif(plan -> 'resolutions' ->> 'insert_exists' = 'last_update_wins', true);
        END IF;
    END IF;
    -- Local transactions can add and remove colliding rows between two attempts.
    FOR attempt IN 1..8 LOOP
        BEGIN
            RETURN walbraid.run_on(
                plan ->> CASE WHEN target.place IS NULL THEN 'insert' ELSE 'update' END,
                change, target);
        EXCEPTION WHEN unique_violation THEN
            IF attempt = 8 THEN
                RAISE;
            END IF;
            GET STACKED DIAGNOSTICS index_name = CONSTRAINT_NAME;
        END;
        versions := walbraid.collisions(plan, change, target);
        CONTINUE WHEN cardinality(versions) = 0;
        kind := CASE WHEN cardinality(versions) > 1
            THEN 'multiple_unique_conflicts' ELSE entry.operation || '_exists' END;
        entry.other_local_rows := (SELECT jsonb_agg(content) FROM unnest(versions[2:]));
        wins := true;
        FOREACH version IN ARRAY versions LOOP
            IF (plan -> 'converges')::boolean AND version.has_new_key IS NOT TRUE
                AND plan -> 'resolutions' ->> kind = 'last_update_wins'
            THEN
                obstacle := 'rows with different keys share a unique value, which cannot converge';
            ELSE
                wins := wins
                    AND walbraid.remote_wins(entry.stream, entry.remote_commit_time, version);
            END IF;
        END LOOP;
        IF NOT walbraid.resolve(entry, plan, kind, versions[1], wins, obstacle, index_name) THEN
            RETURN nullif(plan -> 'resolutions' ->> kind = 'last_update_wins', true);
        END IF;
        FOREACH version IN ARRAY versions LOOP
            IF target.place IS NULL AND version.has_new_key THEN
                target := version;
            ELSE
                PERFORM walbraid.run_on(plan ->> 'delete', change, version);
            END IF;
        END LOOP;
    END LOOP;
END
$$;
CREATE TABLE public.item (
    id integer NOT NULL,
    price numeric,
    tags text[],
    body text
);
ALTER TABLE ONLY public.item ALTER COLUMN body SET STORAGE EXTERNAL;
CREATE TABLE public.note (
    id integer NOT NULL,
    body text
);
CREATE TABLE public.price (
    id integer NOT NULL,
    amount integer
);
CREATE TABLE public.stock (
    id integer NOT NULL,
    amount integer
);
ALTER TABLE walbraid.conflicts ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME walbraid.conflicts_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE walbraid.lanes (
    id integer NOT NULL,
    stream text NOT NULL,
    lane integer NOT NULL,
    epoch bigint DEFAULT 0 NOT NULL,
    owner uuid,
    state text DEFAULT 'idle'::text NOT NULL,
    since timestamp with time zone DEFAULT now() NOT NULL,
    reason text,
    stop_kind text,
    applied_lsn pg_lsn,
    flushed_lsn pg_lsn,
    quiet_until_lsn pg_lsn,
    applied_commit_time timestamp with time zone,
    transactions_applied bigint DEFAULT 0 NOT NULL,
    member text,
    updated_at timestamp with time zone DEFAULT now() NOT NULL,
    anchor text,
    lane_order text,
    bundle integer,
    CONSTRAINT lanes_lane_check CHECK ((lane >= 0))
)
WITH (fillfactor='50');
COMMENT ON COLUMN walbraid.lanes.flushed_lsn IS 'all publisher transactions that end at or below it are durable here';
COMMENT ON COLUMN walbraid.lanes.quiet_until_lsn IS 'the publisher has no transaction of this lane between flushed_lsn and this position';
COMMENT ON COLUMN walbraid.lanes.anchor IS 'identifies the database that was set up, if setup could not create a replication origin';
COMMENT ON COLUMN walbraid.lanes.lane_order IS 'in the row of lane 0: the order in force, total (also if NULL) or dependency';
COMMENT ON COLUMN walbraid.lanes.bundle IS 'the lowest of the lanes that share an engine with this one; NULL for the lane itself';
CREATE VIEW walbraid.conflicts_writer WITH (security_barrier='true') AS
 SELECT conflicts.id,
    conflicts.stream,
    conflicts.detected_at,
    conflicts.conflict_type,
    conflicts.table_schema,
    conflicts.table_name,
    conflicts.operation,
    conflicts.key,
    conflicts.remote_row,
    conflicts.remote_xid,
    conflicts.remote_commit_lsn,
    conflicts.remote_commit_time,
    conflicts.local_row,
    conflicts.local_origin,
    conflicts.local_xid,
    conflicts.local_commit_time,
    conflicts.other_local_rows,
    conflicts.resolution,
    conflicts.outcome,
    conflicts.note
   FROM walbraid.conflicts
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.copy_chunks (
    table_id integer NOT NULL,
    number bigint NOT NULL,
    checksum bigint NOT NULL,
    staged bytea
);
ALTER TABLE ONLY walbraid.copy_chunks ALTER COLUMN staged SET STATISTICS 0;
ALTER TABLE ONLY walbraid.copy_chunks ALTER COLUMN staged SET STORAGE EXTERNAL;
COMMENT ON COLUMN walbraid.copy_chunks.staged IS 'rows in COPY text format; NULL if they were loaded directly into the table';
CREATE VIEW walbraid.copy_chunks_writer AS
 SELECT copy_chunks.table_id,
    copy_chunks.number,
    copy_chunks.checksum,
    copy_chunks.staged
   FROM walbraid.copy_chunks
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.deferred_ddl (
    id integer NOT NULL,
    stream text NOT NULL,
    table_schema text,
    table_name text,
    statement text NOT NULL,
    error text
);
ALTER TABLE walbraid.deferred_ddl ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME walbraid.deferred_ddl_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE VIEW walbraid.deferred_ddl_writer AS
 SELECT deferred_ddl.id,
    deferred_ddl.stream,
    deferred_ddl.table_schema,
    deferred_ddl.table_name,
    deferred_ddl.statement,
    deferred_ddl.error
   FROM walbraid.deferred_ddl
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.tombstones (
    relation oid NOT NULL,
    key_hash bytea NOT NULL,
    origin text,
    xid bigint NOT NULL,
    commit_time timestamp with time zone,
    created_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    source text DEFAULT ''::text NOT NULL,
    lsn pg_lsn
)
WITH (vacuum_truncate=off);
ALTER TABLE ONLY walbraid.tombstones REPLICA IDENTITY FULL;
COMMENT ON COLUMN walbraid.tombstones.key_hash IS 'SHA-256 of the key; empty for a TRUNCATE';
COMMENT ON COLUMN walbraid.tombstones.origin IS 'the stream that deleted the row; NULL if local';
COMMENT ON COLUMN walbraid.tombstones.source IS 'the stream in whose WAL peers must pass lsn; empty for the WAL of this server';
CREATE VIEW walbraid.delete_times AS
 SELECT tombstones.relation,
    tombstones.origin,
    COALESCE(tombstones.commit_time, 'infinity'::timestamp with time zone) AS time_bound
   FROM walbraid.tombstones;
CREATE TABLE walbraid.expired_deletes (
    relation oid NOT NULL,
    hash_prefix bytea NOT NULL,
    commit_time timestamp with time zone NOT NULL
);
CREATE VIEW walbraid.expired_deletes_writer WITH (security_barrier='true') AS
 SELECT expired_deletes.relation,
    expired_deletes.hash_prefix,
    expired_deletes.commit_time
   FROM walbraid.expired_deletes
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.tracking (
    stream text NOT NULL,
    feedback_slots text[] NOT NULL,
    max_retention interval NOT NULL,
    feedback jsonb DEFAULT '[]'::jsonb NOT NULL,
    token uuid DEFAULT gen_random_uuid() NOT NULL,
    expired_through timestamp with time zone,
    expired_lsn pg_lsn
);
COMMENT ON COLUMN walbraid.tracking.feedback IS 'the publisher''s last report: the node, slot and applied LSN of each of its incoming streams';
COMMENT ON COLUMN walbraid.tracking.token IS 'sent with each request for feedback; a report that does not repeat it is ignored';
COMMENT ON COLUMN walbraid.tracking.expired_through IS 'commit time of the newest tombstone that max_retention removed before it was confirmed';
CREATE VIEW walbraid.expiry_times AS
 SELECT tracking.stream,
    tracking.expired_through
   FROM walbraid.tracking;
CREATE TABLE walbraid.explained (
    lane_id integer NOT NULL,
    since timestamp with time zone NOT NULL,
    tally jsonb NOT NULL,
    updated_at timestamp with time zone DEFAULT now() NOT NULL
);
COMMENT ON COLUMN walbraid.explained.since IS 'when the consumer that counts began to apply the lane';
CREATE TABLE walbraid.failed_transactions (
    stream text NOT NULL,
    incarnation uuid NOT NULL,
    commit_lsn pg_lsn NOT NULL,
    xid bigint NOT NULL,
    lane integer NOT NULL,
    error text NOT NULL,
    stopped_at timestamp with time zone DEFAULT now() NOT NULL,
    requested_at timestamp with time zone
);
CREATE VIEW walbraid.failed_transactions_writer WITH (security_barrier='true') AS
 SELECT failed_transactions.stream,
    failed_transactions.incarnation,
    failed_transactions.commit_lsn,
    failed_transactions.xid,
    failed_transactions.lane,
    failed_transactions.error,
    failed_transactions.stopped_at,
    failed_transactions.requested_at
   FROM walbraid.failed_transactions
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.found_empty (
    stream text NOT NULL,
    relation oid NOT NULL
);
CREATE VIEW walbraid.found_empty_writer AS
 SELECT found_empty.stream,
    found_empty.relation
   FROM walbraid.found_empty
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE UNLOGGED TABLE walbraid.holds (
    stream text NOT NULL,
    request jsonb NOT NULL,
    answers jsonb DEFAULT '{}'::jsonb NOT NULL,
    expires_at timestamp with time zone NOT NULL
);
CREATE VIEW walbraid.holds_writer WITH (security_barrier='true') AS
 SELECT holds.stream,
    holds.request,
    holds.answers,
    holds.expires_at
   FROM walbraid.holds
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.inventories (
    stream text NOT NULL,
    baseline bytea NOT NULL
);
CREATE VIEW walbraid.inventories_writer WITH (security_barrier='true') AS
 SELECT inventories.stream,
    inventories.baseline
   FROM walbraid.inventories
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
ALTER TABLE walbraid.lanes ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME walbraid.lanes_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE VIEW walbraid.lanes_writer WITH (security_barrier='true') AS
 SELECT lanes.id,
    lanes.stream,
    lanes.lane
   FROM walbraid.lanes
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.out_of_sync (
    stream text NOT NULL,
    table_schema text NOT NULL,
    table_name text NOT NULL,
    cause text NOT NULL,
    subject text NOT NULL,
    reason text NOT NULL,
    since timestamp with time zone DEFAULT now() NOT NULL,
    relation oid,
    belongs boolean,
    seen_lsn pg_lsn,
    repairing boolean DEFAULT false NOT NULL,
    withheld text
);
COMMENT ON COLUMN walbraid.out_of_sync.subject IS 'the column or partition concerned; empty for the whole table';
COMMENT ON COLUMN walbraid.out_of_sync.relation IS 'the mark is cleared once this local relation is (belongs) or is not part of the table';
COMMENT ON COLUMN walbraid.out_of_sync.seen_lsn IS 'a copy whose snapshot is later than this publisher LSN clears the mark';
COMMENT ON COLUMN walbraid.out_of_sync.repairing IS 'a copy was requested after the cause last occurred, and will clear the mark';
COMMENT ON COLUMN walbraid.out_of_sync.withheld IS 'why the table is not copied automatically: it may hold rows that the stream did not write';
CREATE VIEW walbraid.out_of_sync_writer WITH (security_barrier='true') AS
 SELECT out_of_sync.stream,
    out_of_sync.table_schema,
    out_of_sync.table_name,
    out_of_sync.cause,
    out_of_sync.subject,
    out_of_sync.reason,
    out_of_sync.since,
    out_of_sync.relation,
    out_of_sync.belongs,
    out_of_sync.seen_lsn,
    out_of_sync.repairing,
    out_of_sync.withheld
   FROM walbraid.out_of_sync
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.parked (
    table_id integer NOT NULL,
    commit_lsn pg_lsn NOT NULL,
    "position" bigint NOT NULL,
    definition bigint NOT NULL,
    changes bytea NOT NULL
);
ALTER TABLE ONLY walbraid.parked ALTER COLUMN changes SET STATISTICS 0;
ALTER TABLE ONLY walbraid.parked ALTER COLUMN changes SET STORAGE EXTERNAL;
CREATE TABLE walbraid.parked_definitions (
    table_id integer NOT NULL,
    definition bigint NOT NULL,
    avro bytea NOT NULL
);
CREATE VIEW walbraid.parked_definitions_writer AS
 SELECT parked_definitions.table_id,
    parked_definitions.definition,
    parked_definitions.avro
   FROM walbraid.parked_definitions
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.parked_writer AS
 SELECT parked.table_id,
    parked.commit_lsn,
    parked."position",
    parked.definition,
    parked.changes
   FROM walbraid.parked
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.prepared (
    lane_id integer NOT NULL,
    gid text NOT NULL COLLATE pg_catalog."C",
    xid bigint NOT NULL,
    prepare_lsn pg_lsn NOT NULL,
    prepare_end_lsn pg_lsn NOT NULL,
    prepared_at timestamp with time zone NOT NULL,
    pieces integer NOT NULL,
    bytes bigint NOT NULL,
    commit_end_lsn pg_lsn,
    committed_at timestamp with time zone,
    commit_offset bigint
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
COMMENT ON COLUMN walbraid.prepared.commit_end_lsn IS 'the applied marker: end LSN of the COMMIT PREPARED whose rows are applied';
COMMENT ON COLUMN walbraid.prepared.commit_offset IS 'offset of that COMMIT PREPARED: once it is committed to the group, the marker goes';
CREATE TABLE walbraid.prepared_pieces (
    lane_id integer NOT NULL,
    gid text NOT NULL COLLATE pg_catalog."C",
    piece integer NOT NULL,
    payload bytea NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', toast.autovacuum_vacuum_scale_factor='0', toast.autovacuum_vacuum_threshold='1000');
CREATE TABLE walbraid.progress (
    lane_id integer NOT NULL,
    end_lsn pg_lsn NOT NULL,
    claim_offset bigint NOT NULL,
    options_hash bigint
)
WITH (vacuum_truncate=off);
ALTER TABLE ONLY walbraid.progress REPLICA IDENTITY FULL;
COMMENT ON COLUMN walbraid.progress.end_lsn IS 'end LSN, on the publisher, of the newest transaction that was applied with this row';
COMMENT ON COLUMN walbraid.progress.claim_offset IS 'offset of the claim under which that transaction was written';
CREATE TABLE walbraid.recordings (
    lane_id integer NOT NULL,
    request uuid NOT NULL,
    transactions integer NOT NULL,
    until timestamp with time zone NOT NULL,
    began_at timestamp with time zone,
    recording jsonb,
    CONSTRAINT recordings_transactions_check CHECK ((transactions > 0))
);
COMMENT ON COLUMN walbraid.recordings.until IS 'the consumer answers with what it has by then, by this server''s clock';
COMMENT ON COLUMN walbraid.recordings.began_at IS 'when the consumer began to record';
CREATE TABLE walbraid.skipped_changes (
    id bigint NOT NULL,
    stream text NOT NULL,
    commit_lsn pg_lsn NOT NULL,
    change json NOT NULL
);
ALTER TABLE walbraid.skipped_changes ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME walbraid.skipped_changes_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE VIEW walbraid.skipped_changes_writer WITH (security_barrier='true') AS
 SELECT skipped_changes.id,
    skipped_changes.stream,
    skipped_changes.commit_lsn,
    skipped_changes.change
   FROM walbraid.skipped_changes
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.streams (
    stream text NOT NULL,
    incarnation uuid NOT NULL,
    state text NOT NULL,
    publisher_system_identifier text NOT NULL,
    publisher_database text NOT NULL,
    slot text NOT NULL,
    topic text NOT NULL,
    topic_made boolean DEFAULT false NOT NULL,
    start_lsn pg_lsn NOT NULL,
    created_at timestamp with time zone DEFAULT now() NOT NULL,
    subscriber_id uuid,
    copied_at timestamp with time zone,
    CONSTRAINT streams_state_check CHECK ((state = ANY (ARRAY['creating'::text, 'ready'::text])))
);
COMMENT ON COLUMN walbraid.streams.state IS 'creating from before the slot is made until after, so that a slot made by a setup that did not finish is known for ours';
COMMENT ON COLUMN walbraid.streams.topic_made IS 'the topic was made by walbraid setup, so that walbraid teardown removes it';
COMMENT ON COLUMN walbraid.streams.start_lsn IS 'the publisher''s WAL position below which nothing is applied: progress while no origin has any';
COMMENT ON COLUMN walbraid.streams.subscriber_id IS 'set if this subscriber joined a slot and topic that the setup of another subscriber created';
COMMENT ON COLUMN walbraid.streams.copied_at IS 'end of setup --copy: rows written locally before this time came from the publisher';
CREATE VIEW walbraid.stream_origins AS
 SELECT o.roident,
    s.stream,
    o.roname
   FROM (pg_replication_origin o
     LEFT JOIN walbraid.streams s ON (starts_with(o.roname, concat_ws('_'::text, 'walbraid', ( SELECT pg_database.oid
           FROM pg_database
          WHERE (pg_database.datname = current_database())), s.stream, s.incarnation))));
CREATE TABLE walbraid.table_sync (
    id integer NOT NULL,
    stream text NOT NULL,
    table_schema text NOT NULL,
    table_name text NOT NULL,
    reason text NOT NULL,
    state text DEFAULT 'pending'::text NOT NULL,
    request uuid DEFAULT gen_random_uuid() NOT NULL,
    parked boolean DEFAULT false NOT NULL,
    partial boolean DEFAULT false NOT NULL,
    relation oid,
    copy uuid,
    snapshot_lsn pg_lsn,
    rows bigint DEFAULT 0 NOT NULL,
    bytes bigint DEFAULT 0 NOT NULL,
    rows_total bigint,
    requested_at timestamp with time zone DEFAULT now() NOT NULL,
    started_at timestamp with time zone,
    finished_at timestamp with time zone,
    error text,
    failures integer DEFAULT 0 NOT NULL,
    CONSTRAINT table_sync_reason_check CHECK ((reason = ANY (ARRAY['initial'::text, 'resync'::text, 'out_of_sync'::text]))),
    CONSTRAINT table_sync_state_check CHECK ((state = ANY (ARRAY['pending'::text, 'copying'::text, 'catching_up'::text, 'ready'::text])))
)
WITH (fillfactor='50');
COMMENT ON COLUMN walbraid.table_sync.parked IS 'every lane parks the table''s changes, so a copy may be requested from the producer';
COMMENT ON COLUMN walbraid.table_sync.partial IS 'the rows in the table come from a first copy, and a restarted copy may delete them';
COMMENT ON COLUMN walbraid.table_sync.relation IS 'the local table when the copy was requested, to follow a rename';
ALTER TABLE walbraid.table_sync ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME walbraid.table_sync_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE VIEW walbraid.table_sync_writer AS
 SELECT table_sync.id,
    table_sync.stream,
    table_sync.table_schema,
    table_sync.table_name,
    table_sync.reason,
    table_sync.state,
    table_sync.request,
    table_sync.parked,
    table_sync.partial,
    table_sync.relation,
    table_sync.copy,
    table_sync.snapshot_lsn,
    table_sync.rows,
    table_sync.bytes,
    table_sync.rows_total,
    table_sync.requested_at,
    table_sync.started_at,
    table_sync.finished_at,
    table_sync.error,
    table_sync.failures
   FROM walbraid.table_sync
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.tombstones_writer WITH (security_barrier='true') AS
 SELECT tombstones.relation,
    tombstones.key_hash,
    tombstones.origin,
    tombstones.xid,
    tombstones.commit_time,
    tombstones.created_at,
    tombstones.source,
    tombstones.lsn,
    tombstones.xmin AS writer
   FROM walbraid.tombstones
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.tracking_writer WITH (security_barrier='true') AS
 SELECT tracking.stream,
    tracking.feedback_slots,
    tracking.max_retention,
    tracking.feedback,
    tracking.token,
    tracking.expired_through,
    tracking.expired_lsn
   FROM walbraid.tracking
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.version (
    only_row boolean DEFAULT true NOT NULL,
    version integer NOT NULL,
    installed timestamp with time zone DEFAULT now() NOT NULL,
    CONSTRAINT version_only_row_check CHECK (only_row)
);
CREATE TABLE walbraid.watermarks (
    stream text NOT NULL,
    lane integer NOT NULL,
    epoch bigint NOT NULL,
    step bigint DEFAULT 0 NOT NULL,
    incarnation uuid NOT NULL,
    lanes bigint NOT NULL,
    applied_lsn pg_lsn DEFAULT '0/0'::pg_lsn NOT NULL,
    reached_lsn pg_lsn DEFAULT '0/0'::pg_lsn NOT NULL,
    timeline bigint DEFAULT 0 NOT NULL,
    waiting boolean DEFAULT false NOT NULL
)
WITH (vacuum_truncate=off);
COMMENT ON COLUMN walbraid.watermarks.lanes IS 'one bit for each lane that the row describes; lane is the lowest of them';
COMMENT ON COLUMN walbraid.watermarks.reached_lsn IS 'the lane has applied every transaction whose commit LSN is below this; it may not be durable';
COMMENT ON COLUMN walbraid.watermarks.waiting IS 'the lane recently waited for another lane, so the others publish their progress promptly';
CREATE VIEW walbraid.watermarks_writer AS
 SELECT watermarks.stream,
    watermarks.lane,
    watermarks.epoch,
    watermarks.step,
    watermarks.incarnation,
    watermarks.lanes,
    watermarks.applied_lsn,
    watermarks.reached_lsn,
    watermarks.timeline,
    watermarks.waiting
   FROM walbraid.watermarks
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
INSERT INTO public.item VALUES (1, 1.50, '{a,ü}', 'toasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoasttoast');
INSERT INTO public.item VALUES (3, 3, '{}', 'three');
INSERT INTO public.item VALUES (2, 2, NULL, 'two');
INSERT INTO public.note VALUES (3, 'three');
INSERT INTO public.note VALUES (4, 'remote');
INSERT INTO public.price VALUES (1, -1);
INSERT INTO public.price VALUES (2, -1);
INSERT INTO public.price VALUES (11, -1);
INSERT INTO public.price VALUES (12, -1);
INSERT INTO public.stock VALUES (1, 1);
INSERT INTO public.stock VALUES (2, 2);
INSERT INTO public.stock VALUES (11, 11);
INSERT INTO walbraid.conflicts OVERRIDING SYSTEM VALUE VALUES (1, 'released', '2026-12-26 00:37:32.381413+00', 'insert_exists', 'public', 'note', 'insert', '{"id": "4"}', '{"id": "4", "body": "remote"}', 750, '0/1920388', '2026-12-26 00:37:32.330388+00', '{"id": "4", "body": "local"}', 'local', 1020, '2026-12-26 00:37:32.329688+00', NULL, 'apply_remote', 'applied', NULL);
INSERT INTO walbraid.conflicts OVERRIDING SYSTEM VALUE VALUES (2, 'released', '2026-12-26 00:37:32.393278+00', 'update_deleted', 'public', 'note', 'update', '{"id": "1"}', '{"id": "1", "body": "before the dump"}', 751, '0/1920410', '2026-12-26 00:37:32.331308+00', NULL, 'local', 1019, '2026-12-26 00:37:32.328554+00', NULL, 'skip', 'skipped', NULL);
INSERT INTO walbraid.copy_chunks VALUES (4, 0, -4916008520844825754, NULL);
INSERT INTO walbraid.copy_chunks VALUES (3, 0, -4916008520844825754, '\x3109310a3209320a31310931310a');
INSERT INTO walbraid.explained VALUES (2, '2026-12-26 00:37:31.372342+00', '{"lanes": {"waits": [], "routed": [{"lane": 1, "table": "public.item", "transactions": 1}, {"lane": 1, "table": "public.note", "transactions": 3}, {"lane": 1, "table": "walbraid.parked_writer", "transactions": 1}]}, "units": 6, "reruns": {}, "serial": [], "tables": [], "busy_us": 53460, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 6, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 3978}', '2026-12-26 00:37:32.686317+00');
INSERT INTO walbraid.explained VALUES (3, '2026-12-26 00:37:31.376608+00', '{"lanes": {"waits": [], "routed": [{"lane": 2, "table": "public.item", "transactions": 1}]}, "units": 2, "reruns": {}, "serial": [], "tables": [], "busy_us": 5797, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 2, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 1746}', '2026-12-26 00:37:32.686988+00');
INSERT INTO walbraid.explained VALUES (1, '2026-12-26 00:37:31.371396+00', '{"lanes": {"waits": [], "routed": [{"lane": 0, "table": "public.item", "transactions": 1}, {"lane": 0, "table": "walbraid.parked_writer", "transactions": 1}]}, "units": 3, "reruns": {}, "serial": [], "tables": [], "busy_us": 6105, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 3, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 1893}', '2026-12-26 00:37:32.75369+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c32363334313134342c313739383234353435303339363036315d2c226c6173745f6f6964223a31363430342c227075626c69636174696f6e73223a5b7b226f6964223a31363430392c226e616d65223a2265766572797468696e67222c2273657474696e6773223a2d343937383536393039353131373635303733332c22786964223a3734307d5d2c226d656d62657273223a5b7b226f6964223a31363338352c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31363430392c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363338352c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572227d2c7b226f6964223a31363339322c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226e6f7465227d2c22726f75746573223a5b5b31363430392c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363339322c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572227d2c7b226f6964223a31363339392c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a2273746f636b227d2c22726f75746573223a5b5b31363430392c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363339392c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572227d2c7b226f6964223a31363430342c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a227072696365227d2c22726f75746573223a5b5b31363430392c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363430342c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572227d5d2c22646973706c61636564223a5b5d7d2c22636f70696573223a7b223136333835223a31363338352c223136333932223a31363339322c223136333939223a31363339392c223136343034223a31363430347d2c2272657469726564223a5b5d7d');
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (3, 'released', 2, 6, '9e56718b-1410-42fb-8673-9c2944767f40', 'idle', '2026-12-26 00:37:32.681114+00', NULL, NULL, '0/19206B0', '0/19206B0', '0/1920B98', '2026-12-26 00:37:32.332591+00', 1, 'host:1', '2026-12-26 00:37:32.683706+00', NULL, NULL, 2);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 6, '68dac550-c67a-41ab-a039-ff21be958907', 'idle', '2026-12-26 00:37:32.747763+00', NULL, NULL, '0/1920B98', '0/1920B98', '0/1920B98', '2026-12-26 00:37:32.334964+00', 3, 'host:1', '2026-12-26 00:37:32.750743+00', NULL, 'dependency', 0);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (2, 'released', 1, 6, '1a28f319-7003-4287-8f6e-3a8c679eaff1', 'idle', '2026-12-26 00:37:32.676623+00', NULL, NULL, '0/1920928', '0/1920928', '0/1920B98', '2026-12-26 00:37:32.333604+00', 5, 'host:1', '2026-12-26 00:37:32.681663+00', NULL, NULL, 1);
INSERT INTO walbraid.parked VALUES (3, '0/191EEE8', 0, -2768750123857924558, '\x000002e70006637ea541bc670000000700000802060206');
INSERT INTO walbraid.parked VALUES (4, '0/191EFF0', 0, 8743480953429547718, '\x000002e80006637ea55b04ab000000090200000a020202ca01000000090200000a021602de01');
INSERT INTO walbraid.parked VALUES (4, '0/191F0B0', 0, 8743480953429547718, '\x000002e90006637ea55b0e41000000080400000802180402');
INSERT INTO walbraid.parked VALUES (3, '0/191F0B0', 1, -2768750123857924558, '\x000002e90006637ea55b0e41000000090200000a0218029003');
INSERT INTO walbraid.parked_definitions VALUES (3, -2768750123857924558, '\x7b2274797065223a227265636f7264222c226e616d65223a227072696365222c226e616d657370616365223a2270672e7075626c6963222c22646f63223a225461626c65207075626c69632e7072696365206f6620746865207075626c69736865722e222c2270675f736368656d61223a227075626c6963222c2270675f7461626c65223a227072696365222c2270675f6964656e74697479223a2264656661756c74222c226669656c6473223a5b7b226e616d65223a226964222c2274797065223a5b226e756c6c222c22696e74222c7b2274797065223a22656e756d222c226e616d65223a22416273656e74222c226e616d657370616365223a2277616c6272616964222c2273796d626f6c73223a5b22554e4348414e4745445f544f415354222c224e4f545f53454e54225d7d5d2c22646f63223a2270675f636174616c6f672e696e7434222c2270675f636f6c756d6e223a226964222c2270675f74797065223a2270675f636174616c6f672e696e7434222c2270675f747970655f6d6f646966696572223a2d312c2270675f6b6579223a747275652c2270675f706f736974696f6e223a307d2c7b226e616d65223a22616d6f756e74222c2274797065223a5b226e756c6c222c22696e74222c2277616c62726169642e416273656e74225d2c22646f63223a2270675f636174616c6f672e696e7434222c2270675f636f6c756d6e223a22616d6f756e74222c2270675f74797065223a2270675f636174616c6f672e696e7434222c2270675f747970655f6d6f646966696572223a2d312c2270675f6b6579223a66616c73652c2270675f706f736974696f6e223a317d5d7d');
INSERT INTO walbraid.parked_definitions VALUES (4, 8743480953429547718, '\x7b2274797065223a227265636f7264222c226e616d65223a2273746f636b222c226e616d657370616365223a2270672e7075626c6963222c22646f63223a225461626c65207075626c69632e73746f636b206f6620746865207075626c69736865722e222c2270675f736368656d61223a227075626c6963222c2270675f7461626c65223a2273746f636b222c2270675f6964656e74697479223a2264656661756c74222c226669656c6473223a5b7b226e616d65223a226964222c2274797065223a5b226e756c6c222c22696e74222c7b2274797065223a22656e756d222c226e616d65223a22416273656e74222c226e616d657370616365223a2277616c6272616964222c2273796d626f6c73223a5b22554e4348414e4745445f544f415354222c224e4f545f53454e54225d7d5d2c22646f63223a2270675f636174616c6f672e696e7434222c2270675f636f6c756d6e223a226964222c2270675f74797065223a2270675f636174616c6f672e696e7434222c2270675f747970655f6d6f646966696572223a2d312c2270675f6b6579223a747275652c2270675f706f736974696f6e223a307d2c7b226e616d65223a22616d6f756e74222c2274797065223a5b226e756c6c222c22696e74222c2277616c62726169642e416273656e74225d2c22646f63223a2270675f636174616c6f672e696e7434222c2270675f636f6c756d6e223a22616d6f756e74222c2270675f74797065223a2270675f636174616c6f672e696e7434222c2270675f747970655f6d6f646966696572223a2d312c2270675f6b6579223a66616c73652c2270675f706f736974696f6e223a317d5d7d');
INSERT INTO walbraid.prepared VALUES (1, 'stays', 754, '0/1920A40', '0/1920B98', '2026-12-26 00:37:32.334964+00', 1, 173, NULL, NULL, NULL);
INSERT INTO walbraid.prepared VALUES (1, 'commits', 752, '0/1920558', '0/19206B0', '2026-12-26 00:37:32.332591+00', 1, 175, NULL, NULL, NULL);
INSERT INTO walbraid.prepared VALUES (1, 'rolls_back', 753, '0/19207C8', '0/1920928', '2026-12-26 00:37:32.333604+00', 1, 178, NULL, NULL, NULL);
INSERT INTO walbraid.prepared_pieces VALUES (1, 'stays', 0, '\x0000000002217c7d48e203427490ddaa9c52e6178f020ec287d085eac9f5ba4f12b0ae9019d08390190602e40b80a99019e89dbed6d4dfb10600020a7374617973000001040ae0bfd8f1addace8b2108c3daa7c8b08ef4ff4e0004000026020c02023602047b7d02107072657061726564000208020c020c00000200020606f0b78f19bcc681bc8394839d51d0a490190000000004e0bfd8f1addace8b210002c3daa7c8b08ef4ff4e00020000');
INSERT INTO walbraid.prepared_pieces VALUES (1, 'commits', 0, '\x0000000002217c7d48e203427490ddaa9c52e6178f020cc287d085eac9f5ba4f0ee09a9019c08090190602e00bb0959019def8bdd6d4dfb10600020e636f6d6d697473000001040ae0bfd8f1addace8b2108c3daa7c8b08ef4ff4e0004000026020802023402047b7d021070726570617265640002080208020800000204020606f0b78f19bcc681bc8394839d51809190190000000004e0bfd8f1addace8b210002c3daa7c8b08ef4ff4e00020000');
INSERT INTO walbraid.prepared_pieces VALUES (1, 'rolls_back', 0, '\x0000000002217c7d48e203427490ddaa9c52e6178f020cc287d085eac9f5ba4f12d0a49019809190190602e20b909f9019c888bed6d4dfb106000214726f6c6c735f6261636b000001040ae0bfd8f1addace8b2108c3daa7c8b08ef4ff4e0004000026020a02023502047b7d02107072657061726564000208020a020a00000202020606f0b78f19bcc681bc8394839d51e09a90190000000004e0bfd8f1addace8b210002c3daa7c8b08ef4ff4e00020000');
INSERT INTO walbraid.progress VALUES (1, '0/191EF18', 7, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (2, '0/191F020', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (1, '0/191F0E0', 7, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (2, '0/191FF50', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (1, '0/19200E8', 7, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (3, '0/1920020', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (2, '0/1920300', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (1, '0/1920B98', 7, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (2, '0/19203B8', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (3, '0/19206B0', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (2, '0/1920440', 6, 2862859067231699425);
INSERT INTO walbraid.progress VALUES (2, '0/1920928', 6, 2862859067231699425);
INSERT INTO walbraid.streams VALUES ('released', '217c7d48-e203-4274-90dd-aa9c52e6178f', 'ready', '7723405290891648855', 'shop', 'released', 'walbraid.released', true, '0/191EDF8', '2026-12-26 00:37:19.506024+00', NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (4, 'released', 'public', 'stock', 'initial', 'copying', 'f946f043-2d6e-4396-900c-a91558d9d140', true, true, 16399, '73a58a41-50e6-7f65-bea4-3174ae7b8194', '0/191EE30', 3, 14, 60, '2026-12-26 00:37:22.049226+00', '2026-12-26 00:37:23.715533+00', NULL, NULL, 0);
INSERT INTO walbraid.table_sync VALUES (2, 'released', 'public', 'note', 'initial', 'ready', '03a0a847-9f6e-4992-988e-890cfcc08e53', false, false, 16392, 'f7f63225-6932-0722-746d-cde0dd13f702', '0/191EE30', 0, 0, 0, '2026-12-26 00:37:22.049226+00', '2026-12-26 00:37:23.64727+00', '2026-12-26 00:37:28.155394+00', NULL, 0);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', '702b2c4b-1529-4c2b-9b0e-b61b0a3913e7', false, false, 16385, '5e3e2f26-d750-d0d3-5537-ac04197be68b', '0/191EE30', 0, 0, 0, '2026-12-26 00:37:22.049226+00', '2026-12-26 00:37:23.66035+00', '2026-12-26 00:37:28.155565+00', NULL, 0);
INSERT INTO walbraid.table_sync VALUES (3, 'released', 'public', 'price', 'resync', 'copying', '90a81bda-6dc9-4e52-90bc-fca86668c773', true, false, 16404, 'e857d69e-6f38-0349-e71b-715ca06f31c9', '0/191EF50', 3, 14, 5, '2026-12-26 00:37:28.504145+00', '2026-12-26 00:37:30.718691+00', NULL, NULL, 0);
INSERT INTO walbraid.tombstones VALUES (16392, '\xfd0ad9026eee596b7072a762941f60bef57e760a230edd450b3a634825685c2a', NULL, 1019, '2026-12-26 00:37:32.328554+00', '2026-12-26 00:37:32.327249+00', '', '0/1A39568');
INSERT INTO walbraid.tombstones VALUES (16392, '\x0e77e68ba5473d98840c3212f4a8cb801226494f1162c8001a9f4ed7b00cbaa8', NULL, 1019, '2026-12-26 00:37:32.328554+00', '2026-12-26 00:37:32.328441+00', '', '0/1A39568');
INSERT INTO walbraid.tracking VALUES ('released', '{}', '24:00:00', '[]', 'f611d457-367f-4c38-b7f7-4e8e9f9dd78d', NULL, NULL);
INSERT INTO walbraid.version VALUES (true, 4, '2026-12-26 00:37:19.259198+00');
INSERT INTO walbraid.watermarks VALUES ('released', 0, 6, 7, '217c7d48-e203-4274-90dd-aa9c52e6178f', 1, '0/1920B98', '0/1920B98', 1, false);
INSERT INTO walbraid.watermarks VALUES ('released', 1, 6, 9, '217c7d48-e203-4274-90dd-aa9c52e6178f', 2, '0/1920928', '0/1920B98', 1, false);
INSERT INTO walbraid.watermarks VALUES ('released', 2, 6, 6, '217c7d48-e203-4274-90dd-aa9c52e6178f', 4, '0/19206B0', '0/1920B98', 1, false);
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 2, true);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 3, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 5, true);
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.note
    ADD CONSTRAINT note_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.price
    ADD CONSTRAINT price_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.stock
    ADD CONSTRAINT stock_pkey PRIMARY KEY (id);
ALTER TABLE ONLY walbraid.conflicts
    ADD CONSTRAINT conflicts_pkey PRIMARY KEY (stream, id);
ALTER TABLE ONLY walbraid.copy_chunks
    ADD CONSTRAINT copy_chunks_pkey PRIMARY KEY (table_id, number);
ALTER TABLE ONLY walbraid.deferred_ddl
    ADD CONSTRAINT deferred_ddl_pkey PRIMARY KEY (id);
ALTER TABLE ONLY walbraid.expired_deletes
    ADD CONSTRAINT expired_deletes_pkey PRIMARY KEY (relation, hash_prefix);
ALTER TABLE ONLY walbraid.explained
    ADD CONSTRAINT explained_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY walbraid.failed_transactions
    ADD CONSTRAINT failed_transactions_pkey PRIMARY KEY (stream, incarnation, commit_lsn);
ALTER TABLE ONLY walbraid.found_empty
    ADD CONSTRAINT found_empty_pkey PRIMARY KEY (stream, relation);
ALTER TABLE ONLY walbraid.holds
    ADD CONSTRAINT holds_pkey PRIMARY KEY (stream);
ALTER TABLE ONLY walbraid.inventories
    ADD CONSTRAINT inventories_pkey PRIMARY KEY (stream);
ALTER TABLE ONLY walbraid.lanes
    ADD CONSTRAINT lanes_id_key UNIQUE (id);
ALTER TABLE ONLY walbraid.lanes
    ADD CONSTRAINT lanes_pkey PRIMARY KEY (stream, lane);
ALTER TABLE ONLY walbraid.out_of_sync
    ADD CONSTRAINT out_of_sync_pkey PRIMARY KEY (stream, table_schema, table_name, cause, subject);
ALTER TABLE ONLY walbraid.parked_definitions
    ADD CONSTRAINT parked_definitions_pkey PRIMARY KEY (table_id, definition);
ALTER TABLE ONLY walbraid.parked
    ADD CONSTRAINT parked_pkey PRIMARY KEY (table_id, commit_lsn, "position");
ALTER TABLE ONLY walbraid.prepared_pieces
    ADD CONSTRAINT prepared_pieces_pkey PRIMARY KEY (lane_id, gid, piece);
ALTER TABLE ONLY walbraid.prepared
    ADD CONSTRAINT prepared_pkey PRIMARY KEY (lane_id, gid);
ALTER TABLE ONLY walbraid.recordings
    ADD CONSTRAINT recordings_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY walbraid.skipped_changes
    ADD CONSTRAINT skipped_changes_pkey PRIMARY KEY (id);
ALTER TABLE ONLY walbraid.streams
    ADD CONSTRAINT streams_pkey PRIMARY KEY (stream);
ALTER TABLE ONLY walbraid.table_sync
    ADD CONSTRAINT table_sync_pkey PRIMARY KEY (id);
ALTER TABLE ONLY walbraid.table_sync
    ADD CONSTRAINT table_sync_stream_table_schema_table_name_key UNIQUE (stream, table_schema, table_name);
ALTER TABLE ONLY walbraid.tracking
    ADD CONSTRAINT tracking_pkey PRIMARY KEY (stream);
ALTER TABLE ONLY walbraid.version
    ADD CONSTRAINT version_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY walbraid.watermarks
    ADD CONSTRAINT watermarks_pkey PRIMARY KEY (stream, lane, epoch, step);
CREATE UNIQUE INDEX conflicts_stream_remote_commit_lsn_conflict_type_table_name_idx ON walbraid.conflicts USING btree (stream, remote_commit_lsn, conflict_type, table_name, jsonb_hash_extended(key, (0)::bigint)) WHERE (outcome = 'stopped'::text);
CREATE INDEX table_sync_stream_idx ON walbraid.table_sync USING btree (stream) WHERE (state <> 'ready'::text);
CREATE INDEX tombstones_relation_coalesce_idx ON walbraid.tombstones USING btree (relation, COALESCE(commit_time, 'infinity'::timestamp with time zone));
CREATE INDEX tombstones_relation_key_hash_idx ON walbraid.tombstones USING btree (relation, key_hash);
CREATE INDEX tombstones_source_lsn_idx ON walbraid.tombstones USING btree (source, lsn);
CREATE TRIGGER walbraid_track_delete AFTER DELETE ON public.note FOR EACH ROW EXECUTE FUNCTION walbraid.track_delete('16392', 'id');
CREATE TRIGGER walbraid_track_key AFTER UPDATE ON public.note FOR EACH ROW WHEN (record_image_ne(ROW(old.id), ROW(new.id))) EXECUTE FUNCTION walbraid.track_delete('16392', 'id');
CREATE TRIGGER walbraid_track_truncate AFTER TRUNCATE ON public.note FOR EACH STATEMENT EXECUTE FUNCTION walbraid.track_delete('16392', 'id');
CREATE TRIGGER forget_conflicts AFTER DELETE ON walbraid.streams FOR EACH ROW EXECUTE FUNCTION walbraid.forget_conflicts();
CREATE TRIGGER release_tombstones AFTER DELETE ON walbraid.tracking FOR EACH ROW EXECUTE FUNCTION walbraid.release_tombstones();
ALTER TABLE ONLY walbraid.copy_chunks
    ADD CONSTRAINT copy_chunks_table_id_fkey FOREIGN KEY (table_id) REFERENCES walbraid.table_sync(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.deferred_ddl
    ADD CONSTRAINT deferred_ddl_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.explained
    ADD CONSTRAINT explained_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.failed_transactions
    ADD CONSTRAINT failed_transactions_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.found_empty
    ADD CONSTRAINT found_empty_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.holds
    ADD CONSTRAINT holds_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.inventories
    ADD CONSTRAINT inventories_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.lanes
    ADD CONSTRAINT lanes_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.out_of_sync
    ADD CONSTRAINT out_of_sync_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.parked_definitions
    ADD CONSTRAINT parked_definitions_table_id_fkey FOREIGN KEY (table_id) REFERENCES walbraid.table_sync(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.parked
    ADD CONSTRAINT parked_table_id_fkey FOREIGN KEY (table_id) REFERENCES walbraid.table_sync(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.prepared
    ADD CONSTRAINT prepared_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.prepared_pieces
    ADD CONSTRAINT prepared_pieces_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.recordings
    ADD CONSTRAINT recordings_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.table_sync
    ADD CONSTRAINT table_sync_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.tracking
    ADD CONSTRAINT tracking_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.watermarks
    ADD CONSTRAINT watermarks_stream_lane_fkey FOREIGN KEY (stream, lane) REFERENCES walbraid.lanes(stream, lane) ON DELETE CASCADE;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.conflicts_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.copy_chunks_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.deferred_ddl_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.delete_times TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.expired_deletes_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.expiry_times TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.failed_transactions_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.found_empty_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.holds_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.inventories_writer TO PUBLIC;
GRANT SELECT,INSERT ON TABLE walbraid.lanes_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.out_of_sync_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.parked_definitions_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.parked_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.skipped_changes_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.stream_origins TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.table_sync_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.tombstones_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.tracking_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.watermarks_writer TO PUBLIC;
-- Replication origins belong to the cluster, so pg_dump omits them.
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_217c7d48-e203-4274-90dd-aa9c52e6178f_0_0') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_217c7d48-e203-4274-90dd-aa9c52e6178f_0_1') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_217c7d48-e203-4274-90dd-aa9c52e6178f_0_2') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_217c7d48-e203-4274-90dd-aa9c52e6178f_0_anchor') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_217c7d48-e203-4274-90dd-aa9c52e6178f_0_copy') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
-- The OIDs that the tables had. The rows above refer to them.
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (16385, 'public.item');
INSERT INTO dumped VALUES (16392, 'public.note');
INSERT INTO dumped VALUES (16399, 'public.stock');
INSERT INTO dumped VALUES (16404, 'public.price');

SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET transaction_timeout = 0;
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
            -- Inserting the row could undo a later delete. Skipping the change marks the table.
            IF (plan -> 'converges')::boolean AND walbraid.is_sent((plan ->> 'relation')::oid)
                AND plan -> 'resolutions' ->> kind <> 'error'
            THEN
                plan := jsonb_set(plan, '{resolutions,update_missing}', '"skip"');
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
CREATE FUNCTION walbraid.begin_group(latest timestamp with time zone, skew_ms bigint) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    PERFORM walbraid.await_clock(latest, skew_ms);
    IF pg_try_advisory_xact_lock_shared(2002873442, 1937205620) THEN
        IF (SELECT count(stream) FROM walbraid.streams) = 1 THEN
            PERFORM set_config('lock_timeout', '1', true);
            RETURN;
        END IF;
    END IF;
    RAISE SQLSTATE 'WB013' USING MESSAGE =
        'walbraid retries these transactions separately, because the database has another stream';
END
$$;
CREATE FUNCTION walbraid.canonical(value anyelement) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    AS $$
DECLARE
    kind pg_catalog.regtype := pg_typeof(value);
BEGIN
    IF kind = ANY ('{text,varchar,bpchar}'::regtype[]) THEN
        -- The hashes differ only in a nondeterministic collation.
        IF hashtextextended(value, 0) <> hashtextextended(value COLLATE "C", 0) THEN
            RETURN hashtextextended(value, 0)::text;
        END IF;
        RETURN value::text;
    ELSIF kind = ANY ('{int2,int4,int8,uuid,bool}'::regtype[]) THEN
        RETURN format('%s', value);
    ELSIF kind = 'numeric'::regtype THEN
        RETURN format('%s', trim_scale(value));
    ELSIF kind = 'jsonb'::regtype THEN
        -- Drops the trailing zeros of numbers, and leaves strings as they are.
        RETURN regexp_replace(format('%s', value) COLLATE "C",
            E'("(?:[^"\\\\]|\\\\.)*")|([.][0-9]*[1-9])0*|[.]0+', E'\\1\\2', 'g');
    END IF;
    RETURN walbraid.print_canonical(value);
END
$$;
CREATE FUNCTION walbraid.check_inserts(applying text, tables oid[], skew_ms bigint, remote_time timestamp with time zone) RETURNS SETOF boolean
    LANGUAGE sql STABLE
    AS $$
    SELECT true WHERE CASE
        WHEN remote_time <= walbraid.tracked_since(tables) OR EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE is_new AND CASE WHEN cardinality(tables) = 1
                THEN relation = tables[1] ELSE relation = ANY (tables) END)
        OR EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE NOT is_new AND CASE WHEN cardinality(tables) = 1
                    THEN relation = tables[1] ELSE relation = ANY (tables) END
                AND time_bound >= remote_time AND origin IS DISTINCT FROM applying)
        OR EXISTS (
            SELECT FROM walbraid.expiry_times
            WHERE stream <> applying OR expired_through >= remote_time)
        THEN walbraid.request_rerun()
        WHEN remote_time >= clock_timestamp() THEN walbraid.await_clock(remote_time, skew_ms) END
$$;
CREATE FUNCTION walbraid.check_shape(relation oid, known integer) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT walbraid.count_columns(relation) <= known OR set_config('walbraid.missed_updates',
        concat(replace(current_setting('walbraid.missed_updates', true),
            concat(' ', relation, ' old_shape,'), ''), ' ', relation, ' old_shape,'), true) <> ''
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
CREATE FUNCTION walbraid.count_columns(relation oid) RETURNS bigint
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN walbraid.read_column_count(relation);
END
$$;
CREATE FUNCTION walbraid.create_trigger_function(relation oid, role text) RETURNS regproc
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
    source text := walbraid.trigger_source(relation, role);
    name text := 'walbraid.track_' || left(encode(sha256(convert_to(source, 'UTF8')), 'hex'), 24);
    installs text := current_setting('walbraid.installs', true);
BEGIN
    IF to_regprocedure(name || '()') IS NULL
        AND NOT pg_try_advisory_xact_lock(2002873442, hashtext(name))
    THEN
        -- Another transaction is creating it, and may stay open for long.
        name := name || '_' || relation;
    END IF;
    IF to_regprocedure(name || '()') IS NULL THEN
        -- The DDL capture must not report the grant.
        PERFORM set_config('walbraid.installs', 'on', true);
        EXECUTE format(
            'CREATE FUNCTION %1$s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER %2$s '
            'AS %3$L; GRANT EXECUTE ON FUNCTION %1$s TO PUBLIC', name,
            CASE WHEN NOT (walbraid.describe_key(relation)).is_verbatim
                THEN 'SET search_path = pg_catalog, pg_temp' END, source);
        PERFORM set_config('walbraid.installs', coalesce(installs, ''), true);
    END IF;
    RETURN to_regprocedure(name || '()');
END
$_$;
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
CREATE FUNCTION walbraid.describe_key(relation oid, OUT names text[], OUT form text, OUT guard text, OUT fields text, OUT is_exotic boolean, OUT is_verbatim boolean, OUT is_unquoted boolean) RETURNS record
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
    is_unique boolean;
    one record;
    base regtype;
    field text;
    class text;
BEGIN
    SELECT * INTO names, is_unique FROM walbraid.key_columns(relation);
    is_exotic := false;
    is_verbatim := true;
    is_unquoted := is_unique;
    FOR one IN
        SELECT attname, attnum, atttypid, (
            SELECT oid FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic
        ) AS loose
        FROM pg_attribute WHERE attrelid = relation AND attname = ANY (names::name[])
        ORDER BY attnum
    LOOP
        base := one.atttypid;
        class := CASE WHEN base::oid >= 10000 THEN 'd' END;
        WHILE class = 'd' LOOP
            SELECT typtype, coalesce(nullif(typbasetype, 0), oid) INTO class, base
            FROM pg_type WHERE oid = base;
        END LOOP;
        field := format('OLD.%I', one.attname);
        guard := concat_ws(' AND ', guard, format(
            'pg_catalog.oideq(pg_catalog.pg_typeof(CASE WHEN true THEN %s END), %L)',
            field, base::oid));
        IF one.loose IS NULL AND (class = 'e' OR base = ANY ('{int2,int4,int8,uuid,text,varchar,
            name,bpchar,bool,oid,inet,cidr,macaddr,numeric,date,timestamp,timestamptz,time,
            bytea}'::regtype[]))
        THEN
            -- A SET clause on the function would cost as much as the tombstone.
            class := '';
            field := format(CASE
                WHEN base = 'bpchar'::regtype THEN '%s::text'
                WHEN base = 'numeric'::regtype THEN 'trim_scale(%s)'
                WHEN base = 'bytea'::regtype THEN 'chr(92) || ''x'' || encode(%s, ''hex'')'
                WHEN base = ANY ('{date,timestamp}'::regtype[]) THEN
                    'CASE WHEN %2$s THEN concat(%1$s) ELSE %3$s END'
                WHEN base = 'timestamptz'::regtype THEN
                    'CASE WHEN %2$s AND isfinite(%1$s) AND %1$s > ''0001-01-02 00:00+00'' '
                    'THEN concat(timezone(interval ''0'', %1$s), ''+00'') ELSE %3$s END'
                ELSE '%s' END,
                field, 'starts_with(current_setting(''DateStyle''), ''ISO'')',
                format('walbraid.canonical(CASE WHEN true THEN %s END)', field));
        ELSE
            class := concat(':', base::oid, ':', one.loose);
            field := format('walbraid.canonical(CASE WHEN true THEN %s END)', field);
            is_exotic := is_exotic
                OR base <> ALL ('{text,varchar,bpchar,float4,float8,interval}'::regtype[]);
        END IF;
        is_verbatim := is_verbatim AND field = format('OLD.%I', one.attname);
        is_unquoted := is_unquoted AND base = ANY ('{int2,int4,int8,uuid}'::regtype[]);
        form := concat_ws(' ', form, one.attnum || class);
        fields := concat_ws(', ', fields, field);
    END LOOP;
    form := CASE WHEN is_unique THEN form ELSE '' END;
END
$_$;
CREATE FUNCTION walbraid.describe_note(cause text) RETURNS text
    LANGUAGE sql IMMUTABLE
    AS $$
    SELECT CASE coalesce(cause, 'update_missing')
        WHEN 'update_missing' THEN 'an UPDATE found no row on the subscriber and was skipped'
        WHEN 'old_shape'
        THEN 'the publisher wrote rows before it had a new column, so its values may differ'
        WHEN 'joined' THEN 'it received changes from before this stream was set up, which cannot '
            'be compared with those that another stream had already applied'
        ELSE 'a replicated row may have undone a local delete that was not tracked' END
$$;
CREATE FUNCTION walbraid.discard_inventory_changes() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    NEW.changes := NULL;
    NEW.row_filters := NULL;
    RETURN NEW;
END
$$;
CREATE FUNCTION walbraid.explain_lookup(query text, width integer) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
    plan jsonb;
BEGIN
    EXECUTE 'EXPLAIN (FORMAT JSON, COSTS OFF) ' || query INTO plan;
    RETURN NOT EXISTS (
        SELECT FROM jsonb_path_query(plan, 'strict $.** ? (exists (@."Index Name"))') AS scan,
        LATERAL (SELECT * FROM pg_class WHERE relname = (scan ->> 'Index Name')::name OFFSET 0) c,
        LATERAL (SELECT * FROM pg_index WHERE indexrelid = c.oid OFFSET 0) x
        WHERE NOT (scan ? 'Index Cond' AND (x.indisunique AND x.indnkeyatts = 1
            OR x.indnkeyatts = width AND c.relam = 403 -- btree
                AND NOT (plan @? '$.**.Filter' OR plan @? '$.**."Join Filter"'))));
END
$_$;
CREATE FUNCTION walbraid.follow_name(tracked oid) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET quote_all_identifiers TO 'off'
    AS $$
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
CREATE FUNCTION walbraid.forget_conflicts() RETURNS trigger
    LANGUAGE plpgsql
    AS $$
BEGIN
    DELETE FROM walbraid.conflicts_writer WHERE stream = OLD.stream;
    DELETE FROM walbraid.skipped_changes_writer WHERE stream = OLD.stream;
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.has_current_function(tracked oid) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN bool_and(
        walbraid.trigger_source(tracked, role) = (SELECT prosrc FROM pg_proc WHERE oid = function))
    FROM walbraid.delete_triggers WHERE relation = tracked AND role <> 'truncate';
END
$$;
CREATE FUNCTION walbraid.inspect_triggers(tracked oid, OUT enabled_since timestamp with time zone, OUT fits_key boolean, OUT was_keyless boolean, OUT has_exotic_key boolean) RETURNS record
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    key record := walbraid.describe_key(tracked);
    found_triggers record;
    head bytea := walbraid.pack_arguments(ARRAY[tracked::text, key.form]);
    names bytea := walbraid.pack_arguments(key.names);
    keyless bytea := walbraid.pack_arguments(ARRAY[tracked::text, '']);
BEGIN
    SELECT string_agg(concat(oid, ':', writer), ' ' ORDER BY oid) AS versions,
        array_agg(role) FILTER (WHERE is_enabled) AS roles, array_agg(writer) AS writers,
        (array_agg(arguments) FILTER (WHERE role = 'delete'))[1] AS arguments
    INTO found_triggers FROM walbraid.delete_triggers WHERE relation = tracked;
    was_keyless := position(keyless IN found_triggers.arguments) = 1;
    has_exotic_key := key.is_exotic AND key.form <> '';
    IF found_triggers.roles @> '{delete,truncate}'
        AND ('key' = ANY (found_triggers.roles) OR was_keyless OR key.form = '')
    THEN
        SELECT since INTO enabled_since FROM walbraid.tracking_starts
        WHERE relation = tracked AND versions = found_triggers.versions;
        IF NOT FOUND THEN
            SELECT max(coalesce(pg_xact_commit_timestamp(writer),
                CASE WHEN walbraid.is_own_write(writer) THEN clock_timestamp()
                ELSE '-infinity' END))
            INTO enabled_since FROM unnest(found_triggers.writers) writer;
        END IF;
    ELSE
        enabled_since := 'infinity';
    END IF;
    IF position(head IN found_triggers.arguments) = 1 THEN
        -- After a rename, the function reads the catalog, unless other columns took the old names.
        fits_key := key.form = '' OR found_triggers.arguments = head || names;
        IF NOT fits_key THEN
            SELECT count(*) < cardinality(key.names) INTO fits_key FROM pg_attribute
            WHERE attrelid = tracked AND position(walbraid.pack_arguments(ARRAY['', attname::text])
                IN substr(found_triggers.arguments, length(head))) > 0;
        END IF;
    ELSE
        fits_key := NOT has_exotic_key
            AND found_triggers.arguments = walbraid.pack_arguments(ARRAY[tracked::text]) || names;
    END IF;
END
$$;
CREATE FUNCTION walbraid.is_exempt() RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT NOT walbraid.is_tracking()
        OR pg_catalog.texteq(pg_catalog.current_setting('session_replication_role'), 'replica')
            AND pg_catalog.starts_with(pg_catalog.current_setting('application_name'), 'walbraid ')
$$;
CREATE FUNCTION walbraid.is_new_table(relation oid) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT walbraid.is_own_write(xmin) FROM pg_attribute WHERE attrelid = relation AND attnum = -1
$$;
CREATE FUNCTION walbraid.is_own_row(writer xid, applying text) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT ((pg_xact_commit_timestamp_origin(writer)).roident = ANY (walbraid.origins_of(applying)))
            IS NOT FALSE
        OR walbraid.is_stream_writer(writer, applying)
$$;
CREATE FUNCTION walbraid.is_own_write(writer xid) RETURNS boolean
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION walbraid.is_owned(relation oid) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = relation;
END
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
CREATE FUNCTION walbraid.is_sent(relation oid) RETURNS boolean
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())
        AND EXISTS (
            SELECT FROM (
                SELECT relation UNION ALL SELECT relid FROM pg_partition_tree(relation)) t (oid),
                walbraid.publications_of(t.oid));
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
CREATE FUNCTION walbraid.is_tracking() RETURNS boolean
    LANGUAGE sql
    AS $$SELECT false$$;
CREATE FUNCTION walbraid.is_two_way() RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM walbraid.tracking_writer WHERE scope IS NOT NULL);
END
$$;
CREATE FUNCTION walbraid.is_unwritten(relation oid) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT NOT EXISTS (
        SELECT FROM pg_class
        WHERE oid = ANY (relation || ARRAY(SELECT relid::oid FROM pg_partition_tree(relation)))
            AND relkind <> 'p'
            AND (reltuples >= 0 OR relfilenode <> oid OR pg_relation_size(oid) > 0))
$$;
CREATE FUNCTION walbraid.keep_tombstone() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    PERFORM FROM walbraid.table_sync_writer s JOIN walbraid.expiry_times USING (stream)
    WHERE s.state <> 'ready' AND s.relation = OLD.relation LIMIT 1;
    RETURN CASE WHEN NOT FOUND THEN OLD END;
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
CREATE FUNCTION walbraid.lapsed_partitions(tracked oid) RETURNS SETOF oid
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = tracked) THEN
        RETURN QUERY
        WITH RECURSIVE clone (oid, relation, root_writer, has_lapsed) AS (
            SELECT oid, relation, writer, false FROM walbraid.delete_triggers
            WHERE relation = tracked AND is_enabled AND role <> 'truncate'
            UNION ALL
            SELECT c.oid, c.tgrelid, root_writer, c.tgenabled NOT IN ('O', 'A')
                OR NOT c.xmin = root_writer AND NOT EXISTS (
                    SELECT FROM pg_depend d WHERE (classid, objid) = (c.tableoid, c.oid)
                        AND d.xmin = c.xmin AND d.cmin::text::int8 >= c.cmin::text::int8)
            FROM clone JOIN pg_inherits ON inhparent = relation, LATERAL (
                SELECT tableoid, oid, xmin, cmin, tgrelid, tgenabled FROM pg_trigger
                WHERE tgrelid = inhrelid AND tgparentid = clone.oid OFFSET 0) c)
        SELECT DISTINCT relation FROM clone WHERE has_lapsed;
    END IF;
END
$$;
CREATE FUNCTION walbraid.last_delete(tracked oid, hash bytea) RETURNS walbraid.row_version
    LANGUAGE plpgsql
    SET enable_sort TO 'off'
    AS $$
DECLARE
    newest walbraid.row_version;
    wanted bytea;
    one record;
    deleted_at timestamptz;
BEGIN
    SELECT xid::text::xid, coalesce(pg_xact_commit_timestamp(writer), created_at)
    INTO newest.writer, newest.commit_time FROM walbraid.newest_new_tombstones
    WHERE relation = tracked AND key_hash = hash LIMIT 1;
    FOREACH wanted IN ARRAY ARRAY[hash, ''] LOOP
        SELECT * INTO one FROM walbraid.newest_tombstones
        WHERE relation = tracked AND key_hash = wanted LIMIT 1;
        WHILE one.deleter IS NOT NULL LOOP
            deleted_at := coalesce(
                one.commit_time, pg_xact_commit_timestamp(one.writer), one.created_at);
            IF deleted_at < newest.commit_time THEN
                NULL;
            ELSIF walbraid.remote_wins(nullif(one.deleter, ''), deleted_at, newest) THEN
                newest := (NULL, NULL, one.xid::text::xid, NULL, NULL, nullif(one.deleter, ''),
                    deleted_at);
            END IF;
            EXIT WHEN one.deleter = '';
            SELECT * INTO one FROM walbraid.newest_tombstones
            WHERE relation = tracked AND key_hash = wanted AND deleter < one.deleter LIMIT 1;
        END LOOP;
    END LOOP;
    RETURN newest;
END
$$;
CREATE FUNCTION walbraid.look_up_hash(source record, tracked oid) RETURNS bytea
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN walbraid.row_key_hash(source, (walbraid.key_columns(tracked)).names);
END
$$;
CREATE FUNCTION walbraid.mark_at_commit() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    INSERT INTO walbraid.out_of_sync_writer AS m
        (stream, table_schema, table_name, cause, subject, reason, seen_lsn)
    SELECT l.stream, walbraid.stored_name(n.nspname), walbraid.stored_name(c.relname),
        coalesce(noted[2], 'update_missing'), '', walbraid.describe_note(noted[2]), NEW.end_lsn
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
CREATE FUNCTION walbraid.mark_lapsed_partitions(tracked oid) RETURNS void
    LANGUAGE plpgsql
    AS $$
BEGIN
    IF EXISTS (SELECT FROM walbraid.lapsed_partitions(tracked) p WHERE NOT walbraid.is_unwritten(p))
        AND walbraid.is_sent(tracked)
    THEN
        PERFORM walbraid.mark_table(tracked, 'untracked_deletes',
            'the triggers that track deletes were disabled on a partition');
    END IF;
END
$$;
CREATE FUNCTION walbraid.mark_table(marked oid, new_cause text, new_reason text) RETURNS void
    LANGUAGE sql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
    INSERT INTO walbraid.out_of_sync_writer
        (stream, table_schema, table_name, cause, subject, reason)
    SELECT stream, walbraid.stored_name(nspname), walbraid.stored_name(relname),
        new_cause, '', new_reason
    FROM walbraid.tracking_writer, pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid = marked AND scope IS NOT NULL
    ON CONFLICT (stream, table_schema, table_name, cause, subject)
    DO UPDATE SET repairing = false, seen_lsn = NULL
$$;
CREATE FUNCTION walbraid.may_have_later_deletes(applying text, tracked oid, remote_time timestamp with time zone) RETURNS boolean
    LANGUAGE plpgsql STABLE
    AS $$
BEGIN
    RETURN EXISTS (SELECT FROM walbraid.delete_times WHERE is_new AND relation = tracked)
        OR EXISTS (
            SELECT FROM walbraid.delete_times
            WHERE NOT is_new AND relation = tracked
                AND time_bound >= remote_time AND origin IS DISTINCT FROM applying)
        OR EXISTS (SELECT FROM walbraid.expiry_times WHERE expired_through >= remote_time);
END
$$;
CREATE FUNCTION walbraid.misses_replica_role(tracked oid) RETURNS boolean
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM walbraid.delete_triggers WHERE relation = tracked AND NOT fires_always);
END
$$;
CREATE FUNCTION walbraid.missing_triggers(relation regclass) RETURNS text
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    state record := walbraid.inspect_triggers(relation);
BEGIN
    IF state.enabled_since < 'infinity' AND state.fits_key
        AND walbraid.has_current_function(relation)
        AND NOT EXISTS (SELECT FROM walbraid.lapsed_partitions(relation))
        AND NOT (walbraid.is_owned(relation) AND walbraid.misses_replica_role(relation))
    THEN
        RETURN NULL;
    END IF;
    RETURN format('SELECT walbraid.track_table(%L);', relation::oid);
END
$$;
CREATE FUNCTION walbraid.node_of(origin text) RETURNS text
    LANGUAGE sql
    AS $$
    SELECT CASE WHEN origin IS NULL
        THEN (SELECT system_identifier || '/' || current_database() FROM pg_control_system())
        ELSE coalesce((SELECT publisher_system_identifier || '/' || publisher_database
                       FROM walbraid.streams WHERE stream = origin), '') END
$$;
CREATE FUNCTION walbraid.note_copies() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    PERFORM set_config('walbraid.has_copies',
        EXISTS (SELECT FROM walbraid.table_sync_writer WHERE state <> 'ready')::text, true);
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.note_untracked(relation oid) RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    entry text := concat(' ', relation, ' untracked_deletes,');
    noted text := coalesce(current_setting('walbraid.missed_updates', true), '');
BEGIN
    IF strpos(noted, entry) = 0 THEN
        IF walbraid.is_sent(relation) AND NOT walbraid.is_new_table(relation) THEN
            PERFORM set_config('walbraid.missed_updates', noted || entry, true);
        END IF;
    END IF;
END
$$;
CREATE FUNCTION walbraid.origins_of(applying text) RETURNS oid[]
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN coalesce(array_agg(roident), '{65536}')
    FROM walbraid.stream_origins WHERE stream = applying;
END
$$;
CREATE FUNCTION walbraid.pack_arguments(arguments text[]) RETURNS bytea
    LANGUAGE plpgsql STABLE
    AS $$
DECLARE
    packed pg_catalog.bytea := '';
    one pg_catalog.text;
BEGIN
    FOREACH one IN ARRAY arguments LOOP
        packed := packed || convert_to(one, getdatabaseencoding()) || decode('00', 'hex');
    END LOOP;
    RETURN packed;
END
$$;
CREATE FUNCTION walbraid.plans_by_key(query text, width integer) RETURNS boolean
    LANGUAGE plpgsql IMMUTABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN current_setting('plan_cache_mode') = 'force_custom_plan'
        OR walbraid.explain_lookup(query, width);
END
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
CREATE FUNCTION walbraid.print_canonical(value anyelement) RETURNS text
    LANGUAGE plpgsql STABLE STRICT
    SET "TimeZone" TO 'UTC'
    SET "DateStyle" TO 'ISO'
    SET "IntervalStyle" TO 'postgres'
    SET extra_float_digits TO '3'
    SET bytea_output TO 'hex'
    SET lc_monetary TO 'C'
    AS $$
DECLARE
    kind pg_catalog.regtype := pg_typeof(value);
    class pg_catalog.text;
    printed pg_catalog.text;
BEGIN
    IF kind = 'interval'::regtype THEN
        RETURN format('%s', justify_interval(value));
    ELSIF kind = ANY ('{float4,float8}'::regtype[]) THEN
        RETURN format('%s', CASE WHEN value = 0 THEN abs(value) ELSE value END);
    ELSIF kind = ANY ('{date,timestamp,timestamptz,bytea,money,inet,cidr,time,timetz,int4range,
        int8range,daterange,tsrange,tstzrange}'::regtype[])
    THEN
        RETURN format('%s', value);
    END IF;
    SELECT CASE WHEN typoutput = 'array_out'::regproc THEN 'array'
        WHEN typname = 'citext' AND typtype = 'b' THEN 'citext' ELSE typtype::text END
    INTO class FROM pg_type WHERE oid = kind;
    IF class = 'citext' THEN
        RETURN lower(format('%s', value) COLLATE "default");
    ELSIF class = 'r' THEN
        RETURN format('%s', ROW(isempty(value), lower_inc(value), upper_inc(value),
            walbraid.canonical(CASE WHEN true THEN lower(value) END),
            walbraid.canonical(CASE WHEN true THEN upper(value) END)));
    ELSIF class IN ('array', 'm') THEN
        SELECT format('%s', array_agg(walbraid.canonical(CASE WHEN true THEN element END)))
        INTO printed FROM (SELECT unnest(value) AS element) elements;
        IF class = 'array' THEN
            RETURN concat(array_dims(value), printed);
        END IF;
        RETURN printed;
    ELSIF class = 'c' THEN
        RETURN encode(walbraid.row_key_hash(value, ARRAY(
            SELECT attname::text FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
            WHERE t.oid = kind AND attnum > 0 AND NOT attisdropped ORDER BY attnum)), 'hex');
    END IF;
    RETURN format('%s', value);
END
$$;
CREATE FUNCTION walbraid.propagate_lapses(tables oid[]) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    command text;
BEGIN
    FOR command IN
        SELECT DISTINCT
            format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.relation::regclass, t.name)
        FROM pg_trigger c, pg_partition_ancestors(c.tgrelid) a,
            LATERAL (SELECT * FROM walbraid.delete_triggers WHERE relation = a.relid OFFSET 0) t
        WHERE c.tgrelid = ANY (tables) AND starts_with(c.tgname, 'walbraid_track_')
            AND c.tgparentid <> 0 AND c.tgenabled NOT IN ('O', 'A')
            AND t.relation <> c.tgrelid AND t.role = 'truncate' AND t.is_enabled
    LOOP
        EXECUTE command;
    END LOOP;
END
$$;
CREATE FUNCTION walbraid.prune_source(wanted text, batch integer) RETURNS bigint
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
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
    -- While a peer is silent, the tombstones pile up and none is due.
    IF (SELECT lsn < horizon OR created_at < cutoff FROM ONLY walbraid.tombstones
        WHERE source = wanted AND lsn IS NOT NULL ORDER BY lsn LIMIT 1) IS NOT TRUE
    THEN
        RETURN 0;
    END IF;
    WITH pruned AS (
        DELETE FROM ONLY walbraid.tombstones WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM (
                SELECT ctid, lsn, created_at FROM ONLY walbraid.tombstones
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
    moved bigint;
BEGIN
    IF NOT pg_try_advisory_xact_lock(2002873442, 1953459554) THEN
        RETURN 0;
    END IF;
    -- The commit time is copied because VACUUM eventually truncates pg_commit_ts.
    UPDATE ONLY walbraid.tombstones
    SET lsn = (SELECT pg_current_wal_insert_lsn()),
        commit_time = coalesce(commit_time, pg_xact_commit_timestamp(xmin), created_at)
    WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM ONLY walbraid.tombstones WHERE source = '' AND lsn IS NULL LIMIT batch));
    GET DIAGNOSTICS changed = ROW_COUNT;
    WITH recorded AS (
        DELETE FROM walbraid.new_tombstones WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM walbraid.new_tombstones ORDER BY relation, key_hash LIMIT batch))
        RETURNING relation, key_hash, xid, created_at,
            pg_xact_commit_timestamp(xmin) AS commit_time)
    INSERT INTO walbraid.tombstones (relation, key_hash, xid, created_at, commit_time, lsn)
    SELECT relation, key_hash, xid, created_at, coalesce(commit_time, created_at),
        (SELECT pg_current_wal_insert_lsn())
    FROM recorded;
    GET DIAGNOSTICS moved = ROW_COUNT;
    changed := changed + moved;
    WHILE current IS NOT NULL LOOP
        changed := changed + walbraid.prune_source(current, batch);
        SELECT min(source) INTO current FROM ONLY walbraid.tombstones WHERE source > current;
    END LOOP;
    UPDATE walbraid.tracking t SET expired_through = NULL, expired_lsn = NULL
    FROM walbraid.confirmed('') c WHERE c.stream = t.stream AND c.lsn > t.expired_lsn;
    DELETE FROM walbraid.expired_deletes
    WHERE NOT EXISTS (SELECT FROM walbraid.tracking WHERE expired_through IS NOT NULL);
    RETURN changed;
END
$$;
CREATE FUNCTION walbraid.publications_of(relation oid) RETURNS SETOF boolean
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    member record;
    publication record;
    ancestors oid[] := '{}';
    candidate oid;
    top oid;
    is_listed boolean;
BEGIN
    SELECT relkind, relispartition INTO member FROM pg_class
    WHERE oid = relation AND oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
        AND relnamespace <> 'walbraid'::regnamespace;
    IF NOT FOUND THEN
        RETURN;
    ELSIF member.relispartition THEN
        ancestors := ARRAY(SELECT relid::oid FROM pg_partition_ancestors(relation) OFFSET 1);
    END IF;
    FOR publication IN SELECT oid, puballtables, pubviaroot FROM pg_publication LOOP
        top := NULL;
        FOREACH candidate IN ARRAY relation || ancestors LOOP
            is_listed := publication.puballtables;
            IF NOT is_listed THEN
                is_listed := EXISTS (
                    SELECT FROM pg_publication_rel
                    WHERE prrelid = candidate AND prpubid = publication.oid);
            END IF;
            IF NOT is_listed AND current_setting('server_version_num')::int >= 150000 THEN
                is_listed := EXISTS (
                    SELECT FROM pg_class c JOIN pg_publication_namespace ON pnnspid = relnamespace
                    WHERE c.oid = candidate AND pnpubid = publication.oid);
            END IF;
            top := CASE WHEN is_listed THEN candidate ELSE top END;
        END LOOP;
        IF top IS NOT NULL THEN
            RETURN NEXT CASE WHEN publication.pubviaroot
                THEN top = relation ELSE member.relkind = 'r' END;
        END IF;
    END LOOP;
END
$$;
CREATE FUNCTION walbraid.read_column_count(relation oid) RETURNS bigint
    LANGUAGE plpgsql
    AS $$
BEGIN
    RETURN count(*) FROM pg_attribute
    WHERE attrelid = relation AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
        AND NOT walbraid.is_own_write(xmin);
END
$$;
CREATE FUNCTION walbraid.read_join_time() RETURNS timestamp with time zone
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    PERFORM FROM walbraid.lanes JOIN walbraid.tracking_writer USING (stream) WHERE epoch > 0;
    RETURN CASE WHEN FOUND THEN clock_timestamp() END;
END
$$;
CREATE FUNCTION walbraid.read_system_identifier() RETURNS bigint
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF has_function_privilege('pg_control_system()', 'EXECUTE') THEN
        RETURN (SELECT system_identifier FROM pg_control_system());
    END IF;
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.read_tracked_since(tables oid[]) RETURNS timestamp with time zone
    LANGUAGE plpgsql
    AS $$
DECLARE
    relation oid;
    state record;
    since timestamptz := '-infinity';
BEGIN
    FOREACH relation IN ARRAY tables LOOP
        state := walbraid.inspect_triggers(relation);
        -- A primary key compares by its columns' own operators and collations.
        IF state.has_exotic_key
            OR EXISTS (SELECT FROM pg_index WHERE indrelid = relation AND indisreplident)
        THEN
            state.fits_key := state.fits_key
                AND NOT EXISTS (SELECT FROM walbraid.unmatched_keys(ARRAY[relation]));
        END IF;
        IF walbraid.misses_replica_role(relation) AND walbraid.is_two_way() THEN
            state.enabled_since := 'infinity';
        END IF;
        since := greatest(
            since, CASE WHEN state.fits_key THEN state.enabled_since ELSE 'infinity' END);
    END LOOP;
    RETURN since;
END
$$;
CREATE FUNCTION walbraid.recheck_deletes(stream text, tracked oid, hash bytea, remote_time timestamp with time zone, code text DEFAULT '40001'::text) RETURNS void
    LANGUAGE sql
    AS $$
    SELECT walbraid.recheck_key(
        stream, tracked, hash, remote_time, code, walbraid.tracked_since(ARRAY[tracked]))
$$;
CREATE FUNCTION walbraid.recheck_key(stream text, tracked oid, hash bytea, remote_time timestamp with time zone, code text, since timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    SET enable_bitmapscan TO 'off'
    AS $$
DECLARE
    -- An assignment is cheaper than PERFORM.
    locked boolean := pg_advisory_xact_lock_shared(walbraid.key_lock(hash)) IS NOT NULL;
BEGIN
    IF remote_time <= since THEN
        PERFORM walbraid.note_untracked(tracked);
    END IF;
    PERFORM FROM walbraid.tombstones_writer WHERE relation = tracked AND key_hash IN (hash, '')
    UNION ALL SELECT FROM walbraid.expiry_times WHERE expired_through >= remote_time LIMIT 1;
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
CREATE FUNCTION walbraid.refuse_insert() RETURNS trigger
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RAISE insufficient_privilege USING
        MESSAGE = format('permission denied for table %I', TG_TABLE_NAME),
        HINT = 'Writing to this table needs UPDATE on walbraid.lanes.';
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
            entry.note := 'ALTER TABLE or REPACK (CONCURRENTLY) rewrote the local row, '
                'so its commit time is unknown';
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
    IF entry.resolution = 'error' AND index_name IS NOT NULL THEN
        remedy := format('`walbraid conflicts` shows the local row. To keep it, as in an archive, '
            'move it to an unreplicated table or change its unique value. If it may be lost, '
            'delete it or set conflicts.%s.', kind);
    ELSIF entry.resolution = 'last_update_wins' AND index_name IS NOT NULL THEN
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
    name pg_catalog.text;
    fields pg_catalog.text[] := '{}';
    hash pg_catalog.bytea;
BEGIN
    FOREACH name IN ARRAY names LOOP
        fields := fields || format('walbraid.canonical(CASE WHEN true THEN %I END)', name);
    END LOOP;
    EXECUTE 'SELECT walbraid.key_hash(ROW(' || array_to_string(fields, ', ') || ')) '
        'FROM (SELECT ($1).*) AS "deleted row"' INTO hash USING source;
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
CREATE FUNCTION walbraid.stored_name(name text) RETURNS text
    LANGUAGE sql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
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
CREATE FUNCTION walbraid.switch_tracking() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    source text;
BEGIN
    PERFORM pg_advisory_xact_lock(2002873442, 1937205620);
    source := 'SELECT ' || EXISTS (SELECT FROM walbraid.tracking);
    IF source <> (SELECT prosrc FROM pg_proc WHERE oid = 'walbraid.is_tracking'::regproc) THEN
        EXECUTE format('CREATE OR REPLACE FUNCTION walbraid.is_tracking() RETURNS boolean '
            'LANGUAGE sql AS %L', source);
        UPDATE walbraid.tracking_starts SET since = 'infinity';
    END IF;
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.track_after_command() RETURNS event_trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    AS $$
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
CREATE FUNCTION walbraid.track_changed_tables(tables oid[], were_unpublished boolean) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    one record;
    state record;
    is_clean boolean;
BEGIN
    FOR one IN
        SELECT c.oid, relname, relreplident,
            (SELECT nspname FROM pg_namespace WHERE oid = relnamespace)
        FROM pg_class c
        WHERE c.oid = ANY (tables) AND relkind IN ('r', 'p') AND relpersistence = 'p'
    LOOP
        CONTINUE WHEN NOT has_table_privilege(one.oid, 'TRIGGER');
        IF EXISTS (SELECT FROM walbraid.delete_triggers WHERE relation = one.oid) THEN
            state := walbraid.inspect_triggers(one.oid);
            IF state.enabled_since < 'infinity'
                AND (walbraid.is_owned(one.oid) AND walbraid.misses_replica_role(one.oid)
                    OR NOT (state.fits_key AND walbraid.has_current_function(one.oid)))
            THEN
                -- Without a key, only REPLICA IDENTITY FULL allows deletes and key changes.
                PERFORM walbraid.track_table(one.oid, CASE
                    WHEN state.was_keyless AND one.relreplident <> 'f' AND NOT EXISTS (
                        SELECT FROM walbraid.tombstones WHERE relation = one.oid)
                    THEN state.enabled_since END);
            END IF;
            PERFORM walbraid.follow_name(one.oid);
        ELSIF NOT EXISTS (SELECT FROM walbraid.tracking_starts WHERE relation = one.oid)
            AND EXISTS (
                SELECT FROM walbraid.tracking_writer WHERE (
                    SELECT (rule -> 2)::boolean
                    FROM jsonb_array_elements(scope) WITH ORDINALITY rules (rule, place)
                    WHERE one.nspname LIKE rule ->> 0 AND one.relname LIKE rule ->> 1
                    ORDER BY place DESC LIMIT 1))
            AND true IN (SELECT walbraid.publications_of(one.oid))
        THEN
            -- Its deletes may have been published as those of a partition or an ancestor.
            is_clean := walbraid.is_new_table(one.oid) OR were_unpublished AND NOT EXISTS (
                SELECT FROM pg_partition_tree(pg_partition_root(one.oid))
                JOIN walbraid.tracking_starts ON relation = relid);
            PERFORM walbraid.track_table(
                one.oid, CASE WHEN is_clean THEN timestamptz '-infinity' END);
        END IF;
    END LOOP;
END
$$;
CREATE FUNCTION walbraid.track_delete() RETURNS trigger
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    tracked oid;
    hash bytea := '';
BEGIN
    IF walbraid.is_exempt() THEN
        RETURN NULL;
    END IF;
    tracked := walbraid.tracked_ancestor(TG_RELID, TG_ARGV[0]::oid);
    IF TG_LEVEL = 'ROW' THEN
        BEGIN
            hash := walbraid.row_key_hash(OLD, TG_ARGV[1:]);
        EXCEPTION WHEN undefined_column THEN
            hash := walbraid.row_key_hash(OLD, (walbraid.key_columns(tracked)).names);
        END;
    END IF;
    INSERT INTO walbraid.tombstones (relation, key_hash, xid)
    VALUES (tracked, hash, txid_current() & 4294967295);
    RETURN NULL;
END
$$;
CREATE FUNCTION walbraid.track_table(tracked oid, known_since timestamp with time zone DEFAULT NULL::timestamp with time zone) RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
DECLARE
    suffix text := (SELECT '_' || partrelid FROM pg_partitioned_table WHERE partrelid = tracked);
    state record;
    key record;
    wanted record;
BEGIN
    IF has_table_privilege(tracked, 'UPDATE, DELETE, TRUNCATE') THEN
        EXECUTE format('LOCK %s %s IN SHARE ROW EXCLUSIVE MODE',
            CASE WHEN suffix IS NULL THEN 'ONLY' END, tracked::regclass);
    END IF;
    IF walbraid.missing_triggers(tracked) IS NULL THEN
        RETURN;
    END IF;
    state := walbraid.inspect_triggers(tracked);
    -- The triggers of version 4 keep their time, so that an upgrade marks nothing.
    IF walbraid.is_two_way() AND EXISTS (
        SELECT FROM walbraid.delete_triggers WHERE relation = tracked AND NOT fires_always
            AND role <> 'truncate' AND function <> 'walbraid.track_delete'::regproc)
    THEN
        known_since := NULL;
    ELSIF state.fits_key AND state.enabled_since < 'infinity' THEN
        known_since := state.enabled_since;
    END IF;
    IF state.enabled_since < 'infinity' THEN
        PERFORM walbraid.mark_lapsed_partitions(tracked);
    END IF;
    key := walbraid.describe_key(tracked);
    FOR wanted IN
        SELECT w.*, t.name AS present, concat('walbraid_track_', w.role, suffix) AS name
        FROM (VALUES ('delete', 'DELETE'), ('key', 'UPDATE'), ('truncate', 'TRUNCATE'))
            w (role, event)
        LEFT JOIN walbraid.delete_triggers t ON t.relation = tracked AND t.role = w.role
        WHERE w.role <> 'key' OR key.form <> '' OR t.name IS NOT NULL
    LOOP
        IF wanted.present <> wanted.name THEN
            IF walbraid.is_owned(tracked) THEN
                EXECUTE format('DROP TRIGGER %I ON %s', wanted.present, tracked::regclass);
            ELSE
                wanted.name := wanted.present;
            END IF;
        END IF;
        EXECUTE format('CREATE OR REPLACE TRIGGER %I AFTER %s ON %s FOR EACH %s',
            wanted.name, wanted.event, tracked::regclass, CASE wanted.role
            WHEN 'truncate' THEN
                format('STATEMENT EXECUTE FUNCTION walbraid.track_delete(%L)', tracked)
            ELSE format('ROW EXECUTE FUNCTION %s(%s)',
                walbraid.create_trigger_function(tracked, wanted.role), (
                SELECT string_agg(quote_literal(argument), ', ')
                FROM unnest(ARRAY[tracked::text, key.form] || key.names) argument)) END);
    END LOOP;
    IF walbraid.is_owned(tracked) THEN
        EXECUTE (
            SELECT format('ALTER TABLE %s %s %s', CASE WHEN suffix IS NULL THEN 'ONLY' END,
                tracked::regclass, string_agg('ENABLE ALWAYS TRIGGER ' || quote_ident(name), ', '))
            FROM walbraid.delete_triggers WHERE relation = tracked);
    END IF;
    IF NOT walbraid.is_sent(tracked) OR walbraid.is_unwritten(tracked) THEN
        known_since := '-infinity';
    END IF;
    INSERT INTO walbraid.tracking_starts_writer
    SELECT tracked, string_agg(concat(oid, ':', writer), ' ' ORDER BY oid),
        coalesce(known_since, clock_timestamp())
    FROM walbraid.delete_triggers WHERE relation = tracked
    ON CONFLICT (relation) DO UPDATE SET versions = excluded.versions, since = excluded.since;
    PERFORM walbraid.follow_name(tracked);
END
$$;
CREATE FUNCTION walbraid.tracked_ancestor(partition oid, claimed oid) RETURNS oid
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    RETURN CASE WHEN claimed IN (SELECT relid FROM pg_partition_ancestors(partition))
        THEN claimed ELSE partition END;
END
$$;
CREATE FUNCTION walbraid.tracked_since(tables oid[]) RETURNS timestamp with time zone
    LANGUAGE plpgsql IMMUTABLE
    AS $$
BEGIN
    RETURN walbraid.read_tracked_since(tables);
END
$$;
CREATE FUNCTION walbraid.trigger_source(relation oid, role text) RETURNS text
    LANGUAGE plpgsql STABLE
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $_$
DECLARE
    key record := walbraid.describe_key(relation);
    tracked text := 'TG_RELID';
    is_kept text;
    printed text;
BEGIN
    IF role = 'key' AND key.form = '' THEN
        RETURN 'BEGIN RETURN NULL; END';
    ELSIF role = 'key' THEN
        SELECT format('IF pg_catalog.record_image_eq(ROW(%s), ROW(%s)) THEN RETURN NULL; END IF;',
            string_agg(format('OLD.%I', name), ', '), string_agg(format('NEW.%I', name), ', '))
        INTO is_kept FROM unnest(key.names) name;
    END IF;
    IF EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = relation) THEN
        tracked := format('CASE WHEN pg_catalog.oideq(pg_catalog.pg_partition_root(TG_RELID), %1$s)'
            ' THEN %1$s ELSE walbraid.tracked_ancestor(TG_RELID, %1$s) END',
            'TG_ARGV[0]::pg_catalog.oid');
    END IF;
    IF key.is_unquoted THEN
        SELECT format('pg_catalog.concat(''('', %s, '')'')::pg_catalog.bytea',
            string_agg(format('OLD.%I', name), ', '','', '))
        INTO printed FROM unnest(key.names) name;
    ELSE
        printed := format('pg_catalog.convert_to(ROW(%s)::pg_catalog.text, '
            'pg_catalog.getdatabaseencoding())', key.fields);
    END IF;
    RETURN format($body$
DECLARE
    hash pg_catalog.bytea;
BEGIN
    IF walbraid.is_exempt() THEN
        RETURN NULL;
    END IF;
    BEGIN
        %1$s
        hash := CASE WHEN %2$s THEN pg_catalog.sha256(%3$s) END;
    EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception THEN
    END;
    IF hash IS NULL THEN
        hash := walbraid.look_up_hash(OLD, %4$s);
        IF %5$s THEN
            RETURN NULL;
        END IF;
    END IF;
    INSERT INTO walbraid.new_tombstones (relation, key_hash, xid)
    VALUES (%4$s, hash, pg_catalog.int8and(pg_catalog.txid_current(), 4294967295));
    RETURN NULL;
END
$body$, is_kept, coalesce(key.guard, 'true'), printed, tracked, CASE role
        WHEN 'key' THEN format('pg_catalog.byteaeq(hash, walbraid.look_up_hash(NEW, %s))', tracked)
        ELSE 'false' END);
END
$_$;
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
CREATE FUNCTION walbraid.unmatched_keys(oid[]) RETURNS TABLE(relation oid, name text, reason text)
    LANGUAGE sql STABLE
    AS $_$-- The key columns of the tables in $1 whose equal values may have different hashes: each with its
-- table and the reason. This is the body of walbraid.unmatched_keys, and a query of `check`.
WITH RECURSIVE part (relation, name, type, collation_id, has_own_equality) AS (
    SELECT indrelid, attname, atttypid, attcollation,
        NOT (opcdefault OR p.oid < 10000 AND opcname <> 'record_image_ops')
        OR indcollation[n] <> attcollation AND EXISTS (
            SELECT FROM pg_collation
            WHERE oid IN (indcollation[n], attcollation) AND NOT collisdeterministic)
    FROM (
        SELECT DISTINCT ON (indrelid) * FROM pg_index
        WHERE indrelid = ANY ($1) AND (indisprimary OR indisreplident)
            AND indimmediate AND indisvalid
        ORDER BY indrelid, indisprimary DESC) i
    CROSS JOIN generate_series(0, indnkeyatts - 1) n
    JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n]
    JOIN pg_opclass p ON p.oid = indclass[n]
    UNION
    SELECT relation, name, inner_type, coalesce(inner_collation, collation_id),
        has_own_equality OR is_special
    FROM part JOIN pg_type t ON t.oid = type, LATERAL (
        SELECT typbasetype, NULL::oid, false WHERE typtype = 'd'
        UNION ALL SELECT typelem, NULL, false
            WHERE typtype = 'b' AND typoutput = 'array_out'::regproc
        UNION ALL SELECT rngtypid, NULL, false FROM pg_range
            WHERE typtype = 'm' AND rngmultitypid = type
        UNION ALL SELECT atttypid, attcollation, false FROM pg_attribute
            WHERE attrelid = typrelid AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT rngsubtype, NULL,
                NOT (SELECT opcdefault FROM pg_opclass WHERE oid = rngsubopc) OR EXISTS (
                    SELECT FROM pg_collation WHERE oid = rngcollation AND NOT collisdeterministic)
            FROM pg_range WHERE rngtypid = type) inside (inner_type, inner_collation, is_special)
)
SELECT DISTINCT ON (relation, name) relation, name::text, CASE WHEN has_own_equality
    THEN 'it is compared by a special operator class or collation'
    ELSE format('equal values of type %s can be spelled differently', type::regtype) END
FROM part JOIN pg_type t ON t.oid = type
WHERE has_own_equality OR typtype = 'b' AND typoutput <> 'array_out'::regproc
    AND CASE WHEN type < 10000 THEN typname = 'tsquery' OR starts_with(typname, 'reg')
            OR typname = 'name' AND EXISTS (
                SELECT FROM pg_collation WHERE oid = collation_id AND NOT collisdeterministic)
        ELSE typname NOT IN ('citext', 'hstore', 'ltree') AND NOT EXISTS (
            -- The operator class declares that equal values are identical.
            SELECT FROM pg_opclass JOIN pg_amproc ON amprocfamily = opcfamily
            WHERE opcintype = type AND opcdefault AND amproclefttype = type
                AND amproc = 'btequalimage'::regproc) END
ORDER BY relation, name
$_$;
CREATE FUNCTION walbraid.was_untracked(relation oid, since timestamp with time zone) RETURNS boolean
    LANGUAGE sql
    AS $$
    SELECT since <= walbraid.read_tracked_since(ARRAY[relation])
$$;
CREATE FUNCTION walbraid.watch_commands() RETURNS void
    LANGUAGE plpgsql
    SET search_path TO 'pg_catalog', 'pg_temp'
    AS $$
BEGIN
    IF walbraid.is_two_way()
        AND NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'walbraid_track_tables')
        AND (
            SELECT bool_and(rolsuper) OR count(*) = 1 FROM pg_roles
            WHERE rolname = current_user OR oid IN (
                SELECT nspowner FROM pg_namespace WHERE nspname = 'walbraid'
                UNION SELECT proowner FROM pg_proc
                WHERE oid = 'walbraid.track_after_command'::regproc))
    THEN
        CREATE EVENT TRIGGER walbraid_track_tables ON ddl_command_end
            WHEN tag IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'ALTER TABLE',
                'CREATE SCHEMA', 'CREATE PUBLICATION', 'ALTER PUBLICATION')
            EXECUTE FUNCTION walbraid.track_after_command();
        ALTER EVENT TRIGGER walbraid_track_tables ENABLE ALWAYS;
    END IF;
EXCEPTION WHEN insufficient_privilege OR unique_violation OR duplicate_object THEN
    -- The role may not, or another stream's consumer was faster.
END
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
CREATE FUNCTION walbraid.yield_to_waiters() RETURNS void
    LANGUAGE plpgsql
    AS $$
DECLARE
    long_ago timestamptz := clock_timestamp() - current_setting('deadlock_timeout')::interval / 2;
BEGIN
    IF now() < long_ago THEN
        PERFORM FROM pg_locks
        WHERE CASE WHEN waitstart < long_ago
            THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END;
        IF FOUND THEN
            RAISE lock_not_available USING MESSAGE =
                'walbraid retries these transactions, because another session waits for them';
        END IF;
    END IF;
END
$$;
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
    stop_since timestamp with time zone,
    stop_remedy text,
    stop_xid bigint,
    stop_commit_lsn pg_lsn,
    stop_end_lsn pg_lsn,
    stop_is_skippable boolean,
    stop_cause text,
    stop_partition integer,
    stop_offset bigint,
    anchor_system_identifier bigint,
    anchor_xmin bigint,
    location_server text,
    location_started_at timestamp with time zone,
    location_database text,
    location_database_oid oid,
    CONSTRAINT lanes_lane_check CHECK ((lane >= 0))
)
WITH (fillfactor='50');
COMMENT ON COLUMN walbraid.lanes.flushed_lsn IS 'all publisher transactions that end at or below it are durable here';
COMMENT ON COLUMN walbraid.lanes.quiet_until_lsn IS 'the publisher has no transaction of this lane between flushed_lsn and this position';
COMMENT ON COLUMN walbraid.lanes.anchor IS 'identifies the database that was set up, also after pg_upgrade has lost the origins';
COMMENT ON COLUMN walbraid.lanes.lane_order IS 'in the row of lane 0: the order in force, total (also if NULL) or dependency';
COMMENT ON COLUMN walbraid.lanes.bundle IS 'the lowest of the lanes that share an engine with this one; NULL for the lane itself';
COMMENT ON COLUMN walbraid.lanes.stop_since IS 'not used since version 9';
COMMENT ON COLUMN walbraid.lanes.stop_remedy IS 'recreate-stream if the stream must restart from a new copy, otherwise other';
COMMENT ON COLUMN walbraid.lanes.stop_xid IS 'the publisher''s transaction that cannot be applied';
COMMENT ON COLUMN walbraid.lanes.stop_offset IS 'the first offset of the record batch in stop_partition that cannot be read';
COMMENT ON COLUMN walbraid.lanes.anchor_system_identifier IS 'the subscriber''s system identifier when the anchor was stored; null if it is unknown';
COMMENT ON COLUMN walbraid.lanes.anchor_xmin IS 'the xmin of the row in walbraid.version when the anchor was stored';
COMMENT ON COLUMN walbraid.lanes.location_server IS 'the address and port of the server on which the stream was last used; null accepts any';
COMMENT ON COLUMN walbraid.lanes.location_started_at IS 'when that server was started, which identifies it under any of its addresses';
CREATE VIEW walbraid.conflicts_writer WITH (security_barrier='true') AS
 SELECT id,
    stream,
    detected_at,
    conflict_type,
    table_schema,
    table_name,
    operation,
    key,
    remote_row,
    remote_xid,
    remote_commit_lsn,
    remote_commit_time,
    local_row,
    local_origin,
    local_xid,
    local_commit_time,
    other_local_rows,
    resolution,
    outcome,
    note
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
 SELECT table_id,
    number,
    checksum,
    staged
   FROM walbraid.copy_chunks
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.ddl_reports (
    stream text NOT NULL,
    command text NOT NULL,
    object text NOT NULL,
    reason text NOT NULL,
    is_compared boolean NOT NULL,
    commit_lsn pg_lsn NOT NULL,
    reported_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL,
    kind text,
    stale_version text,
    subject jsonb
);
COMMENT ON COLUMN walbraid.ddl_reports.is_compared IS 'walbraid schema diff shows the effect, so the report is settled once it finds no difference';
COMMENT ON COLUMN walbraid.ddl_reports.kind IS 'the meaning of the row; null if an earlier release wrote it, and then its command tells';
COMMENT ON COLUMN walbraid.ddl_reports.stale_version IS 'for the kind stale, the version of the view or routine that differs from the publisher''s';
COMMENT ON COLUMN walbraid.ddl_reports.subject IS 'the kind and present name of the object; null if it is unknown or an earlier release wrote it';
CREATE VIEW walbraid.ddl_reports_writer AS
 SELECT stream,
    command,
    object,
    reason,
    is_compared,
    commit_lsn,
    reported_at,
    kind,
    stale_version,
    subject
   FROM walbraid.ddl_reports
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.ddl_state (
    stream text NOT NULL,
    commit_lsn pg_lsn NOT NULL,
    applied_at timestamp with time zone DEFAULT clock_timestamp() NOT NULL
);
CREATE VIEW walbraid.ddl_state_writer AS
 SELECT stream,
    commit_lsn,
    applied_at
   FROM walbraid.ddl_state
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.deferred_ddl (
    id integer NOT NULL,
    stream text NOT NULL,
    table_schema text,
    table_name text,
    statement text NOT NULL,
    error text,
    after_lsn pg_lsn,
    kind text,
    uses text[] DEFAULT '{}'::text[] NOT NULL,
    checked_key text[],
    index_name text[],
    index_table text[],
    index_target text[],
    index_definition text,
    is_unique boolean DEFAULT false NOT NULL,
    parent_index text,
    commit_lsn pg_lsn,
    follow_ups text[] DEFAULT '{}'::text[] NOT NULL,
    key_oid oid,
    key_relation oid,
    key_name name,
    CONSTRAINT deferred_ddl_kind_check CHECK ((kind = ANY (ARRAY['statement'::text, 'table key'::text, 'index build'::text])))
);
COMMENT ON COLUMN walbraid.deferred_ddl.after_lsn IS 'the statement runs once every lane has applied the publisher''s transactions up to here';
COMMENT ON COLUMN walbraid.deferred_ddl.kind IS 'NULL if the statement was stored as plain SQL; the later columns then mean nothing';
COMMENT ON COLUMN walbraid.deferred_ddl.uses IS 'the names of the tables, types and functions that the statement needs';
COMMENT ON COLUMN walbraid.deferred_ddl.checked_key IS 'the quoted table and foreign key, if the statement adds that key and checks the rows';
COMMENT ON COLUMN walbraid.deferred_ddl.index_target IS 'the table under whose name the rows of index_table are published';
COMMENT ON COLUMN walbraid.deferred_ddl.follow_ups IS 'the statements that run once the index is built';
COMMENT ON COLUMN walbraid.deferred_ddl.key_oid IS 'the statement is deleted once no constraint has this OID, or key_relation and key_name';
ALTER TABLE walbraid.deferred_ddl ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME walbraid.deferred_ddl_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE VIEW walbraid.deferred_ddl_writer AS
 SELECT id,
    stream,
    table_schema,
    table_name,
    statement,
    error,
    after_lsn,
    kind,
    uses,
    checked_key,
    index_name,
    index_table,
    index_target,
    index_definition,
    is_unique,
    parent_index,
    commit_lsn,
    follow_ups,
    key_oid,
    key_relation,
    key_name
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
CREATE TABLE walbraid.new_tombstones (
)
INHERITS (walbraid.tombstones)
WITH (vacuum_truncate=off);
ALTER TABLE ONLY walbraid.new_tombstones REPLICA IDENTITY FULL;
CREATE VIEW walbraid.delete_times AS
 SELECT tombstones.relation,
    tombstones.origin,
    COALESCE(tombstones.commit_time, 'infinity'::timestamp with time zone) AS time_bound,
    false AS is_new
   FROM ONLY walbraid.tombstones
UNION ALL
 SELECT new_tombstones.relation,
    NULL::text AS origin,
    'infinity'::timestamp with time zone AS time_bound,
    true AS is_new
   FROM walbraid.new_tombstones;
CREATE VIEW walbraid.delete_triggers AS
 SELECT oid,
    tgrelid AS relation,
    tgname AS name,
    xmin AS writer,
    tgfoid AS function,
    split_part((tgname)::text, '_'::text, 3) AS role,
    (tgenabled = ANY (ARRAY['O'::"char", 'A'::"char"])) AS is_enabled,
    (tgenabled = 'A'::"char") AS fires_always,
    tgargs AS arguments
   FROM pg_trigger
  WHERE ((tgname ~ '^walbraid_track_(delete|key|truncate)(_[0-9]+)?$'::text) AND (tgparentid = (0)::oid));
CREATE TABLE walbraid.ended_streams (
    stream text NOT NULL,
    stream_end text NOT NULL,
    ended_at timestamp with time zone,
    last_lsn pg_lsn,
    successor text,
    target_schemas text[]
);
COMMENT ON TABLE walbraid.ended_streams IS 'the streams that a switch or a reversal has removed; setup refuses them until a teardown';
COMMENT ON COLUMN walbraid.ended_streams.stream_end IS 'switched or reversed';
COMMENT ON COLUMN walbraid.ended_streams.last_lsn IS 'the publisher''s position up to which this database has its transactions';
COMMENT ON COLUMN walbraid.ended_streams.successor IS 'the stream in the other direction, if any';
COMMENT ON COLUMN walbraid.ended_streams.target_schemas IS 'the schemas that the applications use now; no other stream may write to them';
CREATE TABLE walbraid.equal_tables (
    stream text NOT NULL,
    relation oid NOT NULL,
    compared_at timestamp with time zone NOT NULL,
    stored_at timestamp with time zone DEFAULT now() NOT NULL,
    files oid[] NOT NULL,
    publisher_writes bigint NOT NULL,
    subscriber_writes bigint NOT NULL
);
COMMENT ON COLUMN walbraid.equal_tables.files IS 'the file nodes of the table and its partitions';
COMMENT ON COLUMN walbraid.equal_tables.publisher_writes IS 'the rows written according to the publisher''s statistics, at the start of the comparison';
COMMENT ON COLUMN walbraid.equal_tables.subscriber_writes IS 'the rows written according to this server''s statistics, at the end of the comparison';
CREATE VIEW walbraid.equal_tables_writer AS
 SELECT stream,
    relation,
    compared_at,
    stored_at,
    files,
    publisher_writes,
    subscriber_writes
   FROM walbraid.equal_tables
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.expired_deletes (
    relation oid NOT NULL,
    hash_prefix bytea NOT NULL,
    commit_time timestamp with time zone NOT NULL
);
CREATE VIEW walbraid.expired_deletes_writer WITH (security_barrier='true') AS
 SELECT relation,
    hash_prefix,
    commit_time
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
    expired_lsn pg_lsn,
    scope jsonb
);
COMMENT ON COLUMN walbraid.tracking.feedback IS 'the publisher''s last report: the node, slot and applied LSN of each of its incoming streams';
COMMENT ON COLUMN walbraid.tracking.token IS 'sent with each request for feedback; a report that does not repeat it is ignored';
COMMENT ON COLUMN walbraid.tracking.expired_through IS 'commit time of the newest tombstone that max_retention removed before it was confirmed';
COMMENT ON COLUMN walbraid.tracking.scope IS 'for a two-way stream, [schema, table, is tracked] with LIKE patterns; the last match counts';
CREATE VIEW walbraid.expiry_times AS
 SELECT stream,
    expired_through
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
 SELECT stream,
    incarnation,
    commit_lsn,
    xid,
    lane,
    error,
    stopped_at,
    requested_at
   FROM walbraid.failed_transactions
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.former_labels (
    enum_value oid NOT NULL,
    label text NOT NULL,
    renamed_at timestamp with time zone DEFAULT now() NOT NULL,
    is_reused boolean DEFAULT false NOT NULL
);
ALTER TABLE ONLY walbraid.former_labels REPLICA IDENTITY FULL;
COMMENT ON COLUMN walbraid.former_labels.is_reused IS 'the label has since named another value, so it can no longer be replaced';
CREATE VIEW walbraid.former_labels_writer AS
 SELECT enum_value,
    label,
    renamed_at,
    is_reused
   FROM walbraid.former_labels
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.found_empty (
    stream text NOT NULL,
    relation oid NOT NULL
);
CREATE VIEW walbraid.found_empty_writer AS
 SELECT stream,
    relation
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
 SELECT stream,
    request,
    answers,
    expires_at
   FROM walbraid.holds
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.inventories (
    stream text NOT NULL,
    baseline bytea NOT NULL,
    changes bytea,
    row_filters bytea
);
COMMENT ON COLUMN walbraid.inventories.changes IS 'JSON: the entries that have changed since baseline was written';
COMMENT ON COLUMN walbraid.inventories.row_filters IS 'JSON: the row filters of all tables; NULL if they must be read from baseline';
CREATE VIEW walbraid.inventories_writer WITH (security_barrier='true') AS
 SELECT stream,
    baseline,
    changes,
    row_filters
   FROM walbraid.inventories
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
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
 SELECT id,
    stream,
    lane
   FROM walbraid.lanes
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.newest_new_tombstones WITH (security_barrier='true') AS
 SELECT relation,
    key_hash,
    xid,
    xmin AS writer,
    created_at
   FROM walbraid.new_tombstones
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  ORDER BY relation DESC, key_hash DESC, created_at DESC;
CREATE VIEW walbraid.newest_tombstones WITH (security_barrier='true') AS
 SELECT relation,
    key_hash,
    (COALESCE(origin, ''::text) COLLATE "C") AS deleter,
    xid,
    xmin AS writer,
    commit_time,
    created_at
   FROM ONLY walbraid.tombstones
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  ORDER BY relation DESC, key_hash DESC, (COALESCE(origin, ''::text) COLLATE "C") DESC, COALESCE(commit_time, created_at) DESC;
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
 SELECT stream,
    table_schema,
    table_name,
    cause,
    subject,
    reason,
    since,
    relation,
    belongs,
    seen_lsn,
    repairing,
    withheld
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
 SELECT table_id,
    definition,
    avro
   FROM walbraid.parked_definitions
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.parked_writer AS
 SELECT table_id,
    commit_lsn,
    "position",
    definition,
    changes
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
    payload bytea NOT NULL,
    schemas bytea
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000', toast.autovacuum_vacuum_scale_factor='0', toast.autovacuum_vacuum_threshold='1000');
COMMENT ON COLUMN walbraid.prepared_pieces.schemas IS 'the Avro schemas of the record''s tables that no registry has, in UTF-8, one on each line';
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
CREATE TABLE walbraid.promotions (
    lane_id integer NOT NULL,
    complete_lsn pg_lsn,
    complete_time timestamp with time zone,
    reached_lsn pg_lsn,
    transactions_beyond bigint,
    is_short_of_target boolean,
    is_finished boolean DEFAULT false NOT NULL,
    target_lsn pg_lsn,
    target_time_us bigint
);
COMMENT ON TABLE walbraid.promotions IS 'one row for each promoted stream; with complete_lsn, its topic is no longer read';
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
CREATE TABLE walbraid.scrub_tables (
    stream text NOT NULL,
    relation oid NOT NULL,
    revision bigint DEFAULT 1 NOT NULL,
    pass bigint DEFAULT 0 NOT NULL,
    turn_at timestamp with time zone,
    started_at timestamp with time zone,
    compared_at timestamp with time zone,
    key_columns text[] DEFAULT '{}'::text[] NOT NULL,
    last_key text[] DEFAULT '{}'::text[] NOT NULL,
    end_key text[] DEFAULT '{}'::text[] NOT NULL,
    rows bigint DEFAULT 0 NOT NULL,
    seen bigint[] DEFAULT '{0,0,0}'::bigint[] NOT NULL,
    accepted bigint[] DEFAULT '{0,0,0}'::bigint[] NOT NULL,
    note text,
    advanced_at timestamp with time zone,
    accepted_rows bigint[]
);
ALTER TABLE ONLY walbraid.scrub_tables ALTER COLUMN last_key SET STATISTICS 0;
ALTER TABLE ONLY walbraid.scrub_tables ALTER COLUMN end_key SET STATISTICS 0;
ALTER TABLE ONLY walbraid.scrub_tables ALTER COLUMN accepted_rows SET STATISTICS 0;
COMMENT ON COLUMN walbraid.scrub_tables.accepted IS 'the numbers of extra, changed and missing rows that the user accepts';
COMMENT ON COLUMN walbraid.scrub_tables.advanced_at IS 'when its comparison last advanced, or rested by design';
COMMENT ON COLUMN walbraid.scrub_tables.accepted_rows IS 'a hash of the key and the kind of each accepted difference; null if only the numbers count';
CREATE VIEW walbraid.scrub_tables_writer AS
 SELECT stream,
    relation,
    revision,
    pass,
    turn_at,
    started_at,
    compared_at,
    key_columns,
    last_key,
    end_key,
    rows,
    seen,
    accepted,
    note,
    advanced_at,
    accepted_rows
   FROM walbraid.scrub_tables
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.scrubs (
    stream text NOT NULL,
    compared_at timestamp with time zone,
    omitted_tables text[] DEFAULT '{}'::text[] NOT NULL,
    omitted_reasons text[] DEFAULT '{}'::text[] NOT NULL,
    pass bigint DEFAULT 1 NOT NULL,
    pass_share double precision DEFAULT 0 NOT NULL,
    due_at timestamp with time zone DEFAULT now() NOT NULL,
    advanced_at timestamp with time zone,
    rest_reason text,
    is_cut_over boolean DEFAULT false NOT NULL,
    waiting_table text,
    whole_due_at timestamp with time zone
);
COMMENT ON COLUMN walbraid.scrubs.compared_at IS 'every row outside the omitted tables was compared at this time or later';
COMMENT ON COLUMN walbraid.scrubs.due_at IS 'no process starts a slice before this time';
COMMENT ON COLUMN walbraid.scrubs.advanced_at IS 'the advanced_at of the table that has waited longest, or when the scrub last rested by design';
COMMENT ON COLUMN walbraid.scrubs.whole_due_at IS 'no large table is read whole before this time';
CREATE VIEW walbraid.scrubs_writer AS
 SELECT stream,
    compared_at,
    omitted_tables,
    omitted_reasons,
    pass,
    pass_share,
    due_at,
    advanced_at,
    rest_reason,
    is_cut_over,
    waiting_table,
    whole_due_at
   FROM walbraid.scrubs
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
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
 SELECT id,
    stream,
    commit_lsn,
    change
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
    stream_end text,
    is_reversal boolean,
    switch_attempt uuid,
    switch_phase text,
    switch_since timestamp with time zone,
    switch_verifies boolean,
    switch_config_file text,
    switch_reverse_file text,
    switch_accepted text[],
    switch_timeline bigint,
    switch_drained_lsn pg_lsn,
    switch_reverse_start pg_lsn,
    reversal_file text,
    clone_lsn pg_lsn,
    clone_lsn_source text,
    clone_is_proven boolean,
    source_schemas text[],
    target_schemas text[],
    announced_schemas text[],
    joined_at timestamp with time zone DEFAULT walbraid.read_join_time(),
    stream_ended_at timestamp with time zone,
    switch_export_files text[],
    paused_jobs bigint[],
    watch_slot text,
    watch_lsn pg_lsn,
    watch_checked_at timestamp with time zone,
    watch_error text,
    schema_lsn pg_lsn,
    switch_has_commands boolean DEFAULT true NOT NULL,
    unfinished_objects text[],
    CONSTRAINT streams_state_check CHECK ((state = ANY (ARRAY['creating'::text, 'ready'::text]))),
    CONSTRAINT streams_switch_phase_check CHECK ((switch_phase = ANY (ARRAY['preparing'::text, 'pausing'::text, 'abandoning'::text, 'decided'::text, 'resumed'::text])))
);
COMMENT ON COLUMN walbraid.streams.state IS 'creating from before the slot is made until after, so that a slot made by a setup that did not finish is known for ours';
COMMENT ON COLUMN walbraid.streams.topic_made IS 'the topic was made by walbraid setup, so that walbraid teardown removes it';
COMMENT ON COLUMN walbraid.streams.start_lsn IS 'the publisher''s WAL position below which nothing is applied: progress while no origin has any';
COMMENT ON COLUMN walbraid.streams.subscriber_id IS 'set if this subscriber joined a slot and topic that the setup of another subscriber created';
COMMENT ON COLUMN walbraid.streams.copied_at IS 'end of setup --copy: rows written locally before this time came from the publisher';
COMMENT ON COLUMN walbraid.streams.stream_end IS 'promoted, reversing, reversed, reversal_failed, switching or switched; valid while a lane has the highest epoch';
COMMENT ON COLUMN walbraid.streams.is_reversal IS 'true if cutover --reverse created the stream; null if that is unknown';
COMMENT ON COLUMN walbraid.streams.switch_phase IS 'null unless a switch is unfinished; from decided on, this server takes the clients';
COMMENT ON COLUMN walbraid.streams.switch_drained_lsn IS 'the publisher''s position up to which the switch drained the stream';
COMMENT ON COLUMN walbraid.streams.switch_reverse_start IS 'this server''s position at which the reverse stream starts';
COMMENT ON COLUMN walbraid.streams.reversal_file IS 'the configuration file that cutover --reverse wrote for this stream';
COMMENT ON COLUMN walbraid.streams.clone_lsn IS 'null unless setup --from-clone started the subscriber; the clone had every commit up to it';
COMMENT ON COLUMN walbraid.streams.clone_lsn_source IS 'timeline_fork, option, provider or replay_position';
COMMENT ON COLUMN walbraid.streams.source_schemas IS 'the publisher''s schemas that subscriber.schemas maps';
COMMENT ON COLUMN walbraid.streams.target_schemas IS 'their names here, in the same order; no other stream may write to them';
COMMENT ON COLUMN walbraid.streams.announced_schemas IS 'the schemas of the stream''s tables when setup began; its inventory supersedes them';
COMMENT ON COLUMN walbraid.streams.joined_at IS 'when setup announced the stream; null unless another one that tracks deletes had run by then';
COMMENT ON COLUMN walbraid.streams.stream_ended_at IS 'when the lanes were fenced; valid while stream_end is';
COMMENT ON COLUMN walbraid.streams.switch_export_files IS 'the configuration files that the switch got with --move-export';
COMMENT ON COLUMN walbraid.streams.paused_jobs IS 'the publisher''s pg_cron jobs that a cutover has deactivated, and not yet activated anywhere';
COMMENT ON COLUMN walbraid.streams.watch_slot IS 'the slot that shows the writes to this database which are not the stream''s';
COMMENT ON COLUMN walbraid.streams.watch_lsn IS 'this server''s position up to which those writes have marks; null until the clients have left';
COMMENT ON COLUMN walbraid.streams.watch_error IS 'why the last check failed';
COMMENT ON COLUMN walbraid.streams.schema_lsn IS 'a position at which the publisher had the schema that setup has created';
COMMENT ON COLUMN walbraid.streams.switch_has_commands IS 'whether the cutover got --switch, and so runs the commands that move the clients';
COMMENT ON COLUMN walbraid.streams.unfinished_objects IS 'the objects that setup has found missing, until it has created all of them completely';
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
    horizon timestamp with time zone,
    horizon_request uuid,
    drained boolean,
    has_peers boolean,
    replay_from timestamp with time zone,
    stopped boolean,
    stopped_request uuid,
    stopped_failures integer,
    only_values boolean DEFAULT false NOT NULL,
    unknown_columns smallint[] DEFAULT '{}'::smallint[] NOT NULL,
    cast_columns smallint[] DEFAULT '{}'::smallint[] NOT NULL,
    removed_partitions text[] DEFAULT '{}'::text[] NOT NULL,
    published_rows bigint,
    kept_rows bigint,
    outdated_lsn pg_lsn DEFAULT '0/0'::pg_lsn NOT NULL,
    published_versions text,
    earlier_shapes boolean DEFAULT false NOT NULL,
    CONSTRAINT table_sync_reason_check CHECK ((reason = ANY (ARRAY['initial'::text, 'resync'::text, 'out_of_sync'::text]))),
    CONSTRAINT table_sync_state_check CHECK ((state = ANY (ARRAY['pending'::text, 'copying'::text, 'catching_up'::text, 'ready'::text])))
)
WITH (fillfactor='50');
COMMENT ON COLUMN walbraid.table_sync.parked IS 'every lane parks the table''s changes, so a copy may be requested from the producer';
COMMENT ON COLUMN walbraid.table_sync.partial IS 'the rows in the table come from a first copy, and a restarted copy may delete them';
COMMENT ON COLUMN walbraid.table_sync.relation IS 'the local table when the copy was requested, to follow a rename';
COMMENT ON COLUMN walbraid.table_sync.horizon IS 'the copy stands for the writes before this time; later ones compete by their commit time';
COMMENT ON COLUMN walbraid.table_sync.horizon_request IS 'the request that horizon, drained, has_peers and replay_from belong to';
COMMENT ON COLUMN walbraid.table_sync.drained IS 'this node and the publisher had every write from before the horizon; NULL if not needed';
COMMENT ON COLUMN walbraid.table_sync.has_peers IS 'nodes other than the publisher replicate to this node';
COMMENT ON COLUMN walbraid.table_sync.replay_from IS 'parked changes from this commit time on are applied even if the snapshot holds them';
COMMENT ON COLUMN walbraid.table_sync.stopped IS 'after this error, the producer makes no further attempt until it is restarted';
COMMENT ON COLUMN walbraid.table_sync.stopped_request IS 'not used since version 9';
COMMENT ON COLUMN walbraid.table_sync.stopped_failures IS 'not used since version 9';
COMMENT ON COLUMN walbraid.table_sync.only_values IS 'only values call for the copy: the table has missed no INSERT or DELETE';
COMMENT ON COLUMN walbraid.table_sync.unknown_columns IS 'the numbers of the new columns, whose values only the copy has';
COMMENT ON COLUMN walbraid.table_sync.cast_columns IS 'the numbers of the columns that the publisher may have converted in another way';
COMMENT ON COLUMN walbraid.table_sync.removed_partitions IS 'the partitions whose rows the copy may remove';
COMMENT ON COLUMN walbraid.table_sync.published_rows IS 'not used since version 9';
COMMENT ON COLUMN walbraid.table_sync.kept_rows IS 'the number of rows that stayed in the table although the loaded copy lacks them';
COMMENT ON COLUMN walbraid.table_sync.outdated_lsn IS 'parked changes below this LSN are from an earlier attempt, and may not fit the table';
COMMENT ON COLUMN walbraid.table_sync.published_versions IS 'a sum over the xmin of the table''s rows when all of them were found to be the publisher''s';
COMMENT ON COLUMN walbraid.table_sync.earlier_shapes IS 'some parked changes are from before a migration of the table';
ALTER TABLE walbraid.table_sync ALTER COLUMN id ADD GENERATED BY DEFAULT AS IDENTITY (
    SEQUENCE NAME walbraid.table_sync_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE VIEW walbraid.table_sync_writer AS
 SELECT id,
    stream,
    table_schema,
    table_name,
    reason,
    state,
    request,
    parked,
    partial,
    relation,
    copy,
    snapshot_lsn,
    rows,
    bytes,
    rows_total,
    requested_at,
    started_at,
    finished_at,
    error,
    failures,
    horizon,
    horizon_request,
    drained,
    has_peers,
    replay_from,
    stopped,
    stopped_request,
    stopped_failures,
    only_values,
    unknown_columns,
    cast_columns,
    removed_partitions,
    published_rows,
    kept_rows,
    outdated_lsn,
    published_versions,
    earlier_shapes
   FROM walbraid.table_sync
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.tombstones_writer WITH (security_barrier='true') AS
 SELECT relation,
    key_hash,
    origin,
    xid,
    commit_time,
    created_at,
    source,
    lsn,
    xmin AS writer
   FROM walbraid.tombstones
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE TABLE walbraid.tracking_starts (
    relation oid NOT NULL,
    versions text NOT NULL,
    since timestamp with time zone NOT NULL,
    name text
);
COMMENT ON COLUMN walbraid.tracking_starts.versions IS 'the OID and xmin of each of the table''s triggers; the row holds only for these versions';
COMMENT ON COLUMN walbraid.tracking_starts.since IS 'every later local delete that a peer receives has left a tombstone';
COMMENT ON COLUMN walbraid.tracking_starts.name IS 'the qualified name under which walbraid.follow_name last saw the table';
CREATE VIEW walbraid.tracking_starts_writer WITH (security_barrier='true') AS
 SELECT relation,
    versions,
    since,
    name
   FROM walbraid.tracking_starts
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
CREATE VIEW walbraid.tracking_writer WITH (security_barrier='true') AS
 SELECT stream,
    feedback_slots,
    max_retention,
    feedback,
    token,
    expired_through,
    expired_lsn,
    scope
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
 SELECT stream,
    lane,
    epoch,
    step,
    incarnation,
    lanes,
    applied_lsn,
    reached_lsn,
    timeline,
    waiting
   FROM walbraid.watermarks
  WHERE has_table_privilege('walbraid.lanes'::text, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
ALTER TABLE ONLY walbraid.new_tombstones ALTER COLUMN created_at SET DEFAULT clock_timestamp();
ALTER TABLE ONLY walbraid.new_tombstones ALTER COLUMN source SET DEFAULT ''::text;
ALTER TABLE ONLY walbraid.conflicts
    ADD CONSTRAINT conflicts_pkey PRIMARY KEY (stream, id);
ALTER TABLE ONLY walbraid.copy_chunks
    ADD CONSTRAINT copy_chunks_pkey PRIMARY KEY (table_id, number);
ALTER TABLE ONLY walbraid.ddl_reports
    ADD CONSTRAINT ddl_reports_pkey PRIMARY KEY (stream, command, object);
ALTER TABLE ONLY walbraid.ddl_state
    ADD CONSTRAINT ddl_state_pkey PRIMARY KEY (stream);
ALTER TABLE ONLY walbraid.deferred_ddl
    ADD CONSTRAINT deferred_ddl_pkey PRIMARY KEY (id);
ALTER TABLE ONLY walbraid.ended_streams
    ADD CONSTRAINT ended_streams_pkey PRIMARY KEY (stream);
ALTER TABLE ONLY walbraid.equal_tables
    ADD CONSTRAINT equal_tables_pkey PRIMARY KEY (stream, relation);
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
ALTER TABLE ONLY walbraid.promotions
    ADD CONSTRAINT promotions_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY walbraid.recordings
    ADD CONSTRAINT recordings_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY walbraid.scrub_tables
    ADD CONSTRAINT scrub_tables_pkey PRIMARY KEY (stream, relation);
ALTER TABLE ONLY walbraid.scrubs
    ADD CONSTRAINT scrubs_pkey PRIMARY KEY (stream);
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
ALTER TABLE ONLY walbraid.tracking_starts
    ADD CONSTRAINT tracking_starts_pkey PRIMARY KEY (relation);
ALTER TABLE ONLY walbraid.version
    ADD CONSTRAINT version_pkey PRIMARY KEY (only_row);
ALTER TABLE ONLY walbraid.watermarks
    ADD CONSTRAINT watermarks_pkey PRIMARY KEY (stream, lane, epoch, step);
CREATE UNIQUE INDEX conflicts_stream_remote_commit_lsn_conflict_type_table_name_idx ON walbraid.conflicts USING btree (stream, remote_commit_lsn, conflict_type, table_name, jsonb_hash_extended(key, (0)::bigint)) WHERE (outcome = 'stopped'::text);
CREATE INDEX deferred_ddl_stream_table_schema_table_name_id_idx ON walbraid.deferred_ddl USING btree (stream, table_schema, table_name, id);
CREATE INDEX new_tombstones_relation_key_hash_created_at_idx ON walbraid.new_tombstones USING btree (relation, key_hash, created_at);
CREATE INDEX table_sync_stream_idx ON walbraid.table_sync USING btree (stream) WHERE (state <> 'ready'::text);
CREATE INDEX tombstones_by_key ON walbraid.tombstones USING btree (relation, key_hash, COALESCE(origin, ''::text) COLLATE "C", COALESCE(commit_time, created_at)) WHERE (key_hash IS NOT NULL);
CREATE INDEX tombstones_by_time ON walbraid.tombstones USING btree (relation, COALESCE(commit_time, 'infinity'::timestamp with time zone)) WHERE (COALESCE(commit_time, 'infinity'::timestamp with time zone) IS NOT NULL);
CREATE INDEX tombstones_source_lsn_idx ON walbraid.tombstones USING btree (source, lsn);
CREATE INDEX tracking_starts_name_idx ON walbraid.tracking_starts USING btree (name);
CREATE TRIGGER discard_changes BEFORE UPDATE OF baseline ON walbraid.inventories FOR EACH ROW EXECUTE FUNCTION walbraid.discard_inventory_changes();
ALTER TABLE walbraid.inventories ENABLE ALWAYS TRIGGER discard_changes;
CREATE TRIGGER forget_conflicts AFTER DELETE ON walbraid.streams FOR EACH ROW EXECUTE FUNCTION walbraid.forget_conflicts();
CREATE TRIGGER keep_tombstone BEFORE DELETE ON walbraid.tombstones FOR EACH ROW WHEN ((current_setting('walbraid.has_copies'::text, true) = 'true'::text)) EXECUTE FUNCTION walbraid.keep_tombstone();
ALTER TABLE walbraid.tombstones ENABLE ALWAYS TRIGGER keep_tombstone;
CREATE TRIGGER mark_at_commit BEFORE INSERT ON walbraid.progress FOR EACH ROW WHEN ((current_setting('walbraid.missed_updates'::text, true) <> ''::text)) EXECUTE FUNCTION walbraid.mark_at_commit();
ALTER TABLE walbraid.progress ENABLE ALWAYS TRIGGER mark_at_commit;
CREATE TRIGGER note_copies BEFORE DELETE ON walbraid.tombstones FOR EACH STATEMENT EXECUTE FUNCTION walbraid.note_copies();
ALTER TABLE walbraid.tombstones ENABLE ALWAYS TRIGGER note_copies;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.conflicts FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.conflicts'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.conflicts ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.copy_chunks FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.copy_chunks'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.copy_chunks ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.ddl_reports FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.ddl_reports'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.ddl_reports ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.ddl_state FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.ddl_state'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.ddl_state ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.deferred_ddl FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.deferred_ddl'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.deferred_ddl ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.equal_tables FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.equal_tables'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.equal_tables ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.expired_deletes FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.expired_deletes'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.expired_deletes ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.failed_transactions FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.failed_transactions'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.failed_transactions ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.former_labels FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.former_labels'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.former_labels ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.found_empty FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.found_empty'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.found_empty ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.holds FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.holds'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.holds ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.inventories FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.inventories'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.inventories ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.lanes FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.lanes ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.out_of_sync FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.out_of_sync'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.out_of_sync ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.parked FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.parked'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.parked ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.parked_definitions FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.parked_definitions'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.parked_definitions ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.scrub_tables FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.scrub_tables'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.scrub_tables ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.scrubs FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.scrubs'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.scrubs ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.skipped_changes FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.skipped_changes'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.skipped_changes ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.table_sync FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.table_sync'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.table_sync ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.tracking FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.tracking'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.tracking ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.tracking_starts FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.tracking_starts'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.tracking_starts ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.watermarks FOR EACH STATEMENT WHEN (((NOT has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)) AND (NOT has_table_privilege(('walbraid.watermarks'::regclass)::oid, 'INSERT'::text)))) EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.watermarks ENABLE ALWAYS TRIGGER refuse_insert;
CREATE TRIGGER release_tombstones AFTER DELETE ON walbraid.tracking FOR EACH ROW EXECUTE FUNCTION walbraid.release_tombstones();
CREATE TRIGGER switch_tracking AFTER INSERT OR DELETE ON walbraid.tracking FOR EACH ROW EXECUTE FUNCTION walbraid.switch_tracking();
ALTER TABLE walbraid.tracking ENABLE ALWAYS TRIGGER switch_tracking;
ALTER TABLE ONLY walbraid.copy_chunks
    ADD CONSTRAINT copy_chunks_table_id_fkey FOREIGN KEY (table_id) REFERENCES walbraid.table_sync(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.ddl_reports
    ADD CONSTRAINT ddl_reports_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.ddl_state
    ADD CONSTRAINT ddl_state_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.deferred_ddl
    ADD CONSTRAINT deferred_ddl_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.equal_tables
    ADD CONSTRAINT equal_tables_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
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
ALTER TABLE ONLY walbraid.promotions
    ADD CONSTRAINT promotions_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.recordings
    ADD CONSTRAINT recordings_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.scrub_tables
    ADD CONSTRAINT scrub_tables_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.scrubs
    ADD CONSTRAINT scrubs_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.table_sync
    ADD CONSTRAINT table_sync_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.tracking
    ADD CONSTRAINT tracking_stream_fkey FOREIGN KEY (stream) REFERENCES walbraid.streams(stream) ON DELETE CASCADE;
ALTER TABLE ONLY walbraid.watermarks
    ADD CONSTRAINT watermarks_stream_lane_fkey FOREIGN KEY (stream, lane) REFERENCES walbraid.lanes(stream, lane) ON DELETE CASCADE;
REVOKE ALL ON FUNCTION walbraid.create_trigger_function(relation oid, role text) FROM PUBLIC;
REVOKE ALL ON FUNCTION walbraid.prune_tombstones(batch integer) FROM PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.conflicts_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.copy_chunks_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.ddl_reports_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.ddl_state_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.deferred_ddl_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.delete_times TO PUBLIC;
GRANT SELECT ON TABLE walbraid.delete_triggers TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.equal_tables_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.expired_deletes_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.expiry_times TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.failed_transactions_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.former_labels_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.found_empty_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.holds_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.inventories_writer TO PUBLIC;
GRANT SELECT,INSERT ON TABLE walbraid.lanes_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.newest_new_tombstones TO PUBLIC;
GRANT SELECT ON TABLE walbraid.newest_tombstones TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.out_of_sync_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.parked_definitions_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.parked_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.scrub_tables_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.scrubs_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.skipped_changes_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.stream_origins TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.table_sync_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.tombstones_writer TO PUBLIC;
GRANT SELECT ON TABLE walbraid.tracking_starts TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.tracking_starts_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.tracking_writer TO PUBLIC;
GRANT SELECT,INSERT,DELETE,UPDATE ON TABLE walbraid.watermarks_writer TO PUBLIC;

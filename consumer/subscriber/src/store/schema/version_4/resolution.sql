-- Version 4: detection and resolution of apply conflicts.
--
-- A worker calls walbraid.apply_change when its optimistic statement changed no row. The `plan`
-- argument holds the table's settings and statements (see sql/statement/guarded.rs in the apply
-- crate). In those statements $1 is the change's values, and $2 and $3 are a row's tableoid and
-- ctid. Every function runs with its caller's privileges.

-- Records a conflict and returns whether to apply the remote change. `obstacle` is a reason why it
-- cannot be applied. An INFO message reports each conflict to the worker. Before an error, which
-- would roll the record back, that message carries the record.
CREATE FUNCTION walbraid.resolve(
    entry walbraid.conflicts, plan jsonb, kind text, version walbraid.row_version, wins boolean,
    obstacle text DEFAULT NULL, index_name text DEFAULT NULL
) RETURNS boolean LANGUAGE plpgsql AS $$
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

-- For each unique index of a table and its partitions: the table that it covers, and the condition
-- under which a row collides in it with the row `candidate`.
CREATE FUNCTION walbraid.collision_conditions(relation oid)
RETURNS TABLE (covered text, condition text) LANGUAGE sql STABLE AS $$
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
$$;

-- Locks the rows, other than `target`, that the new row collides with. The row that has the new
-- row's key comes first. Returns none if the role may not lock them.
CREATE FUNCTION walbraid.collisions(plan jsonb, change text[], target walbraid.row_version)
RETURNS walbraid.row_version[] LANGUAGE plpgsql AS $$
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

-- Runs one of the plan's statements on a row. Returns whether it changed one.
CREATE FUNCTION walbraid.run_on(statement text, change text[], target walbraid.row_version)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    changed bigint;
BEGIN
    EXECUTE statement USING change, target.partition, target.place;
    GET DIAGNOSTICS changed = ROW_COUNT;
    RETURN changed > 0;
END
$$;

-- Updates `target`, or inserts if there is none, and resolves unique violations. Returns NULL if
-- the change lost by time.
CREATE FUNCTION walbraid.write_row(
    entry walbraid.conflicts, plan jsonb, change text[], target walbraid.row_version
) RETURNS boolean LANGUAGE plpgsql AS $$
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

-- Resolves an UPDATE or DELETE whose row is missing or was written by another origin. Returns
-- whether to apply the change, or NULL if it lost by time.
CREATE FUNCTION walbraid.admit_change(
    entry walbraid.conflicts, plan jsonb, version walbraid.row_version, hash bytea
) RETURNS boolean LANGUAGE plpgsql AS $$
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

-- Fails if the nodes could end up different without any of them detecting a conflict.
CREATE FUNCTION walbraid.require_convergence(plan jsonb, changes_key boolean) RETURNS void
LANGUAGE plpgsql AS $$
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

-- Applies one change with full detection. Returns whether it wrote a row.
--
-- Under last_update_wins, a key change is a delete of the old key and an insert of the new one,
-- each of which wins or loses by itself.
CREATE FUNCTION walbraid.apply_change(
    plan jsonb, change text[], old_hash bytea, new_hash bytea,
    remote_xid bigint, remote_lsn pg_lsn, remote_time timestamptz
) RETURNS boolean LANGUAGE plpgsql AS $$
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

-- A TRUNCATE under last_update_wins keeps the rows that were written after it. `target` is the
-- table as a DELETE names it.
CREATE FUNCTION walbraid.truncate_older(stream text, target text, remote_time timestamptz)
RETURNS boolean LANGUAGE plpgsql AS $$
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
$$;

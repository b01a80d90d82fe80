-- Version 5: the triggers that record local deletes, and the time since which they have done so.
--
-- A row trigger calls a function that is generated for the table's key, because dynamic SQL would
-- cost several times as much as the tombstone. Tables with the same key columns share it. No
-- trigger depends on a column, so none is in the way of an ALTER TABLE.
--
-- The triggers are ENABLE ALWAYS if their creator owns the table, so that they fire under
-- session_replication_role = replica. They then ignore walbraid's own sessions, whose statements
-- record their deletes. In two-way replication, a table counts as untracked until they are.
--
-- Disabling or enabling a trigger writes its row of pg_trigger. The commit time of that row
-- therefore tells since when it has fired, unless walbraid.tracking_starts knows an earlier time.

CREATE TABLE walbraid.tracking_starts (
    relation oid         PRIMARY KEY,
    versions text        NOT NULL,
    since    timestamptz NOT NULL,
    name     text
);
CREATE INDEX ON walbraid.tracking_starts (name);
COMMENT ON COLUMN walbraid.tracking_starts.versions IS
    'the OID and xmin of each of the table''s triggers; the row holds only for these versions';
COMMENT ON COLUMN walbraid.tracking_starts.since IS
    'every later local delete that a peer receives has left a tombstone';

CREATE VIEW walbraid.tracking_starts_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.tracking_starts
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.tracking_starts_writer TO PUBLIC;
GRANT SELECT ON walbraid.tracking_starts TO PUBLIC;

-- A table's own triggers, without those that a partition inherits. Those of a partitioned table
-- have its OID in their names, so that a table with triggers of its own can become its partition.
CREATE VIEW walbraid.delete_triggers AS
    SELECT oid, tgrelid AS relation, tgname AS name, xmin AS writer, tgfoid AS function,
        split_part(tgname, '_', 3) AS role, tgenabled IN ('O', 'A') AS is_enabled,
        tgenabled = 'A' AS fires_always, tgargs AS arguments
    FROM pg_trigger
    WHERE tgname ~ '^walbraid_track_(delete|key|truncate)(_[0-9]+)?$' AND tgparentid = 0;
GRANT SELECT ON walbraid.delete_triggers TO PUBLIC;

-- Arguments in the form of pg_trigger.tgargs.
CREATE FUNCTION walbraid.pack_arguments(arguments text[]) RETURNS bytea
LANGUAGE plpgsql STABLE AS $$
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

-- walbraid.switch_tracking redefines this function.
DO $$
BEGIN
    EXECUTE format('CREATE FUNCTION walbraid.is_tracking() RETURNS boolean LANGUAGE sql AS %L',
        'SELECT ' || EXISTS (SELECT FROM walbraid.tracking));
END
$$;

-- Whether the session's deletes need no tombstone. The planner inlines this function, under any
-- search_path.
CREATE FUNCTION walbraid.is_exempt() RETURNS boolean LANGUAGE sql AS $$
    SELECT NOT walbraid.is_tracking()
        OR pg_catalog.texteq(pg_catalog.current_setting('session_replication_role'), 'replica')
            AND pg_catalog.starts_with(pg_catalog.current_setting('application_name'), 'walbraid ')
$$;

-- Whether a two-way stream leads to this database.
CREATE FUNCTION walbraid.is_two_way() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (SELECT FROM walbraid.tracking_writer WHERE scope IS NOT NULL);
END
$$;

-- Whether a table has a trigger that does not fire under session_replication_role = replica.
CREATE FUNCTION walbraid.misses_replica_role(tracked oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM walbraid.delete_triggers WHERE relation = tracked AND NOT fires_always);
END
$$;

-- The partitioned table whose trigger a partition has inherited. Any table owner can create a
-- trigger with walbraid's functions, so its argument `claimed` is not trusted.
CREATE FUNCTION walbraid.tracked_ancestor(partition oid, claimed oid) RETURNS oid
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN CASE WHEN claimed IN (SELECT relid FROM pg_partition_ancestors(partition))
        THEN claimed ELSE partition END;
END
$$;

-- The function of the TRUNCATE trigger, and of the row triggers that version 4 created. Arguments:
-- the OID of the tracked table, then its key columns.
CREATE OR REPLACE FUNCTION walbraid.track_delete() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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

-- The hash of a row's key, whose columns it finds in the catalog.
CREATE FUNCTION walbraid.look_up_hash(source record, tracked oid) RETURNS bytea
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN walbraid.row_key_hash(source, (walbraid.key_columns(tracked)).names);
END
$$;

-- The body of the function for a row trigger with this role: 'delete' or 'key'. It trusts neither
-- its arguments nor the row's type. After a key column was renamed or changed its type, it finds
-- the key in the catalog until it is replaced. Each statement on its usual path costs a measurable
-- time.
--
-- So does a SET clause. The function of a verbatim key has none, and runs with its caller's
-- search_path: every function, type and operator in this text must therefore be qualified.
CREATE FUNCTION walbraid.trigger_source(relation oid, role text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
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
$$;

-- Returns the function for a table's row trigger, which it creates unless it exists.
CREATE FUNCTION walbraid.create_trigger_function(relation oid, role text) RETURNS regproc
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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
$$;

-- The state of a table's own triggers.
--
-- `enabled_since` is infinite if one is missing or disabled. `fits_key` says that they write the
-- hashes of the present key. A row trigger's arguments are the table's OID, the key's form and its
-- columns; those of version 4 lack the form.
CREATE FUNCTION walbraid.inspect_triggers(
    tracked oid, OUT enabled_since timestamptz, OUT fits_key boolean, OUT was_keyless boolean,
    OUT has_exotic_key boolean
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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

-- Whether the current transaction wrote a visible row.
CREATE FUNCTION walbraid.is_own_write(writer xid) RETURNS boolean LANGUAGE sql AS $$
    SELECT CASE WHEN age(writer) BETWEEN -10000000 AND 0
        THEN pg_xact_commit_timestamp(writer) IS NULL ELSE false END
$$;

-- Whether the current transaction created the table. No ALTER TABLE writes a system column's row.
CREATE FUNCTION walbraid.is_new_table(relation oid) RETURNS boolean LANGUAGE sql AS $$
    SELECT walbraid.is_own_write(xmin) FROM pg_attribute WHERE attrelid = relation AND attnum = -1
$$;

-- Whether a table and its partitions have never had a row. VACUUM can remove all pages too, but it
-- sets reltuples. TRUNCATE assigns another file.
CREATE FUNCTION walbraid.is_unwritten(relation oid) RETURNS boolean LANGUAGE sql AS $$
    SELECT NOT EXISTS (
        SELECT FROM pg_class
        WHERE oid = ANY (relation || ARRAY(SELECT relid::oid FROM pg_partition_tree(relation)))
            AND relkind <> 'p'
            AND (reltuples >= 0 OR relfilenode <> oid OR pg_relation_size(oid) > 0))
$$;

-- The partitions on which an inherited trigger was disabled or enabled, but not on the whole table.
-- A trigger's row of pg_depend is written just after its first row of pg_trigger.
CREATE FUNCTION walbraid.lapsed_partitions(tracked oid) RETURNS SETOF oid LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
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

-- Whether a table's row triggers call the functions for its present key.
CREATE FUNCTION walbraid.has_current_function(tracked oid) RETURNS boolean LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN bool_and(
        walbraid.trigger_source(tracked, role) = (SELECT prosrc FROM pg_proc WHERE oid = function))
    FROM walbraid.delete_triggers WHERE relation = tracked AND role <> 'truncate';
END
$$;

CREATE FUNCTION walbraid.is_owned(relation oid) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = relation;
END
$$;

-- The statement that creates, enables or updates a table's triggers, or NULL if they are up to
-- date.
CREATE OR REPLACE FUNCTION walbraid.missing_triggers(relation regclass) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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

-- Creates, enables or updates a table's triggers, and records since when deletes have been tracked.
-- `known_since` is that time, if the caller knows that no delete was missed.
CREATE FUNCTION walbraid.track_table(tracked oid, known_since timestamptz DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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

-- Defines walbraid.is_tracking: whether walbraid.tracking has a row. As a constant, it costs the
-- row triggers nothing. While it is false, they record no deletes.
CREATE FUNCTION walbraid.switch_tracking() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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
CREATE TRIGGER switch_tracking AFTER INSERT OR DELETE ON walbraid.tracking
    FOR EACH ROW EXECUTE FUNCTION walbraid.switch_tracking();
ALTER TABLE walbraid.tracking ENABLE ALWAYS TRIGGER switch_tracking;

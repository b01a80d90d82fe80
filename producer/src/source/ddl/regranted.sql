-- The objects of GRANT, REVOKE and DROP OWNED, for which the event trigger names none.
--
-- The session's statistics tell how many rows of each catalog the command has updated. The objects
-- that its text seems to name are tried first. Unless they account for all those rows, the catalog
-- is scanned, so the text only ever saves time.

-- Notes the command counter and the statistics before such a command.
CREATE OR REPLACE FUNCTION walbraid_ddl.note_grant_start() RETURNS void
LANGUAGE plpgsql SET enable_tidscan = on AS $$
DECLARE
    command cid;
    place tid;
BEGIN
    INSERT INTO walbraid_ddl.probe DEFAULT VALUES RETURNING cmin, ctid INTO command, place;
    DELETE FROM walbraid_ddl.probe WHERE ctid = place;
    PERFORM set_config('walbraid.grant_start', (jsonb_build_object('command', command::text)
        || jsonb_object_agg(catalog::oid, pg_stat_get_xact_tuples_updated(catalog)))::text, true)
    FROM unnest('{pg_class,pg_attribute,pg_namespace,pg_proc,pg_type}'::regclass[]) catalog;
END
$$;

-- The objects of a catalog that any word of a GRANT or REVOKE in this text could name.
CREATE OR REPLACE FUNCTION walbraid_ddl.guess_granted(catalog regclass, query text) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    word constant text := '(?:"((?:[^"]|"")+)"|([^\s".,()]+))';
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT found.oid
        FROM regexp_matches(query COLLATE "C", '\m(?:grant|revoke)\M[^;]*', 'gi') s,
            regexp_matches(s[1], format('(?:%1$s\.)?%1$s', word), 'g') m, LATERAL (
            SELECT coalesce(replace(m[3], '""', '"'), lower(m[4]))::name, (
                SELECT oid FROM pg_namespace
                WHERE nspname = coalesce(replace(m[1], '""', '"'), lower(m[2]))::name)
            OFFSET 0) w (name, space),
            -- An unqualified name can be in any schema.
            LATERAL (SELECT coalesce(space, 0), coalesce(space, 4294967295)) spaces (low, high),
            LATERAL (
                SELECT oid FROM pg_class WHERE catalog = 'pg_class'::regclass
                    AND relname = name AND relnamespace BETWEEN low AND high
                UNION ALL SELECT oid FROM pg_type WHERE catalog = 'pg_type'::regclass
                    AND typname = name AND typnamespace BETWEEN low AND high
                UNION ALL SELECT oid FROM pg_proc WHERE catalog = 'pg_proc'::regclass
                    AND proname = name AND pronamespace BETWEEN low AND high
                UNION ALL SELECT oid FROM pg_namespace
                WHERE catalog = 'pg_namespace'::regclass AND nspname = name
                UNION ALL SELECT objid FROM pg_depend
                WHERE s[1] ~* '\min\s+schema\M' AND refclassid = 'pg_namespace'::regclass
                    AND refobjid = (SELECT oid FROM pg_namespace WHERE nspname = name)
                OFFSET 0) found);
END
$$;

-- The objects whose rows in this catalog the command may have updated. `start` is the note of
-- `note_grant_start`, or NULL. A row's `cmin` is valid while it has no `xmax`.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_updated(catalog regclass, start jsonb) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    is_column boolean := catalog = 'pg_attribute'::regclass;
    key text := CASE WHEN is_column THEN 'attrelid' ELSE 'oid' END;
    updates int8 := CASE WHEN current_setting('track_counts')::boolean THEN
        pg_stat_get_xact_tuples_updated(catalog) - (start ->> catalog::oid::text)::int8 END;
    context text;
    objects oid[];
BEGIN
    IF updates = 0 THEN
        RETURN '{}';
    ELSIF updates > 0 THEN
        -- The context has the text of a command that a function runs.
        GET DIAGNOSTICS context = PG_CONTEXT;
        EXECUTE format('SELECT ARRAY(SELECT %1$I FROM %2$s WHERE %1$I = ANY ($1) AND CASE
                WHEN age(xmin) <= 0 AND xmax = 0 AND cmin::text::int8 > $2
                THEN walbraid_ddl.is_own_write(xmin) END)', key, catalog)
        INTO objects USING
            walbraid_ddl.guess_granted(CASE WHEN is_column THEN 'pg_class' ELSE catalog END, concat(
                context, ';', CASE WHEN octet_length(current_query()) <= 10000 THEN current_query() END)),
            (start ->> 'command')::int8;
        IF cardinality(objects) = updates THEN
            RETURN objects;
        END IF;
    END IF;
    RETURN walbraid_ddl.scan_own_rows(catalog, key);
END
$$;

-- Tests a row's age first, because that needs none of its columns.
CREATE OR REPLACE FUNCTION walbraid_ddl.scan_own_rows(catalog regclass, key text, OUT objects oid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    EXECUTE format('SELECT ARRAY(SELECT %I FROM %s
        WHERE CASE WHEN age(xmin) <= 0 THEN walbraid_ddl.is_own_write(xmin) END)', key, catalog)
    INTO objects;
END
$$;

-- The objects whose catalog row the command may have written, and whose privileges are not those in
-- the shadow. `unknown` is the name of one that the shadow does not hold.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_regranted() RETURNS TABLE (found oid, unknown text)
LANGUAGE plpgsql STABLE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    start jsonb := nullif(current_setting('walbraid.grant_start', true), '');
    relations oid[] := walbraid_ddl.list_updated('pg_class', start);
    spaces oid[] := walbraid_ddl.list_updated('pg_namespace', start);
    routines oid[] := walbraid_ddl.list_updated('pg_proc', start);
    types oid[] := walbraid_ddl.list_updated('pg_type', start);
    with_columns oid[] := walbraid_ddl.list_updated('pg_attribute', start);
BEGIN
    -- If this command is nested in another, the note is not the outer one's.
    PERFORM set_config('walbraid.grant_start', '', true);
    RETURN QUERY
    SELECT coalesce(s.top, o.id), CASE WHEN s.top IS NULL AND NOT EXISTS (
            SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (o.class, o.id, -1) OFFSET 0)
        THEN (pg_identify_object(o.class, o.id, 0)).identity END
    FROM (
        SELECT tableoid, oid, -1, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END, relowner,
            relnamespace FROM pg_class WHERE oid = ANY (relations)
        UNION ALL SELECT tableoid, oid, -1, nspacl, 'n', nspowner, oid FROM pg_namespace
        WHERE oid = ANY (spaces)
        UNION ALL SELECT tableoid, oid, -1, proacl, 'f', proowner, pronamespace FROM pg_proc
        WHERE oid = ANY (routines)
        UNION ALL SELECT tableoid, oid, -1, typacl, 'T', typowner, typnamespace FROM pg_type
        WHERE oid = ANY (types)
        UNION ALL SELECT 'pg_class'::regclass, attrelid, -1 - 2 * attnum, attacl, NULL, 1::oid,
            (SELECT relnamespace FROM pg_class WHERE oid = attrelid)
        FROM pg_attribute
        WHERE attrelid = ANY (with_columns) AND attnum > 0 AND walbraid_ddl.is_own_write(xmin)
    ) o (class, id, sub, acl, code, owner, space) LEFT JOIN LATERAL (
        SELECT top, facts FROM walbraid_ddl.shadow
        WHERE (class, id, sub) = (o.class, o.id, o.sub) OFFSET 0) s ON true
    WHERE o.acl IS NOT NULL AND (s.facts -> 'grants', s.facts -> 'withheld') IS DISTINCT FROM (
            walbraid_ddl.list_grants(o.acl, o.owner), walbraid_ddl.list_withheld(o.acl, o.code, o.owner))
        AND (s.top IS NOT NULL OR o.space <> pg_my_temp_schema()
            AND (SELECT nspname FROM pg_namespace WHERE oid = o.space)
                NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
            AND NOT EXISTS (
                SELECT FROM pg_init_privs
                WHERE (objoid, classoid, objsubid) = (o.id, o.class, (-1 - o.sub) / 2)
                    AND initprivs = o.acl OFFSET 0))
    UNION ALL
    -- A column that has lost its last privilege, or whose row was written without a change. The
    -- table's trail must follow that too.
    SELECT s.top, NULL FROM walbraid_ddl.shadow s
    WHERE s.top = ANY (with_columns) AND s.sub < -2 AND s.sub % 2 = -1 AND EXISTS (
        SELECT FROM pg_attribute
        WHERE attrelid = s.id AND attnum = ((-1 - s.sub) / 2)::int2 AND walbraid_ddl.is_own_write(xmin)
        OFFSET 0)
    UNION ALL
    SELECT oid, fdwname::text FROM pg_foreign_data_wrapper
    WHERE fdwacl IS NOT NULL AND walbraid_ddl.is_own_write(xmin)
    UNION ALL
    SELECT oid, srvname::text FROM pg_foreign_server
    WHERE srvacl IS NOT NULL AND walbraid_ddl.is_own_write(xmin);
END
$$;

-- The catalog of the objects that a GRANT names with this keyword, if subscribers look them up.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_granted_catalog(keyword text) RETURNS regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN keyword IN ('TABLE', 'SEQUENCE') THEN 'pg_class'::regclass
        WHEN keyword IN ('FUNCTION', 'PROCEDURE', 'ROUTINE') THEN 'pg_proc'
        WHEN keyword IN ('TYPE', 'DOMAIN') THEN 'pg_type'
        WHEN keyword = 'SCHEMA' THEN 'pg_namespace' END;
END
$$;

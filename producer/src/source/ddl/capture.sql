-- The event triggers: they compare the catalog with the shadow, and emit the differences.

-- Removes the dropped objects from the shadow, and returns a subject for each one that needs a
-- statement. Objects that the shadow does not hold belong to the role that drops them.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_drops(was_rebuilt boolean) RETURNS jsonb
LANGUAGE plpgsql SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    actor jsonb := (
        SELECT jsonb_build_object('owner', rolname, 'is_superuser', rolsuper) FROM pg_roles
        WHERE rolname = coalesce(nullif(current_setting('role'), 'none'), session_user));
    subjects jsonb;
BEGIN
    WITH dropped AS MATERIALIZED (
        SELECT d.*, coalesce(d.schema_name, d.address_names[1]) AS schema, s.*
        FROM pg_event_trigger_dropped_objects() WITH ORDINALITY d LEFT JOIN LATERAL (
            SELECT * FROM walbraid_ddl.shadow WHERE (class, id, sub) = (classid, objid, objsubid)
            -- REINDEX CONCURRENTLY gives an index another OID.
            UNION ALL SELECT * FROM walbraid_ddl.shadow
            WHERE object_type = 'index' AND original AND facts ->> 'kind' = 'INDEX'
                AND facts ->> 'name' = object_name AND top IN (
                    SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace(quote_ident(schema_name)))
            LIMIT 1) s ON true
        WHERE NOT is_temporary
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s
                ON (s.class, s.id) = (coalesce(d.class, classid), coalesce(d.id, objid))
                    AND s.sub IN (objsubid, -1 - 2 * objsubid, -2 - 2 * objsubid)
            UNION SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s USING (top)
            WHERE d.top = d.id AND d.sub = 0))
    )
    SELECT jsonb_agg(CASE WHEN t.facts IS NULL THEN
            actor || jsonb_build_object('kind', upper(object_type), 'schema', d.schema,
                'name', object_name, 'coverage', walbraid_ddl.name_coverage(
                    CASE WHEN object_type <> 'index' THEN walbraid_ddl.object_coverage(
                        0, to_regnamespace(quote_ident(d.schema))) END))
        ELSE walbraid_ddl.name_subject(t.id, t.facts) || jsonb_build_object('schema', d.schema)
            || CASE WHEN t.facts ->> 'kind' IN ('TYPE', 'DOMAIN') THEN
                jsonb_build_object('coverage', walbraid_ddl.name_coverage(NULL))
            WHEN t.facts ->> 'kind' = 'ROUTINE' THEN jsonb_build_object('coverage',
                walbraid_ddl.name_coverage(walbraid_ddl.find_former_coverage(t.facts))) ELSE '{}' END
            || jsonb_build_object('of_type', (
                SELECT reloftype::regtype::text FROM pg_class WHERE oid = t.id AND reloftype <> 0))
        END || jsonb_build_object('drops', jsonb_build_array(jsonb_build_object(
            'kind', coalesce(d.facts ->> 'kind', CASE object_type WHEN 'default value' THEN 'DEFAULT'
                WHEN 'statistics object' THEN 'STATISTICS' ELSE upper(object_type) END),
            'part', CASE WHEN d.top <> d.id OR d.sub > 0 THEN d.facts ->> 'name'
                WHEN d.top IS NULL AND t.facts IS NOT NULL THEN d.address_names[3] END,
            'identity', CASE WHEN d.facts ->> 'kind' IN ('ROUTINE', 'POLICY', 'STATISTICS')
                OR d.facts IS NULL THEN object_identity END,
            'is_implied', CASE WHEN d.facts IS NULL OR object_type = 'sequence' THEN NOT original
                ELSE NOT (original OR normal) OR d.facts -> 'is_inherited' = 'true' IS TRUE END)))
        ORDER BY ordinality DESC)
    INTO subjects
    FROM dropped d LEFT JOIN LATERAL (
        SELECT * FROM walbraid_ddl.shadow s
        WHERE s.id = s.top AND s.sub = 0 AND s.top = coalesce(d.top,
            CASE WHEN object_type IN ('default value', 'policy', 'rule') THEN
                to_regclass(format('%I.%I', address_names[1], address_names[2])) END)
        OFFSET 0) t ON true
    WHERE CASE
        WHEN d.facts IS NOT NULL THEN (original OR normal OR d.facts ->> 'kind' = 'TABLE')
            AND object_type NOT IN ('view column', 'materialized view column')
        WHEN object_type = 'default value' THEN normal AND NOT original AND t.facts IS NOT NULL
        WHEN object_type IN ('policy', 'rule') THEN
            (original OR normal) AND t.facts IS NOT NULL AND address_names[3] <> '_RETURN'
        WHEN object_type = 'index' THEN was_rebuilt AND original
        ELSE (original OR normal) AND (starts_with(object_type, 'text search') OR object_type IN (
            'aggregate', 'cast', 'foreign table', 'operator', 'operator class', 'operator family',
            'statistics object', 'type')) END;
    RETURN (SELECT jsonb_agg(one || jsonb_build_object('former_coverage', one -> 'coverage') ORDER BY place)
            FROM jsonb_array_elements(subjects) WITH ORDINALITY u (one, place));
END
$$;

-- Updates the shadow of these objects, and returns a subject for each one that changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_changes(tops oid[], describes boolean) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    changes jsonb;
    wanted jsonb;
    subjects jsonb;
BEGIN
    PERFORM walbraid_ddl.note_touched(tops);
    -- Catalog queries see the transaction's snapshot, which can lack another session's command.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        PERFORM FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub >= 0 FOR SHARE SKIP LOCKED;
        IF EXISTS (SELECT FROM unnest(tops) u WHERE u::regclass::text <> u::text
                       AND (SELECT count(*) FROM pg_class WHERE oid = u) <> 1) THEN
            RAISE serialization_failure USING
                message = 'the table was changed after this transaction began';
        END IF;
    END IF;
    WITH pair AS MATERIALIZED (
        SELECT top, class, id, sub, (array_agg(facts) FILTER (WHERE NOT is_now))[1] AS was,
            (array_agg(facts) FILTER (WHERE is_now))[1] AS now
        FROM (SELECT *, true AS is_now FROM walbraid_ddl.read_structure(tops, true)
              UNION ALL SELECT *, false FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub >= 0) u
        GROUP BY 1, 2, 3, 4
    ), differing AS MATERIALIZED (
        SELECT * FROM pair WHERE was IS DISTINCT FROM now
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM walbraid_ddl.shadow s
                    WHERE (s.class, s.id, s.sub) = (d.class, d.id, d.sub))
            FROM differing d WHERE now IS NULL))
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT top, class, id, sub, now FROM differing WHERE now IS NOT NULL
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    ), matched AS (
        -- An index or constraint that was rebuilt under its name is the same one.
        SELECT top, class, id, sub, now, coalesce(was, first_value(was) OVER namesakes) AS was,
            now IS NULL AND count(now) OVER namesakes > 0 AS is_replaced
        FROM differing WINDOW namesakes AS (
            PARTITION BY top, coalesce(now, was) ->> 'kind', coalesce(now, was) ->> 'name'
            ORDER BY now IS NOT NULL ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)
    )
    SELECT (SELECT jsonb_agg(m) FROM matched m WHERE NOT is_replaced), (
        SELECT jsonb_agg(jsonb_build_object('top', top, 'class', class, 'id', id, 'sub', sub,
            'reason', reason))
        FROM (
            SELECT DISTINCT ON (class, id, sub) * FROM (
                SELECT top, class, id, sub, CASE WHEN was IS NULL THEN 'new' ELSE 'changed' END
                FROM matched WHERE now IS NOT NULL AND (was -> 'state', was -> 'is_clustered')
                    IS DISTINCT FROM (now -> 'state', now -> 'is_clustered')
                UNION ALL
                -- IS TRUE makes this a hashed subplan. A join would scan `pair` for each table.
                SELECT p.top, p.class, p.id, p.sub, NULL FROM pair p
                WHERE p.now IS NOT NULL AND (p.top IN (
                    SELECT d.top FROM differing d WHERE d.now ->> 'kind' = 'TABLE'
                        AND (NOT d.was -> 'coverage' @> (d.now -> 'coverage')
                            OR (d.was -> 'name', d.was -> 'space')
                                <> (d.now -> 'name', d.now -> 'space'))
                        -- A routine can take a name that a text mentions.
                        OR d.now ->> 'kind' = 'ROUTINE'
                            AND NOT d.was -> 'coverage' @> (d.now -> 'coverage'))) IS TRUE
            ) u (top, class, id, sub, reason) ORDER BY class, id, sub, reason) u)
    INTO changes, wanted;
    IF changes IS NULL OR NOT describes THEN
        RETURN NULL;
    END IF;
    WITH change AS (
        SELECT *, top = id AND sub = 0 AS is_whole, CASE WHEN now IS NULL THEN (
            SELECT jsonb_build_object('to', conname, 'kind', CASE contype WHEN 'p' THEN 'PRIMARY KEY' ELSE 'UNIQUE' END)
            FROM pg_constraint WHERE (conrelid, conindid) = (top, id) AND contype IN ('p', 'u')
        ) END AS adoption
        FROM jsonb_to_recordset(changes) AS c (top oid, id oid, sub integer, was jsonb, now jsonb)
    ), subject AS (
        SELECT top, bool_or(is_whole AND was IS NULL) AS is_new,
            (array_agg(was) FILTER (WHERE is_whole))[1] AS was,
            -- Only a concurrent build commits its index before the command ends.
            bool_or(was IS NULL AND now ->> 'kind' = 'INDEX' AND EXISTS (
                SELECT FROM pg_attribute
                WHERE (attrelid, attnum) = (id, 1) AND NOT walbraid_ddl.is_own_write(xmin)
                OFFSET 0)) AND count(*) = 1 AS is_concurrent,
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'from', was -> 'name',
                    'to', now -> 'name', 'is_implied', was -> 'is_inherited', 'schema', (
                        SELECT nspname FROM pg_namespace WHERE oid = (was ->> 'space')::oid),
                    'derived', CASE WHEN sub > 0 THEN (
                        SELECT jsonb_agg(attname) FROM pg_attribute
                        JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
                        WHERE attrelid = top AND adbin::text LIKE '%:varattno ' || sub || ' %') END
                ) || coalesce(adoption, '{}') ORDER BY is_whole DESC)
                FILTER (WHERE was -> 'name' <> now -> 'name' AND NOT was ? 'home' OR adoption IS NOT NULL
                    OR was -> 'space' <> now -> 'space' AND was ->> 'kind' <> 'EXTENSION') AS renames,
            -- Statistics that are renamed or moved are created again.
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'part', was -> 'name', 'identity', (
                    SELECT format('%I.%I', nspname, was ->> 'name') FROM pg_namespace
                    WHERE oid = (was ->> 'home')::oid)))
                FILTER (WHERE now IS NULL AND was ->> 'kind' IN ('INDEX', 'POLICY') AND adoption IS NULL
                    OR was ? 'home' AND (was -> 'name', was -> 'home') <> (now -> 'name', now -> 'home')
                ) AS drops
        FROM change GROUP BY top
    )
    SELECT jsonb_agg(walbraid_ddl.name_subject(s.top, t.facts) || jsonb_build_object(
        'is_new', is_new, 'is_concurrent', nullif(is_concurrent, false),
        'renames', renames, 'drops', drops, 'objects', objects,
        'former_coverage', CASE WHEN NOT is_new THEN walbraid_ddl.name_coverage(
            -- A type keeps its place on the subscriber after the last table has stopped using it.
            CASE WHEN t.facts ->> 'kind' NOT IN ('TYPE', 'DOMAIN') OR objects IS NOT NULL
                THEN walbraid_ddl.find_former_coverage(coalesce(s.was, t.facts)) END) END,
        'checksum', CASE WHEN s.was ? 'rewritten' AND t.facts ->> 'kind' = 'TABLE'
                AND NOT t.facts ? 'is_unlogged' AND t.facts -> 'coverage' <> '[]'
            THEN walbraid_ddl.sum_rows(s.top, s.was) END) ORDER BY s.top)
    INTO subjects
    FROM subject s LEFT JOIN walbraid_ddl.describe(wanted) ON owning = s.top, LATERAL (
        SELECT facts FROM walbraid_ddl.shadow WHERE top = s.top AND id = top AND sub = 0 OFFSET 0) t;
    RETURN subjects || coalesce(walbraid_ddl.describe_needed(wanted), '[]');
END
$$;

-- With these settings, every server prints a definition or a value alike. The statistics of the
-- catalog lag behind a migration, so the planner is kept from scanning it. `scope` is the result of
-- `find_scope`.
CREATE OR REPLACE FUNCTION walbraid_ddl.handle_event(event text, tag text, zone text, scope oid[])
RETURNS void LANGUAGE plpgsql
SET DateStyle = ISO SET IntervalStyle = postgres SET TimeZone = UTC SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' SET standard_conforming_strings = on
SET quote_all_identifiers = on SET row_security = off SET jit = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off AS $$
DECLARE
    early text := CASE WHEN tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN 'query'
        WHEN tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'script' END;
    is_grant boolean := tag IN ('GRANT', 'REVOKE', 'DROP OWNED');
    tops oid[];
    others oid[];
    unknown text[];
    unknown_id oid;
    subjects jsonb;
    access jsonb;
    reports jsonb;
    context text;
BEGIN
    IF event = 'ddl_command_start' THEN
        -- DROP INDEX CONCURRENTLY refuses a transaction that has written.
        IF tag <> 'DROP INDEX' THEN
            PERFORM walbraid_ddl.refresh_shadow();
        END IF;
        IF early IS NOT NULL THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'opens', early));
        ELSIF is_grant THEN
            PERFORM walbraid_ddl.note_grant_start();
        END IF;
        RETURN;
    ELSIF event = 'table_rewrite' THEN
        tops := ARRAY[pg_event_trigger_table_rewrite_oid()];
        -- The command of a client has only the lines of this function, its call and its caller.
        GET DIAGNOSTICS context = PG_CONTEXT;
        UPDATE walbraid_ddl.shadow SET facts = facts || jsonb_build_object('rewritten',
            walbraid_ddl.list_recomputed(tops[1], pg_event_trigger_table_rewrite_reason(), CASE
                WHEN tag = 'ALTER TABLE' AND cardinality(string_to_array(context, chr(10))) = 3
                THEN current_query() END))
        WHERE (class, id, sub) = ('pg_class'::regclass::oid, tops[1], 0);
        RETURN;
    ELSIF event = 'sql_drop' THEN
        subjects := walbraid_ddl.capture_drops(tag = 'DROP INDEX' AND walbraid_ddl.refresh_shadow());
    ELSE
        IF is_grant THEN
            SELECT array_agg(DISTINCT f.found),
                array_agg(DISTINCT f.unknown) FILTER (WHERE f.unknown IS NOT NULL),
                min(f.found) FILTER (WHERE f.unknown IS NOT NULL)
            INTO others, unknown, unknown_id FROM walbraid_ddl.find_regranted() f;
            PERFORM walbraid_ddl.note_touched(others);
        END IF;
        -- A release that cannot apply access rules and comments relies on their reports.
        SELECT array_agg(owning) FILTER (WHERE is_carried OR is_described AND classid IS NOT NULL
                AND (command_tag <> 'COMMENT' OR object_type IN ('index', 'table constraint'))),
            others || array_agg(owning) FILTER (WHERE command_tag = 'COMMENT'),
            jsonb_agg(DISTINCT jsonb_build_object('is_described', is_described,
                'object', concat_ws(' ', lower(object_type), replace(coalesce(object_identity,
                    unknown[1] || CASE WHEN cardinality(unknown) > 1 THEN ' and others' ELSE '' END),
                    '"', '')),
                'name', CASE WHEN cardinality(unknown) = 1 THEN walbraid_ddl.name_reported(
                        lower(object_type), walbraid_ddl.find_granted_catalog(object_type), unknown_id, 0)
                    WHEN NOT is_described THEN
                        walbraid_ddl.name_reported(object_type, classid, objid, objsubid) END,
                'coverage', CASE WHEN schema_name IS NOT NULL OR owning <> objid THEN
                    walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(
                        owning, to_regnamespace(quote_ident(schema_name)))) END,
                'is_unpopulated', CASE command_tag WHEN 'REFRESH MATERIALIZED VIEW' THEN (
                    SELECT NOT relispopulated FROM pg_class WHERE oid = objid) END,
                'is_compared', command_tag IN ('COMMENT', 'GRANT', 'REVOKE',
                        'ALTER DEFAULT PRIVILEGES', 'REFRESH MATERIALIZED VIEW')
                    OR object_type IN ('policy', 'rule', 'statistics object')
                    OR command_tag <> 'SECURITY LABEL' AND (starts_with(object_type, 'text search')
                        OR object_type IN ('access method', 'aggregate', 'cast', 'conversion',
                            'foreign-data wrapper', 'foreign table', 'operator', 'operator class',
                            'operator family', 'server', 'type'))))
            FILTER (WHERE NOT is_carried)
        INTO tops, others, reports
        FROM pg_event_trigger_ddl_commands(), walbraid_ddl.top_of(classid, objid) owning, LATERAL (
            SELECT command_tag NOT IN ('COMMENT', 'SECURITY LABEL', 'REFRESH MATERIALIZED VIEW')
                AND object_type NOT IN ('aggregate', 'foreign table', 'foreign table column')
                AND classid = ANY ('{pg_class,pg_constraint,pg_trigger,pg_type,pg_proc,pg_namespace,
                    pg_extension,pg_collation}'::regclass[]) IS TRUE
                AND NOT EXISTS (
                    SELECT FROM pg_type WHERE (tableoid, oid) = (classid, objid)
                        AND (typtype NOT IN ('e', 'd', 'c', 'r', 'm') OR EXISTS (
                            SELECT FROM pg_range WHERE rngtypid = owning AND rngcanonical <> 0))), CASE
                WHEN command_tag IN ('GRANT', 'REVOKE') THEN unknown IS NULL AND object_type IN (
                    'TABLE', 'SEQUENCE', 'FUNCTION', 'PROCEDURE', 'ROUTINE', 'SCHEMA', 'TYPE', 'DOMAIN')
                WHEN command_tag = 'COMMENT' THEN EXISTS (
                    SELECT FROM walbraid_ddl.shadow
                    WHERE (class, id) = (classid, objid) AND sub IN (objsubid, -1)
                    UNION ALL SELECT FROM walbraid_ddl.shadow s
                    WHERE object_type IN ('index', 'table constraint') AND s.top = owning)
                WHEN object_type IN ('policy', 'statistics object') THEN EXISTS (
                    SELECT FROM walbraid_ddl.shadow s WHERE s.top = owning)
                ELSE command_tag = 'ALTER DEFAULT PRIVILEGES' END) c (is_carried, is_described)
        WHERE NOT in_extension AND tag NOT LIKE '% PUBLICATION' AND tag NOT LIKE '% SUBSCRIPTION'
            AND coalesce(schema_name, '') NOT IN (
                'pg_temp', 'walbraid', 'walbraid_ddl', 'walbraid_sandbox_' || pg_backend_pid())
            -- Any role can make this setting, so it hides only what `schema diff` compares.
            AND NOT (command_tag IN ('COMMENT', 'GRANT', 'REVOKE')
                AND current_setting('walbraid.installs', true) IS NOT DISTINCT FROM 'on');
        IF tag = 'ALTER TABLE' THEN
            -- The command does not name a rule that it enables or disables.
            SELECT nullif(coalesce(reports, '[]') || coalesce(jsonb_agg(jsonb_build_object(
                    'object', format('rule %s on %s', rulename, replace(ev_class::regclass::text, '"', '')),
                    'name', walbraid_ddl.name_reported('rule', tableoid, oid, 0), 'is_compared', true,
                    'coverage', walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(ev_class, 0)))),
                '[]'), '[]')
            INTO reports FROM pg_rewrite
            WHERE ev_class = ANY (tops) AND rulename <> '_RETURN' AND walbraid_ddl.is_own_write(xmin);
        ELSIF tag = 'DROP OWNED' THEN
            tops := ARRAY(SELECT polrelid FROM pg_policy WHERE walbraid_ddl.is_own_write(xmin));
        END IF;
        IF tops IS NOT NULL OR tag LIKE '% PUBLICATION' OR early = 'script' THEN
            tops := coalesce(scope, walbraid_ddl.widen(tops, tag));
            subjects := walbraid_ddl.capture_changes(tops,
                tag NOT IN ('CREATE PUBLICATION', 'DROP PUBLICATION'));
        END IF;
        -- A command on a publication changes no access rule.
        others := others || CASE WHEN tag NOT LIKE '% PUBLICATION' THEN tops END;
        IF others IS NOT NULL OR subjects IS NOT NULL THEN
            access := walbraid_ddl.capture_access(others, subjects);
        END IF;
        IF tag IN ('ALTER DEFAULT PRIVILEGES', 'DROP OWNED', 'DROP SCHEMA') THEN
            access := nullif(coalesce(access, '[]') || coalesce(
                walbraid_ddl.capture_default_privileges(walbraid_ddl.find_changed_defaults()), '[]'), '[]');
        END IF;
    END IF;
    IF coalesce(subjects, access, reports) IS NOT NULL OR early IS NOT NULL AND event <> 'sql_drop' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'zone', zone, 'subjects', subjects,
            'access', coalesce(access, '[]'), 'roles', CASE
                WHEN subjects @? '$[*] ? (@.kind != "TABLE")' OR subjects IS NOT NULL AND access IS NOT NULL
                THEN walbraid_ddl.list_roles() END,
            'reports', reports, 'closes', early IS NOT NULL AND event <> 'sql_drop'));
    END IF;
END
$$;

-- No error here fails the application's command. One of the capture becomes a loss, for which
-- subscribers mark their tables. A read-only transaction changes nothing that is replicated.
-- The function is STABLE so that record_command sees the catalog as it was before the command.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    scope oid[];
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        RETURN;
    END IF;
    -- A new schema is published before it is described, so that subscribers get its owner and grants.
    IF (tg_event, tg_tag) = ('ddl_command_end', 'CREATE SCHEMA')
        OR (tg_event, tg_tag) = ('ddl_command_start', 'ALTER PUBLICATION')
    THEN
        BEGIN
            PERFORM walbraid_ddl.follow_schemas(tg_event, tg_tag, NULL);
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not record which schemas are published: %', SQLERRM;
        END;
    END IF;
    BEGIN
        IF walbraid_ddl.read_key() IS NOT NULL THEN
            scope := walbraid_ddl.find_scope(tg_event, tg_tag);
            PERFORM walbraid_ddl.handle_event(tg_event, tg_tag, current_setting('TimeZone'), scope);
            PERFORM walbraid_ddl.record_command(tg_event, tg_tag);
        END IF;
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'walbraid could not capture this command: %', SQLERRM;
        DECLARE
            loss jsonb := jsonb_build_object('tag', tg_tag,
                'loss', format('the capture failed with SQLSTATE %s', SQLSTATE));
        BEGIN
            PERFORM walbraid_ddl.emit_signed(loss, pg_current_xact_id()::xid);
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not report that to its subscribers: %', SQLERRM;
        END;
    END;
    IF tg_event <> 'ddl_command_start' AND tg_tag IN (
        'ALTER SCHEMA', 'DROP SCHEMA', 'DROP OWNED', 'ALTER PUBLICATION', 'DROP PUBLICATION')
    THEN
        BEGIN
            PERFORM walbraid_ddl.follow_schemas(tg_event, tg_tag,
                walbraid_ddl.read_former_schema_name(tg_event, tg_tag));
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not record which schemas are published: %', SQLERRM;
        END;
    END IF;
    -- The application depends on this even in a restored database, which has no key.
    BEGIN
        IF (tg_event, tg_tag) = ('ddl_command_end', 'COMMENT') THEN
            PERFORM walbraid_ddl.restore_records(walbraid_ddl.read_former_records());
        END IF;
        PERFORM walbraid_ddl.keep_identities(tg_event, tg_tag,
            CASE tg_event WHEN 'sql_drop' THEN walbraid_ddl.find_unindexed() ELSE scope END);
    EXCEPTION WHEN OTHERS THEN
        -- To publish a table without an identity would make the application's writes fail.
        IF SQLSTATE = '55P03' AND tg_tag LIKE '% PUBLICATION' THEN
            RAISE;
        END IF;
        RAISE WARNING 'walbraid could not adjust a replica identity: %', SQLERRM;
    END;
END
$$;

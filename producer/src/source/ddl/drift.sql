-- The audit: it finds changes that fired no event trigger, and reports or carries them. It locks no
-- user's relation.

-- The objects that the catalog or the shadow has.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_known_tops() RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT unnest(walbraid_ddl.list_tops(0, NULL))
        UNION SELECT top FROM walbraid_ddl.shadow WHERE top <> 0);
END
$$;

-- Makes the shadow of these objects equal to the catalog, and emits nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.absorb_changes(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH pair AS MATERIALIZED (
        SELECT coalesce(now.top, was.top) AS top, class, id, sub, now.facts, was.place
        FROM walbraid_ddl.read_facts(tops, true) now FULL JOIN (
            SELECT ctid AS place, * FROM walbraid_ddl.shadow WHERE top = ANY (tops)
        ) was USING (class, id, sub)
        WHERE now.facts IS DISTINCT FROM was.facts
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow
        WHERE ctid = ANY (ARRAY(SELECT place FROM pair WHERE facts IS NULL))
    )
    INSERT INTO walbraid_ddl.shadow SELECT top, class, id, sub, facts FROM pair WHERE facts IS NOT NULL
    ON CONFLICT (class, id, sub) DO UPDATE SET top = excluded.top, facts = excluded.facts;
END
$$;

-- The objects that differ from their shadow. `is_reshaped`: more than their access rules and
-- comments differ. `keeps_parts`: at most a table's own settings do, which include row-level security.
--
-- The inventory judges what is published. REINDEX CONCURRENTLY gives an index and its comment another
-- OID, and DROP INDEX CONCURRENTLY makes an index invalid before its event. An index that differs
-- only in the mark that CLUSTER sets has the weight 0, and reshapes nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_unseen(tops oid[])
RETURNS TABLE (unseen oid, is_reshaped boolean, keeps_parts boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH differing (top, id, sub, facts, weight) AS (
        SELECT top, CASE WHEN facts ->> 'kind' <> 'INDEX' THEN id END, sub,
            facts - '{coverage,rewritten,is_clustered,words}'::text[], sum(weight)
        FROM (SELECT *, 1 AS weight FROM walbraid_ddl.read_facts(tops, false)
              UNION ALL SELECT *, -1 FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        WHERE CASE facts ->> 'kind' WHEN 'COMMENT' THEN id = top WHEN 'INDEX' THEN NOT EXISTS (
            SELECT FROM pg_index WHERE indexrelid = id AND NOT indisvalid) ELSE true END
        GROUP BY 1, 2, 3, 4
        HAVING sum(weight) <> 0 OR sum(weight) FILTER (WHERE facts ? 'is_clustered') <> 0)
    SELECT top, bool_or(sub >= 0 AND weight <> 0),
        bool_and(sub < 0 OR weight = 0 OR facts ->> 'kind' = 'TABLE')
        AND count(DISTINCT facts - 'state') FILTER (WHERE sub >= 0 AND weight <> 0) <= 1
        AND coalesce(sum(weight) FILTER (WHERE sub >= 0), 0) = 0
    FROM differing GROUP BY top;
END
$$;

-- The objects that have lost a part unseen. A later command carries the other unseen changes of
-- its objects, but it only forgets such a part.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_lost_parts(tops oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT top FROM (SELECT * FROM walbraid_ddl.shadow WHERE top = ANY (tops) OFFSET 0) s
        WHERE sub = 0 AND CASE class
            WHEN 'pg_constraint'::regclass THEN (SELECT oid FROM pg_constraint WHERE oid = s.id)
            WHEN 'pg_trigger'::regclass THEN (SELECT oid FROM pg_trigger WHERE oid = s.id)
            WHEN 'pg_policy'::regclass THEN (SELECT oid FROM pg_policy WHERE oid = s.id)
            WHEN 'pg_statistic_ext'::regclass THEN (SELECT oid FROM pg_statistic_ext WHERE oid = s.id)
            ELSE s.id END IS NULL
            AND NOT EXISTS (SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4)));
END
$$;

-- Emits a report for each object, under its present name if it still exists.
CREATE OR REPLACE FUNCTION walbraid_ddl.report_unseen(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF tops = '{}' THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'UNSEEN DDL', 'reports', jsonb_agg(
        jsonb_build_object('is_compared', true,
            'reason', 'it fired no event trigger on the publisher',
            'coverage', walbraid_ddl.name_coverage(facts -> 'coverage'),
            'name', jsonb_build_object('kind', lower(facts ->> 'kind'),
                'name', CASE WHEN facts ->> 'kind' <> 'SCHEMA' THEN facts ->> 'name' END,
                'schema', CASE facts ->> 'kind' WHEN 'SCHEMA' THEN facts ->> 'name'
                    WHEN 'EXTENSION' THEN NULL ELSE (
                        SELECT nspname::text FROM pg_namespace WHERE oid = (facts ->> 'space')::oid) END),
            'object', concat(
                lower(facts ->> 'kind'), ' ', (
                    SELECT nspname || '.' FROM pg_namespace WHERE oid = (facts ->> 'space')::oid
                        AND facts ->> 'kind' NOT IN ('SCHEMA', 'EXTENSION')),
                facts ->> 'name')))))
    FROM (
        SELECT DISTINCT ON (top) top, facts FROM (
            SELECT *, 1 AS rank FROM walbraid_ddl.read_facts(tops, true)
            UNION ALL SELECT *, 2 FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        WHERE id = top AND sub = 0 ORDER BY top, rank) named;
END
$$;

-- Audits the next objects after OID `after`. `last` is NULL at the end. An object that a migration
-- may be changing is left for a later call, and sets `has_skipped`. Under REPEATABLE READ, the call
-- fails rather than overwrite what a command has just stored.
CREATE OR REPLACE FUNCTION walbraid_ddl.audit(after oid, OUT last oid, OUT has_skipped boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET quote_all_identifiers = on SET extra_float_digits = 3 SET jit = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off AS $$
DECLARE
    tops oid[];
    carried oid[];
    reshaped oid[];
    access jsonb;
BEGIN
    has_skipped := false;
    IF walbraid_ddl.read_key() IS NULL THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.refresh_shadow();
    SELECT array_agg(top), max(top) INTO tops, last FROM (
        SELECT unnest(walbraid_ddl.list_tops(greatest(after, 16383), 1000))
        UNION SELECT oid FROM pg_namespace WHERE oid = 2200 AND oid > after
        UNION (SELECT DISTINCT top FROM walbraid_ddl.shadow WHERE top > after ORDER BY 1 LIMIT 1000)
        ORDER BY 1 LIMIT 1000) batch (top);
    WITH busy AS MATERIALIZED (
        SELECT coalesce(relation, objid) FROM pg_locks
        WHERE mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        UNION SELECT inhrelid FROM pg_inherits WHERE inhdetachpending)
    SELECT bool_or(is_busy) IS TRUE, array_agg(unseen) FILTER (WHERE NOT is_busy),
        coalesce(array_agg(unseen) FILTER (WHERE is_reshaped AND NOT is_busy), '{}'),
        coalesce(array_agg(unseen) FILTER (
            WHERE keeps_parts AND NOT is_busy AND unseen <> 'pg_default_acl'::regclass), '{}')
    INTO has_skipped, tops, reshaped, carried
    FROM walbraid_ddl.find_unseen(coalesce(tops, '{}')),
        LATERAL (SELECT unseen IN (TABLE busy) IS TRUE) u (is_busy);
    IF tops IS NULL THEN
        RETURN;
    END IF;
    -- Access rules can be described without a lock. A grant must not overtake a policy or a view.
    access := coalesce(walbraid_ddl.capture_access(carried, NULL), '[]');
    IF 'pg_default_acl'::regclass::oid = ANY (tops) THEN
        access := access || coalesce(walbraid_ddl.capture_default_privileges(NULL), '[]');
    END IF;
    IF access <> '[]' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'zone', 'UTC', 'access', access));
    END IF;
    PERFORM walbraid_ddl.report_unseen(reshaped);
    PERFORM walbraid_ddl.absorb_changes(tops);
END
$$;

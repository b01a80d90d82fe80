
-- Whether the plan of `query`, which compares the `width` columns of a key, reads only the row that
-- has this key. A plan shows an index without its schema, so all indexes of that name must qualify.
CREATE FUNCTION walbraid.explain_lookup(query text, width integer) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
$$;

-- Chooses between two equivalent conditions. It is declared immutable so that the planner calls it,
-- once for each plan, and discards the other condition. An immutable function cannot run EXPLAIN
-- itself. The check would cost too much where every execution is planned.
CREATE FUNCTION walbraid.plans_by_key(query text, width integer) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN current_setting('plan_cache_mode') = 'force_custom_plan'
        OR walbraid.explain_lookup(query, width);
END
$$;

)
-- The end of the query. PostgreSQL prints no operator for NULLIF, IS DISTINCT FROM, a simple CASE or
-- JOIN ... USING, so the search path decides what they mean. The fact "operators" tells.
SELECT kind, class, id, sub, schema, name, parent_class, parent_id, parent_sub, facts || CASE
    WHEN NOT (SELECT EXISTS (SELECT FROM pg_operator WHERE oprname = '=' AND oid::int8 >= 16384)) THEN NULL
    WHEN kind IN ('view', 'materialized view', 'function', 'default', 'constraint',
            'domain constraint', 'index', 'policy', 'statistics')
        OR kind = 'trigger' AND facts[2] IS NOT NULL
        OR kind = 'column' AND facts[7] = 'generated' AND facts[8] IS NOT NULL
    THEN ARRAY['operators', (
        SELECT json_agg(DISTINCT refobjid::regoperator::text COLLATE "C")::text FROM (
            SELECT class::oid, id, sub::integer
            UNION ALL SELECT tableoid, oid, 0 FROM pg_rewrite
            WHERE kind IN ('view', 'materialized view') AND (ev_class, rulename) = (id, '_RETURN')
            UNION ALL SELECT tableoid, oid, 0 FROM pg_attrdef
            WHERE kind = 'column' AND (adrelid, adnum) = (id, sub)
            UNION ALL SELECT 'pg_class'::regclass, conindid, 0 FROM pg_constraint
            WHERE kind = 'constraint' AND oid = id AND contype = 'x'
        ) holder (catalog, holder, number), LATERAL (
            SELECT refobjid FROM pg_depend
            WHERE (classid, objid, objsubid) = (catalog, holder, number)
                AND refclassid = 'pg_operator'::regclass AND refobjid::int8 >= 16384
                AND (SELECT oprname = '=' FROM pg_operator WHERE oid = refobjid) OFFSET 0) used)]
    END AS facts, notes
FROM described

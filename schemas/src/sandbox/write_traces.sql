concat_ws(' ', ARRAY(
        SELECT ROW(oid, writes) FROM pg_class, LATERAL (
            SELECT pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)
                + pg_stat_get_xact_tuples_deleted(oid)) counted (writes)
        WHERE writes > 0 AND (
            oid = ANY ('{pg_attrdef,pg_cast,pg_constraint,pg_operator,pg_proc,pg_rewrite,pg_trigger}'::regclass[])
            OR oid >= 16384 AND relkind = 'r' AND relpersistence <> 't'
                AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid_ddl'))
        ORDER BY oid), ARRAY(
        SELECT part FROM pg_locks JOIN pg_class c ON c.oid = relation, LATERAL (
            SELECT indexrelid FROM pg_index WHERE indrelid = c.oid
            UNION ALL SELECT oid FROM pg_statistic_ext WHERE stxrelid = c.oid) p (part)
        WHERE pid = pg_backend_pid() AND relkind IN ('r', 'p')
            AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
        GROUP BY 1 ORDER BY 1))
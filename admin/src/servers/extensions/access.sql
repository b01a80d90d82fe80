    installs text := current_setting('walbraid.installs', true);
    privileges text;
BEGIN
-- An installed capture must not report the grants.
PERFORM set_config('walbraid.installs', 'on', true);
FOR privileges IN
    WITH member AS (
        SELECT c.oid, relname, relkind, relnamespace, nspname, extname,
            c.oid = ANY (extconfig) AND n.oid = extnamespace AS is_configuration
        FROM pg_extension e
        JOIN pg_depend ON (refclassid, refobjid, deptype) = (e.tableoid, e.oid, 'e')
        JOIN pg_class c ON (c.tableoid, c.oid) = (classid, objid)
        JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'p', 'S') AND relpersistence = 'p' AND nspname <> 'pg_catalog'
    ), applied AS (
        -- A role that writes to these extensions' tables can run commands as any role.
        SELECT * FROM member WHERE is_applying AND (is_whole OR nspname = ANY (wanted_schemas))
            AND extname NOT IN ('pg_cron', 'pgagent', 'timescaledb', 'citus')
    ), job AS (
        SELECT * FROM member WHERE moves_jobs AND extname = 'pg_cron' AND relname = 'job')
    SELECT format('USAGE ON SCHEMA %I', nspname) FROM (TABLE applied UNION TABLE job) t
    WHERE NOT has_schema_privilege(role_name, relnamespace, 'USAGE')
    -- An extension can create the user's tables beside its own, as pg_partman does its templates.
    UNION SELECT format('CREATE ON SCHEMA %I', nspname) FROM applied
    WHERE is_configuration AND nspname <> 'public'
        AND NOT has_schema_privilege(role_name, relnamespace, 'CREATE')
    UNION SELECT format('%s ON %s', string_agg(one, ', '), oid::regclass)
    FROM applied, unnest(ARRAY['SELECT', 'UPDATE', 'INSERT', 'DELETE', 'TRUNCATE']) one
    WHERE (relkind <> 'S' OR one IN ('SELECT', 'UPDATE'))
        AND NOT has_table_privilege(role_name, oid, one)
    GROUP BY oid
    UNION SELECT format('UPDATE (active) ON %s', oid::regclass) FROM job
    WHERE NOT has_table_privilege(role_name, oid, 'UPDATE')
LOOP
    BEGIN
        EXECUTE format('GRANT %s TO %I', privileges, role_name);
    EXCEPTION WHEN insufficient_privilege THEN
        RAISE WARNING 'could not grant %: %', privileges, SQLERRM;
    END;
END LOOP;
PERFORM set_config('walbraid.installs', coalesce(installs, ''), true);
END;

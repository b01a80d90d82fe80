DECLARE
    scratch text := 'walbraid_sandbox_' || pg_backend_pid();
    installs text := coalesce(current_setting('walbraid.installs', true), '');
    home_id oid := (SELECT oid FROM pg_namespace WHERE nspname = home::name);
    -- The privileges that the owner lacks, and gets for this statement only.
    loans text[] := ARRAY(
        SELECT format('%s ON SCHEMA %I', privilege, nspname)
        FROM pg_namespace, unnest('{USAGE,CREATE}'::text[]) privilege
        WHERE (oid = home_id OR privilege = 'USAGE'
                AND nspname = ANY ((schemas || operator_schemas)::name[]))
            AND NOT has_schema_privilege(owner_id::oid, oid, privilege)
            AND pg_has_role(nspowner, 'USAGE')
        UNION ALL SELECT format('%s ON %s', privilege, object)
        FROM unnest(schemas, names) named (schema, name)
        JOIN pg_namespace n ON nspname = schema::name, LATERAL (
            SELECT 'USAGE', 'TYPE ' || oid::regtype, typowner FROM pg_type
            WHERE (typname, typnamespace) = (name::name, n.oid)
                AND NOT has_type_privilege(owner_id::oid, oid, 'USAGE')
            UNION ALL SELECT 'EXECUTE', 'FUNCTION ' || oid::regprocedure, proowner FROM pg_proc
            WHERE (proname, pronamespace, prorettype) = (name::name, n.oid, 'trigger'::regtype)
                AND NOT has_function_privilege(owner_id::oid, oid, 'EXECUTE')
        ) lacking (privilege, object, grantor)
        WHERE pg_has_role(grantor, 'USAGE')
        UNION ALL SELECT format('CREATE ON DATABASE %I', datname) FROM pg_database
        WHERE creates_extension AND datname = current_database()
            AND NOT has_database_privilege(owner_id::oid, oid, 'CREATE')
            AND pg_has_role(datdba, 'USAGE'));
    count_members text := 'SELECT count(*) FROM pg_depend
        WHERE (refclassid, refobjid) = (''pg_namespace''::regclass, $1)';
    members_before bigint;
    members_after bigint;
    loan text;
    traces text;
    notices text := current_setting('client_min_messages');
BEGIN
    {refuse overloads}
    IF NOT has_schema_privilege(owner_id::oid, home_id, 'CREATE') THEN
        EXECUTE count_members INTO members_before USING home_id;
    END IF;
    PERFORM set_config('walbraid.installs', 'on', true),
        set_config('client_min_messages', 'error', true);
    FOREACH loan IN ARRAY loans LOOP
        EXECUTE format('GRANT %s TO %s', loan, owner_id);
    END LOOP;
    -- No other session sees this schema. The owner gets only the view, which is never read.
    EXECUTE format('CREATE SCHEMA %1$I;
        CREATE FUNCTION %1$I.run() RETURNS boolean LANGUAGE plpgsql AS %3$L;
        GRANT EXECUTE ON FUNCTION %1$I.run() TO %2$s;
        CREATE MATERIALIZED VIEW %1$I.step AS SELECT %1$I.run() WITH NO DATA',
        scratch, owner_id, format('BEGIN
            PERFORM pg_catalog.set_config(''walbraid.installs'', %L, true),
                pg_catalog.set_config(''check_function_bodies'', ''off'', true),
                pg_catalog.set_config(''search_path'', %L, true);
            EXECUTE %L; RETURN true; END', installs, search_path, statement));
    IF pg_get_userbyid(owner_id::oid) <> current_user THEN
        EXECUTE format('GRANT CREATE ON SCHEMA %1$I TO %2$s;
            ALTER MATERIALIZED VIEW %1$I.step OWNER TO %2$s;
            REVOKE ALL ON SCHEMA %1$I FROM %2$s', scratch, owner_id);
    END IF;
    traces := concat({session traces}, CASE WHEN is_query THEN {write traces} END);
    EXECUTE format('REFRESH MATERIALIZED VIEW %I.step', scratch);
    IF traces <> concat({session traces}, CASE WHEN is_query THEN {write traces} END) THEN
        {refuse traces}
    END IF;
    EXECUTE format('DROP SCHEMA %I CASCADE', scratch);
    FOREACH loan IN ARRAY loans LOOP
        EXECUTE format('REVOKE %s FROM %s', loan, owner_id);
    END LOOP;
    PERFORM set_config('walbraid.installs', installs, true),
        set_config('client_min_messages', notices, true);
    IF members_before IS NOT NULL THEN
        EXECUTE count_members INTO members_after USING home_id;
        IF members_after > members_before + 1 THEN
            RAISE insufficient_privilege USING SCHEMA = 'walbraid',
                MESSAGE = format('role %s may not create objects in schema %I', owner_id, home);
        END IF;
    END IF;
END;

ledger := jsonb_build_object(
    'before', ARRAY(
        SELECT jsonb_array_elements(ledger -> 'before')
        UNION SELECT jsonb_array_elements(one -> 'keys') FROM jsonb_array_elements(additions) one
        WHERE NOT (others_scopes || coalesce(ledger -> 'scripts' -> script_name, '[]'))
            @> (one -> 'scope')),
    'scripts', (ledger -> 'scripts') || jsonb_build_object(script_name, ARRAY(
        SELECT DISTINCT jsonb_array_elements(
            scopes || coalesce(ledger -> 'scripts' -> script_name, '[]')))));
IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = role_name) THEN
    EXECUTE format('CREATE ROLE %I LOGIN', role_name);
    RAISE WARNING 'created role "%" without a password', role_name
        USING HINT = E'In psql, set one with \\password ROLE.';
END IF;

    is_first_run boolean := NOT (ledger -> 'scripts') ? script_name;
BEGIN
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
    EXECUTE format('CREATE ROLE %I LOGIN PASSWORD %L', role_name, password_hash);
    IF password_hash IS NULL THEN
        RAISE WARNING 'created role "%" without a password', role_name
            USING HINT = E'In psql, set one with \\password ROLE.';
    END IF;
ELSIF is_first_run AND password_hash IS NOT NULL AND role_name <> current_user THEN
    RAISE WARNING 'role "%" exists, and keeps its password', role_name
        USING HINT = 'Put that password in the configuration, unless init was given it.';
END IF;
PERFORM set_config('walbraid.is_own_role', (role_name <> current_user AND NOT (ledger -> 'before')
    @> to_jsonb(hashtextextended(format('ROLE %sDROP ROLE %I', role_name, role_name), 0)))::text, true);
END;

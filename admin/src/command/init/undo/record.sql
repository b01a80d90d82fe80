    set_password text := 'Set the password that the configuration has, with ' || CASE WHEN takes_hash
        THEN format(E'\\password %I in psql.', role_name)
        ELSE format('ALTER ROLE %I PASSWORD ''...''. This server takes no hash.', role_name) END;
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
    EXECUTE format('CREATE ROLE %I LOGIN', role_name)
        || CASE WHEN takes_hash AND password_hash IS NOT NULL
            THEN format(' PASSWORD %L', password_hash) ELSE '' END;
    IF password_hash IS NULL OR NOT takes_hash THEN
        RAISE WARNING 'created role "%" without a password', role_name USING HINT = set_password;
    END IF;
ELSIF password_hash IS NOT NULL AND role_name <> current_user THEN
    RAISE WARNING 'role "%" exists, and keeps its password', role_name USING
        DETAIL = 'If init has generated another one since, the configuration cannot log in.',
        HINT = 'In that case, put the role''s password in the configuration. If it is lost, and no '
            'other stream uses the role, replace it. ' || set_password;
END IF;
PERFORM set_config('walbraid.is_own_role', (role_name <> current_user AND NOT (ledger -> 'before')
    @> to_jsonb(hashtextextended(format('ROLE %sDROP ROLE %I', role_name, role_name), 0)))::text, true);
-- An undo that could not drop the role has taken its login.
IF current_setting('walbraid.is_own_role')::boolean
    AND EXISTS (SELECT FROM pg_roles WHERE rolname = role_name AND NOT rolcanlogin)
THEN
    EXECUTE format('ALTER ROLE %I LOGIN', role_name);
END IF;
END;

    note text := (SELECT shobj_description(oid, 'pg_authid') FROM pg_roles WHERE rolname = role_name);
    -- {"scripts": {name: [scope]}, "before": [key]}. Scopes and keys are hashes.
    ledger jsonb := coalesce(substring(note, pattern), '{"scripts": {}, "before": []}');
    scopes jsonb := (
        SELECT jsonb_agg(hashtextextended(scope, 0)) FROM unnest(shared_scopes
            || ARRAY(SELECT current_database() || ' ' || unnest(local_scopes))) scope);
    others_scopes jsonb := (
        SELECT coalesce(jsonb_agg(scope), '[]')
        FROM pg_shdescription, jsonb_each(substring(description, pattern)::jsonb -> 'scripts'),
            jsonb_array_elements(value) scope
        WHERE classoid = 'pg_authid'::regclass
            AND (objoid::regrole::text, key) <> (quote_ident(role_name), script_name));
    settable text[] := '{}';
    additions jsonb;
BEGIN
IF current_setting('server_version_num')::integer >= 150000 THEN
    settable := ARRAY(
        SELECT parname FROM pg_parameter_acl, aclexplode(paracl)
        WHERE privilege_type = 'SET' AND pg_get_userbyid(grantee) = role_name);
END IF;

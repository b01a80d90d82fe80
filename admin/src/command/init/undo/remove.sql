DECLARE
    recorded jsonb := ledger -> 'scripts' -> script_name;
    role_id oid := to_regrole(quote_ident(role_name));
    drops_role boolean;
    one record;
    cause text;
BEGIN
    SELECT coalesce(jsonb_agg(a), '[]') INTO additions
    FROM jsonb_to_recordset(additions) AS a (step text, id oid, statement text, is_needed boolean,
        is_last boolean, scope int8, is_default boolean, keys int8[])
    WHERE coalesce(recorded, scopes) @> to_jsonb(scope) AND NOT others_scopes @> to_jsonb(scope)
        AND NOT is_needed AND NOT keys || CASE WHEN NOT is_default THEN scope END
            && ARRAY(SELECT jsonb_array_elements(ledger -> 'before')::int8);
    -- No script creates a superuser, so only a record can show that one is the script's.
    IF recorded IS NULL THEN
        additions := to_jsonb(ARRAY(
            SELECT a FROM jsonb_array_elements(additions) a
            WHERE NOT EXISTS (SELECT FROM pg_roles
                WHERE rolsuper AND (a ->> 'is_last')::boolean AND oid = (a ->> 'id')::oid)));
    END IF;
    IF recorded IS NULL AND additions <> '[]' THEN
        RAISE WARNING 'removed no privilege and no publication' USING
            DETAIL = E'There is no record of what the script added: it was undone already, '
                'or is from an earlier release. It may have added what these remove:\n' || (
                SELECT string_agg(statement, E';\n' ORDER BY is_last) || ';'
                FROM jsonb_to_recordset(additions) AS a (statement text, is_last boolean)),
            HINT = 'Run those that you want.';
        RETURN;
    END IF;
    drops_role := additions @> jsonb_build_array(jsonb_build_object('is_last', true, 'id', role_id));
    -- A table takes its grants to another schema, where they would prevent DROP ROLE.
    additions := additions || to_jsonb(ARRAY(
        SELECT jsonb_build_object('step', 'table', 'id', c.oid, 'statement',
            format('REVOKE %s ON %s %s FROM %I', privilege_type, kind, c.oid::regclass, rolname))
        FROM pg_class c, aclexplode(relacl) JOIN pg_roles r ON r.oid = grantee,
            LATERAL (SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END) k (kind)
        WHERE rolname = role_name AND grantee <> relowner AND drops_role
            AND c.oid NOT IN (
                SELECT id FROM jsonb_to_recordset(additions) AS a (step text, id oid)
                WHERE step = 'table')
            AND EXISTS (
                SELECT FROM unnest(local_scopes) scope
                WHERE starts_with(scope, concat_ws(' ', kind, privilege_type, rolname, '')))));
    IF drops_role AND role_name <> ALL ({application roles}) THEN
        additions := additions || to_jsonb(ARRAY(
            SELECT jsonb_build_object('step', 'C login', 'statement',
                format('ALTER ROLE %I NOLOGIN', rolname))
            FROM pg_roles WHERE oid = role_id AND rolcanlogin));
    END IF;
    -- The role's views and SECURITY DEFINER functions reach the application's tables through its
    -- memberships in their owners. Another database shows only the class of what the role owns.
    IF drops_role AND EXISTS (
        SELECT FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
        WHERE (refobjid, deptype) = (role_id, 'o') AND CASE WHEN datname <> current_database()
            THEN classid IN ('pg_class'::regclass, 'pg_proc'::regclass)
            ELSE (classid, objid) IN (SELECT tableoid, oid FROM pg_class WHERE relkind IN ('v', 'm')
                UNION ALL SELECT tableoid, oid FROM pg_proc WHERE prosecdef) END)
    THEN
        additions := to_jsonb(ARRAY(
            SELECT a FROM jsonb_array_elements(additions) a
            WHERE NOT starts_with(a ->> 'step', 'C owner ')));
    END IF;
    -- The publication ends together with the capture's triggers, and the role ends last.
    FOR one IN
        SELECT step, string_agg(statement, E';\n') AS statements
        FROM jsonb_to_recordset(additions) AS a (step text, statement text)
        GROUP BY step ORDER BY step <> 'publication', step <> 'table', step
    LOOP
        IF one.step = 'table' THEN
{revoke on tables}
            CONTINUE;
        END IF;
        BEGIN
            EXECUTE one.statements;
        EXCEPTION WHEN dependent_objects_still_exist OR object_in_use OR insufficient_privilege THEN
            GET STACKED DIAGNOSTICS cause = PG_EXCEPTION_DETAIL;
            IF is_last_pass AND one.step = 'C login' THEN
                {on kept login}
            END IF;
            IF is_last_pass THEN
                RAISE WARNING '%', SQLERRM USING DETAIL = cause, HINT = 'Transfer its objects with '
                    'REASSIGN OWNED, revoke its other privileges, and run this script again.';
            END IF;
            is_complete := false;
        WHEN internal_error THEN
            -- Another script changed a shared catalog row at the same moment.
            IF is_last_pass THEN RAISE; END IF;
            is_complete := false;
        END;
    END LOOP;
    IF is_complete THEN
        ledger := jsonb_set(ledger, '{scripts}', (ledger -> 'scripts') - script_name);
    END IF;
END;

DECLARE
    recorded jsonb := ledger -> 'scripts' -> script_name;
    is_complete boolean := true;
    one record;
    cause text;
BEGIN
    FOR one IN
        SELECT string_agg(statement, E';\n' ORDER BY is_last) || ';' AS statements
        FROM jsonb_to_recordset(additions) AS a (step text, statement text, is_needed boolean,
            is_last boolean, scope int8, is_default boolean, keys int8[])
        WHERE coalesce(recorded, scopes) @> to_jsonb(scope) AND NOT others_scopes @> to_jsonb(scope)
            AND NOT is_needed AND NOT keys || CASE WHEN NOT is_default THEN scope END
                && ARRAY(SELECT jsonb_array_elements(ledger -> 'before')::int8)
        GROUP BY CASE WHEN recorded IS NOT NULL THEN step END ORDER BY min(step)
    LOOP
        IF recorded IS NULL THEN
            RAISE WARNING 'removed no privilege and no publication' USING
                DETAIL = E'There is no record of what the script added: it was undone already, '
                    'or is from an earlier release. It may have added what these remove:\n'
                    || one.statements,
                HINT = 'Run those that you want.';
            RETURN;
        END IF;
        BEGIN
            EXECUTE one.statements;
        EXCEPTION WHEN dependent_objects_still_exist OR object_in_use OR insufficient_privilege THEN
            GET STACKED DIAGNOSTICS cause = PG_EXCEPTION_DETAIL;
            RAISE WARNING '%', SQLERRM USING DETAIL = cause, HINT = 'Transfer its objects with '
                'REASSIGN OWNED, revoke its other privileges, and run this script again.';
            is_complete := false;
        END;
    END LOOP;
    IF is_complete THEN
        ledger := jsonb_set(ledger, '{scripts}', (ledger -> 'scripts') - script_name);
    END IF;
END;

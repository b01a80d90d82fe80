DECLARE
    facts record;
    saved jsonb;
    is_borrowed boolean;
    -- Only its owner can comment on a table, whereas pg_write_all_data may write its rows.
    note text := 'walbraid_view_' || view_id;
    note_id oid := (SELECT oid FROM pg_class WHERE relname = note::name
        AND relnamespace = pg_my_temp_schema() AND pg_get_userbyid(relowner) = current_user);
    owner_id regrole;
    statement text;
    search_path text;
    home text;
    schemas text[] := '{}';
    names text[] := '{}';
    operator_schemas text[];
    trusted text[] := '{}';
    reread text := '';
    creates_extension boolean := false;
    is_query boolean := false;
BEGIN
IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE insufficient_privilege USING MESSAGE = 'the transaction is not READ COMMITTED';
ELSIF step = 'create' THEN
    IF note_id IS NULL THEN
        RAISE insufficient_privilege USING MESSAGE = 'only its owner may create it again';
    END IF;
    saved := obj_description(note_id, 'pg_class');
    EXECUTE format('DROP TABLE pg_temp.%I', note);
-- The caller could drop such an object anyway, with CASCADE.
ELSIF NOT EXISTS (
    WITH RECURSIVE used (class, id, column_number) AS (
        SELECT tableoid, oid, 0 FROM pg_class
        WHERE oid = view_id AND step = 'drop' AND relkind IN ('v', 'm')
        UNION SELECT tableoid, oid, 0 FROM pg_proc WHERE oid = view_id AND step = 'drop routine'
        UNION SELECT refclassid, refobjid, refobjsubid FROM used, LATERAL (
            SELECT class, id UNION ALL SELECT tableoid, oid FROM pg_rewrite
            WHERE (class, id, rulename) = ('pg_class'::regclass, ev_class, '_RETURN')) p (class, id)
        JOIN pg_depend ON (classid, objid) = (p.class, p.id)
        WHERE objsubid IN (0, column_number)
            AND refclassid IN ('pg_class'::regclass, 'pg_proc'::regclass, 'pg_type'::regclass))
    SELECT FROM used JOIN pg_shdepend ON (classid, objid, deptype) = (class, id, 'o')
    JOIN pg_database d ON d.oid = dbid AND datname = current_database()
    WHERE pg_has_role(session_user, refobjid, 'USAGE'))
THEN
    RAISE insufficient_privilege USING MESSAGE = 'it uses no object of the calling role';
ELSE
    EXECUTE CASE step WHEN 'drop' THEN view_description ELSE routine_description END
    INTO STRICT facts USING view_id;
    saved := to_jsonb(facts);
    EXECUTE format('CREATE TEMPORARY TABLE %I () ON COMMIT DROP', note);
    EXECUTE format('COMMENT ON TABLE pg_temp.%I IS %L', note, saved);
END IF;

owner_id := saved ->> 'owner';
home := saved ->> 'schema';
statement := saved ->> CASE step WHEN 'create' THEN 'creation' ELSE 'removal' END;
operator_schemas := ARRAY(SELECT jsonb_array_elements_text(saved -> 'operator_schemas'));
search_path := concat('pg_catalog, ',
    (SELECT string_agg(quote_ident(one) || ', ', '') FROM unnest(operator_schemas) one), 'pg_temp');
-- The sandbox does not confine an administrator. So no name may lead to another role's code. The
-- locks, which need a superuser, keep it that way.
IF pg_has_role(owner_id::oid, current_user, 'USAGE')
    AND (step = 'create' OR saved ->> 'rows_table' IS NOT NULL)
THEN
    PERFORM FROM pg_namespace WHERE nspname = home::name FOR SHARE;
    IF step = 'create' THEN
        LOCK TABLE pg_constraint IN SHARE MODE;
        IF saved ->> 'stripping' IS NOT NULL OR EXISTS (
            SELECT FROM pg_constraint JOIN pg_type t ON t.oid = contypid, CAST(conbin AS text) tree,
                LATERAL {restricted calls in tree} calls
            WHERE NOT pg_has_role(typowner, current_user, 'USAGE'))
        THEN
            RAISE insufficient_privilege USING SCHEMA = 'walbraid',
                MESSAGE = 'only its owner may create it again';
        END IF;
    ELSIF to_regclass(saved ->> 'name') IS DISTINCT FROM view_id THEN
        RAISE serialization_failure;
    END IF;
END IF;
is_borrowed := NOT pg_has_role(owner_id::oid, 'USAGE');
IF is_borrowed THEN
    EXECUTE format('GRANT %s TO %I', owner_id, current_user);
END IF;
IF step <> 'create' AND saved ->> 'rows_table' IS NULL THEN
    EXECUTE statement;
ELSE
{sandbox}
END IF;
IF is_borrowed THEN
    EXECUTE format('REVOKE %s FROM %I', owner_id, current_user);
END IF;
END;

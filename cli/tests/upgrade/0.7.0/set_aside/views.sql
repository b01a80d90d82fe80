CREATE SCHEMA walbraid_views;
CREATE FUNCTION walbraid_views.run_step(step text, view_id oid) RETURNS void
    LANGUAGE plpgsql SECURITY DEFINER
    SET search_path TO 'pg_catalog', 'pg_temp'
    SET jit TO 'off'
    SET standard_conforming_strings TO 'on'
    SET array_nulls TO 'on'
    SET "DateStyle" TO 'iso'
    SET "IntervalStyle" TO 'postgres'
    SET extra_float_digits TO '3'
    SET client_min_messages TO 'warning'
    AS $_$ DECLARE description text := $$-- The facts about view $1, and the statements that drop it and create it again.
SELECT name, 'view' AS kind, nspname::text AS schema, owner, keyword, rows_name, rows_table,
    default_grantees, relpersistence = 't' AS is_temporary,
    format('GRANT %s TO %I', owner, current_user) AS membership,
    pg_has_role(relowner, 'USAGE') AND pg_has_role(relowner, CASE
        WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END)
        AND has_schema_privilege(n.oid, 'USAGE') AS may_own,
    pg_has_role(relowner, current_user, 'USAGE') AS is_trusted,
    stripping,
    concat_ws('; ', 'CREATE TABLE ' || rows_table || ' AS TABLE ' || name,
        'REVOKE ALL ON ' || rows_table || ' FROM ' || default_grantees,
        'ALTER TABLE ' || rows_table || ' OWNER TO ' || owner,
        format('DROP %s %s', keyword, name)) AS removal,
    array_to_string(ARRAY[
        format('CREATE %s %s%s AS %s%s', keyword, name,
            ' WITH (' || array_to_string(reloptions, ', ') || ')',
            rtrim(pg_get_viewdef(c.oid), ';'), CASE relkind WHEN 'm' THEN ' WITH NO DATA' END),
        'REVOKE ALL ON ' || name || ' FROM ' || default_grantees,
        format('ALTER %s %s OWNER TO %s', keyword, name, owner)]
    || ARRAY(
        SELECT format('GRANT %s%s ON %s TO %s%s', privilege_type,
            ' (' || quote_ident(attname) || ')', name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
        FROM (SELECT NULL, relacl UNION ALL
              SELECT attname, attacl FROM pg_attribute WHERE attrelid = c.oid) held (attname, acl),
            aclexplode(CASE WHEN cardinality(acl) > 0 THEN acl END)
        WHERE grantee <> relowner)
    || ARRAY(
        SELECT format('COMMENT ON %s IS %L', coalesce(
            'COLUMN ' || name || '.' || quote_ident(attname), keyword || ' ' || name), description)
        FROM pg_description LEFT JOIN pg_attribute ON (attrelid, attnum) = (objoid, objsubid)
        WHERE classoid = 'pg_class'::regclass AND objoid = c.oid
        UNION ALL SELECT format('ALTER VIEW %s ALTER %I SET DEFAULT %s', name, attname,
            pg_get_expr(adbin, adrelid))
        FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
        WHERE adrelid = c.oid
        UNION ALL SELECT pg_get_indexdef(indexrelid) FROM pg_index WHERE indrelid = c.oid
        UNION ALL SELECT format('%s; ALTER STATISTICS %s.%I OWNER TO %s',
            pg_get_statisticsobjdef(oid), stxnamespace::regnamespace, stxname, stxowner::regrole)
        FROM pg_statistic_ext WHERE stxrelid = c.oid
        UNION ALL SELECT pg_get_triggerdef(oid) FROM pg_trigger WHERE tgrelid = c.oid
        UNION ALL SELECT rtrim(pg_get_ruledef(oid), ';') FROM pg_rewrite
        WHERE ev_class = c.oid AND oid <> r.oid),
    E';\n') AS creation
FROM pg_class c
JOIN pg_rewrite r ON (ev_class, rulename) = (c.oid, '_RETURN')
JOIN pg_namespace n ON n.oid = relnamespace,
LATERAL (SELECT format('%I.%I', nspname, relname), relowner::regrole::text,
    CASE relkind WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'VIEW' END,
    CASE WHEN relkind = 'm' AND relispopulated
        THEN quote_ident((
            SELECT max(left(relname, n)) FROM generate_series(1, 40) n
            WHERE octet_length(left(relname, n)) <= 40) || '_rows_' || c.oid) END,
    -- To plan a query of the view would run the functions in these, as the role that asks.
    (SELECT string_agg(statement, '; ') FROM (
        SELECT 'DROP INDEX ' || indexrelid::regclass::text FROM pg_index
        WHERE indrelid = c.oid AND (indexprs IS NOT NULL OR indpred IS NOT NULL)
        UNION ALL SELECT format('DROP STATISTICS %s.%I', stxnamespace::regnamespace, stxname)
        FROM pg_statistic_ext WHERE stxrelid = c.oid) planned (statement)),
    -- The roles to which the apply role's default privileges would open a new relation.
    (SELECT string_agg(DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                       ', ')
     FROM pg_default_acl, aclexplode(CASE WHEN cardinality(defaclacl) > 0 THEN defaclacl END)
     WHERE pg_get_userbyid(defaclrole) = current_user AND defaclobjtype = 'r'
       AND grantee <> defaclrole)
) facts (name, owner, keyword, rows_name, stripping, default_grantees),
LATERAL (SELECT quote_ident(nspname) || '.' || rows_name) saved (rows_table)
WHERE c.oid = $1
$$;
BEGIN
-- A restore without privileges lets every role call a function.
IF has_function_privilege('public', 'walbraid_views.run_step(text, oid)', 'EXECUTE') THEN
    RAISE insufficient_privilege USING MESSAGE = 'every role may call walbraid_views.run_step(text, oid)';
END IF;
DECLARE
    facts record;
    saved jsonb;
    one record;
    owner_id regrole;
    is_borrowed boolean;
    own_views oid[];
    is_superuser boolean := (SELECT rolsuper FROM pg_roles WHERE rolname = current_user);
    -- Only its owner can comment on a table, whereas pg_write_all_data may write its rows.
    note text := 'walbraid_view_' || view_id;
    note_id oid := (SELECT oid FROM pg_class WHERE relname = note::name
        AND relnamespace = pg_my_temp_schema() AND pg_get_userbyid(relowner) = current_user);
BEGIN
IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE insufficient_privilege USING MESSAGE = 'the transaction is not READ COMMITTED';
END IF;

IF step = 'create' THEN
    saved := obj_description(note_id, 'pg_class');
    -- Only a superuser can take the row locks below. Without them, the apply role may still create
    -- a view that needs no lock on a type.
    IF note_id IS NULL OR (saved -> 'may_run_code')::boolean
        OR NOT (is_superuser OR current_user = session_user AND saved -> 'types' = '[]')
    THEN
        RAISE insufficient_privilege USING MESSAGE = 'only its owner may create it again';
    END IF;
    -- The row locks keep each name from passing to another object. To read a constant of any other
    -- type could run the code of a domain's constraint.
    IF is_superuser THEN
        PERFORM FROM pg_namespace WHERE nspname = saved ->> 'schema' FOR SHARE;
        IF NOT FOUND THEN
            RAISE invalid_schema_name;
        END IF;
    END IF;
    FOR one IN SELECT * FROM jsonb_to_recordset(saved -> 'types') AS t (schema name, name name) LOOP
        PERFORM FROM pg_type JOIN pg_namespace n ON n.oid = typnamespace
        WHERE (nspname, typname) = (one.schema, one.name) AND typtype IN ('b', 'e') AND typelem = 0
        FOR SHARE;
        IF NOT FOUND THEN
            RAISE insufficient_privilege USING MESSAGE = format(
                'only its owner may create it again, because it has a constant of type %I.%I',
                one.schema, one.name);
        END IF;
    END LOOP;
    own_views := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('v', 'm')
        AND relowner = to_regrole(quote_ident(current_user)));
    EXECUTE saved ->> 'creation';
    -- If its name has passed to another view meanwhile, it has not got its owner.
    IF EXISTS (SELECT FROM pg_class WHERE relkind IN ('v', 'm') AND oid <> ALL (own_views)
        AND relowner = to_regrole(quote_ident(current_user)))
        AND saved ->> 'owner' <> to_regrole(quote_ident(current_user))::text
    THEN
        RAISE insufficient_privilege USING MESSAGE = 'its schema was renamed meanwhile';
    END IF;
    EXECUTE format('DROP TABLE pg_temp.%I', note);
    RETURN;
END IF;

-- The caller could drop such an object anyway, with CASCADE.
IF NOT EXISTS (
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
END IF;
SELECT relowner INTO owner_id FROM pg_class WHERE oid = view_id AND step = 'drop'
UNION ALL SELECT proowner FROM pg_proc WHERE oid = view_id AND step <> 'drop';
is_borrowed := NOT pg_has_role(owner_id::oid, 'USAGE');
IF is_borrowed THEN
    EXECUTE format('GRANT %s TO %I', owner_id, current_user);
END IF;
IF step = 'drop routine' THEN
    EXECUTE 'DROP ROUTINE ' || view_id::regprocedure::text;
ELSIF (SELECT relpersistence = 't' FROM pg_class WHERE oid = view_id) THEN
    EXECUTE 'DROP VIEW ' || view_id::regclass::text;
ELSE
    EXECUTE description INTO STRICT facts USING view_id;
    -- This only locks it. The facts that count are read afterwards.
    EXECUTE format('ALTER %s %s SET SCHEMA %I', facts.keyword, facts.name, facts.schema);
    IF NOT EXISTS (SELECT FROM pg_locks
        WHERE (relation, pid, mode) = (view_id, pg_backend_pid(), 'AccessExclusiveLock'))
    THEN
        RAISE serialization_failure;
    END IF;
    EXECUTE description INTO STRICT facts USING view_id;
    SELECT jsonb_build_object('schema', facts.schema, 'creation', facts.creation,
        'owner', facts.owner,
        'types', ARRAY(
            SELECT jsonb_build_object('schema', nspname, 'name', e.typname)
            FROM pg_type t JOIN pg_type e ON e.oid = coalesce(nullif(t.typelem, 0), t.oid)
            JOIN pg_namespace n ON n.oid = e.typnamespace
            WHERE t.oid = ANY (constants) AND t.oid >= 16384),
        'may_run_code', facts.stripping IS NOT NULL OR relhastriggers
            OR EXISTS (SELECT FROM pg_attrdef WHERE adrelid = view_id)
            OR EXISTS (SELECT FROM pg_rewrite WHERE ev_class = view_id AND oid <> r.oid)
            -- To parse a JSON expression plans the constraints of the domain that it returns.
            OR EXISTS (SELECT FROM regexp_matches(ev_action::text, ':typid ([0-9]+)', 'g') hit
                WHERE hit[1]::oid >= 16384)
            -- A constant without a type gets it from a function, which may have been replaced.
            OR 'unknown'::regtype = ANY (constants) AND EXISTS (
                SELECT FROM pg_depend
                WHERE (classid, objid) = (r.tableoid, r.oid) AND refobjid >= 16384
                    AND refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass)))
    INTO STRICT saved
    FROM pg_class c JOIN pg_rewrite r ON (ev_class, rulename) = (c.oid, '_RETURN'),
        LATERAL (SELECT ARRAY(SELECT DISTINCT hit[1]::oid
            FROM regexp_matches(ev_action::text, ':consttype ([0-9]+)', 'g') hit)) k (constants)
    WHERE c.oid = view_id;
    EXECUTE format('CREATE TEMPORARY TABLE %I () ON COMMIT DROP', note);
    EXECUTE format('COMMENT ON TABLE pg_temp.%I IS %L', note, saved);
    IF facts.rows_name IS NULL THEN
        EXECUTE format('DROP %s %s', facts.keyword, facts.name);
    ELSE
        -- No other session sees this schema, so none can give the name to a view that runs code.
        CREATE SCHEMA walbraid_lifting;
        EXECUTE concat(facts.stripping, '; ALTER MATERIALIZED VIEW ', facts.name,
            ' SET SCHEMA walbraid_lifting');
        EXECUTE description INTO STRICT one USING view_id;
        IF one.schema <> 'walbraid_lifting' OR one.stripping IS NOT NULL THEN
            RAISE serialization_failure;
        END IF;
        EXECUTE concat_ws('; ', 'CREATE TABLE ' || one.rows_table || ' AS TABLE ' || one.name,
            'REVOKE ALL ON ' || one.rows_table || ' FROM ' || one.default_grantees,
            'DROP MATERIALIZED VIEW ' || one.name,
            format('ALTER TABLE %s SET SCHEMA %I', one.rows_table, facts.schema),
            format('ALTER TABLE %s OWNER TO %s', facts.rows_table, facts.owner));
        DROP SCHEMA walbraid_lifting;
    END IF;
END IF;
IF is_borrowed THEN
    EXECUTE format('REVOKE %s FROM %I', owner_id, current_user);
END IF;
END;
END $_$;
GRANT USAGE ON SCHEMA walbraid_views TO applier;
REVOKE ALL ON FUNCTION walbraid_views.run_step(step text, view_id oid) FROM PUBLIC;
GRANT ALL ON FUNCTION walbraid_views.run_step(step text, view_id oid) TO applier;

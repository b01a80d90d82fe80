\set ON_ERROR_STOP on
\set QUIET on
\encoding UTF8
BEGIN;
DO $$ BEGIN
IF pg_catalog.current_database() <> 'released'::name THEN
    RAISE EXCEPTION 'this script is for database "%"', 'released' USING HINT =
        'Connect to it, or correct subscriber.url and run: walbraid init --print-sql subscriber';
END IF;
END $$;

SELECT CASE count(*) WHEN 0 THEN 'app' END AS new_role_0 FROM pg_catalog.pg_roles WHERE rolname = 'app' \gset
-- On the subscriber, as its administrator.
-- Creates the role. Its comment records what existed before, for the undo.
DO $$ BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
DECLARE
    role_name name := 'released';
    script_name text := current_database() || ' ' || 'subscriber released';
    shared_scopes text[] := ARRAY['ROLE released', 'MEMBER released pg_read_all_stats', 'BYPASSRLS released', 'PARAMETER released', 'ROLE walbraid_origins', 'MEMBER released walbraid_origins', 'MEMBER released app', 'REPLICATION released', 'MEMBER released rds_replication', 'MEMBER released pg_read_all_data']::text[];
    local_scopes text[] := ARRAY['DATABASE CONNECT released', 'SETTING released', 'DATABASE CREATE released', 'DATABASE TEMPORARY released', 'FUNCTION EXECUTE walbraid_origins pg_catalog', 'DATABASE CREATE app', 'NEW SCHEMA public', 'SCHEMA USAGE app public', 'SCHEMA CREATE app public', 'FUNCTION EXECUTE released walbraid_ddl', 'PUBLICATION walbraid_released_reverse', 'NEW SCHEMA walbraid_reverse', 'SCHEMA USAGE released walbraid_reverse']::text[];
    pattern text := E'(?:^|\n)walbraid init: ([{][^\n]*[}])$';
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
    sets_parameter boolean := false;
    additions jsonb;
BEGIN
IF current_setting('server_version_num')::integer >= 150000 THEN
    sets_parameter := EXISTS (
        SELECT FROM pg_parameter_acl, aclexplode(paracl)
        WHERE parname = 'session_replication_role' AND privilege_type = 'SET'
            AND pg_get_userbyid(grantee) = role_name);
END IF;
WITH object (kind, name, id, space, owner, acl, defaults) AS (
    SELECT 'DATABASE', quote_ident(datname), oid, NULL::oid, datdba, datacl, NULL
    FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT 'SCHEMA', quote_ident(nspname), oid, oid, nspowner, nspacl, NULL
    FROM pg_namespace
    UNION ALL SELECT CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, oid::regclass::text,
        oid, relnamespace, relowner, relacl, NULL
    FROM pg_class WHERE relacl IS NOT NULL
    UNION ALL SELECT 'FUNCTION', oid::regprocedure::text, oid, pronamespace, proowner, proacl, NULL
    FROM pg_proc WHERE starts_with(proname, 'pg_replication_origin_')
        OR pronamespace = to_regnamespace('walbraid_ddl')
    UNION ALL SELECT CASE defaclobjtype WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, NULL,
        nullif(defaclnamespace, 0), n.oid, 0, defaclacl,
        format('ALTER DEFAULT PRIVILEGES FOR ROLE %s IN SCHEMA %I ', defaclrole::regrole, nspname)
    FROM pg_default_acl JOIN pg_namespace n ON defaclnamespace IN (0, n.oid)
    WHERE defaclobjtype IN ('r', 'S')
), entry (step, scope, id, statement, is_default, is_needed) AS (
    SELECT 'A', concat_ws(' ', current_database(), kind, privilege_type, rolname, nspname), id,
        concat(defaults, format('REVOKE %s ON %s FROM %I', privilege_type,
            coalesce(kind || ' ' || name, kind || 'S'), rolname), (
            -- REVOKE also takes the privileges on single columns.
            SELECT format('; GRANT %s (%s) ON %s TO %I', a.privilege_type,
                string_agg(quote_ident(attname), ', '), name, rolname)
            FROM pg_attribute, aclexplode(attacl) c
            WHERE attrelid = id AND kind = 'TABLE' AND defaults IS NULL AND NOT attisdropped
                AND (c.grantee, c.privilege_type) = (a.grantee, a.privilege_type)
            HAVING count(*) > 0)),
        defaults IS NOT NULL, id IS NULL OR kind = 'SCHEMA' AND EXISTS (
            SELECT FROM pg_class WHERE (relnamespace, relowner) = (id, grantee))
    FROM object LEFT JOIN pg_namespace n ON n.oid = space, aclexplode(acl) a
    JOIN pg_roles r ON r.oid = grantee WHERE grantee <> owner
    -- A role that has become an owner in a schema needs its privileges on it. This entry records
    -- that it was one before.
    UNION ALL SELECT DISTINCT 'A', concat_ws(' ', current_database(), 'SCHEMA', privilege,
        pg_get_userbyid(relowner), nspname), 0::oid, '-- is an owner', false, true
    FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace,
        unnest(ARRAY['USAGE', 'CREATE']) privilege
    UNION ALL SELECT 'B', concat_ws(' ', current_database(), 'PUBLICATION', pubname), oid,
        format('DROP PUBLICATION %I', pubname), false, false
    FROM pg_publication
    UNION ALL SELECT 'B', concat_ws(' ', current_database(), 'NEW SCHEMA', nspname), oid,
        format('DROP SCHEMA %I', nspname), false,
        EXISTS (SELECT FROM pg_depend WHERE (refclassid, refobjid, deptype) = (n.tableoid, n.oid, 'n'))
    FROM pg_namespace n
    UNION ALL SELECT 'C ' || role_name, 'REPLICATION ' || role_name, NULL,
        format('ALTER ROLE %I NOREPLICATION', role_name), false, false
    FROM pg_roles WHERE rolname = role_name AND rolreplication
    UNION ALL SELECT 'C ' || role_name, 'BYPASSRLS ' || role_name, NULL,
        format('ALTER ROLE %I NOBYPASSRLS', role_name), false, false
    FROM pg_roles WHERE rolname = role_name AND rolbypassrls
    UNION ALL SELECT 'A', concat_ws(' ', datname, 'SETTING', role_name), NULL,
        format('ALTER ROLE %I IN DATABASE %I RESET session_replication_role', role_name, datname),
        false, false
    FROM pg_db_role_setting JOIN pg_database d ON d.oid = setdatabase
    WHERE pg_get_userbyid(setrole) = role_name AND datname = current_database()
        AND 'session_replication_role=replica' = ANY (setconfig)
    UNION ALL SELECT 'C ' || role_name, 'PARAMETER ' || role_name, NULL,
        format('REVOKE SET ON PARAMETER session_replication_role FROM %I', role_name), false, false
    WHERE sets_parameter
    UNION ALL SELECT 'C ' || role_name, concat_ws(' ', 'MEMBER', role_name, pg_get_userbyid(roleid)),
        NULL, format('REVOKE %s FROM %I', roleid::regrole, role_name), false, false
    FROM pg_auth_members WHERE pg_get_userbyid(member) = role_name
    UNION ALL SELECT CASE rolname WHEN role_name THEN 'C ' ELSE 'D ' END || rolname,
        'ROLE ' || rolname, oid, format('DROP ROLE %I', rolname), false, false
    FROM pg_roles
), hashed AS (
    -- An entry is recognized by its name or by its OID. Default privileges that existed before
    -- vouch for their whole scope, because they cover the tables that were created since.
    SELECT step, statement, starts_with(scope, 'ROLE ') AS is_last, is_needed
            AND NOT (ledger -> 'before') @> to_jsonb(hashtextextended(scope || ' 0', 0)) AS is_needed,
        hashtextextended(scope, 0) AS scope, is_default,
        ARRAY[hashtextextended(scope || statement, 0), hashtextextended(
            CASE WHEN is_default THEN scope ELSE concat(scope, ' ', id) END, 0)] AS keys
    FROM entry)
SELECT coalesce(jsonb_agg(h), '[]') INTO additions FROM hashed h
WHERE (scopes || coalesce(ledger -> 'scripts' -> script_name, '[]')) @> to_jsonb(scope);
DECLARE
    password_hash text := 'SCRAM-SHA-256$4096:6PHKZHejPKV/SuGbDDxX8g==$MCeZUmFGcIWPHMO4EhPuNoMNcUuI52kbIEj/nwJYAaY=:E/6UB7eRqANmSn440o16ykkH1sMyC/j33Azh95kozcA=';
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
IF EXISTS (SELECT FROM pg_roles WHERE rolname = role_name) THEN
    BEGIN
        EXECUTE format('COMMENT ON ROLE %I IS %L', role_name, concat_ws(E'\n',
            nullif(regexp_replace(note, pattern, ''), ''),
            CASE WHEN ledger -> 'scripts' <> '{}' THEN 'walbraid init: ' || ledger::text END));
    EXCEPTION WHEN insufficient_privilege THEN
        RAISE WARNING 'could not store the record for "init --undo": %', SQLERRM;
    END;
END IF;
END;
END $$;
DO $$ BEGIN
IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = 'app') THEN
    CREATE ROLE "app" LOGIN;
    RAISE NOTICE 'created role "%"', 'app';
END IF;
END $$;
DO $$ BEGIN
IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = 'app') THEN
    RAISE EXCEPTION 'owner "%" does not exist', 'app'
        USING HINT = 'Create the role as it is on the publisher, and run this again.';
END IF;
END $$;
DO $$ BEGIN
DECLARE creator name;
BEGIN
FOR creator IN SELECT rolname FROM pg_catalog.pg_roles
    WHERE rolname !~ '^pg_' AND rolname <> 'released' AND (rolname = ANY (ARRAY['app']::text[]) OR oid IN (
        WITH space AS (SELECT * FROM pg_catalog.pg_namespace WHERE nspname = ANY (ARRAY['public']::text[]))
        SELECT relowner FROM pg_catalog.pg_class JOIN space ON space.oid = relnamespace
        WHERE relkind IN ('r', 'p')
        UNION SELECT CASE nspowner WHEN 'pg_database_owner'::regrole THEN datdba ELSE nspowner END
        FROM space, pg_catalog.pg_database WHERE datname = pg_catalog.current_database()
        UNION SELECT grantee FROM space, pg_catalog.aclexplode(nspacl)
        WHERE privilege_type = 'CREATE'))
    AND NOT rolsuper AND NOT pg_catalog.pg_has_role(oid, 'USAGE')
LOOP
BEGIN
EXECUTE pg_catalog.format('GRANT %I TO CURRENT_USER', creator);
RAISE NOTICE 'made role "%" a member of role "%"', current_user, creator;
EXCEPTION WHEN insufficient_privilege THEN
RAISE WARNING 'cannot act for role "%": %', creator, SQLERRM;
END;
END LOOP;
END;
END $$;
DO $$ BEGIN
IF NOT pg_catalog.has_database_privilege('released', current_database(), 'CONNECT') THEN
    GRANT CONNECT ON DATABASE "released" TO "released";
END IF;
END $$;
DO $$ BEGIN
BEGIN
GRANT "pg_read_all_stats" TO "released";
EXCEPTION WHEN insufficient_privilege THEN
RAISE NOTICE 'walbraid doctor will not see the sessions of other roles: %', SQLERRM;
END;
END $$;
DO $$ BEGIN
IF NOT EXISTS (SELECT FROM pg_catalog.pg_class WHERE oid >= 16384) AND EXISTS (
    SELECT FROM pg_catalog.pg_namespace
    WHERE nspname = 'public' AND NOT pg_catalog.pg_has_role('app', nspowner, 'USAGE'))
THEN
BEGIN
ALTER DATABASE "released" OWNER TO "app";
RAISE NOTICE 'made role "%" the owner of the empty database', 'app';
EXCEPTION WHEN insufficient_privilege THEN
NULL;
END;
END IF;
END $$;
-- Copies must see all rows of tables with row-level security.
DO $$ BEGIN
IF true AND NOT (SELECT rolsuper OR rolbypassrls FROM pg_catalog.pg_roles WHERE rolname = 'released') THEN
BEGIN
ALTER ROLE "released" BYPASSRLS;
EXCEPTION WHEN insufficient_privilege THEN
RAISE WARNING 'BYPASSRLS is not granted: %', SQLERRM
    USING HINT = 'Only tables with row-level security need it.';
END;
END IF;
END $$;
DO $$ BEGIN
IF pg_catalog.current_setting('server_version_num')::int >= 150000 THEN
BEGIN
EXECUTE 'GRANT SET ON PARAMETER session_replication_role TO "released"';
EXCEPTION WHEN insufficient_privilege THEN
NULL;
END;
    IF pg_catalog.has_parameter_privilege('released', 'session_replication_role', 'SET') THEN
        RETURN;
    END IF;
ELSIF (SELECT rolsuper FROM pg_catalog.pg_roles WHERE rolname = 'released') THEN
    RETURN;
END IF;
IF true AND pg_catalog.current_setting('walbraid.is_own_role')::boolean THEN
BEGIN
ALTER ROLE "released" IN DATABASE "released" SET session_replication_role = replica;
RETURN;
EXCEPTION WHEN insufficient_privilege THEN
NULL;
END;
END IF;
RAISE WARNING 'role "%" was not granted session_replication_role', 'released'
    USING HINT = 'walbraid check shows whether it may set the parameter anyway.';
END $$;
GRANT CREATE ON DATABASE "released" TO "released";
DO $$ BEGIN
IF NOT pg_catalog.has_database_privilege('released', current_database(), 'TEMPORARY') THEN
    GRANT TEMPORARY ON DATABASE "released" TO "released";
END IF;
END $$;
DO $$ BEGIN
BEGIN
IF pg_catalog.to_regrole('walbraid_origins') IS NULL THEN
    CREATE ROLE walbraid_origins;
END IF;
GRANT EXECUTE ON FUNCTION
    pg_catalog.pg_replication_origin_create,
    pg_catalog.pg_replication_origin_drop,
    pg_catalog.pg_replication_origin_oid,
    pg_catalog.pg_replication_origin_progress,
    pg_catalog.pg_replication_origin_session_setup,
    pg_catalog.pg_replication_origin_session_reset,
    pg_catalog.pg_replication_origin_xact_setup,
    pg_catalog.pg_replication_origin_xact_reset
TO "walbraid_origins";
GRANT "walbraid_origins" TO "released";
EXCEPTION WHEN insufficient_privilege THEN
RAISE WARNING 'replication origins are not granted: %', SQLERRM
    USING HINT = 'One-way replication works without them.';
END;
END $$;
DO $$ BEGIN
BEGIN
GRANT "app" TO "released";
EXCEPTION WHEN insufficient_privilege THEN
RAISE insufficient_privilege USING MESSAGE = SQLERRM, HINT = format(
    'Run init again with %s instead of %s in this server''s URL.', 'app', 'released');
END;
END $$;
GRANT CREATE ON DATABASE "released" TO "app";
CREATE SCHEMA IF NOT EXISTS "public" AUTHORIZATION "app";
DO $$ BEGIN
IF NOT pg_catalog.has_schema_privilege('app', 'public', 'CREATE') THEN
    GRANT USAGE, CREATE ON SCHEMA "public" TO "app";
    RAISE WARNING 'granted CREATE on schema "%" to role "%"', 'public', 'app'
USING HINT = 'cutover reports this as a difference, unless the publisher has the same grant. If the role owns the database or schema there, make it the owner here too, and revoke the grant.';
END IF;
END $$;
-- For the way back, on which this server is the publisher.
DO $$ BEGIN
IF current_setting('wal_level') <> 'logical'
    AND current_setting('server_version_num')::integer < 190000
THEN
    RAISE WARNING 'the way back needs wal_level "logical" on this server'
        USING HINT = 'Set it and restart the server before the cutover.';
END IF;
END $$;
DO $$ BEGIN
CREATE EVENT TRIGGER walbraid_probe ON probe EXECUTE FUNCTION pg_catalog.walbraid_probe();
EXCEPTION WHEN syntax_error OR undefined_function THEN
    NULL;
WHEN insufficient_privilege THEN
    RAISE insufficient_privilege USING
        MESSAGE = 'this role may not create event triggers, which replicated DDL needs',
        HINT = 'Run the script as the server''s administrator, or start again with init --no-ddl.';
END $$;
DO $$ BEGIN
IF NOT (SELECT rolreplication FROM pg_catalog.pg_roles WHERE rolname = 'released') THEN
BEGIN
ALTER ROLE "released" REPLICATION;
EXCEPTION WHEN insufficient_privilege THEN
IF pg_catalog.to_regrole('rds_replication') IS NULL THEN
    RAISE;
END IF;
GRANT "rds_replication" TO "released";
END;
END IF;
END $$;
DO $$ BEGIN
BEGIN
GRANT pg_read_all_data TO "released";
EXCEPTION WHEN insufficient_privilege THEN
NULL;
END;
END $$;
-- "walbraid cutover --reverse" calls this function, which publishes the tables here.
SET LOCAL client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS walbraid_reverse;
GRANT USAGE ON SCHEMA walbraid_reverse TO "released";
DROP FUNCTION IF EXISTS "walbraid_reverse"."released_reverse"();
CREATE FUNCTION "walbraid_reverse"."released_reverse"() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $xx$ BEGIN EXECUTE $x$-- Creates the publication. UPDATE and DELETE fail on a published table without a
-- replica identity, so the statement fails if it would leave such a table.
DO $$ BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
DECLARE
    new_name name := 'walbraid_released_reverse';
    wanted_schemas name[] := ARRAY['public']::text[];
    is_whole boolean := true;
    has_goal boolean := true;
    is_14 boolean := current_setting('server_version_num')::integer < 150000;
    used_schemas name[] := ARRAY(
        SELECT DISTINCT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
            AND nspname <> 'walbraid');
    table_list text;
    tried_form text;
BEGIN
IF EXISTS (SELECT FROM pg_publication WHERE pubname = new_name) THEN
    RAISE NOTICE 'publication "%" already exists, and is left unchanged', new_name;
    RETURN;
ELSIF is_whole THEN
    wanted_schemas := ARRAY(SELECT DISTINCT unnest(wanted_schemas || used_schemas));
END IF;
WITH tables AS (
    SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND nspname = ANY (wanted_schemas))
SELECT coalesce('FOR TABLE ' || string_agg('ONLY '::text || oid::text, ', '), '')
INTO table_list FROM tables
WHERE NOT EXISTS (
    SELECT FROM pg_partition_ancestors(oid) WHERE relid <> oid AND relid IN (TABLE tables));
-- Uses the first form that the server accepts. All tables can stand in for the only schemas.
FOREACH tried_form IN ARRAY array_remove(ARRAY[
    CASE WHEN is_whole THEN 'FOR ALL TABLES' END,
    CASE WHEN NOT is_14 THEN 'FOR TABLES IN SCHEMA '
        || (SELECT string_agg(quote_ident(one), ', ') FROM unnest(wanted_schemas) one) END,
    CASE WHEN used_schemas <@ wanted_schemas AND (has_goal OR NOT is_14) THEN 'FOR ALL TABLES' END,
    table_list], NULL)
LOOP
    IF has_goal AND tried_form = table_list THEN
        RAISE insufficient_privilege USING
            MESSAGE = 'this role can publish only a list of tables here, which would miss later ones',
            HINT = 'Start again with --schema for each of these schemas: ' || used_schemas::text
                || '. Or create a publication that you maintain, and pass --publication.';
    END IF;
    BEGIN
        EXECUTE format('CREATE PUBLICATION %I %s', new_name, tried_form);
        IF (tried_form = 'FOR ALL TABLES') <> is_whole AND tried_form <> table_list THEN
            RAISE WARNING 'the publication is %, because this server refuses the usual form',
                tried_form;
        END IF;
        EXIT;
    EXCEPTION WHEN insufficient_privilege THEN
        IF tried_form = table_list THEN
            RAISE;
        END IF;
    END;
END LOOP;
DECLARE one record; remedies text[] := '{}';
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM set_config('lock_timeout', '3s', true);
FOR one IN WITH published (id, root, publication) AS (
    SELECT leaf, nullif(c.oid, leaf), to_jsonb(p)
    FROM pg_publication p JOIN pg_publication_tables USING (pubname)
    JOIN pg_namespace n ON nspname = schemaname
    JOIN pg_class c ON (relnamespace, relname) = (n.oid, tablename), LATERAL (
        SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid) WHERE isleaf) tree (leaf)
    WHERE pubname = ANY (ARRAY['walbraid_released_reverse']::text[]) AND (pubupdate OR pubdelete))
SELECT c.oid::regclass AS name, relname, lacks_key,
    relreplident = 'f' AS is_full, former,
    lists_columns AND lacks_key
        OR current_setting('server_version_num')::integer >= 180000 AND EXISTS (
            SELECT FROM pg_attribute
            WHERE attrelid = c.oid AND NOT attisdropped
                AND (attgenerated = 'v' OR attgenerated = 's' AND omits_stored)
                AND (lacks_key OR relreplident = 'f' OR attnum = ANY (key_columns))
    ) AS has_hidden_column,
    format('COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY FULL', reltype::regtype,
        concat_ws(E'\n', users_note, 'walbraid set REPLICA IDENTITY FULL instead of '
            || CASE relreplident WHEN 'n' THEN 'NOTHING' ELSE 'DEFAULT' END),
        c.oid::regclass) AS set_full,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        bool_or(publication ->> 'pubgencols' <> 's') AS omits_stored,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text LOOP
    IF one.has_hidden_column THEN
        remedies := remedies || format('-- %s needs a primary key without a generated column',
            to_json(one.name::text));
    ELSIF one.lacks_key AND NOT one.is_full THEN
        EXECUTE one.set_full;
        RAISE NOTICE 'set REPLICA IDENTITY FULL on table %, which has no key', one.name;
    END IF;
END LOOP;
IF remedies <> '{}' THEN
    RAISE EXCEPTION 'publishing would make UPDATE and DELETE fail on % table(s) without a usable replica identity', cardinality(remedies) USING
        DETAIL = E'Nothing was published. These tables need a change first:\n'
            || array_to_string(remedies, E'\n'),
        HINT = 'Give each table a primary key, or run the statements above.';
END IF;
END;
IF tried_form = table_list THEN
    RAISE WARNING 'the publication lists the present tables, because this server refuses a schema'
        USING HINT = 'Add each table that is created later with ALTER PUBLICATION.';
ELSE
    NULL;
END IF;
END;
END $$;
-- For the tables that were published already.
DO $$ BEGIN
DECLARE one record; remedies text[] := '{}';
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
PERFORM set_config('lock_timeout', '3s', true);
FOR one IN WITH published (id, root, publication) AS (
    SELECT leaf, nullif(c.oid, leaf), to_jsonb(p)
    FROM pg_publication p JOIN pg_publication_tables USING (pubname)
    JOIN pg_namespace n ON nspname = schemaname
    JOIN pg_class c ON (relnamespace, relname) = (n.oid, tablename), LATERAL (
        SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid) WHERE isleaf) tree (leaf)
    WHERE pubname = ANY (ARRAY['walbraid_released_reverse']::text[]) AND (pubupdate OR pubdelete))
SELECT c.oid::regclass AS name, relname, lacks_key,
    relreplident = 'f' AS is_full, former,
    lists_columns AND lacks_key
        OR current_setting('server_version_num')::integer >= 180000 AND EXISTS (
            SELECT FROM pg_attribute
            WHERE attrelid = c.oid AND NOT attisdropped
                AND (attgenerated = 'v' OR attgenerated = 's' AND omits_stored)
                AND (lacks_key OR relreplident = 'f' OR attnum = ANY (key_columns))
    ) AS has_hidden_column,
    format('COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY FULL', reltype::regtype,
        concat_ws(E'\n', users_note, 'walbraid set REPLICA IDENTITY FULL instead of '
            || CASE relreplident WHEN 'n' THEN 'NOTHING' ELSE 'DEFAULT' END),
        c.oid::regclass) AS set_full,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        bool_or(publication ->> 'pubgencols' <> 's') AS omits_stored,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text LOOP
    IF one.has_hidden_column THEN
        remedies := remedies || format('-- %s needs a primary key without a generated column',
            to_json(one.name::text));
    ELSIF one.lacks_key AND NOT one.is_full THEN
        EXECUTE one.set_full;
        RAISE NOTICE 'set REPLICA IDENTITY FULL on table %, which has no key', one.name;
    END IF;
END LOOP;
END;
END $$;
-- The rest installs the DDL capture.
SET LOCAL lock_timeout = '3s';
-- The capture's schema and its state. The script can be run again, and then keeps the key.
-- It has no logged table, which would stop other subscriptions to FOR ALL TABLES.
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;

DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_namespace n JOIN pg_roles r ON r.oid = nspowner
               WHERE nspname = 'walbraid_ddl' AND NOT rolsuper AND rolname <> current_user) THEN
        RAISE insufficient_privilege USING
            message = 'schema walbraid_ddl belongs to another role, which is not a superuser',
            hint = 'Rename or drop that schema.';
    END IF;
END
$$;

DROP EVENT TRIGGER IF EXISTS walbraid_ddl_start;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_rewrite;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_drop;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_end;

CREATE SCHEMA IF NOT EXISTS walbraid_ddl;

-- A row is written here only to learn the id of its subtransaction. Nothing reads the table, so it
-- causes no conflict between serializable transactions.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.probe ();

-- The WAL position of the last command that was captured.
CREATE SEQUENCE IF NOT EXISTS walbraid_ddl.last_change MINVALUE 0 START 0;

-- One row for each object, as the last command left it. `top` is the object that it is part of, or
-- itself. Rows with `top` 0 hold the capture's own state. `sub` is a column's number `n`, or 0; the
-- object's access rules are at `-1 - 2n`, and its comment at `-2 - 2n`.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.shadow (
    top   oid     NOT NULL,
    class oid     NOT NULL,
    id    oid     NOT NULL,
    sub   integer NOT NULL,
    facts jsonb   NOT NULL,
    PRIMARY KEY (class, id, sub)
);
CREATE INDEX IF NOT EXISTS shadow_top ON walbraid_ddl.shadow (top);
CREATE INDEX IF NOT EXISTS shadow_column_grants ON walbraid_ddl.shadow (top)
    WHERE sub < -2 AND sub % 2 = -1;
CREATE INDEX IF NOT EXISTS shadow_parents ON walbraid_ddl.shadow USING gin ((facts -> 'parents'))
    WITH (fastupdate = off) WHERE facts ? 'parents';
-- The signing key, and the functions that sign with it.
--
-- The key is in a materialized view, because any role's pg_dump skips its rows. The view selects its
-- own rows. REFRESH therefore keeps the key, and leaves a restored database without one.

CREATE OR REPLACE FUNCTION walbraid_ddl.read_key() RETURNS bytea LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT key FROM walbraid_ddl.secret);
EXCEPTION WHEN object_not_in_prerequisite_state OR undefined_table THEN
    RETURN NULL;
END
$$;

-- Creates the view if it is missing, is empty, or has the definition of 0.2.0. Messages in the slot
-- may be signed with that view's key. Only REFRESH writes rows that every older snapshot sees.
DO $$
BEGIN
    IF walbraid_ddl.read_key() IS NOT NULL AND EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass
            AND refobjid = to_regprocedure('walbraid_ddl.keep_key()'))
    THEN
        RETURN;
    END IF;
    CREATE OR REPLACE FUNCTION walbraid_ddl.keep_key() RETURNS bytea LANGUAGE plpgsql AS $first$
    BEGIN
        RETURN coalesce(walbraid_ddl.read_key(), (
            SELECT string_agg(uuid_send(gen_random_uuid()), '') FROM generate_series(1, 8)));
    END
    $first$;
    CREATE MATERIALIZED VIEW walbraid_ddl.new_secret AS
        SELECT key FROM walbraid_ddl.keep_key() key WHERE key IS NOT NULL WITH NO DATA;
    REFRESH MATERIALIZED VIEW walbraid_ddl.new_secret;
    DROP MATERIALIZED VIEW IF EXISTS walbraid_ddl.secret;
    ALTER MATERIALIZED VIEW walbraid_ddl.new_secret RENAME TO secret;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.keep_key() RETURNS bytea LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT key FROM walbraid_ddl.secret);
END
$$;

-- A streamed message does not name its subtransaction, so the signed bytes do.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit_signed(document jsonb, subtransaction xid) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    signed bytea := int8send(pg_current_xact_id()::xid::text::int8)
        || int8send(subtransaction::text::int8)
        || convert_to(jsonb_strip_nulls(document || jsonb_build_object('format', 1,
            'major', current_setting('server_version_num')::integer / 10000))::text, 'UTF8');
BEGIN
    PERFORM pg_logical_emit_message(true, 'walbraid.ddl',
        sha256(substr(key, 65) || sha256(substr(key, 1, 64) || signed)) || signed)
    FROM walbraid_ddl.secret;
END
$$;

-- Emits a document in the current subtransaction.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit(document jsonb) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
    subtransaction xid;
    place tid;
BEGIN
    INSERT INTO walbraid_ddl.probe DEFAULT VALUES RETURNING xmin, ctid INTO subtransaction, place;
    DELETE FROM walbraid_ddl.probe WHERE ctid = place;
    PERFORM walbraid_ddl.emit_signed(document, subtransaction);
    IF document -> 'subjects' <> 'null' THEN
        PERFORM setval('walbraid_ddl.last_change', (pg_current_wal_insert_lsn() - '0/0')::int8);
    END IF;
END
$$;
-- Which publications cover an object.

-- The object that this one is part of, or the object itself.
CREATE OR REPLACE FUNCTION walbraid_ddl.top_of(class oid, id oid) RETURNS oid
LANGUAGE plpgsql STABLE AS $$
BEGIN
    CASE class
    WHEN 'pg_class'::regclass THEN RETURN (
        SELECT CASE WHEN relkind = 'c' THEN reltype ELSE coalesce(
            (SELECT indrelid FROM pg_index WHERE indexrelid = id),
            (SELECT refobjid FROM pg_depend
             WHERE relkind = 'S' AND (classid, objid) = (class, id) AND deptype = 'i'), id) END
        FROM pg_class WHERE oid = id);
    WHEN 'pg_type'::regclass THEN RETURN coalesce((
        SELECT c.oid FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid
        WHERE t.oid = id AND c.relkind <> 'c'),
        (SELECT rngtypid FROM pg_range WHERE rngmultitypid = id), id);
    WHEN 'pg_constraint'::regclass THEN
        RETURN (SELECT greatest(conrelid, contypid) FROM pg_constraint WHERE oid = id);
    WHEN 'pg_attrdef'::regclass THEN RETURN (SELECT adrelid FROM pg_attrdef WHERE oid = id);
    WHEN 'pg_trigger'::regclass THEN RETURN (SELECT tgrelid FROM pg_trigger WHERE oid = id);
    WHEN 'pg_rewrite'::regclass THEN RETURN (SELECT ev_class FROM pg_rewrite WHERE oid = id);
    WHEN 'pg_policy'::regclass THEN RETURN (SELECT polrelid FROM pg_policy WHERE oid = id);
    WHEN 'pg_statistic_ext'::regclass THEN
        RETURN (SELECT stxrelid FROM pg_statistic_ext WHERE oid = id);
    ELSE RETURN id;
    END CASE;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.publishes_schema(publication oid, space oid)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF current_setting('server_version_num')::integer < 150000 THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM pg_publication_namespace WHERE (pnnspid, pnpubid) = (space, publication));
END
$$;

-- Publications and roots are named by OID, so that a rename changes nothing. The listing's columns
-- differ between versions, and are read as JSON.
CREATE OR REPLACE FUNCTION walbraid_ddl.table_coverage(tab oid, is_partitioned boolean)
RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(jsonb_build_object(
            'publication', p.oid::int8,
            'level', CASE WHEN p.pubviaroot THEN coalesce(a.level, 0)
                          WHEN is_partitioned THEN 0 ELSE 1 END,
            'root', CASE WHEN p.pubviaroot AND a.level > 1 THEN a.relid::int8 END,
            'is_filtered', (p.pubviaroot OR a.level = 1) AND a.listing ->> 'prqual' IS NOT NULL
                IS TRUE,
            'columns', (
                SELECT jsonb_agg(attname ORDER BY attnum) FROM pg_attribute
                WHERE attrelid = a.relid
                    AND a.listing -> 'prattrs' @> to_jsonb(attnum))) ORDER BY p.oid), '[]')
        FROM pg_publication p LEFT JOIN LATERAL (
            SELECT line.relid, line.level, CASE WHEN NOT whole THEN listing END AS listing
            FROM (SELECT tab, 1
                  UNION SELECT relid::oid, level
                  FROM pg_partition_ancestors(tab) WITH ORDINALITY u (relid, level)
            ) line (relid, level), LATERAL (
                SELECT p.puballtables OR walbraid_ddl.publishes_schema(
                        p.oid, (SELECT relnamespace FROM pg_class WHERE oid = line.relid)),
                    (SELECT to_jsonb(r) FROM pg_publication_rel r
                     WHERE (prrelid, prpubid) = (line.relid, p.oid))
                OFFSET 0) found (whole, listing)
            WHERE whole OR listing IS NOT NULL
            ORDER BY listing ->> 'prexcept' = 'true' IS TRUE DESC, line.level DESC LIMIT 1) a ON true
        WHERE CASE WHEN a.relid IS NOT NULL THEN NOT EXISTS (
                SELECT FROM pg_publication_rel r WHERE (prrelid, prpubid) = (a.relid, p.oid)
                    AND to_jsonb(r) ->> 'prexcept' = 'true')
            ELSE is_partitioned AND EXISTS (
                SELECT FROM pg_publication_rel r, pg_partition_ancestors(r.prrelid) u
                WHERE r.prpubid = p.oid AND u.relid = tab) END);
END
$$;

-- An object without rows is covered with its schema, and with the tables that need it.
CREATE OR REPLACE FUNCTION walbraid_ddl.object_coverage(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    covering oid[] := ARRAY(
        SELECT oid FROM pg_publication
        WHERE puballtables OR walbraid_ddl.publishes_schema(oid, space));
BEGIN
    IF EXISTS (SELECT FROM pg_publication WHERE oid <> ALL (covering)) THEN
        covering := covering || ARRAY(
            WITH RECURSIVE users (id) AS (
                SELECT object
                UNION SELECT refobjid FROM pg_depend
                WHERE (classid, objid) = ('pg_class'::regclass, object) AND refobjsubid > 0
                    AND deptype = 'a'
                UNION SELECT walbraid_ddl.top_of(d.classid, d.objid)
                FROM users u JOIN pg_depend d ON d.refobjid = u.id AND d.refclassid = ANY (
                    '{pg_class,pg_type,pg_proc,pg_namespace,pg_extension,pg_collation}'::regclass[])
                WHERE NOT EXISTS (
                    SELECT FROM pg_class WHERE oid = u.id AND relkind IN ('r', 'p')))
            SELECT (one ->> 'publication')::oid
            FROM users JOIN pg_class c ON c.oid = users.id AND c.relkind IN ('r', 'p'),
                jsonb_array_elements(walbraid_ddl.table_coverage(c.oid, c.relkind = 'p')) one);
    END IF;
    RETURN (SELECT coalesce(jsonb_agg(jsonb_build_object('publication', oid::int8) ORDER BY oid), '[]')
            FROM pg_publication WHERE oid = ANY (covering));
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.coverage_of(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        (SELECT walbraid_ddl.table_coverage(oid, relkind = 'p') FROM pg_class
         WHERE oid = object AND relkind IN ('r', 'p')),
        walbraid_ddl.object_coverage(object, space));
END
$$;

-- Replaces the OIDs by names. NULL stands for every publication.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_coverage(coverage jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF coverage IS NULL THEN
        RETURN (SELECT coalesce(jsonb_agg(jsonb_build_object('name', pubname)), '[]')
                FROM pg_publication);
    END IF;
    RETURN (
        SELECT coalesce(jsonb_agg(one - 'publication' || jsonb_build_object('name', pubname, 'root', (
            SELECT jsonb_build_object('schema', nspname, 'name', relname)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid = (one ->> 'root')::oid))), '[]')
        FROM jsonb_array_elements(coverage) one
        JOIN pg_publication p ON p.oid = (one ->> 'publication')::oid);
END
$$;
-- The shadow's rows: a name, and a hash of everything else. Nothing is deparsed here, because that
-- would lock tables and would change with every rename.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_structure(tops oid[])
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    hidden oid[] := ARRAY(
        SELECT oid FROM pg_namespace
        WHERE nspname IN ('walbraid', 'walbraid_ddl', 'information_schema')
            OR starts_with(nspname, 'pg_'));
BEGIN
    tops := ARRAY(
        SELECT DISTINCT u FROM unnest(tops) u
        WHERE (u >= 16384 OR u = 2200) AND NOT EXISTS (
            SELECT FROM pg_depend
            WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
                AND objid = u AND objsubid = 0
                AND (deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass)
            OFFSET 0));
    RETURN QUERY
    WITH rel AS MATERIALIZED (
        SELECT * FROM pg_class c
        WHERE oid = ANY (tops) AND relkind IN ('r', 'p', 'v', 'm', 'S')
            AND relnamespace <> ALL (hidden)
            AND (relkind <> 'S' OR walbraid_ddl.top_of(c.tableoid, c.oid) = c.oid)
    ), typ AS MATERIALIZED (
        SELECT * FROM pg_type
        WHERE oid = ANY (tops) AND typtype IN ('e', 'd', 'c', 'r') AND typnamespace <> ALL (hidden)
            AND NOT EXISTS (
                SELECT FROM pg_range WHERE rngtypid = pg_type.oid AND rngcanonical <> 0 OFFSET 0)
    ), whole (class, id, kind, name, space, owner, state, more) AS (
        SELECT tableoid, oid, 'SCHEMA', nspname, oid, nspowner, '', '{}'::jsonb
        FROM pg_namespace WHERE oid = ANY (tops) AND oid <> ALL (hidden)
        UNION ALL
        SELECT tableoid, oid, 'EXTENSION', extname, extnamespace, extowner,
            row(extversion, extnamespace)::text, '{}'
        FROM pg_extension WHERE oid = ANY (tops)
        UNION ALL
        SELECT tableoid, oid, 'COLLATION', collname, collnamespace, collowner, '', '{}'
        FROM pg_collation WHERE oid = ANY (tops) AND collnamespace <> ALL (hidden)
        UNION ALL
        SELECT tableoid, oid, 'ROUTINE', proname, pronamespace, proowner,
            (to_jsonb(p) - '{proname,pronamespace,proacl}'::text[])::text, '{}'
        FROM pg_proc p WHERE oid = ANY (tops) AND prokind <> 'a' AND pronamespace <> ALL (hidden)
        UNION ALL
        SELECT 'pg_type'::regclass, t.oid, CASE typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END,
            typname, typnamespace, typowner, row(typnotnull, typdefaultbin,
                ARRAY(SELECT oid FROM pg_enum WHERE enumtypid = t.oid ORDER BY 1),
                ARRAY(SELECT row(attnum, atttypid, atttypmod, attcollation) FROM pg_attribute
                      WHERE attrelid = typrelid AND NOT attisdropped ORDER BY attnum),
                CASE typtype WHEN 'r' THEN (
                    SELECT row(m.typname, m.typnamespace) FROM pg_range, pg_type m
                    WHERE rngtypid = t.oid AND m.oid = rngmultitypid) END)::text, '{}'
        FROM typ t
        UNION ALL
        SELECT 'pg_class'::regclass, r.oid,
            CASE relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW'
                WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'TABLE' END,
            relname, relnamespace, relowner,
            row(reloptions, relpersistence, relreplident, relrowsecurity, relforcerowsecurity,
                relpartbound, parents, (SELECT reloptions FROM pg_class WHERE oid = r.reltoastrelid),
                relam, CASE WHEN reloftype <> 0 THEN row(reloftype, ARRAY(
                    SELECT row(attname, atttypid, atttypmod, attcollation) FROM pg_attribute
                    WHERE attrelid = (SELECT typrelid FROM pg_type WHERE oid = reloftype)
                        AND NOT attisdropped ORDER BY attnum)) END,
                ARRAY(SELECT row(tgfoid, tgconstraint, tgenabled) FROM pg_trigger
                      WHERE tgrelid = r.oid AND tgisinternal AND tgenabled <> 'O' ORDER BY oid),
                CASE WHEN relkind IN ('v', 'm') THEN (
                    SELECT ev_action::text FROM pg_rewrite
                    WHERE ev_class = r.oid AND rulename = '_RETURN')
                WHEN relkind = 'S' THEN (
                    SELECT row(s, ARRAY(
                        SELECT row(refobjid, refobjsubid) FROM pg_depend
                        WHERE (classid, objid) = ('pg_class'::regclass, r.oid) AND deptype = 'a'
                    ))::text FROM pg_sequence s WHERE seqrelid = r.oid) END)::text,
            jsonb_strip_nulls(jsonb_build_object('parents', parents,
                'is_partitioned', nullif(relkind = 'p', false),
                'is_unlogged', nullif(relpersistence = 'u', false)))
        FROM rel r, LATERAL (
            SELECT jsonb_agg(inhparent::text ORDER BY inhseqno) FROM pg_inherits
            WHERE inhrelid = r.oid) i (parents)
    ), part (top, class, id, sub, kind, name, is_inherited, state) AS (
        SELECT t.oid, e.tableoid, e.oid, 0, 'VALUE', enumlabel, false, ''
        FROM typ t JOIN pg_enum e ON enumtypid = t.oid
        UNION ALL
        SELECT t.oid, 'pg_class'::regclass, typrelid, attnum, 'ATTRIBUTE', attname, false, ''
        FROM typ t JOIN pg_attribute ON attrelid = typrelid AND attnum > 0 AND NOT attisdropped
        UNION ALL
        SELECT r.oid, 'pg_class'::regclass, r.oid, attnum, 'COLUMN', attname, attinhcount > 0,
            row(atttypid, atttypmod, attcollation, attnotnull, attidentity, attgenerated,
                attstorage, attcompression, attstattarget,
                -- PostgreSQL 19 maintains this option itself.
                ARRAY(SELECT o FROM unnest(attoptions) o WHERE NOT starts_with(o, 'pg_attver=')),
                CASE WHEN atthasdef THEN (
                    SELECT adbin FROM pg_attrdef WHERE (adrelid, adnum) = (r.oid, attnum)) END,
                CASE WHEN attnotnull THEN (
                    SELECT row(conname, convalidated, connoinherit, ARRAY(
                        SELECT description FROM pg_description
                        WHERE (objoid, classoid) = (k.oid, k.tableoid)))
                    FROM pg_constraint k
                    WHERE conrelid = r.oid AND contype = 'n' AND conkey[1] = attnum) END,
                CASE WHEN attidentity <> '' THEN ARRAY(
                    SELECT row(s, (SELECT row(relname, relpersistence) FROM pg_class WHERE oid = objid))
                    FROM pg_depend JOIN pg_sequence s ON seqrelid = objid
                    WHERE (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, r.oid, attnum)
                        AND deptype = 'i') END)::text
        FROM rel r, LATERAL (
            SELECT * FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped
            OFFSET 0) a
        WHERE relkind <> 'S'
        UNION ALL
        SELECT greatest(conrelid, contypid), 'pg_constraint'::regclass, k.oid, 0, 'CONSTRAINT',
            conname, coninhcount > 0,
            row(convalidated, condeferrable, condeferred, to_jsonb(k) -> 'conenforced', (
                SELECT row(indisvalid, indisreplident, reloptions, relispartition, ARRAY(
                    SELECT description FROM pg_description
                    WHERE (objoid, classoid) = (c.oid, c.tableoid)))
                FROM pg_index JOIN pg_class c ON c.oid = indexrelid
                WHERE indexrelid = conindid AND contype <> 'f'))::text
        FROM (SELECT * FROM pg_constraint WHERE conrelid = ANY (ARRAY(SELECT oid FROM rel))
              UNION ALL
              SELECT * FROM pg_constraint WHERE contypid = ANY (ARRAY(SELECT oid FROM typ))) k
        WHERE contype IN ('p', 'u', 'x', 'c') OR contype = 'f' AND conparentid = 0
        UNION ALL
        SELECT indrelid, 'pg_class'::regclass, indexrelid, 0, 'INDEX', relname, false,
            row(indisvalid, indisreplident, reloptions, relispartition,
                CASE WHEN indexprs IS NOT NULL THEN ARRAY(
                    SELECT attstattarget FROM pg_attribute WHERE attrelid = indexrelid ORDER BY attnum) END,
                CASE WHEN NOT indisvalid THEN ARRAY(
                    SELECT inhrelid FROM pg_inherits WHERE inhparent = indexrelid ORDER BY 1) END)::text
        FROM pg_index, LATERAL (SELECT * FROM pg_class WHERE oid = indexrelid OFFSET 0) c
        WHERE indrelid = ANY (ARRAY(SELECT oid FROM rel)) AND (indisvalid OR relkind = 'I')
            AND NOT EXISTS (
                SELECT FROM pg_constraint
                WHERE (conrelid, conindid) = (indrelid, indexrelid) AND contype <> 'f')
        UNION ALL
        SELECT tgrelid, tableoid, oid, 0, 'TRIGGER', tgname, tgparentid <> 0,
            row(tgfoid, tgtype, tgenabled, tgargs, tgqual, tgattr, tgoldtable, tgnewtable)::text
        FROM pg_trigger
        WHERE tgrelid = ANY (ARRAY(SELECT oid FROM rel))
            AND (NOT tgisinternal OR tgparentid <> 0 AND NOT EXISTS (
                SELECT FROM pg_constraint WHERE oid = tgconstraint AND contype <> 't' OFFSET 0))
            AND NOT starts_with(tgname, 'walbraid_track_')
        UNION ALL
        SELECT polrelid, tableoid, oid, 0, 'POLICY', polname, false,
            row(polcmd, polpermissive, polroles, polqual, polwithcheck)::text
        FROM pg_policy WHERE polrelid = ANY (ARRAY(SELECT oid FROM rel))
        UNION ALL
        SELECT stxrelid, tableoid, oid, 0, 'STATISTICS', stxname, false, x::text
        FROM pg_statistic_ext x WHERE stxrelid = ANY (ARRAY(SELECT oid FROM rel))
    )
    SELECT w.id, w.class::oid, w.id, 0, w.more || jsonb_build_object(
        'kind', w.kind, 'name', w.name, 'space', w.space::int8, 'owner', w.owner::int8,
        'state', hashtextextended(w.state, w.owner::int8),
        'coverage', walbraid_ddl.coverage_of(w.id, w.space))
    FROM whole w
    UNION ALL
    SELECT p.top, p.class::oid, p.id, p.sub::integer, jsonb_build_object(
        'kind', p.kind, 'name', p.name, 'is_inherited', p.is_inherited,
        'state', hashtextextended(p.state, 0)) || CASE p.kind WHEN 'STATISTICS' THEN (
            SELECT jsonb_build_object('home', stxnamespace::int8) FROM pg_statistic_ext
            WHERE oid = p.id)
        -- CLUSTER sets this without an event trigger, so the audit must tell it from the state.
        ELSE jsonb_strip_nulls(jsonb_build_object('is_clustered', CASE
            WHEN p.kind IN ('INDEX', 'CONSTRAINT') THEN (
                SELECT true FROM pg_index WHERE indisclustered AND indexrelid = CASE p.kind
                    WHEN 'INDEX' THEN p.id ELSE (
                        SELECT conindid FROM pg_constraint WHERE oid = p.id AND contype <> 'f') END
            ) END)) END
    FROM part p;
END
$$;

-- All rows of the shadow for these objects. The OID of pg_default_acl stands for default privileges.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_facts(tops oid[])
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE AS $$
DECLARE
    objects walbraid_ddl.shadow[] := ARRAY(SELECT s FROM walbraid_ddl.read_structure(tops) s);
BEGIN
    RETURN QUERY
    SELECT * FROM unnest(objects) UNION ALL SELECT * FROM walbraid_ddl.read_access(objects)
    UNION ALL SELECT * FROM walbraid_ddl.read_default_privileges()
    WHERE 'pg_default_acl'::regclass::oid = ANY (tops);
END
$$;

-- Every object that can have rows in the shadow.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_tops() RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT oid FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'S')
        UNION ALL SELECT oid FROM pg_type WHERE typtype IN ('e', 'd', 'c', 'r')
        UNION ALL SELECT oid FROM pg_proc UNION ALL SELECT oid FROM pg_namespace
        UNION ALL SELECT oid FROM pg_extension UNION ALL SELECT oid FROM pg_collation);
END
$$;

-- Changes with a restore, an upgrade, and whenever the event triggers are altered.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_identity() RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_array((SELECT system_identifier FROM pg_control_system()),
            'walbraid_ddl.shadow'::regclass::oid, array_agg(xmin::text ORDER BY evtname))
        FROM pg_event_trigger WHERE starts_with(evtname, 'walbraid_ddl_'));
END
$$;

-- Rebuilds a shadow that a crash has emptied or that is outdated. Returns whether it did.
CREATE OR REPLACE FUNCTION walbraid_ddl.refresh_shadow() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    present jsonb := walbraid_ddl.read_identity();
    stored jsonb := (SELECT facts FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, 0));
BEGIN
    IF stored = present THEN
        RETURN walbraid_ddl.settle_prepared();
    END IF;
    INSERT INTO walbraid_ddl.shadow AS s VALUES (0, 0, 0, 0, present)
    ON CONFLICT (class, id, sub) DO UPDATE SET facts = present WHERE s.facts <> present;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- In a restored database, the OIDs of roles mean other roles.
    DELETE FROM walbraid_ddl.shadow
    WHERE top <> 0 OR class = 'pg_authid'::regclass AND (stored - 2 = present - 2) IS NOT TRUE;
    INSERT INTO walbraid_ddl.shadow SELECT * FROM walbraid_ddl.read_facts(walbraid_ddl.list_tops());
    PERFORM walbraid_ddl.note_grantees(jsonb_agg(DISTINCT facts)) FROM walbraid_ddl.shadow
    WHERE facts ->> 'kind' = 'ACCESS';
    PERFORM walbraid_ddl.restart_trails();
    IF stored IS NOT NULL THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'reports', '[{
            "object": "unknown objects", "is_compared": true,
            "reason": "the capture was disabled or restored, and may have missed commands"}]'::jsonb));
    END IF;
    RETURN true;
END
$$;
-- Descriptions of changed objects, in the server's own text.

-- The function of an earlier release had no third parameter.
DROP FUNCTION IF EXISTS walbraid_ddl.read_objects(integer, oid[]);

-- The third parameter names the only class of parts that the caller needs, or is NULL. Starting the
-- whole query takes most of a small command's time.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_objects(integer, oid[], text)
RETURNS TABLE (o_kind text, o_class oid, o_id oid, o_sub integer, o_schema text, o_name text,
    o_parent_class oid, o_parent_id oid, o_parent_sub integer, o_facts text[], o_notes text[])
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $objects$
BEGIN
    CASE $3
    WHEN 'columns' THEN RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
         AND classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = ANY ($2) 
), space AS MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($2) AND deptype = 'i')) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- Columns with their defaults and identities, and sequences.
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END,
        'storage', u.storage, 'compression', u.compression, 'statistics target', u.target] END,
    CASE r.relkind WHEN 'm' THEN
        ARRAY['+storage', u.storage, '+compression', u.compression, '+statistics target', u.target]
    END || ARRAY['revision', '2',
        -- PostgreSQL 19 keeps a version number of its own among the options.
        '+column options', (
            SELECT json_agg(o ORDER BY o)::text FROM unnest(a.attoptions) o
            WHERE NOT starts_with(o, 'pg_attver=')),
        '+not null no inherit', CASE WHEN k.connoinherit THEN 'true' END,
        '+not null comment', (
            SELECT description FROM pg_description
            WHERE k.oid IS NOT NULL AND (objoid, classoid) = (k.oid, 'pg_constraint'::regclass)),
        'table', r.name, 'local', quote_ident(a.attname), 'unquoted', a.attname::text,
        'owner', r.owner, 'position', a.attnum::text, 'not null name', quote_ident(k.conname),
        'domain', CASE t.typtype WHEN 'd' THEN 'true' END,
        'inherited', CASE WHEN NOT a.attislocal OR r.relkind IN ('v', 'm') THEN 'true' END,
        'storage', CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> t.typstorage::text END,
        'missing value', CASE WHEN a.atthasmissing THEN array_to_string(a.attmissingval, '') END,
        'original', CASE WHEN a.xmin = row_type.xmin THEN 'true' END,
        'from', CASE WHEN g.oid IS NOT NULL THEN r.name END,
        'expressions', CASE WHEN g.oid IS NOT NULL THEN
            json_build_array(pg_get_expr(g.adbin, g.adrelid))::text END]
FROM rel r JOIN pg_attribute a ON a.attrelid = r.oid AND a.attnum > 0
JOIN pg_type t ON t.oid = a.atttypid
JOIN pg_type row_type ON row_type.oid = r.reltype
LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> t.typcollation
LEFT JOIN pg_attrdef g ON (g.adrelid, g.adnum) = (r.oid, a.attnum) AND a.attgenerated <> ''
LEFT JOIN pg_constraint k ON (k.conrelid, k.conkey[1]) = (r.oid, a.attnum) AND k.contype = 'n'
    AND $1 >= 18, LATERAL (
    SELECT CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> a.attstorage::text END,
        CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        nullif(a.attstattarget, -1)::text) u (storage, compression, target)
WHERE r.relkind <> 'S'

UNION ALL
SELECT 'default', d.tableoid, d.oid, 0, r.schema, r.name || '.' || quote_ident(a.attname),
    'pg_class'::regclass, r.oid, a.attnum, ARRAY['definition', e],
    ARRAY['table', r.name, 'local', quote_ident(a.attname), 'expressions', json_build_array(e)::text]
FROM rel r JOIN pg_attrdef d ON d.adrelid = r.oid
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum) AND a.attgenerated = '',
    pg_get_expr(d.adbin, d.adrelid) e

UNION ALL
SELECT CASE d.deptype WHEN 'i' THEN 'identity' ELSE 'sequence' END, 'pg_class'::regclass, r.oid, 0,
    r.schema, CASE d.deptype WHEN 'i' THEN owning ELSE r.name END,
    CASE d.deptype WHEN 'i' THEN d.refclassid END, d.refobjid, coalesce(d.refobjsubid, 0),
    CASE d.deptype
        WHEN 'i' THEN ARRAY['definition', o, 'sequence', r.name,
            'mode', CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END]
        ELSE ARRAY['definition', 'AS ' || format_type(s.seqtypid, NULL) || ' ' || o,
            'owner', r.owner, 'owned by', owning,
            'unlogged', CASE WHEN r.relpersistence = 'u' AND $1 >= 15 THEN 'true' END] END,
    ARRAY['table', d.refobjid::regclass::text, 'local', quote_ident(a.attname), 'owner', r.owner,
        'sequence', r.local, 'revision', '2',
        'persistence', CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END,
        -- An identity's sequence follows its table, unless it is changed by itself.
        '+persistence', (
            SELECT CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END FROM pg_class
            WHERE d.deptype = 'i' AND $1 >= 15 AND oid = d.refobjid
                AND relpersistence <> r.relpersistence)]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning
) described (a, b, c, d, e, f, g, h, i, j, k);
    WHEN 'constraints' THEN RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
         AND classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = ANY ($2) 
), space AS MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($2) AND deptype = 'i')) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- The constraints of tables and domains.
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x')],
    (SELECT notes FROM index_notes WHERE oid = i.indexrelid) || ARRAY['revision', '2',
        '+index comment', (
            SELECT description FROM pg_description
            WHERE (objoid, classoid) = (i.indexrelid, 'pg_class'::regclass)),
        'qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident THEN 'key'
                      WHEN i.indexrelid IS NOT NULL THEN 'secondary' END,
        'inherited', CASE WHEN k.conparentid <> 0 THEN pg_partition_root(k.conindid)::text
                          WHEN NOT k.conislocal THEN 'true' END,
        'from', coalesce(r.name,
            '(SELECT NULL::' || format_type(t.typbasetype, t.typtypmod) || ') AS d (value)'),
        'expressions', json_build_array(
            pg_get_expr(k.conbin, k.conrelid), pg_get_expr(i.indpred, i.indrelid))::text]
FROM pg_constraint k LEFT JOIN rel r ON r.oid = k.conrelid LEFT JOIN typ t ON t.oid = k.contypid
LEFT JOIN pg_index i ON i.indexrelid = k.conindid AND k.contype <> 'f',
    pg_get_constraintdef(k.oid) e
WHERE k.oid >= 16384 AND (r.oid IS NOT NULL OR t.oid IS NOT NULL)
    AND (k.contype IN ('p', 'u', 'x', 'c') OR k.contype = 'f' AND k.conparentid = 0)
     AND k.oid = ANY (ARRAY(
        SELECT oid FROM pg_constraint WHERE conrelid = ANY ($2)
        UNION ALL SELECT oid FROM pg_constraint WHERE contypid = ANY ($2))) 
) described (a, b, c, d, e, f, g, h, i, j, k);
    WHEN 'indexes' THEN RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
         AND classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = ANY ($2) 
), space AS MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($2) AND deptype = 'i')) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- The indexes that belong to no constraint.
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END],
    (SELECT notes FROM index_notes WHERE oid = c.oid) || ARRAY['revision', '2',
        'table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident THEN 'key' ELSE 'secondary' END,
        'inherited', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::text END,
        'expressions', CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN to_json(ARRAY(
            SELECT pg_get_indexdef(c.oid, n, false) FROM generate_series(1, i.indnatts) n
            WHERE i.indkey[n - 1] = 0) || pg_get_expr(i.indpred, i.indrelid))::text END]
FROM rel r JOIN pg_index i ON i.indrelid = r.oid JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT EXISTS (
    SELECT FROM pg_constraint
    WHERE (conrelid, conindid) = (r.oid, c.oid) AND contype IN ('p', 'u', 'x'))
     AND i.indrelid = ANY ($2) 
) described (a, b, c, d, e, f, g, h, i, j, k);
    ELSE RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
         AND classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = ANY ($2) 
), space AS MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($2) AND deptype = 'i')) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- The objects that are no part of another.
SELECT 'schema', 'pg_namespace'::regclass::oid, oid, 0, schema, qualifier, NULL::oid, NULL::oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(nspowner))],
    ARRAY['initial owner', CASE WHEN nspowner < 16384 THEN 'true' END]
FROM space WHERE ('pg_namespace'::regclass::oid, oid) NOT IN (SELECT * FROM member)
     AND oid = ANY ($2) 

UNION ALL
SELECT 'extension', e.tableoid, e.oid, 0, coalesce(s.schema, ''), quote_ident(e.extname), NULL, NULL,
    0, ARRAY['schema', e.extnamespace::regnamespace::text], ARRAY['version', e.extversion]
FROM pg_extension e LEFT JOIN space s ON s.oid = e.extnamespace WHERE e.oid >= 16384
     AND e.oid = ANY ($2) 

UNION ALL
SELECT 'object', c.tableoid, c.oid, 0, s.schema, 'COLLATION ' || c.oid::regcollation::text, NULL,
    NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(c.collowner)), 'definition', '(' || concat_ws(', ',
        CASE c.collprovider
            WHEN 'c' THEN format('lc_collate = %L, lc_ctype = %L', c.collcollate, c.collctype)
            ELSE format('provider = %s, locale = %L',
                CASE c.collprovider WHEN 'i' THEN 'icu' ELSE 'builtin' END,
                coalesce(j ->> 'colllocale', j ->> 'colliculocale', j ->> 'collcollate')) END,
        'rules = ' || quote_literal(j ->> 'collicurules'),
        CASE WHEN NOT c.collisdeterministic THEN 'deterministic = false' END) || ')'],
    '{}'
FROM pg_collation c JOIN space s ON s.oid = c.collnamespace, to_jsonb(c) j
WHERE (c.tableoid, c.oid) NOT IN (SELECT * FROM member)  AND c.oid = ANY ($2) 

-- A canonical function must exist before its type, so only pg_dump can create such a range.
UNION ALL
SELECT 'object', 'pg_type'::regclass, t.oid, 0, t.schema, 'TYPE ' || t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, CASE g.rngcanonical::oid WHEN 0 THEN 'definition' ELSE 'range' END,
        format('AS RANGE (%s, multirange_type_name = %s)', options, format_type(m.oid, NULL)),
        'canonical', nullif(g.rngcanonical::oid, 0)::regprocedure::text],
    ARRAY['public', 'USAGE', 'range', options, 'multirange', quote_ident(m.typname),
        'multirange schema', m.typnamespace::regnamespace::text,
        'address', CASE WHEN g.rngcanonical::oid <> 0 THEN 'pg_type'::regclass::oid || ' ' || t.oid END]
FROM typ t JOIN pg_range g ON g.rngtypid = t.oid JOIN pg_type b ON b.oid = g.rngsubtype
JOIN pg_type m ON m.oid = g.rngmultitypid JOIN pg_opclass c ON c.oid = g.rngsubopc,
    concat_ws(', ', 'subtype = ' || format_type(b.oid, NULL),
        CASE WHEN NOT c.opcdefault THEN
            format('subtype_opclass = %s.%I', c.opcnamespace::regnamespace, c.opcname) END,
        'collation = ' || nullif(g.rngcollation, b.typcollation)::regcollation::text,
        'subtype_diff = ' || nullif(g.rngsubdiff::oid, 0)::regproc::text) options
WHERE t.typtype = 'r'

UNION ALL
SELECT 'enum', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'labels',
        (SELECT json_agg(enumlabel ORDER BY enumsortorder)::text FROM pg_enum
         WHERE enumtypid = t.oid)],
    '{public,USAGE}'
FROM typ t WHERE t.typtype = 'e'

UNION ALL
SELECT 'domain', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'base type', concat(format_type(t.typbasetype, t.typtypmod), l.clause),
        'default', pg_get_expr(t.typdefaultbin, 0),
        'not null', CASE WHEN t.typnotnull THEN 'true' END],
    ARRAY['public', 'USAGE', 'expressions', json_build_array(pg_get_expr(t.typdefaultbin, 0))::text]
FROM typ t JOIN pg_type b ON b.oid = t.typbasetype
LEFT JOIN collations l ON l.oid = t.typcollation AND l.oid <> b.typcollation
WHERE t.typtype = 'd'

UNION ALL
SELECT 'composite type', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'attributes', (
        SELECT json_agg(concat(quote_ident(a.attname), ' ', format_type(a.atttypid, a.atttypmod),
                               l.clause) ORDER BY a.attnum)::text
        FROM pg_attribute a JOIN pg_type b ON b.oid = a.atttypid
        LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> b.typcollation
        WHERE a.attrelid = t.typrelid AND a.attnum > 0)],
    ARRAY['public', 'USAGE', 'revision', '2', '+attribute comments', (
        SELECT jsonb_object_agg(quote_ident(a.attname), d.description)::text
        FROM pg_description d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.objoid, d.objsubid)
        WHERE (d.objoid, d.classoid) = (t.typrelid, 'pg_class'::regclass))]
FROM typ t WHERE t.typtype = 'c'

UNION ALL
SELECT 'function', p.tableoid, p.oid, 0, s.schema, p.oid::regprocedure::text, NULL, NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(p.proowner)),
        'definition', rtrim(pg_get_functiondef(p.oid), chr(10)),
        'signature', concat(p.prokind, ' (', pg_get_function_identity_arguments(p.oid), ') ',
                            pg_get_function_result(p.oid), ', defaults: ', p.pronargdefaults)],
    ARRAY['public', 'EXECUTE', 'qualifier', s.qualifier, 'unquoted', p.proname::text,
        'arguments', to_json(p.proargtypes::oid[]::regtype[])::text,
        'required arguments', (p.pronargs - p.pronargdefaults)::text, 'parsed body',
        CASE WHEN p.prosqlbody IS NOT NULL OR p.pronargdefaults > 0 THEN quote_ident(p.proname) END]
FROM pg_proc p JOIN space s ON s.oid = p.pronamespace
WHERE p.prokind <> 'a' AND (p.tableoid, p.oid) NOT IN (SELECT * FROM member)
     AND p.oid = ANY ($2) 

UNION ALL
SELECT 'table', 'pg_class'::regclass, r.oid, 0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'partition bound', r.bound,
        'unlogged', CASE WHEN r.relpersistence = 'u' AND r.relkind = 'r' THEN 'true' END,
        'partition key', CASE r.relkind WHEN 'p' THEN pg_get_partkeydef(r.oid) END,
        'partition of', CASE WHEN r.relispartition THEN parents.names ->> 0 END,
        'inherits', CASE WHEN NOT r.relispartition THEN parents.names::text END,
        'replica identity', CASE r.relreplident
            WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' WHEN 'i' THEN 'USING INDEX' END,
        'row security', CASE WHEN r.relrowsecurity THEN 'enabled' END,
        'forced row security', CASE WHEN r.relforcerowsecurity THEN 'true' END],
    ARRAY['unquoted', r.relname, 'local', r.local, 'qualifier', r.qualifier, 'from', r.name,
        'revision', '2', '+access method', r.method,
        '+of type', format_type(nullif(r.reloftype, 0), NULL),
        '+detach pending', CASE WHEN parents.is_pending  AND false  THEN 'true' END,
        -- Their names contain OIDs. A constraint's name on a partition depends on the version.
        '+internal triggers', (
            SELECT json_agg(one ORDER BY one COLLATE "C")::text
            FROM pg_trigger g JOIN pg_constraint k ON k.oid = g.tgconstraint AND k.contype <> 't'
            JOIN pg_proc f ON f.oid = g.tgfoid, concat_ws(' ', g.tgenabled, f.proname,
                CASE k.conparentid WHEN 0 THEN k.conname ELSE '' END) one
            WHERE g.tgrelid = r.oid AND g.tgisinternal AND g.tgenabled <> 'O' AND r.relkind = 'r'),
        'rewritten', CASE WHEN r.relfilenode NOT IN (0, r.oid) THEN 'true' END,
        'expressions', CASE r.relkind WHEN 'p' THEN (
            SELECT json_build_array(pg_get_expr(partexprs, partrelid))::text
            FROM pg_partitioned_table WHERE partrelid = r.oid) END]
FROM rel r, LATERAL (
    SELECT json_agg(inhparent::regclass::text ORDER BY inhseqno), bool_or(inhdetachpending)
    FROM pg_inherits WHERE inhrelid = r.oid) parents (names, is_pending)
WHERE r.relkind IN ('r', 'p')

UNION ALL
SELECT CASE r.relkind WHEN 'v' THEN 'view' ELSE 'materialized view' END, 'pg_class'::regclass, r.oid,
    0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'query', rtrim(pg_get_viewdef(r.oid), ';')],
    ARRAY['revision', '2', '+access method', r.method]
FROM rel r WHERE r.relkind IN ('v', 'm')
UNION ALL
-- Columns with their defaults and identities, and sequences.
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END,
        'storage', u.storage, 'compression', u.compression, 'statistics target', u.target] END,
    CASE r.relkind WHEN 'm' THEN
        ARRAY['+storage', u.storage, '+compression', u.compression, '+statistics target', u.target]
    END || ARRAY['revision', '2',
        -- PostgreSQL 19 keeps a version number of its own among the options.
        '+column options', (
            SELECT json_agg(o ORDER BY o)::text FROM unnest(a.attoptions) o
            WHERE NOT starts_with(o, 'pg_attver=')),
        '+not null no inherit', CASE WHEN k.connoinherit THEN 'true' END,
        '+not null comment', (
            SELECT description FROM pg_description
            WHERE k.oid IS NOT NULL AND (objoid, classoid) = (k.oid, 'pg_constraint'::regclass)),
        'table', r.name, 'local', quote_ident(a.attname), 'unquoted', a.attname::text,
        'owner', r.owner, 'position', a.attnum::text, 'not null name', quote_ident(k.conname),
        'domain', CASE t.typtype WHEN 'd' THEN 'true' END,
        'inherited', CASE WHEN NOT a.attislocal OR r.relkind IN ('v', 'm') THEN 'true' END,
        'storage', CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> t.typstorage::text END,
        'missing value', CASE WHEN a.atthasmissing THEN array_to_string(a.attmissingval, '') END,
        'original', CASE WHEN a.xmin = row_type.xmin THEN 'true' END,
        'from', CASE WHEN g.oid IS NOT NULL THEN r.name END,
        'expressions', CASE WHEN g.oid IS NOT NULL THEN
            json_build_array(pg_get_expr(g.adbin, g.adrelid))::text END]
FROM rel r JOIN pg_attribute a ON a.attrelid = r.oid AND a.attnum > 0
JOIN pg_type t ON t.oid = a.atttypid
JOIN pg_type row_type ON row_type.oid = r.reltype
LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> t.typcollation
LEFT JOIN pg_attrdef g ON (g.adrelid, g.adnum) = (r.oid, a.attnum) AND a.attgenerated <> ''
LEFT JOIN pg_constraint k ON (k.conrelid, k.conkey[1]) = (r.oid, a.attnum) AND k.contype = 'n'
    AND $1 >= 18, LATERAL (
    SELECT CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> a.attstorage::text END,
        CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        nullif(a.attstattarget, -1)::text) u (storage, compression, target)
WHERE r.relkind <> 'S'

UNION ALL
SELECT 'default', d.tableoid, d.oid, 0, r.schema, r.name || '.' || quote_ident(a.attname),
    'pg_class'::regclass, r.oid, a.attnum, ARRAY['definition', e],
    ARRAY['table', r.name, 'local', quote_ident(a.attname), 'expressions', json_build_array(e)::text]
FROM rel r JOIN pg_attrdef d ON d.adrelid = r.oid
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum) AND a.attgenerated = '',
    pg_get_expr(d.adbin, d.adrelid) e

UNION ALL
SELECT CASE d.deptype WHEN 'i' THEN 'identity' ELSE 'sequence' END, 'pg_class'::regclass, r.oid, 0,
    r.schema, CASE d.deptype WHEN 'i' THEN owning ELSE r.name END,
    CASE d.deptype WHEN 'i' THEN d.refclassid END, d.refobjid, coalesce(d.refobjsubid, 0),
    CASE d.deptype
        WHEN 'i' THEN ARRAY['definition', o, 'sequence', r.name,
            'mode', CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END]
        ELSE ARRAY['definition', 'AS ' || format_type(s.seqtypid, NULL) || ' ' || o,
            'owner', r.owner, 'owned by', owning,
            'unlogged', CASE WHEN r.relpersistence = 'u' AND $1 >= 15 THEN 'true' END] END,
    ARRAY['table', d.refobjid::regclass::text, 'local', quote_ident(a.attname), 'owner', r.owner,
        'sequence', r.local, 'revision', '2',
        'persistence', CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END,
        -- An identity's sequence follows its table, unless it is changed by itself.
        '+persistence', (
            SELECT CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END FROM pg_class
            WHERE d.deptype = 'i' AND $1 >= 15 AND oid = d.refobjid
                AND relpersistence <> r.relpersistence)]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning
UNION ALL
-- The constraints of tables and domains.
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x')],
    (SELECT notes FROM index_notes WHERE oid = i.indexrelid) || ARRAY['revision', '2',
        '+index comment', (
            SELECT description FROM pg_description
            WHERE (objoid, classoid) = (i.indexrelid, 'pg_class'::regclass)),
        'qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident THEN 'key'
                      WHEN i.indexrelid IS NOT NULL THEN 'secondary' END,
        'inherited', CASE WHEN k.conparentid <> 0 THEN pg_partition_root(k.conindid)::text
                          WHEN NOT k.conislocal THEN 'true' END,
        'from', coalesce(r.name,
            '(SELECT NULL::' || format_type(t.typbasetype, t.typtypmod) || ') AS d (value)'),
        'expressions', json_build_array(
            pg_get_expr(k.conbin, k.conrelid), pg_get_expr(i.indpred, i.indrelid))::text]
FROM pg_constraint k LEFT JOIN rel r ON r.oid = k.conrelid LEFT JOIN typ t ON t.oid = k.contypid
LEFT JOIN pg_index i ON i.indexrelid = k.conindid AND k.contype <> 'f',
    pg_get_constraintdef(k.oid) e
WHERE k.oid >= 16384 AND (r.oid IS NOT NULL OR t.oid IS NOT NULL)
    AND (k.contype IN ('p', 'u', 'x', 'c') OR k.contype = 'f' AND k.conparentid = 0)
     AND k.oid = ANY (ARRAY(
        SELECT oid FROM pg_constraint WHERE conrelid = ANY ($2)
        UNION ALL SELECT oid FROM pg_constraint WHERE contypid = ANY ($2))) 
UNION ALL
-- The indexes that belong to no constraint.
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END],
    (SELECT notes FROM index_notes WHERE oid = c.oid) || ARRAY['revision', '2',
        'table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident THEN 'key' ELSE 'secondary' END,
        'inherited', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::text END,
        'expressions', CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN to_json(ARRAY(
            SELECT pg_get_indexdef(c.oid, n, false) FROM generate_series(1, i.indnatts) n
            WHERE i.indkey[n - 1] = 0) || pg_get_expr(i.indpred, i.indrelid))::text END]
FROM rel r JOIN pg_index i ON i.indrelid = r.oid JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT EXISTS (
    SELECT FROM pg_constraint
    WHERE (conrelid, conindid) = (r.oid, c.oid) AND contype IN ('p', 'u', 'x'))
     AND i.indrelid = ANY ($2) 
UNION ALL
-- Triggers, rules, policies, statistics and default privileges.
SELECT o.kind, o.class, o.oid, 0, r.schema, quote_ident(o.name) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', o.definition, 'enabled', CASE o.enabled
        WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' END],
    ARRAY['table', r.name, 'local', quote_ident(o.name), 'from', format('%1$s old, %1$s new', r.name),
        'inherited', CASE WHEN o.definition IS NULL THEN 'true' END,
        'only', CASE WHEN o.differs_from_clones THEN 'ONLY ' END, 'expressions',
        json_build_array(substring(o.definition FROM ' WHEN \((.*)\) EXECUTE FUNCTION '))::text]
FROM rel r JOIN (
    -- A trigger's clone on a partition has only its own state. PostgreSQL 14 calls it internal.
    SELECT 'trigger', tableoid, oid, tgrelid, tgname, tgenabled,
        CASE tgparentid WHEN 0 THEN pg_get_triggerdef(oid) END, (
            SELECT true FROM pg_inherits JOIN pg_trigger c ON c.tgrelid = inhrelid
            WHERE inhparent = g.tgrelid AND c.tgparentid = g.oid AND c.tgenabled <> g.tgenabled
            LIMIT 1)
    FROM pg_trigger g
    WHERE NOT starts_with(tgname, 'walbraid_track_') AND (NOT tgisinternal OR tgparentid <> 0
        AND (tgconstraint = 0 OR (SELECT contype = 't' FROM pg_constraint WHERE oid = tgconstraint)))
         AND tgrelid = ANY ($2) 
    UNION ALL
    SELECT 'rule', tableoid, oid, ev_class, rulename, ev_enabled, rtrim(pg_get_ruledef(oid), ';'),
        NULL
    FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384  AND false 
) o (kind, class, oid, relation, name, enabled, definition, differs_from_clones) ON o.relation = r.oid

UNION ALL
SELECT 'policy', p.tableoid, p.oid, 0, r.schema, quote_ident(p.polname) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', concat(
        'AS ', CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END, ' FOR ', command,
        ' TO ', coalesce(array_to_string(roles.names, ', '), 'PUBLIC'),
        ' USING (' || pg_get_expr(p.polqual, r.oid) || ')',
        ' WITH CHECK (' || pg_get_expr(p.polwithcheck, r.oid) || ')')],
    ARRAY['table', r.name, 'local', quote_ident(p.polname), 'command', command,
        'permissive', CASE WHEN p.polpermissive THEN 'true' END,
        'from', r.name, 'roles', to_json(roles.names)::text, 'expressions',
        json_build_array(pg_get_expr(p.polqual, r.oid), pg_get_expr(p.polwithcheck, r.oid))::text]
FROM rel r JOIN pg_policy p ON p.polrelid = r.oid, LATERAL (
    SELECT array_agg(quote_ident(rolname) ORDER BY rolname) FROM pg_roles
    WHERE oid = ANY (p.polroles)) roles (names), LATERAL (
    SELECT CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
        WHEN 'd' THEN 'DELETE' ELSE 'ALL' END) commands (command)
 WHERE p.polrelid = ANY ($2) 

UNION ALL
SELECT 'statistics', x.tableoid, x.oid, 0, s.schema, s.qualifier || '.' || quote_ident(x.stxname),
    'pg_class'::regclass, r.oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(x.stxowner)),
        'definition', pg_get_statisticsobjdef(x.oid)],
    ARRAY['table', r.name, 'local', quote_ident(x.stxname), 'qualifier', s.qualifier, 'from', r.name,
        'revision', '2', '+statistics target', nullif(x.stxstattarget, -1)::text,
        'expressions', to_json(pg_get_statisticsobjdef_expressions(x.oid))::text]
FROM rel r JOIN pg_statistic_ext x ON x.stxrelid = r.oid JOIN space s ON s.oid = x.stxnamespace
 WHERE x.stxrelid = ANY ($2) 

UNION ALL
SELECT 'default privileges', d.tableoid, d.oid, 0, coalesce(s.schema, ''),
    clause || ' ON ' || objects, NULL, NULL, 0, '{}',
    ARRAY['clause', clause, 'objects', objects, 'owner', owner, 'roles', json_build_array(owner)::text,
        'public', CASE WHEN s.oid IS NULL THEN
            CASE d.defaclobjtype WHEN 'f' THEN 'EXECUTE' WHEN 'T' THEN 'USAGE' END END]
FROM pg_default_acl d LEFT JOIN space s ON s.oid = d.defaclnamespace,
    quote_ident(pg_get_userbyid(d.defaclrole)) owner,
    concat('FOR ROLE ', owner, ' IN SCHEMA ' || s.qualifier) clause,
    jsonb_extract_path_text('{"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES",
        "n": "SCHEMAS", "L": "LARGE OBJECTS"}', d.defaclobjtype::text) objects
WHERE (d.defaclnamespace = 0 OR s.oid IS NOT NULL)  AND false 
) described (a, b, c, d, e, f, g, h, i, j, k);
    END CASE;
END
$objects$;

-- The functions that an object's expressions call, and that only a trusted owner may use.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_calls(class oid, id oid, sub integer) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    tree text;
BEGIN
    CASE class
    WHEN 'pg_attrdef'::regclass THEN tree := (SELECT adbin FROM pg_attrdef WHERE oid = id);
    WHEN 'pg_type'::regclass THEN tree := concat(
        (SELECT typdefaultbin FROM pg_type WHERE oid = id),
        (SELECT format(':funcid %s :funcid %s', rngcanonical::oid, rngsubdiff::oid) FROM pg_range
         WHERE rngtypid = id));
    WHEN 'pg_policy'::regclass THEN
        tree := (SELECT concat(polqual, polwithcheck) FROM pg_policy WHERE oid = id);
    WHEN 'pg_statistic_ext'::regclass THEN
        tree := (SELECT stxexprs FROM pg_statistic_ext WHERE oid = id);
    WHEN 'pg_constraint'::regclass THEN tree := (
        SELECT concat(conbin, indexprs, indpred) FROM pg_constraint k
        LEFT JOIN pg_index ON indexrelid = conindid AND contype <> 'f' WHERE k.oid = id);
    WHEN 'pg_class'::regclass THEN tree := concat(
        (SELECT adbin FROM pg_attrdef WHERE (adrelid, adnum) = (id, sub)),
        (SELECT concat(indexprs, indpred) FROM pg_index WHERE indexrelid = id),
        (SELECT partexprs FROM pg_partitioned_table WHERE partrelid = id AND sub = 0));
    ELSE NULL;
    END CASE;
    IF tree IS NULL OR tree = '' THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT jsonb_agg(DISTINCT p.proname)
        FROM regexp_matches(tree, ':(?:funcid|opfuncid) (\d+)', 'g') call
        JOIN pg_proc p ON p.oid = call[1]::oid JOIN pg_language l ON l.oid = p.prolang
        WHERE NOT (
            lanname IN ('internal', 'c') AND (provolatile = 'i' OR proname IN (
                'gen_random_uuid', 'uuid_generate_v1', 'uuid_generate_v1mc', 'uuid_generate_v4'))
            OR p.oid < 16384 AND (provolatile = 'i'
                OR proname IN ('now', 'clock_timestamp', 'statement_timestamp',
                    'transaction_timestamp', 'nextval', 'random', 'uuidv4', 'uuidv7', 'timezone',
                    'date_part', 'date_trunc', 'extract', 'to_char', 'concat', 'concat_ws',
                    'array_to_string', 'to_tsvector', 'json_build_array', 'json_build_object',
                    'jsonb_build_array', 'jsonb_build_object')
                OR EXISTS (SELECT FROM pg_cast WHERE castfunc = p.oid)
                OR EXISTS (SELECT FROM pg_operator WHERE oprcode = p.oid))));
END
$$;

-- The coverage of each other table that a policy reads, directly or through views and functions.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_reads(policy oid, tab oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        WITH RECURSIVE node (class, id) AS (
            SELECT 'pg_policy'::regclass::oid, policy
            UNION SELECT next.* FROM node, LATERAL (
                SELECT refclassid, refobjid FROM pg_depend
                WHERE (classid, objid) = (node.class, node.id) AND deptype = 'n'
                    AND node.class <> 'pg_class'::regclass
                UNION ALL SELECT tableoid, oid FROM pg_rewrite
                WHERE ev_class = node.id AND rulename = '_RETURN') next)
        SELECT jsonb_agg(walbraid_ddl.name_coverage(walbraid_ddl.table_coverage(id, relkind = 'p')))
        FROM node JOIN pg_class c ON (c.tableoid, c.oid) = (class, id)
        WHERE relkind IN ('r', 'p') AND id <> tab AND id >= 16384);
END
$$;

-- Describes the objects in `wanted`, an array of {top, class, id, sub, reason}. A column's default
-- and identity come with the column. Returns one array for each top.
CREATE OR REPLACE FUNCTION walbraid_ddl.describe(wanted jsonb)
RETURNS TABLE (owning oid, objects jsonb) LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF wanted IS NULL THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH w AS MATERIALIZED (
        SELECT * FROM jsonb_to_recordset(wanted)
            AS w (top oid, class oid, id oid, sub integer, reason text))
    SELECT w.top, jsonb_agg(jsonb_build_object(
        'reason', w.reason, 'schema', o_schema, 'name', o_name,
        -- With the prefix, a consumer of 0.2.0 skips these instead of creating them twice.
        'kind', CASE WHEN o_kind IN ('policy', 'statistics') THEN 'optional ' ELSE '' END || o_kind,
        'address', jsonb_build_array(o_class::int8, o_id::int8, o_sub),
        'parent', CASE WHEN o_parent_class IS NOT NULL THEN
            jsonb_build_array(o_parent_class::int8, o_parent_id::int8, o_parent_sub) END,
        'facts', jsonb_object(o_facts), 'notes', jsonb_object(o_notes), 'needs', used.needs,
        'columns', (
            SELECT jsonb_agg(attname) FROM pg_attribute
            WHERE attrelid = w.top AND attnum > 0 AND attnum = ANY (used.columns || w.sub)),
        'calls', walbraid_ddl.find_calls(o_class, o_id, o_sub),
        'reads', CASE o_kind WHEN 'policy' THEN walbraid_ddl.find_reads(o_id, w.top) END,
        'references', CASE o_kind WHEN 'foreign key' THEN (
            SELECT walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(confrelid, 0))
            FROM pg_constraint WHERE oid = o_id) END))
    FROM walbraid_ddl.read_objects(current_setting('server_version_num')::integer / 10000,
        ARRAY(SELECT DISTINCT top FROM w), (
            SELECT CASE WHEN bool_and(sub > 0) THEN 'columns'
                WHEN bool_and(class = 'pg_constraint'::regclass) THEN 'constraints'
                WHEN bool_and(class = 'pg_class'::regclass AND id <> top AND sub = 0) THEN 'indexes' END
            FROM w))
    JOIN w ON w.class = CASE WHEN o_parent_sub > 0 THEN 1259::oid ELSE o_class END
            AND w.id = CASE WHEN o_parent_sub > 0 AND o_kind <> 'sequence' THEN o_parent_id ELSE o_id END
            AND w.sub = CASE WHEN o_kind = 'sequence' THEN 0 ELSE greatest(o_sub, o_parent_sub) END,
        LATERAL (
            SELECT jsonb_agg(jsonb_build_array(refclassid::int8, refobjid::int8, refobjsubid))
                    FILTER (WHERE deptype = 'n' AND refobjid >= 16384),
                array_agg(refobjsubid) FILTER (WHERE refobjid = w.top)
            FROM pg_depend WHERE (classid, objid, objsubid) = (o_class, o_id, o_sub)
        ) used (needs, columns)
    GROUP BY w.top;
END
$$;

-- The members of a subject that say which object it is. `facts` is its row of the shadow.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_subject(id oid, facts jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN facts - '{space,state,coverage,parents,rewritten}'::text[] || jsonb_build_object(
        'schema', (SELECT nspname FROM pg_namespace WHERE oid = (facts ->> 'space')::oid),
        'arguments', CASE facts ->> 'kind' WHEN 'ROUTINE' THEN
            (SELECT oidvectortypes(proargtypes) FROM pg_proc WHERE oid = id) END,
        'owner', pg_get_userbyid((facts ->> 'owner')::oid),
        'is_superuser', (SELECT rolsuper FROM pg_roles WHERE oid = (facts ->> 'owner')::oid),
        'coverage', walbraid_ddl.name_coverage(facts -> 'coverage'));
END
$$;

-- Subjects for the types, functions and other objects that those in `wanted` need. A subscriber of
-- a publication that lists its tables may lack them.
CREATE OR REPLACE FUNCTION walbraid_ddl.describe_needed(wanted jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    needed oid[];
BEGIN
    IF wanted IS NULL OR NOT EXISTS (SELECT FROM pg_publication WHERE NOT puballtables) THEN
        RETURN NULL;
    END IF;
    needed := ARRAY(
        WITH RECURSIVE w AS (
            SELECT * FROM jsonb_to_recordset(wanted) AS w (top oid, class oid, id oid, sub integer)
        ), node (class, id, sub) AS (
            SELECT class, id, sub FROM w
            UNION
            SELECT next.* FROM node, LATERAL (
                SELECT refclassid, refobjid, refobjsubid FROM pg_depend
                WHERE (classid, objid, objsubid) = (node.class, node.id, node.sub)
                    AND refobjid >= 16384 AND NOT EXISTS (
                        SELECT FROM pg_class WHERE oid = walbraid_ddl.top_of(refclassid, refobjid)
                            AND relkind <> 'S')
                UNION ALL SELECT tableoid, oid, 0 FROM pg_attrdef
                WHERE (adrelid, adnum) = (node.id, node.sub)
                -- A column can own a sequence that only clients call.
                UNION ALL SELECT classid, objid, 0 FROM pg_depend
                WHERE (refclassid, refobjid, refobjsubid) = (node.class, node.id, node.sub)
                    AND node.sub > 0 AND deptype = 'a' AND classid = 'pg_class'::regclass
                    AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0)
                UNION ALL SELECT s.class, s.id, s.sub FROM walbraid_ddl.shadow s
                WHERE s.top = node.id AND node.class = 'pg_type'::regclass) next)
        SELECT id FROM node EXCEPT SELECT top FROM w);
    RETURN (
        WITH found AS MATERIALIZED (SELECT * FROM walbraid_ddl.read_structure(needed))
        SELECT jsonb_agg(walbraid_ddl.name_subject(f.id, f.facts || jsonb_build_object('coverage', (
                SELECT coalesce(jsonb_agg(one), '[]') FROM jsonb_array_elements(f.facts -> 'coverage') one
                JOIN pg_publication p ON p.oid = (one ->> 'publication')::oid AND NOT puballtables)))
            || jsonb_build_object('is_needed', true, 'objects', objects))
        FROM found f JOIN walbraid_ddl.describe((
            SELECT jsonb_agg(jsonb_build_object('top', top, 'class', class, 'id', id, 'sub', sub))
            FROM found)) ON owning = f.id AND f.top = f.id AND f.sub = 0);
END
$$;

-- Sums the key and the changed columns of a rewritten table. Planning a query evaluates constant
-- calls in the table's indexes and statistics, and would run an ordinary owner's functions as the
-- capture's owner. Such a table gets no sum.
CREATE OR REPLACE FUNCTION walbraid_ddl.sum_rows(tab oid, was_unlogged boolean) RETURNS jsonb
LANGUAGE plpgsql SET constraint_exclusion = off SET enable_seqscan = on AS $$
DECLARE
    changed text[];
    summed text[];
    total text;
BEGIN
    WITH a AS (
        SELECT attname::text, attnum, age(xmin) <= 0 AS is_changed FROM pg_attribute
        WHERE attrelid = tab AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v')
    SELECT array_agg(attname ORDER BY attnum) FILTER (WHERE is_changed OR is_whole),
        array_agg(attname ORDER BY attnum)
            FILTER (WHERE is_changed OR is_whole OR conkey IS NULL OR attnum = ANY (conkey))
    INTO changed, summed
    FROM a LEFT JOIN pg_constraint ON conrelid = tab AND contype = 'p',
        (SELECT was_unlogged OR NOT bool_or(is_changed) FROM a) extent (is_whole);
    IF NOT (SELECT rolsuper FROM pg_class c JOIN pg_roles r ON r.oid = relowner WHERE c.oid = tab)
        AND (EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = tab AND stxexprs IS NOT NULL)
            OR EXISTS (
                SELECT FROM pg_index WHERE indrelid = tab
                    AND walbraid_ddl.find_calls('pg_class'::regclass, indexrelid, 0) IS NOT NULL))
    THEN
        RETURN jsonb_build_object('columns', summed, 'changed', changed);
    END IF;
    BEGIN
        EXECUTE format(
            'SELECT concat(count(*), '' '', sum(hashtextextended(row(%s)::text, 0))) FROM ONLY %s',
            (SELECT string_agg(quote_ident(name), ', ') FROM unnest(summed) name), tab::regclass)
        INTO total;
    EXCEPTION WHEN insufficient_privilege OR data_exception THEN
        total := NULL;
    END;
    RETURN jsonb_build_object('columns', summed, 'changed', changed, 'sum', total);
END
$$;
-- Which columns a rewrite gives other values.
--
-- The catalog does not show whether a change of type had a USING expression, so the client's text
-- is searched for one. The text only ever rules a column out, and is not emitted.

-- The ALTER COLUMN TYPE clauses of a query, and whether each is a plain cast. Returns NULL unless
-- they account for every TYPE in it, other than CREATE TYPE.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_type_clauses(query text) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    name constant text := '("[^"]+"|[a-z_][a-z0-9_]*)';
    clauses jsonb;
    found_count integer;
BEGIN
    -- A comment can hide a part of a clause, and an extension's script is not in the text.
    IF query IS NULL OR length(query) > 100000 OR query ~* '\malter\M.*(--|/\*)|\mextension\M' THEN
        RETURN NULL;
    END IF;
    SELECT jsonb_agg(jsonb_build_object(
        'column', (parse_ident(m[1]))[1]::name,
        'is_cast', m[2] IS NOT NULL AND (m[4] IS NULL OR parse_ident(m[4]) = parse_ident(m[1]))
            AND (m[5] IS NULL OR lower(m[5]) = lower(m[3])))), count(*)
    INTO clauses, found_count
    FROM regexp_matches(query, concat('\malter\s+(?:column\s+)?', name, '\s+(?:set\s+data\s+)?type\M',
        '(\s+(\w+)(?:\s+using\s+', name, '(?:\s*::\s*(\w+))?)?\s*(?:[,;]|$))?'), 'gi') m;
    RETURN CASE WHEN found_count = (
        SELECT count(*) FROM regexp_matches(query, '(?<!\mcreate\s)\mtype\M', 'gi')) THEN clauses END;
END
$$;

-- The names of the columns that the current command computes for a table's existing rows. `reason`
-- has the bit 2 for a default or a generation expression, and 4 for a change of type. The trail
-- still describes the columns before the command.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_recomputed(tab oid, reason integer, query text)
RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
DECLARE
    integers constant oid[] := '{int2,int4,int8}'::regtype[];
    clauses jsonb := CASE WHEN reason & 4 <> 0 THEN walbraid_ddl.read_type_clauses(query) END;
    before jsonb := (
        SELECT facts -> 'columns' FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, tab, -3));
BEGIN
    RETURN to_jsonb(ARRAY(
        SELECT attname FROM pg_attribute a, LATERAL (
            SELECT before -> attnum::text, jsonb_build_object('column', attname)) u (was, clause)
        WHERE attrelid = tab AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v'
            AND age(a.xmin) <= 0 AND CASE
                WHEN before IS NULL THEN true
                WHEN was IS NULL THEN atthasdef OR atthasmissing OR attidentity <> ''
                    OR (SELECT typtype = 'd' FROM pg_type WHERE oid = atttypid)
                WHEN attgenerated <> '' THEN reason & 6 <> 0
                WHEN reason & 4 = 0 THEN false
                WHEN clauses IS NULL THEN true
                WHEN clauses @> jsonb_build_array(clause || '{"is_cast": false}') THEN true
                WHEN NOT clauses @> jsonb_build_array(clause) THEN false
                ELSE NOT (atttypid = ANY (integers) AND (was ->> 0)::integer IN (
                    SELECT hashtext(row(attname, former, -1)::text) FROM unnest(integers) former))
                END
        ORDER BY attnum));
END
$$;
-- Privileges, row-level security and comments. Each has its own row of the shadow, with a negative
-- `sub`, because GRANT and COMMENT do not exclude each other or other commands on their object.

-- Roles are named by OID, so that a rename changes nothing. The owner can always grant itself more.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_grants(acl aclitem[], owner oid) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF acl IS NULL OR cardinality(acl) = 0 THEN
        RETURN '[]';
    END IF;
    RETURN (
        SELECT coalesce(jsonb_agg(jsonb_build_array(grantee::int8, privilege_type, is_grantable)
            ORDER BY grantee, privilege_type COLLATE "C"), '[]')
        FROM (SELECT grantee, privilege_type, bool_or(is_grantable) AS is_grantable
              FROM aclexplode(acl) WHERE grantee <> owner GROUP BY 1, 2) g);
END
$$;

-- The privileges that the owner has revoked from itself, or NULL. `code` is that of acldefault.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_withheld(acl aclitem[], code text, owner oid) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT jsonb_agg(privilege_type ORDER BY privilege_type COLLATE "C") FROM (
            SELECT privilege_type FROM aclexplode(acldefault(code::"char", owner)) WHERE grantee = owner
            EXCEPT SELECT privilege_type FROM aclexplode(CASE WHEN cardinality(acl) > 0 THEN acl END)
            WHERE grantee = owner) w);
END
$$;

-- The access rules and comments of these rows of `read_structure`.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_access(objects walbraid_ddl.shadow[])
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
    RETURN QUERY
    WITH holder (top, class, id, sub, place) AS MATERIALIZED (
        SELECT o.top, o.class, o.id, o.sub, NULL::integer FROM unnest(objects) o
        UNION ALL
        -- The sequences of identity columns.
        SELECT o.top, o.class, objid, 0, refobjsubid FROM unnest(objects) o, LATERAL (
            SELECT objid, refobjsubid FROM pg_depend
            WHERE (refclassid, refobjid) = (o.class, o.id) AND refobjsubid > 0 AND deptype = 'i'
                AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0)
                AND classid = o.class OFFSET 0) d
        WHERE o.class = 'pg_class'::regclass AND o.id = o.top AND o.sub = 0
    )
    SELECT h.top, h.class, h.id, -1, jsonb_strip_nulls(jsonb_build_object(
        'kind', 'ACCESS', 'column', place, 'owner', a.owner::int8,
        'grants', walbraid_ddl.list_grants(coalesce(acl, acldefault(code::"char", a.owner)), a.owner),
        'withheld', walbraid_ddl.list_withheld(acl, code, a.owner),
        'has_row_security', nullif(secures, false), 'forces_row_security', nullif(forces, false)))
    FROM holder h, LATERAL (
        SELECT relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END, relowner, relrowsecurity,
            relforcerowsecurity FROM pg_class
        WHERE h.class = 'pg_class'::regclass AND oid = h.id
        UNION ALL SELECT nspacl, 'n', nspowner, false, false FROM pg_namespace
        WHERE h.class = 'pg_namespace'::regclass AND oid = h.id
        UNION ALL SELECT proacl, 'f', proowner, false, false FROM pg_proc
        WHERE h.class = 'pg_proc'::regclass AND oid = h.id
        UNION ALL SELECT typacl, 'T', typowner, false, false FROM pg_type
        WHERE h.class = 'pg_type'::regclass AND oid = h.id OFFSET 0) a (acl, code, owner, secures, forces)
    WHERE h.sub = 0 AND (h.id = h.top OR place IS NOT NULL)
    UNION ALL
    SELECT h.top, h.class, h.id, -1 - 2 * attnum,
        jsonb_build_object('kind', 'ACCESS', 'grants', walbraid_ddl.list_grants(attacl, 1))
    FROM holder h, LATERAL (
        SELECT attnum, attacl FROM pg_attribute
        WHERE attrelid = h.id AND attnum > 0 AND NOT attisdropped AND attacl IS NOT NULL OFFSET 0) a
    WHERE h.class = 'pg_class'::regclass AND h.id = h.top AND h.sub = 0
    UNION ALL
    SELECT h.top, h.class, h.id, -2 - 2 * h.sub, jsonb_strip_nulls(jsonb_build_object(
        'kind', 'COMMENT', 'column', place, 'state', hashtextextended(description, 0)))
    FROM holder h, LATERAL (
        SELECT description FROM pg_description
        WHERE (objoid, classoid, objsubid) = (h.id, h.class, h.sub) OFFSET 0) d;
END
$$;

-- PostgreSQL deletes a row that is back at its initial value, so the row's OID identifies nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_default_privileges() RETURNS SETOF walbraid_ddl.shadow
LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    RETURN QUERY
    SELECT tableoid, tableoid, defaclrole,
        -1 - 2 * (hashtext(concat(defaclobjtype, defaclnamespace)) & 536870911),
        jsonb_build_object('kind', 'ACCESS', 'space', defaclnamespace::int8, 'objects', defaclobjtype,
            'grants', walbraid_ddl.list_grants(defaclacl, defaclrole))
    FROM pg_default_acl;
END
$$;

-- False only if the session's statistics show that this transaction has updated no row of the catalog.
CREATE OR REPLACE FUNCTION walbraid_ddl.may_have_updated(catalog regclass) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN NOT current_setting('track_counts')::boolean OR pg_stat_get_xact_tuples_updated(catalog) > 0;
END
$$;

-- The event trigger names no objects for GRANT, REVOKE and DROP OWNED. These are the ones whose
-- catalog row this transaction may have written, and whose privileges are not those in the shadow.
-- `unknown` is the name of one that the shadow does not hold. The scans test a row's age first,
-- because that needs none of its columns.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_regranted() RETURNS TABLE (found oid, unknown text)
LANGUAGE plpgsql STABLE SET enable_seqscan = on SET enable_hashjoin = off SET enable_mergejoin = off
AS $$
BEGIN
    RETURN QUERY
    SELECT coalesce(s.top, o.id), CASE WHEN s.top IS NULL AND NOT EXISTS (
            SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (o.class, o.id, -1))
        THEN (pg_identify_object(o.class, o.id, 0)).identity END
    FROM (
        SELECT tableoid, oid, -1, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END, relowner,
            relnamespace FROM pg_class
        WHERE walbraid_ddl.may_have_updated('pg_class')
            AND CASE WHEN age(xmin) <= 0 THEN relacl IS NOT NULL END
        UNION ALL SELECT tableoid, oid, -1, nspacl, 'n', nspowner, oid FROM pg_namespace
        WHERE nspacl IS NOT NULL AND age(xmin) <= 0
        UNION ALL SELECT tableoid, oid, -1, proacl, 'f', proowner, pronamespace FROM pg_proc
        WHERE walbraid_ddl.may_have_updated('pg_proc')
            AND CASE WHEN age(xmin) <= 0 THEN proacl IS NOT NULL END
        UNION ALL SELECT tableoid, oid, -1, typacl, 'T', typowner, typnamespace FROM pg_type
        WHERE walbraid_ddl.may_have_updated('pg_type')
            AND CASE WHEN age(xmin) <= 0 THEN typacl IS NOT NULL END
        UNION ALL SELECT 'pg_class'::regclass, attrelid, -1 - 2 * attnum, attacl, NULL, 1::oid,
            (SELECT relnamespace FROM pg_class WHERE oid = attrelid)
        FROM pg_attribute WHERE walbraid_ddl.may_have_updated('pg_attribute')
            AND CASE WHEN age(xmin) <= 0 THEN attacl IS NOT NULL AND attnum > 0 END
    ) o (class, id, sub, acl, code, owner, space) LEFT JOIN LATERAL (
        SELECT top, facts FROM walbraid_ddl.shadow
        WHERE (class, id, sub) = (o.class, o.id, o.sub) OFFSET 0) s ON true
    WHERE (s.facts -> 'grants', s.facts -> 'withheld') IS DISTINCT FROM (
            walbraid_ddl.list_grants(o.acl, o.owner), walbraid_ddl.list_withheld(o.acl, o.code, o.owner))
        AND (s.top IS NOT NULL OR o.space <> pg_my_temp_schema()
            AND (SELECT nspname FROM pg_namespace WHERE oid = o.space)
                NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
            AND NOT EXISTS (
                SELECT FROM pg_init_privs
                WHERE (objoid, classoid, objsubid) = (o.id, o.class, (-1 - o.sub) / 2)
                    AND initprivs = o.acl))
    UNION ALL
    -- A column that has lost its last privilege, or whose row was written without a change. The
    -- table's trail must follow that too.
    SELECT s.top, NULL FROM walbraid_ddl.shadow s
    WHERE s.sub < -2 AND s.sub % 2 = -1 AND s.class = 'pg_class'::regclass AND EXISTS (
        SELECT FROM pg_attribute
        WHERE attrelid = s.id AND attnum = ((-1 - s.sub) / 2)::int2 AND age(xmin) <= 0
        OFFSET 0)
    UNION ALL
    SELECT oid, fdwname::text FROM pg_foreign_data_wrapper WHERE fdwacl IS NOT NULL AND age(xmin) <= 0
    UNION ALL
    SELECT oid, srvname::text FROM pg_foreign_server WHERE srvacl IS NOT NULL AND age(xmin) <= 0;
END
$$;

-- Replaces the OIDs in an ACCESS row by names.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_access(facts jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN facts - '{kind,column,space,objects}'::text[] || jsonb_build_object(
        'owner', pg_get_userbyid((facts ->> 'owner')::oid),
        'grants', (
            SELECT jsonb_agg(jsonb_build_object(
                'role', CASE WHEN role <> 0 THEN pg_get_userbyid(role) END,
                'privilege', one -> 1, 'is_grantable', nullif(one -> 2, 'false'),
                'is_for_producer', CASE WHEN one ->> 1 IN ('SELECT', 'USAGE') AND EXISTS (
                    SELECT FROM pg_proc, aclexplode(proacl)
                    WHERE (proname, pronamespace) = ('read_state', 'walbraid_ddl'::regnamespace::oid)
                        AND grantee = role AND grantee <> proowner) THEN true END))
            FROM jsonb_array_elements(facts -> 'grants') one, LATERAL (
                SELECT (one ->> 0)::oid) r (role)));
END
$$;

-- Updates the shadow's default privileges, and returns an entry for each one that changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_default_privileges() RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    entries jsonb;
BEGIN
    WITH differing AS MATERIALIZED (
        SELECT class, id, sub, n.facts AS now, w.facts AS was
        FROM walbraid_ddl.read_default_privileges() n FULL JOIN (
            SELECT * FROM walbraid_ddl.shadow WHERE top = 'pg_default_acl'::regclass::oid) w
        USING (class, id, sub) WHERE n.facts IS DISTINCT FROM w.facts
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow s USING differing d
        WHERE (s.class, s.id, s.sub) = (d.class, d.id, d.sub) AND now IS NULL
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT class, class, id, sub, now FROM differing WHERE now IS NOT NULL
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    )
    SELECT jsonb_agg(jsonb_build_object(
        'subject', jsonb_build_object('kind', 'DEFAULT PRIVILEGES', 'schema', nspname,
            'name', '{"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES", "n": "SCHEMAS",
                "L": "LARGE OBJECTS"}'::jsonb -> code,
            'owner', rolname, 'is_superuser', rolsuper,
            'coverage', walbraid_ddl.name_coverage(
                CASE WHEN space <> 0 THEN walbraid_ddl.object_coverage(space, space) END)),
        'rules', jsonb_build_array(jsonb_build_object(
            'now', walbraid_ddl.name_access(coalesce(now, initial)),
            'former', walbraid_ddl.name_former_access(coalesce(was, initial), now)))))
    INTO entries
    FROM differing JOIN pg_roles r ON r.oid = id CROSS JOIN LATERAL (
        SELECT (coalesce(now, was) ->> 'space')::oid, coalesce(now, was) ->> 'objects') o (space, code)
    LEFT JOIN pg_namespace n ON n.oid = space, jsonb_build_object('grants',
        walbraid_ddl.list_grants(
            CASE WHEN space = 0 AND code IN ('f', 'T') THEN acldefault(code::"char", id) END, id)) initial
    WHERE space = 0 OR n.oid IS NOT NULL;
    PERFORM walbraid_ddl.note_grantees(jsonb_agg(facts)) FROM walbraid_ddl.read_default_privileges();
    RETURN entries;
END
$$;

-- Updates the shadow's access rules and comments of these objects, whose other rows must be current.
-- Returns an entry for each object in which they changed, or that `subjects` describe whole.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_access(tops oid[], subjects jsonb) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    wholes oid[] := ARRAY(
        SELECT id::oid FROM jsonb_path_query(subjects,
            '$[*].objects[*] ? (@.parent == null && !(@.reason == "changed")).address[1]') j,
            LATERAL (SELECT j::int8) i (id));
    -- A subscriber may drop and create these, and then needs their comments again.
    described oid[] := ARRAY(
        SELECT j::int8::oid FROM jsonb_path_query(subjects,
            '$[*].objects[*] ? (@.parent != null && @.address[2] == 0).address[1]') j);
    changes jsonb;
BEGIN
    tops := tops || wholes;
    WITH pair AS MATERIALIZED (
        SELECT top, class, id, sub, (array_agg(facts) FILTER (WHERE NOT is_now))[1] AS was,
            (array_agg(facts) FILTER (WHERE is_now))[1] AS now
        FROM (SELECT *, true AS is_now FROM walbraid_ddl.read_access(ARRAY(
                  SELECT s FROM walbraid_ddl.shadow s WHERE top = ANY (tops) AND sub >= 0))
              UNION ALL SELECT *, false FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub < 0) u
        GROUP BY 1, 2, 3, 4
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM walbraid_ddl.shadow s
                    WHERE (s.class, s.id, s.sub) = (p.class, p.id, p.sub))
            FROM pair p WHERE now IS NULL))
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT top, class, id, sub, now FROM pair WHERE now IS NOT NULL AND was IS DISTINCT FROM now
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    )
    SELECT jsonb_agg(p) INTO changes FROM pair p
    WHERE was IS DISTINCT FROM now OR top = ANY (wholes) OR sub % 2 = 0 AND id = ANY (described);
    IF changes IS NULL THEN
        RETURN NULL;
    ELSIF changes @? '$[*].now.grants[*]' THEN
        PERFORM walbraid_ddl.note_grantees(jsonb_path_query_array(changes, '$[*].now'));
    END IF;
    RETURN (
        WITH entry AS (
            SELECT c.top, jsonb_agg(jsonb_build_object('part', part,
                    'now', walbraid_ddl.name_access(coalesce(now, '{}')),
                    'former', walbraid_ddl.name_former_access(
                        coalesce(was, CASE WHEN c.sub < -1 THEN '{}'::jsonb END), now))
                    ORDER BY c.sub DESC) FILTER (WHERE c.sub % 2 <> 0) AS rules,
                jsonb_agg(jsonb_build_object('part', part, 'is_changed', was IS DISTINCT FROM now,
                    'text', (SELECT description FROM pg_description
                             WHERE (objoid, classoid, objsubid) = (c.id, c.class, number))))
                    FILTER (WHERE c.sub % 2 = 0) AS comments
            FROM jsonb_to_recordset(changes)
                AS c (top oid, class oid, id oid, sub integer, was jsonb, now jsonb), LATERAL (
                SELECT (-1 - c.sub) / 2, (coalesce(now, was) ->> 'column')::integer) n (number, place),
            LATERAL (
                SELECT CASE WHEN s.id <> s.top OR s.sub > 0 THEN jsonb_build_object(
                    'kind', CASE WHEN place IS NULL THEN facts ->> 'kind' ELSE 'IDENTITY' END,
                    'name', facts -> 'name') END
                FROM walbraid_ddl.shadow s
                WHERE s.class = c.class AND s.id = CASE WHEN place IS NULL THEN c.id ELSE c.top END
                    AND s.sub = coalesce(place, number) AND (place IS NULL OR now IS NOT NULL
                        OR EXISTS (SELECT FROM pg_class WHERE oid = c.id))
                OFFSET 0) p (part)
            GROUP BY c.top)
        SELECT jsonb_agg(jsonb_build_object('rules', rules, 'comments', comments,
            'subject', walbraid_ddl.name_subject(e.top, CASE facts ->> 'kind' WHEN 'TABLE' THEN facts
                ELSE facts || jsonb_build_object('coverage',
                    walbraid_ddl.object_coverage(e.top, (facts ->> 'space')::oid)) END)) ORDER BY e.top)
        FROM entry e, LATERAL (
            SELECT facts FROM walbraid_ddl.shadow WHERE top = e.top AND id = top AND sub = 0 OFFSET 0) t);
END
$$;
-- The publisher's roles. ALTER ROLE fires no event trigger, so a subscriber may know a role only by
-- a former name. A revocation therefore applies to every name that the role has had.

-- Remembers the present names of the grantees in these ACCESS facts. Each transaction writes its own
-- rows, so that none waits for another.
CREATE OR REPLACE FUNCTION walbraid_ddl.note_grantees(facts jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO walbraid_ddl.shadow
    SELECT 0, 'pg_authid'::regclass, role, hashtext(concat(name, pg_current_xact_id())) & 2147483647,
        jsonb_build_object('role', name)
    FROM (SELECT DISTINCT one::int8::oid FROM jsonb_path_query(facts, '$[*].grants[*][0]') one) g (role),
        pg_get_userbyid(role) name
    WHERE role <> 0 AND NOT EXISTS (
        SELECT FROM walbraid_ddl.shadow s
        WHERE (s.class, s.id) = ('pg_authid'::regclass::oid, role) AND s.facts ->> 'role' = name
        OFFSET 0)
    ON CONFLICT DO NOTHING;
END
$$;

-- Like `name_access` of `was`, with each grant that `now` lacks also under its role's former names.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_former_access(was jsonb, now jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    named jsonb := walbraid_ddl.name_access(was);
BEGIN
    IF coalesce(was -> 'grants', '[]') = '[]' THEN
        RETURN named;
    END IF;
    RETURN named || jsonb_build_object('grants', (named -> 'grants') || (
        SELECT coalesce(jsonb_agg(DISTINCT facts || jsonb_build_object(
            'privilege', one -> 1, 'is_grantable', nullif(one -> 2, 'false'))), '[]')
        FROM (SELECT jsonb_array_elements(was -> 'grants')
              EXCEPT SELECT jsonb_array_elements(now -> 'grants')) revoked (one), LATERAL (
            SELECT facts FROM walbraid_ddl.shadow
            WHERE (class, id) = ('pg_authid'::regclass::oid, (one ->> 0)::oid)
                AND facts ->> 'role' <> pg_get_userbyid(id) OFFSET 0) s
        -- A grant that has only gained its grant option was not revoked.
        WHERE NOT EXISTS (
            SELECT FROM jsonb_array_elements(now -> 'grants') kept
            WHERE kept = jsonb_set(one, '{2}', 'true'))));
END
$$;

-- With these, a subscriber can tell its own roles from the publisher's. NULL if there are too many.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_roles() RETURNS jsonb
LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(rolname), '[]')
        FROM (SELECT rolname FROM pg_roles WHERE NOT starts_with(rolname, 'pg_') LIMIT 1001) r
        HAVING count(*) <= 1000);
END
$$;
-- publisher.keyless_tables = "full": a published table has REPLICA IDENTITY FULL while it has no
-- key. That applies to the publications that are labels of enum walbraid_ddl.keyless_publication,
-- which every kind of dump keeps.
CREATE OR REPLACE FUNCTION walbraid_ddl.keep_identities(event text, tag text) RETURNS void
LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    publications name[];
    installs text := current_setting('walbraid.installs', true);
    tables oid[];
    one record;
BEGIN
    -- ALTER TABLE is handled at its end, after the capture has described it.
    IF event <> 'ddl_command_end' AND (event <> 'sql_drop' OR tag = 'ALTER TABLE') THEN
        RETURN;
    END IF;
    publications := ARRAY(
        SELECT enumlabel FROM pg_enum
        WHERE enumtypid = (SELECT to_regtype('walbraid_ddl.keyless_publication')));
    IF publications = '{}' THEN
        RETURN;
    ELSIF event = 'sql_drop' THEN
        tables := ARRAY(
            WITH dropped AS (SELECT * FROM pg_event_trigger_dropped_objects() WHERE NOT is_temporary)
            SELECT to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid
            FROM dropped WHERE object_type IN ('table column', 'table constraint')
            UNION SELECT oid FROM pg_class
            WHERE relreplident = 'i' AND EXISTS (SELECT FROM dropped WHERE object_type = 'index'));
    ELSIF tag IN ('CREATE PUBLICATION', 'ALTER PUBLICATION') THEN
        tables := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    ELSE
        tables := ARRAY(
            SELECT walbraid_ddl.top_of(classid, objid) FROM pg_event_trigger_ddl_commands()
            WHERE classid IN ('pg_class'::regclass, 'pg_constraint'::regclass)
                AND schema_name <> 'pg_temp');
    END IF;
    IF tables = '{}' THEN
        RETURN;
    END IF;
    -- The capture must not report the comments.
    PERFORM set_config('walbraid.installs', 'on', true);
    FOR one IN
        WITH RECURSIVE tree (id) AS (
            SELECT unnest(tables)
            UNION SELECT inhrelid
            FROM tree, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = id OFFSET 0) i
        ), published (id, root, publication) AS (
            SELECT id, (covering ->> 'root')::oid, to_jsonb(p) || covering
            FROM tree, LATERAL (
                SELECT relkind FROM pg_class
                WHERE oid = id AND oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
                OFFSET 0) c,
                jsonb_array_elements(walbraid_ddl.table_coverage(id, relkind = 'p')) covering
            JOIN pg_publication p ON p.oid = (covering ->> 'publication')::oid
            WHERE pubname = ANY (publications) AND (pubupdate OR pubdelete)
                AND (relkind = 'r' OR covering -> 'level' = '1'))
        SELECT c.oid::regclass AS name, relname, lacks_key,
    relreplident = 'f' AS is_full, former,
    lists_columns AND lacks_key
        OR current_setting('server_version_num')::integer >= 180000 AND EXISTS (
            SELECT FROM pg_attribute
            WHERE attrelid = c.oid AND NOT attisdropped
                AND (attgenerated = 'v' OR attgenerated = 's' AND omits_stored)
                AND (lacks_key OR relreplident = 'f' OR attnum = ANY (key_columns))
    ) AS has_hidden_column,
    format('COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY FULL', reltype::regtype,
        concat_ws(E'\n', users_note, 'walbraid set REPLICA IDENTITY FULL instead of '
            || CASE relreplident WHEN 'n' THEN 'NOTHING' ELSE 'DEFAULT' END),
        c.oid::regclass) AS set_full,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        bool_or(publication ->> 'pubgencols' <> 's') AS omits_stored,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text
    LOOP
        IF one.lacks_key AND NOT one.is_full THEN
            EXECUTE one.set_full;
        ELSIF one.former IS NULL THEN
            NULL;
        -- Asking for FULL changes no catalog if the table has it, so only the command's text shows it.
        ELSIF NOT one.is_full OR strpos(
            regexp_replace(lower(current_query() COLLATE "C"), '[\s"]+', ' ', 'g'),
            regexp_replace(lower(one.relname || ' replica identity full'), '[\s"]+', ' ', 'g')) > 0
        THEN
            EXECUTE one.forget_former;
        ELSIF NOT one.lacks_key AND one.former = 'DEFAULT' THEN
            EXECUTE one.set_former;
        END IF;
        IF one.has_hidden_column AND one.is_full AND one.lacks_key THEN
            RAISE WARNING 'UPDATE and DELETE fail on published table %', one.name USING
                DETAIL = 'It has no key, and REPLICA IDENTITY FULL includes columns that are not '
                    'published: generated ones, or those outside a column list.',
                HINT = 'Add a primary key.';
        END IF;
    END LOOP;
    PERFORM set_config('walbraid.installs', coalesce(installs, ''), true);
END
$$;
-- The event triggers: they compare the catalog with the shadow, and emit the differences.

-- Removes the dropped objects from the shadow, and returns a subject for each one that needs a
-- statement. Objects that the shadow does not hold belong to the role that drops them.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_drops(was_rebuilt boolean) RETURNS jsonb
LANGUAGE plpgsql SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    actor jsonb := (
        SELECT jsonb_build_object('owner', rolname, 'is_superuser', rolsuper) FROM pg_roles
        WHERE rolname = coalesce(nullif(current_setting('role'), 'none'), session_user));
    subjects jsonb;
BEGIN
    WITH dropped AS MATERIALIZED (
        SELECT d.*, coalesce(d.schema_name, d.address_names[1]) AS schema, s.*
        FROM pg_event_trigger_dropped_objects() WITH ORDINALITY d LEFT JOIN LATERAL (
            SELECT * FROM walbraid_ddl.shadow WHERE (class, id, sub) = (classid, objid, objsubid)
            -- REINDEX CONCURRENTLY gives an index another OID.
            UNION ALL SELECT * FROM walbraid_ddl.shadow
            WHERE object_type = 'index' AND original AND facts ->> 'kind' = 'INDEX'
                AND facts ->> 'name' = object_name AND top IN (
                    SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace(quote_ident(schema_name)))
            LIMIT 1) s ON true
        WHERE NOT is_temporary
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s
                ON (s.class, s.id) = (coalesce(d.class, classid), coalesce(d.id, objid))
                    AND s.sub IN (objsubid, -1 - 2 * objsubid, -2 - 2 * objsubid)
            UNION SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s USING (top)
            WHERE d.top = d.id AND d.sub = 0))
    )
    SELECT jsonb_agg(CASE WHEN t.facts IS NULL THEN
            actor || jsonb_build_object('kind', upper(object_type), 'schema', d.schema,
                'name', object_name, 'coverage', walbraid_ddl.name_coverage(
                    CASE WHEN object_type <> 'index' THEN walbraid_ddl.object_coverage(
                        0, to_regnamespace(quote_ident(d.schema))) END))
        ELSE walbraid_ddl.name_subject(t.id, t.facts) || jsonb_build_object('schema', d.schema)
            || CASE WHEN t.facts ->> 'kind' IN ('TYPE', 'DOMAIN') THEN
                jsonb_build_object('coverage', walbraid_ddl.name_coverage(NULL)) ELSE '{}' END
            || jsonb_build_object('of_type', (
                SELECT reloftype::regtype::text FROM pg_class WHERE oid = t.id AND reloftype <> 0))
        END || jsonb_build_object('drops', jsonb_build_array(jsonb_build_object(
            'kind', coalesce(d.facts ->> 'kind', CASE object_type WHEN 'default value' THEN 'DEFAULT'
                WHEN 'statistics object' THEN 'STATISTICS' ELSE upper(object_type) END),
            'part', CASE WHEN d.top <> d.id OR d.sub > 0 THEN d.facts ->> 'name'
                WHEN d.top IS NULL AND t.facts IS NOT NULL THEN d.address_names[3] END,
            'identity', CASE WHEN d.facts ->> 'kind' IN ('ROUTINE', 'POLICY', 'STATISTICS')
                OR d.facts IS NULL THEN object_identity END,
            'is_implied', CASE WHEN d.facts IS NULL OR object_type = 'sequence' THEN NOT original
                ELSE NOT (original OR normal) OR d.facts -> 'is_inherited' = 'true' IS TRUE END)))
        ORDER BY ordinality DESC)
    INTO subjects
    FROM dropped d LEFT JOIN LATERAL (
        SELECT * FROM walbraid_ddl.shadow s
        WHERE s.id = s.top AND s.sub = 0 AND s.top = coalesce(d.top,
            CASE WHEN object_type IN ('default value', 'policy', 'rule') THEN
                to_regclass(format('%I.%I', address_names[1], address_names[2])) END)
        OFFSET 0) t ON true
    WHERE CASE
        WHEN d.facts IS NOT NULL THEN (original OR normal OR d.facts ->> 'kind' = 'TABLE')
            AND object_type NOT IN ('view column', 'materialized view column')
        WHEN object_type = 'default value' THEN normal AND NOT original AND t.facts IS NOT NULL
        WHEN object_type IN ('policy', 'rule') THEN
            (original OR normal) AND t.facts IS NOT NULL AND address_names[3] <> '_RETURN'
        WHEN object_type = 'index' THEN was_rebuilt AND original
        ELSE (original OR normal) AND (starts_with(object_type, 'text search') OR object_type IN (
            'aggregate', 'cast', 'foreign table', 'operator', 'operator class', 'operator family',
            'statistics object', 'type')) END;
    RETURN (SELECT jsonb_agg(one || jsonb_build_object('former_coverage', one -> 'coverage') ORDER BY place)
            FROM jsonb_array_elements(subjects) WITH ORDINALITY u (one, place));
END
$$;

-- Adds what a command on these objects can also change.
CREATE OR REPLACE FUNCTION walbraid_ddl.widen(tops oid[], tag text) RETURNS oid[]
LANGUAGE plpgsql STABLE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
    IF tag LIKE '% PUBLICATION' THEN
        RETURN ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    ELSIF tag LIKE '% EXTENSION' THEN
        RETURN tops || ARRAY(SELECT unnest(ARRAY[oid, extnamespace]) FROM pg_extension);
    ELSIF tag = 'ALTER TYPE' THEN
        -- Its typed tables.
        tops := tops || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_type'::regclass AND refobjid = ANY (tops) AND deptype = 'n'
                AND classid = 'pg_class'::regclass AND objsubid = 0);
    ELSIF tag = 'ALTER TABLE' THEN
        -- A partition that was detached, and the foreign keys that a type change rebuilt.
        tops := tops || ARRAY(
            SELECT id FROM walbraid_ddl.shadow
            WHERE facts ? 'parents' AND facts -> 'parents' ?| tops::text[]
        ) || ARRAY(
            SELECT (SELECT conrelid FROM pg_constraint
                    WHERE oid = d.objid AND contype = 'f' AND conparentid = 0)
            FROM (SELECT classid, objid FROM pg_depend
                  WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (tops)
                      AND deptype = 'n' OFFSET 0) d
            WHERE d.classid = 'pg_constraint'::regclass AND NOT EXISTS (
                SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (d.classid, d.objid, 0)
                OFFSET 0));
    END IF;
    tops := ARRAY(
        WITH RECURSIVE tree (id) AS (
            SELECT unnest(tops)
            UNION SELECT inhrelid
            FROM tree, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = id OFFSET 0) i)
        SELECT id FROM tree WHERE id IS NOT NULL);
    RETURN tops || ARRAY(
        SELECT objid FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (tops) AND deptype = 'a'
            AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0));
END
$$;

-- Updates the shadow of these objects, and returns a subject for each one that changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_changes(tops oid[], describes boolean) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    changes jsonb;
    wanted jsonb;
    subjects jsonb;
BEGIN
    PERFORM walbraid_ddl.note_touched(tops);
    -- Catalog queries see the transaction's snapshot, which can lack another session's command.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        PERFORM FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub >= 0 FOR SHARE SKIP LOCKED;
        IF EXISTS (SELECT FROM unnest(tops) u WHERE u::regclass::text <> u::text
                       AND (SELECT count(*) FROM pg_class WHERE oid = u) <> 1) THEN
            RAISE serialization_failure USING
                message = 'the table was changed after this transaction began';
        END IF;
    END IF;
    WITH pair AS MATERIALIZED (
        SELECT top, class, id, sub, (array_agg(facts) FILTER (WHERE NOT is_now))[1] AS was,
            (array_agg(facts) FILTER (WHERE is_now))[1] AS now
        FROM (SELECT *, true AS is_now FROM walbraid_ddl.read_structure(tops)
              UNION ALL SELECT *, false FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub >= 0) u
        GROUP BY 1, 2, 3, 4
    ), differing AS MATERIALIZED (
        SELECT * FROM pair WHERE was IS DISTINCT FROM now
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM walbraid_ddl.shadow s
                    WHERE (s.class, s.id, s.sub) = (d.class, d.id, d.sub))
            FROM differing d WHERE now IS NULL))
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT top, class, id, sub, now FROM differing WHERE now IS NOT NULL
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    ), matched AS (
        -- An index or constraint that was rebuilt under its name is the same one.
        SELECT top, class, id, sub, now, coalesce(was, first_value(was) OVER namesakes) AS was,
            now IS NULL AND count(now) OVER namesakes > 0 AS is_replaced
        FROM differing WINDOW namesakes AS (
            PARTITION BY top, coalesce(now, was) ->> 'kind', coalesce(now, was) ->> 'name'
            ORDER BY now IS NOT NULL ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)
    )
    SELECT (SELECT jsonb_agg(m) FROM matched m WHERE NOT is_replaced), (
        SELECT jsonb_agg(jsonb_build_object('top', top, 'class', class, 'id', id, 'sub', sub,
            'reason', reason))
        FROM (
            SELECT DISTINCT ON (class, id, sub) * FROM (
                SELECT top, class, id, sub, CASE WHEN was IS NULL THEN 'new' ELSE 'changed' END
                FROM matched WHERE now IS NOT NULL AND (was -> 'state', was -> 'is_clustered')
                    IS DISTINCT FROM (now -> 'state', now -> 'is_clustered')
                UNION ALL
                SELECT p.top, p.class, p.id, p.sub, NULL FROM pair p JOIN differing d USING (top)
                WHERE p.now IS NOT NULL AND d.now ->> 'kind' = 'TABLE'
                    AND (NOT d.was -> 'coverage' @> (d.now -> 'coverage')
                        OR (d.was -> 'name', d.was -> 'space') <> (d.now -> 'name', d.now -> 'space'))
            ) u (top, class, id, sub, reason) ORDER BY class, id, sub, reason) u)
    INTO changes, wanted;
    IF changes IS NULL OR NOT describes THEN
        RETURN NULL;
    END IF;
    WITH change AS (
        SELECT *, top = id AND sub = 0 AS is_whole, CASE WHEN now IS NULL THEN (
            SELECT jsonb_build_object('to', conname, 'kind', CASE contype WHEN 'p' THEN 'PRIMARY KEY' ELSE 'UNIQUE' END)
            FROM pg_constraint WHERE (conrelid, conindid) = (top, id) AND contype IN ('p', 'u')
        ) END AS adoption
        FROM jsonb_to_recordset(changes) AS c (top oid, id oid, sub integer, was jsonb, now jsonb)
    ), subject AS (
        SELECT top, bool_or(is_whole AND was IS NULL) AS is_new,
            (array_agg(was) FILTER (WHERE is_whole))[1] AS was,
            -- Only a concurrent build commits its index before the command ends.
            bool_or(was IS NULL AND now ->> 'kind' = 'INDEX' AND EXISTS (
                SELECT FROM pg_attribute WHERE (attrelid, attnum) = (id, 1) AND age(xmin) > 0
                OFFSET 0)) AND count(*) = 1 AS is_concurrent,
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'from', was -> 'name',
                    'to', now -> 'name', 'is_implied', was -> 'is_inherited', 'schema', (
                        SELECT nspname FROM pg_namespace WHERE oid = (was ->> 'space')::oid)
                ) || coalesce(adoption, '{}') ORDER BY is_whole DESC)
                FILTER (WHERE was -> 'name' <> now -> 'name' AND NOT was ? 'home' OR adoption IS NOT NULL
                    OR was -> 'space' <> now -> 'space' AND was ->> 'kind' <> 'EXTENSION') AS renames,
            -- Statistics that are renamed or moved are created again.
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'part', was -> 'name', 'identity', (
                    SELECT format('%I.%I', nspname, was ->> 'name') FROM pg_namespace
                    WHERE oid = (was ->> 'home')::oid)))
                FILTER (WHERE now IS NULL AND was ->> 'kind' IN ('INDEX', 'POLICY') AND adoption IS NULL
                    OR was ? 'home' AND (was -> 'name', was -> 'home') <> (now -> 'name', now -> 'home')
                ) AS drops
        FROM change GROUP BY top
    )
    SELECT jsonb_agg(walbraid_ddl.name_subject(s.top, t.facts) || jsonb_build_object(
        'is_new', is_new, 'is_concurrent', nullif(is_concurrent, false),
        'renames', renames, 'drops', drops, 'objects', objects,
        'former_coverage', CASE WHEN NOT is_new THEN walbraid_ddl.name_coverage(
            -- A type keeps its place on the subscriber after the last table has stopped using it.
            CASE WHEN t.facts ->> 'kind' NOT IN ('TYPE', 'DOMAIN') OR objects IS NOT NULL
                THEN coalesce(s.was, t.facts) -> 'coverage' END) END,
        'checksum', CASE WHEN s.was ? 'rewritten' AND t.facts ->> 'kind' = 'TABLE'
                AND NOT t.facts ? 'is_unlogged' AND t.facts -> 'coverage' <> '[]'
            THEN walbraid_ddl.sum_rows(s.top, s.was ? 'is_unlogged')
                || jsonb_build_object('recomputed', s.was -> 'rewritten',
                    'was_unlogged', s.was ? 'is_unlogged') END) ORDER BY s.top)
    INTO subjects
    FROM subject s LEFT JOIN walbraid_ddl.describe(wanted) ON owning = s.top, LATERAL (
        SELECT facts FROM walbraid_ddl.shadow WHERE top = s.top AND id = top AND sub = 0 OFFSET 0) t;
    RETURN subjects || coalesce(walbraid_ddl.describe_needed(wanted), '[]');
END
$$;

-- With these settings, every server prints a definition or a value alike. The statistics of the
-- catalog lag behind a migration, so the planner is kept from scanning it.
CREATE OR REPLACE FUNCTION walbraid_ddl.handle_event(event text, tag text, zone text) RETURNS void
LANGUAGE plpgsql
SET DateStyle = ISO SET IntervalStyle = postgres SET TimeZone = UTC SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' SET standard_conforming_strings = on
SET quote_all_identifiers = on SET row_security = off SET jit = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off AS $$
DECLARE
    early text := CASE WHEN tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN 'query'
        WHEN tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'script' END;
    tops oid[];
    others oid[];
    unknown text[];
    subjects jsonb;
    access jsonb;
    reports jsonb;
    context text;
BEGIN
    IF event = 'ddl_command_start' THEN
        -- DROP INDEX CONCURRENTLY refuses a transaction that has written.
        IF tag <> 'DROP INDEX' THEN
            PERFORM walbraid_ddl.refresh_shadow();
        END IF;
        IF early IS NOT NULL THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'opens', early));
        END IF;
        RETURN;
    ELSIF event = 'table_rewrite' THEN
        tops := ARRAY[pg_event_trigger_table_rewrite_oid()];
        -- The command of a client has only the lines of this function, its call and its caller.
        GET DIAGNOSTICS context = PG_CONTEXT;
        UPDATE walbraid_ddl.shadow SET facts = facts || jsonb_build_object('rewritten',
            walbraid_ddl.list_recomputed(tops[1], pg_event_trigger_table_rewrite_reason(), CASE
                WHEN tag = 'ALTER TABLE' AND cardinality(string_to_array(context, chr(10))) = 3
                THEN current_query() END))
        WHERE (class, id, sub) = ('pg_class'::regclass::oid, tops[1], 0);
        RETURN;
    ELSIF event = 'sql_drop' THEN
        subjects := walbraid_ddl.capture_drops(tag = 'DROP INDEX' AND walbraid_ddl.refresh_shadow());
    ELSE
        IF tag IN ('GRANT', 'REVOKE', 'DROP OWNED') THEN
            SELECT array_agg(DISTINCT f.found),
                array_agg(DISTINCT f.unknown) FILTER (WHERE f.unknown IS NOT NULL)
            INTO others, unknown FROM walbraid_ddl.find_regranted() f;
            PERFORM walbraid_ddl.note_touched(others);
        END IF;
        -- A release that cannot apply access rules and comments relies on their reports.
        SELECT array_agg(owning) FILTER (WHERE is_carried OR is_described AND classid IS NOT NULL
                AND (command_tag <> 'COMMENT' OR object_type IN ('index', 'table constraint'))),
            others || array_agg(owning) FILTER (WHERE command_tag = 'COMMENT'),
            jsonb_agg(DISTINCT jsonb_build_object('is_described', is_described,
                'object', concat_ws(' ', lower(object_type), replace(coalesce(object_identity,
                    unknown[1] || CASE WHEN cardinality(unknown) > 1 THEN ' and others' ELSE '' END),
                    '"', '')),
                'coverage', CASE WHEN schema_name IS NOT NULL OR owning <> objid THEN
                    walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(
                        owning, to_regnamespace(quote_ident(schema_name)))) END,
                'is_compared', command_tag IN ('COMMENT', 'GRANT', 'REVOKE',
                        'ALTER DEFAULT PRIVILEGES', 'REFRESH MATERIALIZED VIEW')
                    OR object_type IN ('policy', 'rule', 'statistics object')
                    OR command_tag <> 'SECURITY LABEL' AND (starts_with(object_type, 'text search')
                        OR object_type IN ('access method', 'aggregate', 'cast', 'conversion',
                            'foreign-data wrapper', 'foreign table', 'operator', 'operator class',
                            'operator family', 'server', 'type'))))
            FILTER (WHERE NOT is_carried)
        INTO tops, others, reports
        FROM pg_event_trigger_ddl_commands(), walbraid_ddl.top_of(classid, objid) owning, LATERAL (
            SELECT command_tag NOT IN ('COMMENT', 'SECURITY LABEL', 'REFRESH MATERIALIZED VIEW')
                AND object_type NOT IN ('aggregate', 'foreign table', 'foreign table column')
                AND classid = ANY ('{pg_class,pg_constraint,pg_trigger,pg_type,pg_proc,pg_namespace,
                    pg_extension,pg_collation}'::regclass[]) IS TRUE
                AND NOT EXISTS (
                    SELECT FROM pg_type WHERE (tableoid, oid) = (classid, objid)
                        AND (typtype NOT IN ('e', 'd', 'c', 'r', 'm') OR EXISTS (
                            SELECT FROM pg_range WHERE rngtypid = owning AND rngcanonical <> 0))), CASE
                WHEN command_tag IN ('GRANT', 'REVOKE') THEN unknown IS NULL AND object_type IN (
                    'TABLE', 'SEQUENCE', 'FUNCTION', 'PROCEDURE', 'ROUTINE', 'SCHEMA', 'TYPE', 'DOMAIN')
                WHEN command_tag = 'COMMENT' THEN EXISTS (
                    SELECT FROM walbraid_ddl.shadow
                    WHERE (class, id) = (classid, objid) AND sub IN (objsubid, -1)
                    UNION ALL SELECT FROM walbraid_ddl.shadow s
                    WHERE object_type IN ('index', 'table constraint') AND s.top = owning)
                WHEN object_type IN ('policy', 'statistics object') THEN EXISTS (
                    SELECT FROM walbraid_ddl.shadow s WHERE s.top = owning)
                ELSE command_tag = 'ALTER DEFAULT PRIVILEGES' END) c (is_carried, is_described)
        WHERE NOT in_extension AND tag NOT LIKE '% PUBLICATION' AND tag NOT LIKE '% SUBSCRIPTION'
            AND coalesce(schema_name, '') NOT IN ('pg_temp', 'walbraid', 'walbraid_ddl')
            -- Any role can make this setting, so it hides only what `schema diff` compares.
            AND NOT (command_tag IN ('COMMENT', 'GRANT', 'REVOKE')
                AND current_setting('walbraid.installs', true) IS NOT DISTINCT FROM 'on');
        IF tag = 'ALTER TABLE' THEN
            -- The command does not name a rule that it enables or disables.
            SELECT nullif(coalesce(reports, '[]') || coalesce(jsonb_agg(jsonb_build_object(
                    'object', format('rule %s on %s', rulename, replace(ev_class::regclass::text, '"', '')),
                    'is_compared', true,
                    'coverage', walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(ev_class, 0)))),
                '[]'), '[]')
            INTO reports FROM pg_rewrite
            WHERE ev_class = ANY (tops) AND rulename <> '_RETURN' AND age(xmin) <= 0;
        ELSIF tag = 'DROP OWNED' THEN
            tops := ARRAY(SELECT polrelid FROM pg_policy WHERE age(xmin) <= 0);
        END IF;
        IF tops IS NOT NULL OR tag LIKE '% PUBLICATION' OR early = 'script' THEN
            tops := walbraid_ddl.widen(tops, tag);
            subjects := walbraid_ddl.capture_changes(tops,
                tag NOT IN ('CREATE PUBLICATION', 'DROP PUBLICATION'));
        END IF;
        -- A command on a publication changes no access rule.
        others := others || CASE WHEN tag NOT LIKE '% PUBLICATION' THEN tops END;
        IF others IS NOT NULL OR subjects IS NOT NULL THEN
            access := walbraid_ddl.capture_access(others, subjects);
        END IF;
        IF tag IN ('ALTER DEFAULT PRIVILEGES', 'DROP OWNED', 'DROP SCHEMA') THEN
            access := nullif(
                coalesce(access, '[]') || coalesce(walbraid_ddl.capture_default_privileges(), '[]'), '[]');
        END IF;
    END IF;
    IF coalesce(subjects, access, reports) IS NOT NULL OR early IS NOT NULL AND event <> 'sql_drop' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'zone', zone, 'subjects', subjects,
            'access', coalesce(access, '[]'), 'roles', CASE
                WHEN subjects @? '$[*] ? (@.kind != "TABLE")' OR subjects IS NOT NULL AND access IS NOT NULL
                THEN walbraid_ddl.list_roles() END,
            'reports', reports, 'closes', early IS NOT NULL AND event <> 'sql_drop'));
    END IF;
END
$$;

-- No error here fails the application's command. One of the capture becomes a loss, for which
-- subscribers mark their tables. A read-only transaction changes nothing that is replicated.
-- The function is STABLE so that record_command sees the catalog as it was before the command.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        RETURN;
    END IF;
    BEGIN
        IF walbraid_ddl.read_key() IS NOT NULL THEN
            PERFORM walbraid_ddl.handle_event(tg_event, tg_tag, current_setting('TimeZone'));
            PERFORM walbraid_ddl.record_command(tg_event, tg_tag);
        END IF;
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'walbraid could not capture this command: %', SQLERRM;
        DECLARE
            loss jsonb := jsonb_build_object('tag', tg_tag,
                'loss', format('the capture failed with SQLSTATE %s', SQLSTATE));
        BEGIN
            PERFORM walbraid_ddl.emit_signed(loss, pg_current_xact_id()::xid);
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not report that to its subscribers: %', SQLERRM;
        END;
    END;
    -- The application depends on this even in a restored database, which has no key.
    BEGIN
        PERFORM walbraid_ddl.keep_identities(tg_event, tg_tag);
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'walbraid could not adjust a replica identity: %', SQLERRM;
    END;
END
$$;
-- Trails: since when the capture has recorded every command on a table.
--
-- A table's *stamp* is a hash of its place (names, partition tree and publications) and of the
-- versions of its columns' catalog rows. Each captured command stores the new stamp. If the table
-- has changed since the last one, `since` becomes the stamp after that change, and subscribers
-- judge the change by their inventories. `since` is 0 for a table that was captured from its start.
--
-- Shadow rows with class 0: `sub` -3 is a table's trail, -4 lists the prepared transactions whose
-- changes a crash took from the shadow, and -5 is a number that changes with each rebuild.

-- `place` is NULL between the transactions of DETACH PARTITION CONCURRENTLY.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_stamps(tables oid[])
RETURNS TABLE (tab oid, stamp integer, place integer, file oid, toast oid, writer xid)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    listings jsonb;
BEGIN
    IF current_setting('server_version_num')::integer >= 150000 THEN
        listings := (
            SELECT jsonb_object_agg(pnnspid, ids) FROM (
                SELECT pnnspid, array_agg(oid ORDER BY oid) FROM pg_publication_namespace GROUP BY 1
            ) l (pnnspid, ids));
    END IF;
    RETURN QUERY
    SELECT c.oid, hashtext(row(p.place, c.reltoastrelid, ARRAY(
            SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum
        ))::text), p.place, c.relfilenode, c.reltoastrelid, c.xmin
    FROM pg_class c, LATERAL (
        WITH RECURSIVE line (id, level, attached, is_detaching) AS (
            SELECT c.oid, 0, '', false
            UNION ALL SELECT inhparent, level + 1, i.xmin::text, inhdetachpending
            FROM line JOIN pg_inherits i ON inhrelid = id WHERE c.relispartition)
        SELECT CASE WHEN NOT bool_or(is_detaching) THEN hashtext(string_agg(row(
            id, attached, relname, nspname, relpersistence, listings -> n.oid::text,
            ARRAY(SELECT oid FROM pg_publication_rel WHERE prrelid = id ORDER BY 1),
            CASE WHEN listings ? n.oid::text THEN ARRAY(
                SELECT xmin FROM pg_depend
                WHERE (classid, objid) = (a.tableoid, id) AND refclassid = n.tableoid) END
        )::text, '' ORDER BY level)) END
        FROM line, LATERAL (SELECT tableoid, * FROM pg_class WHERE oid = id OFFSET 0) a
        JOIN pg_namespace n ON n.oid = a.relnamespace) p (place)
    WHERE c.oid = ANY (tables) AND c.oid >= 16384 AND c.relkind IN ('r', 'p')
        AND c.relpersistence <> 't' AND c.relnamespace <> ALL (ARRAY(
            SELECT oid FROM pg_namespace WHERE nspname IN ('walbraid', 'walbraid_ddl')));
END
$$;

-- For each column number: a hash of its name and type, the writer of its catalog row, whether that
-- row holds a value for older rows, and its default, which a change of the type creates again.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_columns(tab oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_object_agg(attnum, jsonb_build_array(
            hashtext(row(attname, atttypid, atttypmod)::text), xmin::text, atthasmissing,
            CASE WHEN atthasdef THEN (
                SELECT oid FROM pg_attrdef WHERE (adrelid, adnum) = (tab, attnum)) END))
        FROM pg_attribute WHERE attrelid = tab AND attnum > 0);
END
$$;

-- Whether a column was added, dropped, renamed, retyped or rewritten since the trail was stored.
-- VACUUM FULL and CLUSTER write a column's row only to discard its value for older rows, and do so
-- after the rows of the table and its indexes. A row's `cmin` is valid until it is updated.
CREATE OR REPLACE FUNCTION walbraid_ddl.has_changed_column(
    tab oid, trail jsonb, may_be_rewritten boolean, ignores_own boolean
) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    present jsonb := walbraid_ddl.read_columns(tab);
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_attribute a, LATERAL (
            SELECT trail -> 'columns' -> attnum::text, present -> attnum::text) u (was, now)
        WHERE a.attrelid = tab AND attnum > 0 AND was -> 1 IS DISTINCT FROM now -> 1
            AND NOT (ignores_own AND age(a.xmin) <= 0)
            AND (age(a.xmin) > age((trail ->> 'prepared')::xid)) IS NOT TRUE
            AND (was -> 0 IS DISTINCT FROM now -> 0
                OR may_be_rewritten AND (was ->> 3 = now ->> 3) IS NOT TRUE AND NOT (
                    was -> 2 = 'true' AND a.xmax = 0 AND EXISTS (
                        SELECT FROM pg_class c
                        WHERE oid = ANY (tab || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = tab))
                            AND c.xmin = a.xmin AND c.xmax = 0
                            AND c.cmin::text::int8 < a.cmin::text::int8))));
END
$$;

-- The trails as they are in the caller's snapshot. A table that was dropped unseen has the stamp 0.
-- `ignores_own` is for a snapshot that holds a part of the current command. ALTER TABLE gives a
-- rewritten table another TOAST table; VACUUM FULL, CLUSTER and TRUNCATE keep it.
CREATE OR REPLACE FUNCTION walbraid_ddl.follow_trails(tables oid[], ignores_own boolean)
RETURNS TABLE (tab oid, stamp integer, since integer, is_broken boolean)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT coalesce(s.tab, t.id), coalesce(s.stamp, 0),
        CASE WHEN broken THEN coalesce(s.stamp, 1) ELSE coalesce((facts ->> 'since')::integer, 0) END,
        broken
    FROM walbraid_ddl.read_stamps(tables) s FULL JOIN (
        SELECT id, facts FROM walbraid_ddl.shadow WHERE class = 0 AND id = ANY (tables) AND sub = -3
    ) t ON t.id = s.tab, LATERAL (
        SELECT CASE
            WHEN s.tab IS NULL THEN true
            WHEN facts IS NULL THEN NOT (ignores_own AND age(s.writer) <= 0)
            WHEN s.stamp = (facts ->> 'stamp')::integer THEN false
            WHEN NOT (ignores_own OR facts ? 'prepared') AND (s.place <> (facts ->> 'place')::integer
                OR nullif(s.toast, 0) <> nullif((facts ->> 'toast')::oid, 0)) THEN true
            ELSE walbraid_ddl.has_changed_column(s.tab, facts, s.file <> (facts ->> 'file')::oid
                AND (s.toast = 0 OR s.toast <> (facts ->> 'toast')::oid), ignores_own) END
        OFFSET 0) u (broken)
    WHERE s.tab IS NOT NULL OR NOT facts ? 'prepared';
END
$$;

-- Stores the tables' stamps. `breaks` has the new `since` of broken trails. `known` has the writers
-- of the columns before the command; another one committed while the command waited for its lock.
-- An unchanged trail is not written, so that commands that can run together do not wait here.
CREATE OR REPLACE FUNCTION walbraid_ddl.store_trails(tables oid[], breaks jsonb, known xid[])
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO walbraid_ddl.shadow
    SELECT 0, 0, s.tab, -3, jsonb_build_object('stamp', s.stamp, 'place', s.place, 'file', s.file,
        'toast', s.toast, 'since', u.since, 'columns', walbraid_ddl.read_columns(s.tab))
    FROM walbraid_ddl.read_stamps(tables) s LEFT JOIN LATERAL (
        SELECT facts FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, s.tab, -3) OFFSET 0
    ) t ON true, LATERAL (
        SELECT CASE WHEN known IS NOT NULL AND s.stamp <> (facts ->> 'stamp')::integer AND EXISTS (
                SELECT FROM pg_attribute a
                WHERE attrelid = s.tab AND attnum > 0 AND age(a.xmin) > 0 AND NOT a.xmin = ANY (known)
                    AND facts -> 'columns' -> attnum::text ->> 1 IS DISTINCT FROM a.xmin::text)
            THEN s.stamp
            ELSE coalesce(breaks ->> s.tab::text, facts ->> 'since', '0')::integer END
        OFFSET 0) u (since)
    WHERE facts IS NULL OR facts ? 'prepared'
        OR NOT facts @> jsonb_build_object('stamp', s.stamp, 'since', u.since)
    ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts;
END
$$;

-- Starts all trails again, after a rebuild of the shadow. A prepared transaction that ran DDL has
-- emitted its changes, but the new shadow lacks them. Its locks show which objects they concern.
CREATE OR REPLACE FUNCTION walbraid_ddl.restart_trails() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    own_xid int8 := pg_current_xact_id()::text::int8;
    pending jsonb;
BEGIN
    DELETE FROM walbraid_ddl.shadow WHERE class = 0 AND sub <= -3;
    INSERT INTO walbraid_ddl.shadow VALUES (0, 0, 0, -5, to_jsonb(hashtext(gen_random_uuid()::text)));
    PERFORM walbraid_ddl.store_trails(
        tables, (SELECT jsonb_object_agg(tab, stamp) FROM walbraid_ddl.read_stamps(tables)), NULL);
    WITH held AS MATERIALIZED (SELECT * FROM pg_locks WHERE pid IS NULL)
    SELECT jsonb_object_agg(own_xid + (p.transaction::text::int8 - own_xid)::bit(32)::integer, ARRAY(
        SELECT DISTINCT coalesce(l.relation, l.objid) FROM held l
        WHERE l.virtualtransaction = x.virtualtransaction AND coalesce(l.relation, l.objid) >= 16384
            AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')))
    INTO pending
    FROM pg_prepared_xacts p JOIN held x ON x.transactionid = p.transaction
    WHERE p.database = current_database() AND EXISTS (
        SELECT FROM held l WHERE l.virtualtransaction = x.virtualtransaction
            AND l.relation = 'walbraid_ddl.shadow'::regclass AND l.mode = 'RowExclusiveLock');
    IF pending IS NOT NULL THEN
        INSERT INTO walbraid_ddl.shadow VALUES (0, 0, 0, -4, pending);
        INSERT INTO walbraid_ddl.shadow AS s
        SELECT DISTINCT 0, 0, locked::oid, -3, jsonb_build_object('prepared', own_xid % 4294967296)
        FROM jsonb_each(pending) one, jsonb_array_elements_text(one.value) locked
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = s.facts || excluded.facts;
    END IF;
END
$$;

-- The transactions that `restart_trails` noted and that have ended, with the objects they locked.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_ended() RETURNS TABLE (ended xid8, objects oid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one.key::xid8, ARRAY(SELECT jsonb_array_elements_text(one.value)::oid)
    FROM walbraid_ddl.shadow, jsonb_each(facts) one
    WHERE (class, id, sub) = (0, 0, -4)
        AND pg_visible_in_snapshot(one.key::xid8, pg_current_snapshot());
END
$$;

-- Brings the changes of those transactions into the shadow, so that no later command emits them
-- again. Returns whether there were any such transactions.
CREATE OR REPLACE FUNCTION walbraid_ddl.settle_prepared() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    IF NOT EXISTS (SELECT FROM walbraid_ddl.list_ended()) THEN
        RETURN false;
    END IF;
    PERFORM FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4) FOR UPDATE;
    FOR one IN SELECT * FROM walbraid_ddl.list_ended() LOOP
        PERFORM walbraid_ddl.store_trails(one.objects, (
            SELECT jsonb_object_agg(tab, since) FROM walbraid_ddl.follow_trails(one.objects, false)
            WHERE is_broken), NULL);
        DELETE FROM walbraid_ddl.shadow
        WHERE class = 0 AND id = ANY (one.objects) AND sub = -3 AND facts ? 'prepared';
        UPDATE walbraid_ddl.shadow SET facts = facts - one.ended::text
        WHERE (class, id, sub) = (0, 0, -4);
    END LOOP;
    DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4) AND facts = '{}';
    PERFORM walbraid_ddl.absorb_changes(walbraid_ddl.list_known_tops());
    RETURN true;
END
$$;

-- Notes objects whose shadow the current event updates, for `record_command`. If the command has
-- waited for one of those prepared transactions, their changes cannot be told apart.
CREATE OR REPLACE FUNCTION walbraid_ddl.note_touched(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM walbraid_ddl.list_ended()
               WHERE objects && tops AND pg_xact_status(ended) IS DISTINCT FROM 'aborted') THEN
        RAISE serialization_failure USING
            message = 'a transaction that was prepared before a crash has just changed this object';
    END IF;
    PERFORM set_config(
        'walbraid.touched', concat(current_setting('walbraid.touched', true), tops), true);
END
$$;

-- Returns the noted objects, and the other tables that the command changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.take_touched(event text, tag text) RETURNS oid[]
LANGUAGE plpgsql AS $$
DECLARE
    -- Any role can make this setting. A table that it adds is only compared with its trail.
    tops oid[] := ARRAY(
        SELECT digits[1]::oid
        FROM regexp_matches(current_setting('walbraid.touched', true), '[0-9]{1,10}', 'g') digits
        WHERE digits[1]::int8 BETWEEN 1 AND 4294967295);
    owners oid[];
BEGIN
    PERFORM set_config('walbraid.touched', '', true);
    IF event = 'sql_drop' THEN
        DELETE FROM walbraid_ddl.shadow WHERE class = 0 AND sub = -3 AND id = ANY (ARRAY(
            SELECT objid FROM pg_event_trigger_dropped_objects()
            WHERE object_type = 'table' AND NOT is_temporary));
        -- CASCADE also changes what held a dropped part. ALTER TABLE describes that at its end.
        owners := array_remove(ARRAY(
            SELECT walbraid_ddl.top_of('pg_class'::regclass, CASE WHEN objsubid > 0 THEN objid
                ELSE to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid END)
            FROM pg_event_trigger_dropped_objects()
            WHERE tag LIKE 'DROP %' AND NOT is_temporary
                AND (objsubid > 0 OR object_type = 'default value' AND normal)), NULL);
        IF owners <> '{}' THEN
            PERFORM walbraid_ddl.absorb_changes(owners);
        END IF;
        RETURN tops || owners;
    ELSIF tag = 'ALTER SCHEMA' THEN
        RETURN walbraid_ddl.widen(tops || ARRAY(
            SELECT oid FROM pg_class WHERE relnamespace = ANY (tops) AND relkind IN ('r', 'p')), tag);
    ELSIF tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN
        RETURN tops || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_extension'::regclass AND classid = 'pg_class'::regclass);
    END IF;
    RETURN tops;
END
$$;

-- Continues the trails after an event. This function and its caller are STABLE, so its queries see
-- the snapshot from before the command, and the command cannot hide an earlier change.
--
-- `walbraid.depth` has one character for each command that this transaction is running. The
-- snapshot of a nested command holds a part of the outer one. With none, the command has committed
-- in between, as DETACH PARTITION CONCURRENTLY does.
CREATE OR REPLACE FUNCTION walbraid_ddl.record_command(event text, tag text) RETURNS void
LANGUAGE plpgsql STABLE
SET quote_all_identifiers = on SET extra_float_digits = 3 SET jit = off SET enable_seqscan = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    depth text := coalesce(current_setting('walbraid.depth', true), '');
    ignores_own boolean := length(depth) > 1 OR depth = '' AND tag = 'ALTER TABLE';
    tops oid[];
BEGIN
    IF event = 'ddl_command_start' THEN
        PERFORM set_config('walbraid.depth', depth || '.', true);
        RETURN;
    ELSIF event = 'ddl_command_end' THEN
        PERFORM set_config('walbraid.depth', substr(depth, 2), true);
    END IF;
    tops := walbraid_ddl.take_touched(event, tag);
    IF coalesce(tops, '{}') = '{}' THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.store_trails(tops, (
            SELECT jsonb_object_agg(tab, since) FROM walbraid_ddl.follow_trails(tops, ignores_own)
            WHERE is_broken),
        ARRAY(SELECT DISTINCT xmin FROM pg_attribute WHERE attrelid = ANY (tops) AND attnum > 0));
    IF NOT ignores_own THEN
        PERFORM walbraid_ddl.report_unseen(walbraid_ddl.find_lost_parts(tops));
    END IF;
END
$$;

-- The trails of all tables, for the producer's inventory. The row for table 0 has the number of
-- the rebuild as its stamp.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_trails()
RETURNS TABLE (tab oid, stamp integer, since integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT id, facts::integer, 0 FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -5)
    UNION ALL
    SELECT f.tab, f.stamp, f.since FROM walbraid_ddl.follow_trails(ARRAY(
        SELECT oid FROM pg_class WHERE relkind IN ('r', 'p')
        UNION SELECT id FROM walbraid_ddl.shadow WHERE class = 0 AND sub = -3), false) f
    ORDER BY 1;
END
$$;
-- The audit: it finds changes that fired no event trigger, and reports or carries them. It locks no
-- user's relation.

-- The objects that the catalog or the shadow has.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_known_tops() RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT unnest(walbraid_ddl.list_tops()) UNION SELECT top FROM walbraid_ddl.shadow WHERE top <> 0);
END
$$;

-- Makes the shadow of these objects equal to the catalog, and emits nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.absorb_changes(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH pair AS MATERIALIZED (
        SELECT coalesce(now.top, was.top) AS top, class, id, sub, now.facts, was.place
        FROM walbraid_ddl.read_facts(tops) now FULL JOIN (
            SELECT ctid AS place, * FROM walbraid_ddl.shadow WHERE top = ANY (tops)
        ) was USING (class, id, sub)
        WHERE now.facts IS DISTINCT FROM was.facts
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow
        WHERE ctid = ANY (ARRAY(SELECT place FROM pair WHERE facts IS NULL))
    )
    INSERT INTO walbraid_ddl.shadow SELECT top, class, id, sub, facts FROM pair WHERE facts IS NOT NULL
    ON CONFLICT (class, id, sub) DO UPDATE SET top = excluded.top, facts = excluded.facts;
END
$$;

-- The objects that differ from their shadow. `is_reshaped`: more than their access rules and
-- comments differ. `keeps_parts`: at most a table's own settings do, which include row-level security.
--
-- The inventory judges what is published. REINDEX CONCURRENTLY gives an index and its comment another
-- OID, and DROP INDEX CONCURRENTLY makes an index invalid before its event. An index that differs
-- only in the mark that CLUSTER sets has the weight 0, and reshapes nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_unseen(tops oid[])
RETURNS TABLE (unseen oid, is_reshaped boolean, keeps_parts boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH differing (top, id, sub, facts, weight) AS (
        SELECT top, CASE WHEN facts ->> 'kind' <> 'INDEX' THEN id END, sub,
            facts - '{coverage,rewritten,is_clustered}'::text[], sum(weight)
        FROM (SELECT *, 1 AS weight FROM walbraid_ddl.read_facts(tops)
              UNION ALL SELECT *, -1 FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        WHERE CASE facts ->> 'kind' WHEN 'COMMENT' THEN id = top WHEN 'INDEX' THEN NOT EXISTS (
            SELECT FROM pg_index WHERE indexrelid = id AND NOT indisvalid) ELSE true END
        GROUP BY 1, 2, 3, 4
        HAVING sum(weight) <> 0 OR sum(weight) FILTER (WHERE facts ? 'is_clustered') <> 0)
    SELECT top, bool_or(sub >= 0 AND weight <> 0),
        bool_and(sub < 0 OR weight = 0 OR facts ->> 'kind' = 'TABLE')
        AND count(DISTINCT facts - 'state') FILTER (WHERE sub >= 0 AND weight <> 0) <= 1
        AND coalesce(sum(weight) FILTER (WHERE sub >= 0), 0) = 0
    FROM differing GROUP BY top;
END
$$;

-- The objects that have lost a part unseen. A later command carries the other unseen changes of
-- its objects, but it only forgets such a part.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_lost_parts(tops oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT top FROM (SELECT * FROM walbraid_ddl.shadow WHERE top = ANY (tops) OFFSET 0) s
        WHERE sub = 0 AND CASE class
            WHEN 'pg_constraint'::regclass THEN (SELECT oid FROM pg_constraint WHERE oid = s.id)
            WHEN 'pg_trigger'::regclass THEN (SELECT oid FROM pg_trigger WHERE oid = s.id)
            WHEN 'pg_policy'::regclass THEN (SELECT oid FROM pg_policy WHERE oid = s.id)
            WHEN 'pg_statistic_ext'::regclass THEN (SELECT oid FROM pg_statistic_ext WHERE oid = s.id)
            ELSE s.id END IS NULL
            AND NOT EXISTS (SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4)));
END
$$;

-- Emits a report for each object, under its present name if it still exists.
CREATE OR REPLACE FUNCTION walbraid_ddl.report_unseen(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF tops = '{}' THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'UNSEEN DDL', 'reports', jsonb_agg(
        jsonb_build_object('is_compared', true,
            'reason', 'it fired no event trigger on the publisher',
            'coverage', walbraid_ddl.name_coverage(facts -> 'coverage'),
            'object', concat(
                lower(facts ->> 'kind'), ' ', (
                    SELECT nspname || '.' FROM pg_namespace WHERE oid = (facts ->> 'space')::oid
                        AND facts ->> 'kind' NOT IN ('SCHEMA', 'EXTENSION')),
                facts ->> 'name')))))
    FROM (
        SELECT DISTINCT ON (top) top, facts FROM (
            SELECT *, 1 AS rank FROM walbraid_ddl.read_facts(tops)
            UNION ALL SELECT *, 2 FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        WHERE id = top AND sub = 0 ORDER BY top, rank) named;
END
$$;

-- Audits the next objects after OID `after`. `last` is NULL at the end. An object that a migration
-- may be changing is left for a later call, and sets `has_skipped`. Under REPEATABLE READ, the call
-- fails rather than overwrite what a command has just stored.
CREATE OR REPLACE FUNCTION walbraid_ddl.audit(after oid, OUT last oid, OUT has_skipped boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET quote_all_identifiers = on SET extra_float_digits = 3 SET jit = off
SET max_parallel_workers_per_gather = 0 AS $$
DECLARE
    tops oid[];
    carried oid[];
    reshaped oid[];
    access jsonb;
BEGIN
    has_skipped := false;
    IF walbraid_ddl.read_key() IS NULL THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.refresh_shadow();
    SELECT array_agg(top), max(top) INTO tops, last FROM (
        SELECT top FROM unnest(walbraid_ddl.list_known_tops()) top
        WHERE top > after AND (top >= 16384 OR top IN (2200, 'pg_default_acl'::regclass))
        ORDER BY 1 LIMIT 1000) batch;
    WITH busy AS MATERIALIZED (
        SELECT coalesce(relation, objid) FROM pg_locks
        WHERE mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        UNION SELECT inhrelid FROM pg_inherits WHERE inhdetachpending)
    SELECT bool_or(is_busy) IS TRUE, array_agg(unseen) FILTER (WHERE NOT is_busy),
        coalesce(array_agg(unseen) FILTER (WHERE is_reshaped AND NOT is_busy), '{}'),
        coalesce(array_agg(unseen) FILTER (
            WHERE keeps_parts AND NOT is_busy AND unseen <> 'pg_default_acl'::regclass), '{}')
    INTO has_skipped, tops, reshaped, carried
    FROM walbraid_ddl.find_unseen(coalesce(tops, '{}')),
        LATERAL (SELECT unseen IN (TABLE busy) IS TRUE) u (is_busy);
    IF tops IS NULL THEN
        RETURN;
    END IF;
    -- Access rules can be described without a lock. A grant must not overtake a policy or a view.
    access := coalesce(walbraid_ddl.capture_access(carried, NULL), '[]');
    IF 'pg_default_acl'::regclass::oid = ANY (tops) THEN
        access := access || coalesce(walbraid_ddl.capture_default_privileges(), '[]');
    END IF;
    IF access <> '[]' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'zone', 'UTC', 'access', access));
    END IF;
    PERFORM walbraid_ddl.report_unseen(reshaped);
    PERFORM walbraid_ddl.absorb_changes(tops);
END
$$;
-- The functions that a producer calls, the privileges, and the event triggers.

-- Returns the signing key, or NULL. A producer that must skip logical messages says so first. Its
-- next call then reports the loss, if a command can have been among them. Any other call also works
-- in a database that takes no writes.
CREATE OR REPLACE FUNCTION walbraid_ddl.connect_producer(slot text, skips_messages boolean)
RETURNS bytea LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    key bytea := walbraid_ddl.read_key();
    since int8;
BEGIN
    IF key IS NULL THEN
        RETURN NULL;
    END IF;
    BEGIN
        PERFORM walbraid_ddl.refresh_shadow();
    EXCEPTION WHEN lock_not_available OR read_only_sql_transaction OR insufficient_resources THEN
        -- Another session is rebuilding it, or the next command will.
    END;
    IF skips_messages THEN
        INSERT INTO walbraid_ddl.shadow
        SELECT 0, 0, hashtext(slot), -2, to_jsonb((restart_lsn - '0/0')::int8)
        FROM pg_replication_slots WHERE slot_name = slot
        ON CONFLICT DO NOTHING;
    ELSIF EXISTS (
        SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, hashtext(slot)::oid, -2))
    THEN
        DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, hashtext(slot)::oid, -2)
        RETURNING facts::int8 INTO since;
        IF since <= (SELECT last_value FROM walbraid_ddl.last_change) THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'slot', slot,
                'loss', 'the producer had to skip logical messages'));
        END IF;
    END IF;
    RETURN key;
END
$$;

-- A number that stays the same while the capture is in force. It is 0 while a table was created,
-- renamed or dropped unseen. The trails tell more, but earlier releases do not read them.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_state() RETURNS int8
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF walbraid_ddl.read_key() IS NULL OR (
        SELECT count(*) FROM pg_event_trigger
        WHERE starts_with(evtname, 'walbraid_ddl_') AND evtenabled = 'A') <> 4
    OR EXISTS (
        SELECT FROM (
            SELECT id, facts FROM walbraid_ddl.shadow
            WHERE top = id AND sub = 0 AND facts ->> 'kind' = 'TABLE') s
        FULL JOIN (
            SELECT c.oid, relname, relnamespace FROM pg_class c
            JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p') AND NOT starts_with(nspname, 'pg_')
                AND nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
                AND NOT EXISTS (
                    SELECT FROM pg_depend
                    WHERE (classid, objid) = (c.tableoid, c.oid) AND deptype = 'e')) c ON c.oid = s.id
        WHERE (facts ->> 'name', (facts ->> 'space')::oid)
                IS DISTINCT FROM (relname::text, relnamespace)
            AND NOT EXISTS (
                SELECT FROM walbraid_ddl.shadow t
                WHERE (t.class, t.id, t.sub) = (0, coalesce(s.id, c.oid), -3) AND t.facts ? 'prepared'))
    THEN
        RETURN 0;
    END IF;
    RETURN hashtextextended(walbraid_ddl.read_identity()::text, 0) | 1;
END
$$;

-- Default privileges may have granted more. A producer's role keeps its functions.
DO $$
DECLARE
    item text;
BEGIN
    REVOKE ALL ON ALL FUNCTIONS IN SCHEMA walbraid_ddl FROM PUBLIC;
    FOR item IN
        SELECT format('ALL ON TABLE %s FROM %s', c.oid::regclass,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM pg_class c, aclexplode(relacl)
        WHERE relnamespace = 'walbraid_ddl'::regnamespace AND grantee <> relowner
        UNION
        SELECT format('ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, grantee::regrole)
        FROM pg_proc p, aclexplode(proacl)
        WHERE pronamespace = 'walbraid_ddl'::regnamespace AND grantee <> proowner
            AND (proname NOT IN ('connect_producer', 'read_state', 'find_calls')
                OR obj_description(pronamespace, 'pg_namespace') IS NULL)
        UNION
        SELECT format('CREATE ON SCHEMA walbraid_ddl FROM %s',
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM pg_namespace, aclexplode(nspacl)
        WHERE nspname = 'walbraid_ddl' AND grantee <> nspowner
    LOOP
        EXECUTE 'REVOKE ' || item;
    END LOOP;
END
$$;

-- Any role's pg_dump locks and reads these. They hold nothing that the catalog does not show.
GRANT USAGE ON SCHEMA walbraid_ddl TO PUBLIC;
GRANT SELECT ON walbraid_ddl.shadow, walbraid_ddl.probe, walbraid_ddl.last_change TO PUBLIC;
GRANT EXECUTE ON FUNCTION walbraid_ddl.connect_producer, walbraid_ddl.read_state,
    walbraid_ddl.find_calls TO "released";
COMMENT ON SCHEMA walbraid_ddl IS 'walbraid''s DDL capture 2, 14395d03e86e2f1a';

-- Every producer's role gets these too, including those that an earlier release set up.
DO $$
DECLARE
    producer text;
BEGIN
    FOR producer IN
        SELECT grantee::regrole FROM pg_proc, aclexplode(proacl)
        WHERE oid = 'walbraid_ddl.read_state'::regproc
    LOOP
        EXECUTE 'GRANT EXECUTE ON FUNCTION walbraid_ddl.read_trails, walbraid_ddl.audit TO ' || producer;
    END LOOP;
END
$$;

CREATE EVENT TRIGGER walbraid_ddl_start ON ddl_command_start EXECUTE FUNCTION walbraid_ddl.capture();
CREATE EVENT TRIGGER walbraid_ddl_rewrite ON table_rewrite EXECUTE FUNCTION walbraid_ddl.capture();
CREATE EVENT TRIGGER walbraid_ddl_drop ON sql_drop EXECUTE FUNCTION walbraid_ddl.capture();
CREATE EVENT TRIGGER walbraid_ddl_end ON ddl_command_end EXECUTE FUNCTION walbraid_ddl.capture();
ALTER EVENT TRIGGER walbraid_ddl_start ENABLE ALWAYS;
ALTER EVENT TRIGGER walbraid_ddl_rewrite ENABLE ALWAYS;
ALTER EVENT TRIGGER walbraid_ddl_drop ENABLE ALWAYS;
ALTER EVENT TRIGGER walbraid_ddl_end ENABLE ALWAYS;

DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, 0);
DO $$ BEGIN PERFORM walbraid_ddl.refresh_shadow(); END $$;
DO $$ BEGIN
DECLARE labels text := (
    SELECT string_agg(quote_literal(name), ', ' ORDER BY name) FROM (
        SELECT enumlabel FROM pg_enum
        WHERE enumtypid = to_regtype('walbraid_ddl.keyless_publication')
        UNION SELECT unnest(ARRAY['walbraid_released_reverse']::text[])::name) listed (name));
BEGIN
    DROP TYPE IF EXISTS walbraid_ddl.keyless_publication;
    EXECUTE format('CREATE TYPE walbraid_ddl.keyless_publication AS ENUM (%s)', labels);
END;
END $$;
$x$; END $xx$;
REVOKE ALL ON FUNCTION "walbraid_reverse"."released_reverse"() FROM PUBLIC;
GRANT EXECUTE ON FUNCTION "walbraid_reverse"."released_reverse"() TO "released";
COMMIT;
\if :{?new_role_0}
\password :"new_role_0"
\endif

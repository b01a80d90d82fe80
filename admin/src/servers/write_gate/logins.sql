WITH object (class, id, space, owner, acl, is_table) AS (
    SELECT tableoid, oid, relnamespace, relowner, relacl, relkind <> 'v'
    FROM pg_class WHERE relkind IN ('r', 'p', 'v') AND relpersistence <> 't'
    UNION ALL SELECT c.tableoid, c.oid, relnamespace, relowner, attacl, false
    FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
    WHERE attacl IS NOT NULL AND NOT attisdropped
    -- Such a function can write with its owner's privileges.
    UNION ALL SELECT tableoid, oid, pronamespace, proowner,
        coalesce(proacl, acldefault('f', proowner)), false
    FROM pg_proc WHERE prosecdef AND provolatile = 'v'
        AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
        -- A pooler's auth_query only looks up passwords. It has no command that writes, and
        -- names no volatile function and no view, which could write for it.
        AND NOT (prosrc ~* 'pg_shadow|pg_authid' AND octet_length(prosrc) = length(prosrc)
            AND prosrc !~* '"|insert|update|delete|merge|truncate|execute|perform|call'
            AND NOT regexp_split_to_array(lower(prosrc), '[^a-z0-9_$]+') && ARRAY(
                SELECT proname::text FROM pg_proc WHERE provolatile = 'v'
                UNION SELECT relname::text FROM pg_class WHERE relkind = 'v' AND oid >= 16384))
), application_object AS (
    SELECT o.* FROM object o JOIN pg_namespace n ON n.oid = space
    WHERE id >= 16384 AND nspname !~ '^walbraid(_ddl|_gate|_reverse|_setup)?$' AND NOT EXISTS (
        SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e'))
), writer (id, is_owner) AS MATERIALIZED (
    SELECT owner, true FROM application_object WHERE is_table
    UNION SELECT grantee, false FROM application_object, aclexplode(acl)
    WHERE grantee <> owner
        AND privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE', 'EXECUTE')
    UNION SELECT oid, false FROM pg_roles WHERE rolname = 'pg_write_all_data'
), login AS (
    SELECT r.oid AS id, rolname::text AS name, is_owner,
        rolsuper OR EXISTS (SELECT FROM writer w WHERE CASE w.id WHEN 0 THEN true
            ELSE pg_has_role(r.oid, w.id, 'MEMBER') END) AS may_write,
        rolsuper OR rolname IN (session_user, {actor})
            OR (rolcreaterole OR rolreplication) AND NOT is_owner
            OR EXISTS (SELECT FROM pg_stat_replication WHERE usesysid = r.oid)
            OR coalesce(shobj_description(r.oid, 'pg_authid'), '') ~ E'(^|\n)walbraid init: '
            AS is_administrator
    FROM pg_roles r, LATERAL (SELECT (r.oid, true) IN (TABLE writer)) o (is_owner)
    WHERE rolcanlogin AND has_database_privilege(r.oid, current_database(), 'CONNECT'))
SELECT *, is_administrator OR NOT may_write AS is_kept FROM login

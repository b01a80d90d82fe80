-- The facts about routine $1, with the columns of describe_view.sql that its caller reads.
SELECT name, lower(keyword) AS kind, NULL::text AS rows_table, NULL::text AS stripping, owner,
    (SELECT nspname::text FROM pg_namespace WHERE oid = pronamespace) AS schema,
    false AS is_temporary, format('GRANT %s TO %I', owner, current_user) AS membership,
    pg_has_role(proowner, 'USAGE') AND pg_has_role(proowner, CASE
        WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END)
        AND has_schema_privilege(pronamespace, 'USAGE') AS may_own,
    {operator schemas} AS operator_schemas,
    format('DROP %s %s', keyword, name) AS removal,
    array_to_string(ARRAY[
        -- It must not replace a routine that the migration has created.
        overlay(rtrim(pg_get_functiondef(p.oid), E'\n') PLACING 'CREATE' FROM 1 FOR 17),
        format('REVOKE ALL ON %s %s FROM %s', keyword, name, concat_ws(', ', 'PUBLIC', (
            SELECT string_agg(DISTINCT grantee::regrole::text, ', ')
            FROM pg_default_acl, aclexplode(CASE WHEN cardinality(defaclacl) > 0 THEN defaclacl END)
            WHERE defaclrole = proowner AND defaclobjtype = 'f'
              AND grantee NOT IN (0, defaclrole)))),
        format('ALTER %s %s OWNER TO %s', keyword, name, owner),
        'COMMENT ON ' || keyword || ' ' || name || ' IS '
            || quote_literal(obj_description(p.oid, 'pg_proc'))]
    || ARRAY(
        SELECT format('GRANT EXECUTE ON %s %s TO %s%s', keyword, name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END)
        FROM aclexplode(CASE WHEN proacl IS NULL THEN acldefault('f', proowner)
            WHEN cardinality(proacl) > 0 THEN proacl END)
        WHERE grantee <> proowner), E';\n') AS creation
FROM pg_proc p,
LATERAL (SELECT p.oid::regprocedure::text, proowner::regrole::text,
    CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, ARRAY[p.oid])
    facts (name, owner, keyword, parts)
WHERE p.oid = $1

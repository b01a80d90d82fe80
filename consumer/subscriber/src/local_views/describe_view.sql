-- The facts about view $1, and the statements that drop it and create it again.
SELECT name, 'view' AS kind, nspname::text AS schema, owner, keyword, rows_table,
    relpersistence = 't' AS is_temporary,
    format('GRANT %s TO %I', owner, current_user) AS membership,
    pg_has_role(relowner, 'USAGE') AND pg_has_role(relowner, CASE
        WHEN current_setting('server_version_num')::int >= 160000 THEN 'SET' ELSE 'MEMBER' END)
        AND has_schema_privilege(n.oid, 'USAGE') AS may_own,
    stripping, {operator schemas} AS operator_schemas,
    concat_ws('; ', CASE WHEN rows_table IS NOT NULL THEN stripping END,
        'CREATE TABLE ' || rows_table || ' AS TABLE ' || name,
        'REVOKE ALL ON ' || rows_table || ' FROM ' || default_grantees,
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
    -- The roles to which the owner's default privileges would open a new relation.
    (SELECT string_agg(DISTINCT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
                       ', ')
     FROM pg_default_acl, aclexplode(CASE WHEN cardinality(defaclacl) > 0 THEN defaclacl END)
     WHERE defaclrole = relowner AND defaclobjtype = 'r'
       AND grantee <> defaclrole)
) facts (name, owner, keyword, rows_name, stripping, default_grantees),
LATERAL (SELECT quote_ident(nspname) || '.' || rows_name) saved (rows_table),
LATERAL (SELECT ARRAY(SELECT objid FROM pg_depend
    WHERE (refclassid, refobjid) = (c.tableoid, c.oid) AND deptype IN ('a', 'i'))) own (parts)
WHERE c.oid = $1

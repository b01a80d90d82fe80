-- The state of each named object or part that exists. The parameters are the members of HolderName.
SELECT w.place, h.class, h.id, h.sub, h.keyword, h.identity,
    pg_get_userbyid(h.owner)::text, pg_has_role(h.owner, 'USAGE'),
    coalesce(p.prosecdef, c.relkind IN ('v', 'm') AND NOT EXISTS (
        SELECT FROM pg_options_to_table(c.reloptions)
        WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END), false),
    h.is_table AND c.relrowsecurity, h.is_table AND c.relforcerowsecurity,
    h.is_table AND row_security_active(c.oid),
    (SELECT description FROM pg_description
     WHERE (objoid, classoid, objsubid) = (h.id, h.class, h.sub)),
    coalesce(g.roles, '{}'), coalesce(g.privileges, '{}'), coalesce(g.options, '{}'),
    coalesce(g.grantors, '{}'), coalesce(preset.roles, '{}') AS default_roles,
    coalesce(preset.privileges, '{}') AS default_privileges,
    coalesce(preset.options, '{}') AS default_options
FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[])
    WITH ORDINALITY w (kind, schema, name, variant, part_kind, part, place)
LEFT JOIN pg_namespace n ON n.nspname = w.schema::name
LEFT JOIN pg_class c ON (c.relname, c.relnamespace) = (w.name::name, n.oid)
    AND w.kind = CASE c.relkind WHEN 'r' THEN 'TABLE' WHEN 'p' THEN 'TABLE' WHEN 'v' THEN 'VIEW'
        WHEN 'm' THEN 'MATERIALIZED VIEW' WHEN 'S' THEN 'SEQUENCE' WHEN 'c' THEN 'TYPE' END
LEFT JOIN pg_type t ON (t.typname, t.typnamespace) = (w.name::name, n.oid)
    AND w.kind = CASE t.typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END
-- Versions differ in whether they quote the type json.
LEFT JOIN pg_proc p ON (p.proname, p.pronamespace) = (w.name::name, n.oid) AND w.kind = 'ROUTINE'
    AND replace(oidvectortypes(p.proargtypes), '"json"', 'json') = replace(w.variant, '"json"', 'json')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attname) = (c.oid, w.part::name)
    AND w.part_kind IN ('COLUMN', 'ATTRIBUTE', 'IDENTITY')
CROSS JOIN LATERAL (
    SELECT c.tableoid, c.oid, 0, w.kind, c.oid::regclass::text, c.relowner, c.relacl, w.kind = 'TABLE'
    WHERE w.part_kind = '' AND c.relkind <> 'c'
    UNION ALL
    SELECT t.tableoid, t.oid, 0, w.kind, t.oid::regtype::text, t.typowner,
        coalesce(t.typacl, acldefault('T', t.typowner)), false
    WHERE w.part_kind = '' AND t.oid IS NOT NULL
    UNION ALL
    SELECT p.tableoid, p.oid, 0, w.kind, p.oid::regprocedure::text, p.proowner,
        coalesce(p.proacl, acldefault('f', p.proowner)), false
    WHERE p.oid IS NOT NULL
    UNION ALL
    SELECT tableoid, oid, 0, w.kind, quote_ident(nspname), nspowner, nspacl, false FROM pg_namespace
    WHERE w.kind = 'SCHEMA' AND nspname = w.name::name
    UNION ALL
    SELECT tableoid, oid, 0, w.kind, quote_ident(extname), extowner, NULL, false FROM pg_extension
    WHERE w.kind = 'EXTENSION' AND extname = w.name::name
    UNION ALL
    SELECT tableoid, oid, 0, w.kind, oid::regcollation::text, collowner, NULL, false FROM pg_collation
    WHERE w.kind = 'COLLATION' AND (collname, collnamespace) = (w.name::name, n.oid)
    UNION ALL
    SELECT 'pg_default_acl'::regclass, r.oid, 0, '', '', r.oid, coalesce(
        (SELECT defaclacl FROM pg_default_acl
         WHERE (defaclrole, defaclnamespace, defaclobjtype) = (r.oid, coalesce(n.oid, 0), code)),
        CASE WHEN w.schema = '' AND code IN ('f', 'T') THEN acldefault(code, r.oid) END), false
    FROM pg_roles r, LATERAL (SELECT ('{"TABLES": "r", "SEQUENCES": "S", "FUNCTIONS": "f",
        "TYPES": "T", "SCHEMAS": "n", "LARGE OBJECTS": "L"}'::jsonb ->> w.name)::"char") k (code)
    WHERE w.kind = 'DEFAULT PRIVILEGES' AND r.rolname = w.variant::name
        AND (w.schema = '' OR n.oid IS NOT NULL)
    UNION ALL
    SELECT c.tableoid, c.oid, a.attnum, 'COLUMN', c.oid::regclass || '.' || quote_ident(a.attname),
        c.relowner, a.attacl, false
    WHERE w.part_kind <> 'IDENTITY' AND a.attnum > 0
    UNION ALL
    SELECT s.tableoid, s.oid, 0, 'SEQUENCE', s.oid::regclass::text, s.relowner, s.relacl, false
    FROM pg_depend d JOIN pg_class s ON (s.tableoid, s.oid) = (d.classid, d.objid)
    WHERE w.part_kind = 'IDENTITY' AND d.deptype = 'i' AND s.relkind = 'S'
        AND (d.refclassid, d.refobjid, d.refobjsubid) = (c.tableoid, c.oid, a.attnum)
    UNION ALL
    SELECT i.tableoid, i.oid, 0, w.part_kind, i.oid::regclass::text, c.relowner, NULL, false
    FROM pg_class i JOIN pg_index ON indexrelid = i.oid
    WHERE w.part_kind = 'INDEX' AND indrelid = c.oid AND i.relname = w.part::name
    UNION ALL
    SELECT tableoid, oid, 0, w.part_kind, format('%s.%I', stxnamespace::regnamespace, stxname),
        stxowner, NULL, false
    FROM pg_statistic_ext WHERE w.part_kind = 'STATISTICS' AND (stxrelid, stxname) = (c.oid, w.part::name)
    UNION ALL
    SELECT class, id, 0, w.part_kind, format('%I ON %s', w.part,
            coalesce(c.oid::regclass::text, 'DOMAIN ' || t.oid::regtype)),
        coalesce(c.relowner, t.typowner), NULL, false
    FROM (SELECT tableoid, oid FROM pg_constraint
          WHERE w.part_kind = 'CONSTRAINT' AND conname = w.part::name
              AND (conrelid, contypid) = (coalesce(c.oid, 0), coalesce(t.oid, 0))
              AND coalesce(c.oid, t.oid) IS NOT NULL
          UNION ALL SELECT tableoid, oid FROM pg_trigger
          WHERE w.part_kind = 'TRIGGER' AND (tgrelid, tgname) = (c.oid, w.part::name)
          UNION ALL SELECT tableoid, oid FROM pg_policy
          WHERE w.part_kind = 'POLICY' AND (polrelid, polname) = (c.oid, w.part::name)) u (class, id)
) h (class, id, sub, keyword, identity, owner, acl, is_table)
CROSS JOIN LATERAL (
    SELECT array_agg(CASE WHEN grantee <> 0 THEN pg_get_userbyid(grantee)::text END),
        array_agg(privilege_type), array_agg(is_grantable), array_agg(pg_get_userbyid(grantor)::text)
    FROM aclexplode(CASE WHEN cardinality(h.acl) > 0 THEN h.acl END) WHERE grantee <> h.owner
) g (roles, privileges, options, grantors)
CROSS JOIN LATERAL (
    SELECT array_agg(CASE WHEN grantee <> 0 THEN pg_get_userbyid(grantee)::text END),
        array_agg(privilege_type), array_agg(is_grantable)
    FROM pg_default_acl, aclexplode(CASE WHEN cardinality(defaclacl) > 0 THEN defaclacl END)
    WHERE (defaclrole = h.owner OR pg_get_userbyid(defaclrole) = current_user)
        AND grantee <> h.owner
        AND (defaclnamespace = 0 OR defaclnamespace = n.oid)
        AND defaclobjtype::text = ('{"TABLE": "r", "VIEW": "r", "MATERIALIZED VIEW": "r",
            "SEQUENCE": "S", "ROUTINE": "f", "TYPE": "T", "DOMAIN": "T", "SCHEMA": "n"}'::jsonb
            ->> h.keyword)
) preset (roles, privileges, options)

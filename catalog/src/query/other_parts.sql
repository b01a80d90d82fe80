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
        /*+ AND tgrelid = ANY ($2) +*/
    UNION ALL
    SELECT 'rule', tableoid, oid, ev_class, rulename, ev_enabled, rtrim(pg_get_ruledef(oid), ';'),
        NULL
    FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384 /*+ AND false +*/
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
/*+ WHERE p.polrelid = ANY ($2) +*/

UNION ALL
SELECT 'statistics', x.tableoid, x.oid, 0, s.schema, s.qualifier || '.' || quote_ident(x.stxname),
    'pg_class'::regclass, r.oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(x.stxowner)),
        'definition', pg_get_statisticsobjdef(x.oid),
        'statistics target', nullif(x.stxstattarget, -1)::text],
    ARRAY['table', r.name, 'local', quote_ident(x.stxname), 'qualifier', s.qualifier, 'from', r.name,
        'revision', '2', 'expressions', to_json(pg_get_statisticsobjdef_expressions(x.oid))::text]
FROM rel r JOIN pg_statistic_ext x ON x.stxrelid = r.oid JOIN space s ON s.oid = x.stxnamespace
/*+ WHERE x.stxrelid = ANY ($2) +*/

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
WHERE (d.defaclnamespace = 0 OR s.oid IS NOT NULL) /*+ AND false +*/

-- For the view or routine with the OID $2 in the catalog $1: the statement after which using it raises
-- the error $3, and its definition until then. Only the defaults of parameters can run code.
SELECT CASE relkind
        WHEN 'm' THEN format('REFRESH MATERIALIZED VIEW %s WITH NO DATA', oid::regclass)
        -- A view has no function of its own to raise an error with. No setting can have this name.
        ELSE format('CREATE OR REPLACE VIEW %s AS SELECT %s WHERE current_setting(%L)::boolean',
            oid::regclass, (
                SELECT string_agg(format('NULL::%s%s AS %I', format_type(atttypid, atttypmod),
                    ' COLLATE ' || nullif(attcollation, 0)::regcollation, attname), ', ' ORDER BY attnum)
                FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0), $3::text) END AS closing,
    pg_get_viewdef(oid) AS former, NULL::text AS confined_owner, '' AS schema
FROM pg_class c WHERE (tableoid, oid) = ($1, $2)
UNION ALL
SELECT format('CREATE OR REPLACE %s %I.%I(%s) %s LANGUAGE plpgsql AS %L',
        CASE prokind WHEN 'p' THEN 'PROCEDURE' ELSE 'FUNCTION' END, nspname, proname,
        pg_get_function_arguments(p.oid), 'RETURNS ' || pg_get_function_result(p.oid),
        format('BEGIN RAISE object_not_in_prerequisite_state USING MESSAGE = %L; END', $3::text)),
    pg_get_functiondef(p.oid), CASE WHEN pronargdefaults > 0 THEN proowner::regrole::text END,
    nspname::text
FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace WHERE (p.tableoid, p.oid) = ($1, $2)

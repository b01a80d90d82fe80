-- Version 5: SECURITY DEFINER functions run none of their caller's code.
--
-- PL/pgSQL resolves the types of variables once per session, with the search_path of the first
-- call. A function that a SECURITY DEFINER function calls must therefore qualify those types or set
-- its own search_path.

-- The column names are unqualified. If the row has no such column, `row.name` would call a function
-- of that name on the row, and with it the casts of the table's owner.
CREATE OR REPLACE FUNCTION walbraid.row_key_hash(source record, names text[]) RETURNS bytea
LANGUAGE plpgsql STABLE AS $$
DECLARE
    name pg_catalog.text;
    fields pg_catalog.text[] := '{}';
    hash pg_catalog.bytea;
BEGIN
    FOREACH name IN ARRAY names LOOP
        fields := fields || format('walbraid.canonical(CASE WHEN true THEN %I END)', name);
    END LOOP;
    EXECUTE 'SELECT walbraid.key_hash(ROW(' || array_to_string(fields, ', ') || ')) '
        'FROM (SELECT ($1).*) AS "deleted row"' INTO hash USING source;
    RETURN hash;
END
$$;

-- Only consumers prune and create functions. The triggers' functions stay public, because whoever
-- adds a partition to a tracked table needs EXECUTE on them.
REVOKE ALL ON FUNCTION walbraid.prune_tombstones, walbraid.create_trigger_function FROM PUBLIC;
DO $$
DECLARE
    holder text;
BEGIN
    FOR holder IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.lanes'::regclass AND a.privilege_type = 'UPDATE'
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION walbraid.prune_tombstones, '
            'walbraid.create_trigger_function TO %s', holder);
    END LOOP;
END
$$;

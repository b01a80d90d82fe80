-- Version 5: SECURITY DEFINER functions run none of their caller's code.
--
-- PL/pgSQL resolves the types of variables once per session, with the search_path of the first
-- call. A function that a SECURITY DEFINER function calls must therefore qualify those types or set
-- its own search_path.

ALTER FUNCTION walbraid.prune_source(text, integer) SET search_path = pg_catalog, pg_temp;

-- Maps values that a unique index treats as equal, such as 1.0 and 1.00, to one value. The argument
-- must not be of a domain type.
CREATE OR REPLACE FUNCTION walbraid.canonical(value anyelement) RETURNS anyelement
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    kind pg_catalog.regtype := pg_typeof(value);
BEGIN
    IF kind = ANY ('{text,varchar,bpchar}'::regtype[]) THEN
        -- The hashes differ only in a nondeterministic collation.
        IF hashtextextended(value, 0) <> hashtextextended(value COLLATE "C", 0) THEN
            RETURN hashtextextended(value, 0)::text;
        END IF;
        RETURN value::text;
    ELSIF kind = 'numeric'::regtype THEN
        RETURN trim_scale(value);
    ELSIF kind = 'interval'::regtype THEN
        RETURN justify_interval(value);
    ELSIF kind = ANY ('{float4,float8}'::regtype[]) THEN
        RETURN CASE WHEN value = 0 THEN abs(value) ELSE value END;
    ELSIF kind = 'jsonb'::regtype THEN
        RETURN to_jsonb(jsonb_hash_extended(value, 0));
    ELSIF kind >= 16384 THEN
        -- Only a superuser can create a base type, so its casts are safe in walbraid.track_delete.
        IF (SELECT typname = 'citext' AND typtype = 'b' FROM pg_type WHERE oid = kind) THEN
            RETURN lower(value::text COLLATE "default");
        END IF;
    END IF;
    RETURN value;
END
$$;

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

-- Only consumers prune. walbraid.track_delete stays public, because whoever adds a partition to a
-- tracked table needs EXECUTE on it.
REVOKE ALL ON FUNCTION walbraid.prune_tombstones(integer) FROM PUBLIC;
DO $$
DECLARE
    holder text;
BEGIN
    FOR holder IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.lanes'::regclass AND a.privilege_type = 'UPDATE'
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION walbraid.prune_tombstones TO %s', holder);
    END LOOP;
END
$$;

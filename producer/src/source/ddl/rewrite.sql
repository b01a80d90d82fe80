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
            AND walbraid_ddl.is_own_write(a.xmin) AND CASE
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

-- The routines and types that a routine's text names. They are covered with that routine.

CREATE OR REPLACE FUNCTION walbraid_ddl.hash_words(routine oid) RETURNS int8[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT hashnameextended(word, 0) FROM pg_proc caller, unnest({words of caller}) word
        WHERE caller.oid = routine ORDER BY 1);
END
$$;

-- Omits the schemas that the publication has as a whole, because their objects arrive by themselves.
-- The shadow holds no member of an extension, so the text of one is not followed.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_mentioned(routine oid, publication oid)
RETURNS TABLE (o_class oid, o_id oid) LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    IF EXISTS (
        SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = ('pg_proc'::regclass::oid, routine, 0))
    THEN
        RETURN QUERY
        SELECT m.class, m.id FROM pg_proc caller, LATERAL {mentions of caller} m
        WHERE caller.oid = routine AND m.class <> 'pg_class'::regclass
            AND NOT walbraid_ddl.publishes_schema(publication, m.space);
    END IF;
END
$$;

-- The routines that mention this name, whether or not an object has it.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_callers(space oid, callee name) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    words jsonb := jsonb_build_array(hashnameextended(callee, 0),
        (SELECT hashnameextended(nspname, 0) FROM pg_namespace WHERE oid = space));
BEGIN
    RETURN ARRAY(
        SELECT id FROM walbraid_ddl.shadow WHERE facts ? 'words' AND facts -> 'words' @> words);
END
$$;

-- The coverage in a row of the shadow. A routine can be dropped or renamed while a text still has its
-- name, and that text can be newer than the row.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_former_coverage(facts jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    coverage jsonb := facts -> 'coverage';
    caller oid;
BEGIN
    IF facts ->> 'kind' <> 'ROUTINE' THEN
        RETURN coverage;
    END IF;
    FOREACH caller IN ARRAY walbraid_ddl.list_callers((facts ->> 'space')::oid, (facts ->> 'name')::name)
    LOOP
        EXIT WHEN coverage @> (
            SELECT jsonb_agg(jsonb_build_object('publication', oid::int8)) FROM pg_publication);
        SELECT coalesce(jsonb_agg(DISTINCT one), '[]') INTO coverage
        FROM jsonb_array_elements(coverage || walbraid_ddl.object_coverage(caller, 0)) one;
    END LOOP;
    RETURN coverage;
END
$$;

-- The publisher's roles. ALTER ROLE fires no event trigger, so a subscriber may know a role only by
-- a former name. A revocation therefore applies to every name that the role has had.

-- Remembers the present names of the grantees in these ACCESS facts. Each transaction writes its own
-- rows, so that none waits for another.
CREATE OR REPLACE FUNCTION walbraid_ddl.note_grantees(facts jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO walbraid_ddl.shadow
    SELECT 0, 'pg_authid'::regclass, role, hashtext(concat(name, pg_current_xact_id())) & 2147483647,
        jsonb_build_object('role', name)
    FROM (SELECT DISTINCT one::int8::oid FROM jsonb_path_query(facts, '$[*].grants[*][0]') one) g (role),
        pg_get_userbyid(role) name
    WHERE role <> 0 AND NOT EXISTS (
        SELECT FROM walbraid_ddl.shadow s
        WHERE (s.class, s.id) = ('pg_authid'::regclass::oid, role) AND s.facts ->> 'role' = name
        OFFSET 0)
    ON CONFLICT DO NOTHING;
END
$$;

-- Like `name_access` of `was`, with each grant that `now` lacks also under its role's former names.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_former_access(was jsonb, now jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    named jsonb := walbraid_ddl.name_access(was);
BEGIN
    IF coalesce(was -> 'grants', '[]') = '[]' THEN
        RETURN named;
    END IF;
    RETURN named || jsonb_build_object('grants', (named -> 'grants') || (
        SELECT coalesce(jsonb_agg(DISTINCT facts || jsonb_build_object(
            'privilege', one -> 1, 'is_grantable', nullif(one -> 2, 'false'))), '[]')
        FROM (SELECT jsonb_array_elements(was -> 'grants')
              EXCEPT SELECT jsonb_array_elements(now -> 'grants')) revoked (one), LATERAL (
            SELECT facts FROM walbraid_ddl.shadow
            WHERE (class, id) = ('pg_authid'::regclass::oid, (one ->> 0)::oid)
                AND facts ->> 'role' <> pg_get_userbyid(id) OFFSET 0) s
        -- A grant that has only gained its grant option was not revoked.
        WHERE NOT EXISTS (
            SELECT FROM jsonb_array_elements(now -> 'grants') kept
            WHERE kept = jsonb_set(one, '{2}', 'true'))));
END
$$;

-- With these, a subscriber can tell its own roles from the publisher's. NULL if there are too many.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_roles() RETURNS jsonb
LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(rolname), '[]')
        FROM (SELECT rolname FROM pg_roles WHERE NOT starts_with(rolname, 'pg_') LIMIT 1001) r
        HAVING count(*) <= 1000);
END
$$;

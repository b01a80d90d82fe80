-- Privileges, row-level security and comments. Each has its own row of the shadow, with a negative
-- `sub`, because GRANT and COMMENT do not exclude each other or other commands on their object.

-- Roles are named by OID, so that a rename changes nothing. The owner can always grant itself more.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_grants(acl aclitem[], owner oid) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    IF acl IS NULL OR cardinality(acl) = 0 THEN
        RETURN '[]';
    END IF;
    RETURN (
        SELECT coalesce(jsonb_agg(jsonb_build_array(grantee::int8, privilege_type, is_grantable)
            ORDER BY grantee, privilege_type COLLATE "C"), '[]')
        FROM (SELECT grantee, privilege_type, bool_or(is_grantable) AS is_grantable
              FROM aclexplode(acl) WHERE grantee <> owner GROUP BY 1, 2) g);
END
$$;

-- The privileges that the owner has revoked from itself, or NULL. `code` is that of acldefault.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_withheld(acl aclitem[], code text, owner oid) RETURNS jsonb
LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN (
        SELECT jsonb_agg(privilege_type ORDER BY privilege_type COLLATE "C") FROM (
            SELECT privilege_type FROM aclexplode(acldefault(code::"char", owner)) WHERE grantee = owner
            EXCEPT SELECT privilege_type FROM aclexplode(CASE WHEN cardinality(acl) > 0 THEN acl END)
            WHERE grantee = owner) w);
END
$$;

-- The access rules and comments of these rows of `read_structure`.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_access(objects walbraid_ddl.shadow[])
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
    RETURN QUERY
    WITH holder (top, class, id, sub, place) AS MATERIALIZED (
        SELECT o.top, o.class, o.id, o.sub, NULL::integer FROM unnest(objects) o
        UNION ALL
        -- The sequences of identity columns.
        SELECT o.top, o.class, objid, 0, refobjsubid FROM unnest(objects) o, LATERAL (
            SELECT objid, refobjsubid FROM pg_depend
            WHERE (refclassid, refobjid) = (o.class, o.id) AND refobjsubid > 0 AND deptype = 'i'
                AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0)
                AND classid = o.class OFFSET 0) d
        WHERE o.class = 'pg_class'::regclass AND o.id = o.top AND o.sub = 0
    )
    SELECT h.top, h.class, h.id, -1, jsonb_strip_nulls(jsonb_build_object(
        'kind', 'ACCESS', 'column', place, 'owner', a.owner::int8,
        'grants', walbraid_ddl.list_grants(coalesce(acl, acldefault(code::"char", a.owner)), a.owner),
        'withheld', walbraid_ddl.list_withheld(acl, code, a.owner),
        'has_row_security', nullif(secures, false), 'forces_row_security', nullif(forces, false)))
    FROM holder h, LATERAL (
        SELECT relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END, relowner, relrowsecurity,
            relforcerowsecurity FROM pg_class
        WHERE h.class = 'pg_class'::regclass AND oid = h.id
        UNION ALL SELECT nspacl, 'n', nspowner, false, false FROM pg_namespace
        WHERE h.class = 'pg_namespace'::regclass AND oid = h.id
        UNION ALL SELECT proacl, 'f', proowner, false, false FROM pg_proc
        WHERE h.class = 'pg_proc'::regclass AND oid = h.id
        UNION ALL SELECT typacl, 'T', typowner, false, false FROM pg_type
        WHERE h.class = 'pg_type'::regclass AND oid = h.id OFFSET 0) a (acl, code, owner, secures, forces)
    WHERE h.sub = 0 AND (h.id = h.top OR place IS NOT NULL)
    UNION ALL
    SELECT h.top, h.class, h.id, -1 - 2 * attnum,
        jsonb_build_object('kind', 'ACCESS', 'grants', walbraid_ddl.list_grants(attacl, 1))
    FROM holder h, LATERAL (
        SELECT attnum, attacl FROM pg_attribute
        WHERE attrelid = h.id AND attnum > 0 AND NOT attisdropped AND attacl IS NOT NULL OFFSET 0) a
    WHERE h.class = 'pg_class'::regclass AND h.id = h.top AND h.sub = 0
    UNION ALL
    SELECT h.top, h.class, h.id, -2 - 2 * h.sub, jsonb_strip_nulls(jsonb_build_object(
        'kind', 'COMMENT', 'column', place, 'state', hashtextextended(description, 0)))
    FROM holder h, LATERAL (
        SELECT description FROM pg_description
        WHERE (objoid, classoid, objsubid) = (h.id, h.class, h.sub) OFFSET 0) d;
END
$$;

-- PostgreSQL deletes a row that is back at its initial value, so the row's OID identifies nothing.
-- `spaces` has the schemas to read, with 0 for the whole database. NULL stands for all.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_default_privileges(spaces oid[])
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    RETURN QUERY
    SELECT tableoid, tableoid, defaclrole,
        -1 - 2 * (hashtext(concat(defaclobjtype, defaclnamespace)) & 536870911),
        jsonb_build_object('kind', 'ACCESS', 'space', defaclnamespace::int8, 'objects', defaclobjtype,
            'grants', walbraid_ddl.list_grants(defaclacl, defaclrole))
    FROM pg_default_acl WHERE spaces IS NULL OR defaclnamespace = ANY (spaces);
END
$$;

-- The schemas in which the transaction has written default privileges, or which have lost some.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_changed_defaults() RETURNS oid[]
LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    RETURN ARRAY(
        SELECT defaclnamespace FROM pg_default_acl
        WHERE CASE WHEN age(xmin) <= 0 THEN walbraid_ddl.is_own_write(xmin) END
        UNION SELECT space FROM (
            SELECT (facts ->> 'space')::oid, id, facts ->> 'objects' FROM walbraid_ddl.shadow
            WHERE top = 'pg_default_acl'::regclass::oid
            EXCEPT SELECT defaclnamespace, defaclrole, defaclobjtype::text FROM pg_default_acl
        ) lost (space));
END
$$;

-- Replaces the OIDs in an ACCESS row by names.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_access(facts jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN facts - '{kind,column,space,objects}'::text[] || jsonb_build_object(
        'owner', pg_get_userbyid((facts ->> 'owner')::oid),
        'grants', (
            SELECT jsonb_agg(jsonb_build_object(
                'role', CASE WHEN role <> 0 THEN pg_get_userbyid(role) END,
                'privilege', one -> 1, 'is_grantable', nullif(one -> 2, 'false'),
                'is_for_producer', CASE WHEN one ->> 1 IN ('SELECT', 'USAGE') AND (EXISTS (
                    SELECT FROM pg_proc, aclexplode(proacl)
                    WHERE (proname, pronamespace) = ('read_state', 'walbraid_ddl'::regnamespace::oid)
                        AND grantee = role AND grantee <> proowner)
                    -- The script of a further stream grants on the tables before that function.
                    OR shobj_description(r.role, 'pg_authid') ~ '(?n)^walbraid init: .* publisher ')
                    THEN true END))
            FROM jsonb_array_elements(facts -> 'grants') one, LATERAL (
                SELECT (one ->> 0)::oid) r (role)));
END
$$;

-- Updates the shadow's default privileges in these schemas, or in all if that is NULL. Returns an
-- entry for each one that changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_default_privileges(spaces oid[]) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    entries jsonb;
BEGIN
    WITH differing AS MATERIALIZED (
        SELECT class, id, sub, n.facts AS now, w.facts AS was
        FROM walbraid_ddl.read_default_privileges(spaces) n FULL JOIN (
            SELECT * FROM walbraid_ddl.shadow WHERE top = 'pg_default_acl'::regclass::oid
                AND (spaces IS NULL OR (facts ->> 'space')::oid = ANY (spaces))) w
        USING (class, id, sub) WHERE n.facts IS DISTINCT FROM w.facts
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow s USING differing d
        WHERE (s.class, s.id, s.sub) = (d.class, d.id, d.sub) AND now IS NULL
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT class, class, id, sub, now FROM differing WHERE now IS NOT NULL
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    )
    SELECT jsonb_agg(jsonb_build_object(
        'subject', jsonb_build_object('kind', 'DEFAULT PRIVILEGES', 'schema', nspname,
            'name', '{"r": "TABLES", "S": "SEQUENCES", "f": "FUNCTIONS", "T": "TYPES", "n": "SCHEMAS",
                "L": "LARGE OBJECTS"}'::jsonb -> code,
            'owner', rolname, 'is_superuser', rolsuper,
            'coverage', walbraid_ddl.name_coverage(
                CASE WHEN space <> 0 THEN walbraid_ddl.object_coverage(space, space) END)),
        'rules', jsonb_build_array(jsonb_build_object(
            'now', walbraid_ddl.name_access(coalesce(now, initial)),
            'former', walbraid_ddl.name_former_access(coalesce(was, initial), now)))))
    INTO entries
    FROM differing JOIN pg_roles r ON r.oid = id CROSS JOIN LATERAL (
        SELECT (coalesce(now, was) ->> 'space')::oid, coalesce(now, was) ->> 'objects') o (space, code)
    LEFT JOIN pg_namespace n ON n.oid = space, jsonb_build_object('grants',
        walbraid_ddl.list_grants(
            CASE WHEN space = 0 AND code IN ('f', 'T') THEN acldefault(code::"char", id) END, id)) initial
    WHERE space = 0 OR n.oid IS NOT NULL;
    PERFORM walbraid_ddl.note_grantees(jsonb_agg(facts)) FROM walbraid_ddl.read_default_privileges(spaces);
    RETURN entries;
END
$$;

-- Updates the shadow's access rules and comments of these objects, whose other rows must be current.
-- Returns an entry for each object in which they changed, or that `subjects` describe whole.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_access(tops oid[], subjects jsonb) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    wholes oid[] := ARRAY(
        SELECT id::oid FROM jsonb_path_query(subjects,
            '$[*].objects[*] ? (@.parent == null && !(@.reason == "changed")).address[1]') j,
            LATERAL (SELECT j::int8) i (id));
    -- A subscriber may drop and create these, and then needs their comments again.
    described oid[] := ARRAY(
        SELECT j::int8::oid FROM jsonb_path_query(subjects,
            '$[*].objects[*] ? (@.parent != null && @.address[2] == 0).address[1]') j);
    -- The unchanged rules of a needed object concern only the streams that need it.
    needed jsonb := (
        SELECT jsonb_object_agg(id::text, one -> 'coverage')
        FROM jsonb_path_query(subjects, '$[*] ? (@.is_needed == true)') one,
            jsonb_path_query(one, '$.objects[*] ? (@.parent == null).address[1]') id);
    changes jsonb;
BEGIN
    tops := tops || wholes;
    WITH pair AS MATERIALIZED (
        SELECT top, class, id, sub, (array_agg(facts) FILTER (WHERE NOT is_now))[1] AS was,
            (array_agg(facts) FILTER (WHERE is_now))[1] AS now
        FROM (SELECT *, true AS is_now FROM walbraid_ddl.read_access(ARRAY(
                  SELECT s FROM walbraid_ddl.shadow s WHERE top = ANY (tops) AND sub >= 0))
              UNION ALL SELECT *, false FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub < 0) u
        GROUP BY 1, 2, 3, 4
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM walbraid_ddl.shadow s
                    WHERE (s.class, s.id, s.sub) = (p.class, p.id, p.sub))
            FROM pair p WHERE now IS NULL))
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT top, class, id, sub, now FROM pair WHERE now IS NOT NULL AND was IS DISTINCT FROM now
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    )
    SELECT jsonb_agg(p) INTO changes FROM pair p
    WHERE was IS DISTINCT FROM now OR top = ANY (wholes) OR sub % 2 = 0 AND id = ANY (described);
    IF changes IS NULL THEN
        RETURN NULL;
    ELSIF changes @? '$[*].now.grants[*]' THEN
        PERFORM walbraid_ddl.note_grantees(jsonb_path_query_array(changes, '$[*].now'));
    END IF;
    RETURN (
        WITH entry AS (
            SELECT c.top, jsonb_agg(jsonb_build_object('part', part,
                    'now', walbraid_ddl.name_access(coalesce(now, '{}')),
                    'former', walbraid_ddl.name_former_access(
                        coalesce(was, CASE WHEN c.sub < -1 THEN '{}'::jsonb END), now))
                    ORDER BY c.sub DESC) FILTER (WHERE c.sub % 2 <> 0) AS rules,
                jsonb_agg(jsonb_build_object('part', part, 'is_changed', was IS DISTINCT FROM now,
                    'text', (SELECT description FROM pg_description
                             WHERE (objoid, classoid, objsubid) = (c.id, c.class, number))))
                    FILTER (WHERE c.sub % 2 = 0) AS comments,
                CASE WHEN bool_and(was IS NOT DISTINCT FROM now) THEN needed -> c.top::text END AS needers
            FROM jsonb_to_recordset(changes)
                AS c (top oid, class oid, id oid, sub integer, was jsonb, now jsonb), LATERAL (
                SELECT (-1 - c.sub) / 2, (coalesce(now, was) ->> 'column')::integer) n (number, place),
            LATERAL (
                SELECT CASE WHEN s.id <> s.top OR s.sub > 0 THEN jsonb_build_object(
                    'kind', CASE WHEN place IS NULL THEN facts ->> 'kind' ELSE 'IDENTITY' END,
                    'name', facts -> 'name') END
                FROM walbraid_ddl.shadow s
                WHERE s.class = c.class AND s.id = CASE WHEN place IS NULL THEN c.id ELSE c.top END
                    AND s.sub = coalesce(place, number) AND (place IS NULL OR now IS NOT NULL
                        OR EXISTS (SELECT FROM pg_class WHERE oid = c.id))
                OFFSET 0) p (part)
            GROUP BY c.top)
        SELECT jsonb_agg(jsonb_build_object('rules', rules, 'comments', comments,
            'subject', walbraid_ddl.name_subject(e.top, facts) || CASE facts ->> 'kind'
                WHEN 'TABLE' THEN '{}' ELSE jsonb_build_object('coverage', coalesce(needers,
                    walbraid_ddl.name_coverage(
                        walbraid_ddl.object_coverage(e.top, (facts ->> 'space')::oid)))) END
            ) ORDER BY e.top)
        FROM entry e, LATERAL (
            SELECT facts FROM walbraid_ddl.shadow WHERE top = e.top AND id = top AND sub = 0 OFFSET 0) t);
END
$$;

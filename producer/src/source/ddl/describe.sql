-- Descriptions of changed objects, in the server's own text.

-- Earlier releases had these functions.
DROP FUNCTION IF EXISTS walbraid_ddl.read_objects(integer, oid[]), walbraid_ddl.find_reads(oid, oid);

-- The third parameter names the only class of parts that the caller needs, or is NULL. Starting the
-- whole query takes most of a small command's time.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_objects(integer, oid[], text)
RETURNS TABLE (o_kind text, o_class oid, o_id oid, o_sub integer, o_schema text, o_name text,
    o_parent_class oid, o_parent_id oid, o_parent_sub integer, o_facts text[], o_notes text[])
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $objects$
BEGIN
    CASE $3
    WHEN 'columns' THEN RETURN QUERY {listed columns};
    WHEN 'constraints' THEN RETURN QUERY {listed constraints};
    WHEN 'indexes' THEN RETURN QUERY {listed indexes};
    ELSE RETURN QUERY {objects};
    END CASE;
END
$objects$;

-- The functions that an object's expressions call, and that only a trusted owner may use.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_calls(class oid, id oid, sub integer) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    tree text;
BEGIN
    CASE class
    WHEN 'pg_attrdef'::regclass THEN tree := (SELECT adbin FROM pg_attrdef WHERE oid = id);
    WHEN 'pg_type'::regclass THEN tree := concat(
        (SELECT typdefaultbin FROM pg_type WHERE oid = id),
        (SELECT format(':funcid %s :funcid %s', rngcanonical::oid, rngsubdiff::oid) FROM pg_range
         WHERE rngtypid = id));
    WHEN 'pg_policy'::regclass THEN
        tree := (SELECT concat(polqual, polwithcheck) FROM pg_policy WHERE oid = id);
    WHEN 'pg_statistic_ext'::regclass THEN
        tree := (SELECT stxexprs FROM pg_statistic_ext WHERE oid = id);
    WHEN 'pg_constraint'::regclass THEN tree := (
        SELECT concat(conbin, indexprs, indpred) FROM pg_constraint k
        LEFT JOIN pg_index ON indexrelid = conindid AND contype <> 'f' WHERE k.oid = id);
    WHEN 'pg_class'::regclass THEN tree := concat(
        (SELECT adbin FROM pg_attrdef WHERE (adrelid, adnum) = (id, sub)),
        (SELECT concat(indexprs, indpred) FROM pg_index WHERE indexrelid = id),
        (SELECT partexprs FROM pg_partitioned_table WHERE partrelid = id AND sub = 0));
    ELSE NULL;
    END CASE;
    IF tree IS NULL OR tree = '' THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT jsonb_agg(DISTINCT proname) FROM {restricted calls in tree} calls);
END
$$;

-- The tables and columns that an object reads, directly or through views and functions.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_sources(reader_class oid, reader oid)
RETURNS TABLE (source oid, number integer, is_partitioned boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY WITH RECURSIVE node (class, id, sub) AS (
        SELECT reader_class, reader, 0
        UNION SELECT next.* FROM node, LATERAL (
            SELECT refclassid, refobjid, refobjsubid FROM pg_depend
            WHERE (classid, objid) = (node.class, node.id) AND deptype = 'n'
                AND node.class <> 'pg_class'::regclass
            UNION ALL SELECT tableoid, oid, 0 FROM pg_rewrite
            WHERE ev_class = node.id AND rulename = '_RETURN') next)
    SELECT id, sub, relkind = 'p' FROM node JOIN pg_class c ON (c.tableoid, c.oid) = (class, id)
    WHERE relkind IN ('r', 'p') AND id >= 16384;
END
$$;

-- Describes the objects in `wanted`, an array of {top, class, id, sub, reason}. A column's default
-- and identity come with the column. Returns one array for each top.
CREATE OR REPLACE FUNCTION walbraid_ddl.describe(wanted jsonb)
RETURNS TABLE (owning oid, objects jsonb) LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF wanted IS NULL THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH w AS MATERIALIZED (
        SELECT * FROM jsonb_to_recordset(wanted)
            AS w (top oid, class oid, id oid, sub integer, reason text))
    SELECT w.top, jsonb_agg(jsonb_build_object(
        'reason', w.reason, 'schema', o_schema, 'name', o_name,
        'kind', o_kind,
        'address', jsonb_build_array(o_class::int8, o_id::int8, o_sub),
        'parent', CASE WHEN o_parent_class IS NOT NULL THEN
            jsonb_build_array(o_parent_class::int8, o_parent_id::int8, o_parent_sub) END,
        'facts', jsonb_object(o_facts), 'notes', jsonb_object(o_notes), 'needs', used.needs,
        'columns', (
            SELECT jsonb_agg(attname) FROM pg_attribute
            WHERE attrelid = w.top AND attnum > 0 AND attnum = ANY (used.columns || w.sub)),
        'calls', walbraid_ddl.find_calls(o_class, o_id, o_sub),
        'reads', CASE o_kind WHEN 'policy' THEN (
            SELECT jsonb_agg(DISTINCT
                walbraid_ddl.name_coverage(walbraid_ddl.table_coverage(source, is_partitioned)))
            FROM walbraid_ddl.list_sources(o_class, o_id) WHERE source <> w.top) END,
        'sources', CASE WHEN o_kind = 'column' AND jsonb_object(o_facts) ->> 'generated' <> '' THEN (
            SELECT jsonb_agg(var[1]::int2)
            FROM pg_attrdef, regexp_matches(adbin::text, ':varattno ([0-9]+)', 'g') var
            WHERE (adrelid, adnum) = (o_id, o_sub)) END,
        'references', CASE o_kind WHEN 'foreign key' THEN (
            SELECT walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(confrelid, 0))
            FROM pg_constraint WHERE oid = o_id) END))
    FROM walbraid_ddl.read_objects(current_setting('server_version_num')::integer / 10000,
        ARRAY(SELECT DISTINCT top FROM w), (
            SELECT CASE WHEN bool_and(sub > 0) THEN 'columns'
                WHEN bool_and(class = 'pg_constraint'::regclass) THEN 'constraints'
                WHEN bool_and(class = 'pg_class'::regclass AND id <> top AND sub = 0) THEN 'indexes' END
            FROM w))
    JOIN w ON w.class = CASE WHEN o_parent_sub > 0 THEN 1259::oid ELSE o_class END
            AND w.id = CASE WHEN o_parent_sub > 0 AND o_kind <> 'sequence' THEN o_parent_id ELSE o_id END
            AND w.sub = CASE WHEN o_kind = 'sequence' THEN 0 ELSE greatest(o_sub, o_parent_sub) END,
        LATERAL (
            SELECT jsonb_agg(jsonb_build_array(refclassid::int8, refobjid::int8, refobjsubid))
                    FILTER (WHERE deptype = 'n' AND refobjid >= 16384),
                array_agg(refobjsubid) FILTER (WHERE refobjid = w.top)
            FROM pg_depend WHERE (classid, objid, objsubid) = (o_class, o_id, o_sub)
        ) used (needs, columns)
    GROUP BY w.top;
END
$$;

-- The members of a subject that say which object it is. `facts` is its row of the shadow.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_subject(id oid, facts jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN facts - '{space,state,coverage,parents,rewritten,words}'::text[] || jsonb_build_object(
        'oid', id::int8, 'parents', (
            SELECT jsonb_agg(one::int8) FROM jsonb_array_elements_text(facts -> 'parents') one),
        'schema', (SELECT nspname FROM pg_namespace WHERE oid = (facts ->> 'space')::oid),
        'arguments', CASE facts ->> 'kind' WHEN 'ROUTINE' THEN
            (SELECT oidvectortypes(proargtypes) FROM pg_proc WHERE oid = id) END,
        'sources', CASE WHEN facts ->> 'kind' IN ('VIEW', 'MATERIALIZED VIEW', 'ROUTINE') THEN (
            SELECT jsonb_agg(jsonb_build_object('table', source::int8, 'number', number))
            FROM walbraid_ddl.list_sources(CASE facts ->> 'kind'
                WHEN 'ROUTINE' THEN 'pg_proc' ELSE 'pg_class' END::regclass, id)) END,
        'owner', pg_get_userbyid((facts ->> 'owner')::oid),
        'is_superuser', (SELECT rolsuper FROM pg_roles WHERE oid = (facts ->> 'owner')::oid),
        'coverage', walbraid_ddl.name_coverage(facts -> 'coverage'));
END
$$;

-- The name of a report's object. A kind that no subscriber looks up has only its identity.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_reported(kind text, class oid, id oid, sub integer)
RETURNS jsonb LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    address record := pg_identify_object_as_address(class, id, sub);
    names text[] := address.object_names;
BEGIN
    IF address.type IN ('type', 'domain constraint') THEN
        SELECT ARRAY[nspname::text, typname::text] || address.object_args INTO names
        FROM pg_type t JOIN pg_namespace n ON n.oid = typnamespace
        WHERE t.oid = CASE address.type WHEN 'type' THEN id ELSE walbraid_ddl.top_of(class, id) END;
    ELSIF class <> ALL ('{pg_class,pg_collation,pg_constraint,pg_namespace,pg_policy,pg_proc,
        pg_rewrite,pg_statistic_ext,pg_trigger}'::regclass[])
    THEN
        names := ARRAY['', (pg_identify_object(class, id, sub)).identity];
    END IF;
    RETURN jsonb_build_object('kind', kind, 'schema', names[1], 'name', names[2], 'part', names[3],
        'arguments', CASE class WHEN 'pg_proc'::regclass THEN
            array_to_string(address.object_args, ',') END);
END
$$;

-- Subjects for the types, functions and other objects that those in `wanted` need. A subscriber of
-- a publication that lists its tables may lack them. Each is covered by the publications of the
-- tables that need it here, which spares a search among all its users.
CREATE OR REPLACE FUNCTION walbraid_ddl.describe_needed(wanted jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    -- An EXCEPT clause has the same effect. A table that has just left one has no reason.
    listing oid[] := ARRAY(
        SELECT oid FROM pg_publication p
        WHERE NOT puballtables OR current_setting('server_version_num')::integer >= 190000 AND (
            wanted @? '$[*] ? (@.reason == null)'
            OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid)));
    -- For each needed object and publication: whether a table needs it.
    needed jsonb;
BEGIN
    IF wanted IS NULL OR listing = '{}' THEN
        RETURN NULL;
    END IF;
    WITH RECURSIVE w AS (
        SELECT * FROM jsonb_to_recordset(wanted) AS w (top oid, class oid, id oid, sub integer)
    ), node (publication, is_for_table, class, id, sub) AS (
        SELECT (one ->> 'publication')::oid, facts ->> 'kind' = 'TABLE', class, id, sub
        FROM w, LATERAL (
            SELECT facts FROM walbraid_ddl.shadow s
            WHERE s.top = w.top AND s.id = s.top AND s.sub = 0 LIMIT 1) t,
            jsonb_array_elements(facts -> 'coverage') one
        WHERE (one ->> 'publication')::oid = ANY (listing)
        UNION
        SELECT publication, is_for_table, next.* FROM node, LATERAL (
            SELECT refclassid, refobjid, refobjsubid FROM pg_depend
            WHERE (classid, objid, objsubid) = (node.class, node.id, node.sub)
                AND refobjid >= 16384 AND NOT EXISTS (
                    SELECT FROM pg_class WHERE oid = walbraid_ddl.top_of(refclassid, refobjid)
                        AND relkind <> 'S' OFFSET 0)
            UNION ALL SELECT tableoid, oid, 0 FROM pg_attrdef
            WHERE (adrelid, adnum) = (node.id, node.sub)
            -- A column can own a sequence that only clients call.
            UNION ALL SELECT classid, objid, 0 FROM pg_depend
            WHERE (refclassid, refobjid, refobjsubid) = (node.class, node.id, node.sub)
                AND node.sub > 0 AND deptype = 'a' AND classid = 'pg_class'::regclass
                AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0)
            UNION ALL SELECT *, 0 FROM walbraid_ddl.list_mentioned(node.id, publication)
            WHERE node.class = 'pg_proc'::regclass
            UNION ALL SELECT s.class, s.id, s.sub FROM walbraid_ddl.shadow s
            WHERE s.top = node.id AND node.class = 'pg_type'::regclass) next)
    SELECT jsonb_object_agg(id, needers) INTO needed FROM (
        SELECT id, jsonb_object_agg(publication, is_for_table ORDER BY is_for_table) AS needers
        FROM (SELECT id, publication, is_for_table FROM node UNION ALL SELECT top, 0, NULL FROM w) u
        GROUP BY id HAVING min(publication) <> 0) n;
    IF needed IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN (
        WITH found AS MATERIALIZED (
            SELECT * FROM walbraid_ddl.read_structure(
                ARRAY(SELECT jsonb_object_keys(needed)::oid), false))
        SELECT jsonb_agg(walbraid_ddl.name_subject(f.id, f.facts || jsonb_build_object('coverage', (
                SELECT coalesce(jsonb_agg(one ORDER BY key::oid), '[]')
                FROM jsonb_each(needed -> f.id::text), jsonb_build_object('publication', key::int8) one
                WHERE CASE WHEN value = 'true' THEN true ELSE jsonb_build_array(one)
                    <@ walbraid_ddl.object_coverage(f.id, (f.facts ->> 'space')::oid) END)))
            || jsonb_build_object('is_needed', true, 'objects', objects) ORDER BY f.id)
        FROM found f JOIN walbraid_ddl.describe((
            SELECT jsonb_agg(jsonb_build_object('top', top, 'class', class, 'id', id, 'sub', sub))
            FROM found)) ON owning = f.id AND f.top = f.id AND f.sub = 0);
END
$$;

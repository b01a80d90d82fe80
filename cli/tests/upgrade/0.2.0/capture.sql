-- Installs walbraid's DDL capture. Run it as a superuser, in the publisher's database.
BEGIN;
-- The capture's schema and its state. The script can be run again, and then keeps the key.
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;

DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_namespace n JOIN pg_roles r ON r.oid = nspowner
               WHERE nspname = 'walbraid_ddl' AND NOT rolsuper AND rolname <> current_user) THEN
        RAISE insufficient_privilege USING
            message = 'schema walbraid_ddl belongs to another role, which is not a superuser',
            hint = 'Rename or drop that schema.';
    END IF;
END
$$;

DROP EVENT TRIGGER IF EXISTS walbraid_ddl_start;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_rewrite;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_drop;
DROP EVENT TRIGGER IF EXISTS walbraid_ddl_end;

CREATE SCHEMA IF NOT EXISTS walbraid_ddl;

-- A logged table would stop other subscriptions to FOR ALL TABLES.
CREATE MATERIALIZED VIEW IF NOT EXISTS walbraid_ddl.secret AS
    SELECT string_agg(uuid_send(gen_random_uuid()), '') AS key FROM generate_series(1, 8);

-- The WAL position of the last command that was captured.
CREATE SEQUENCE IF NOT EXISTS walbraid_ddl.last_change MINVALUE 0 START 0;

-- One row for each object, as the last command left it. `top` is the object that it is part of, or
-- itself. Rows with `top` 0 hold the capture's own state.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.shadow (
    top   oid     NOT NULL,
    class oid     NOT NULL,
    id    oid     NOT NULL,
    sub   integer NOT NULL,
    facts jsonb   NOT NULL,
    PRIMARY KEY (class, id, sub)
);
CREATE INDEX IF NOT EXISTS shadow_top ON walbraid_ddl.shadow (top);
CREATE INDEX IF NOT EXISTS shadow_parents ON walbraid_ddl.shadow USING gin ((facts -> 'parents'))
    WITH (fastupdate = off) WHERE facts ? 'parents';
-- Which publications cover an object.

-- The object that this one is part of, or the object itself.
CREATE OR REPLACE FUNCTION walbraid_ddl.top_of(class oid, id oid) RETURNS oid
LANGUAGE plpgsql STABLE AS $$
BEGIN
    CASE class
    WHEN 'pg_class'::regclass THEN RETURN (
        SELECT CASE WHEN relkind = 'c' THEN reltype ELSE coalesce(
            (SELECT indrelid FROM pg_index WHERE indexrelid = id),
            (SELECT refobjid FROM pg_depend
             WHERE relkind = 'S' AND (classid, objid) = (class, id) AND deptype = 'i'), id) END
        FROM pg_class WHERE oid = id);
    WHEN 'pg_type'::regclass THEN RETURN coalesce((
        SELECT c.oid FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid
        WHERE t.oid = id AND c.relkind <> 'c'), id);
    WHEN 'pg_constraint'::regclass THEN
        RETURN (SELECT greatest(conrelid, contypid) FROM pg_constraint WHERE oid = id);
    WHEN 'pg_attrdef'::regclass THEN RETURN (SELECT adrelid FROM pg_attrdef WHERE oid = id);
    WHEN 'pg_trigger'::regclass THEN RETURN (SELECT tgrelid FROM pg_trigger WHERE oid = id);
    WHEN 'pg_rewrite'::regclass THEN RETURN (SELECT ev_class FROM pg_rewrite WHERE oid = id);
    WHEN 'pg_policy'::regclass THEN RETURN (SELECT polrelid FROM pg_policy WHERE oid = id);
    WHEN 'pg_statistic_ext'::regclass THEN
        RETURN (SELECT stxrelid FROM pg_statistic_ext WHERE oid = id);
    ELSE RETURN id;
    END CASE;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.publishes_schema(publication oid, space oid)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF current_setting('server_version_num')::integer < 150000 THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM pg_publication_namespace WHERE (pnnspid, pnpubid) = (space, publication));
END
$$;

-- Publications and roots are named by OID, so that a rename changes nothing. The listing's columns
-- differ between versions, and are read as JSON.
CREATE OR REPLACE FUNCTION walbraid_ddl.table_coverage(tab oid, is_partitioned boolean)
RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT coalesce(jsonb_agg(jsonb_build_object(
            'publication', p.oid::int8,
            'level', CASE WHEN p.pubviaroot THEN coalesce(a.level, 0)
                          WHEN is_partitioned THEN 0 ELSE 1 END,
            'root', CASE WHEN p.pubviaroot AND a.level > 1 THEN a.relid::int8 END,
            'is_filtered', (p.pubviaroot OR a.level = 1) AND a.listing ->> 'prqual' IS NOT NULL
                IS TRUE,
            'columns', (
                SELECT jsonb_agg(attname ORDER BY attnum) FROM pg_attribute
                WHERE attrelid = a.relid
                    AND a.listing -> 'prattrs' @> to_jsonb(attnum))) ORDER BY p.oid), '[]')
        FROM pg_publication p LEFT JOIN LATERAL (
            SELECT line.relid, line.level, CASE WHEN NOT whole THEN listing END AS listing
            FROM (SELECT tab, 1
                  UNION SELECT relid::oid, level
                  FROM pg_partition_ancestors(tab) WITH ORDINALITY u (relid, level)
            ) line (relid, level), LATERAL (
                SELECT p.puballtables OR walbraid_ddl.publishes_schema(
                        p.oid, (SELECT relnamespace FROM pg_class WHERE oid = line.relid)),
                    (SELECT to_jsonb(r) FROM pg_publication_rel r
                     WHERE (prrelid, prpubid) = (line.relid, p.oid))
                OFFSET 0) found (whole, listing)
            WHERE whole OR listing IS NOT NULL
            ORDER BY listing ->> 'prexcept' = 'true' IS TRUE DESC, line.level DESC LIMIT 1) a ON true
        WHERE CASE WHEN a.relid IS NOT NULL THEN NOT EXISTS (
                SELECT FROM pg_publication_rel r WHERE (prrelid, prpubid) = (a.relid, p.oid)
                    AND to_jsonb(r) ->> 'prexcept' = 'true')
            ELSE is_partitioned AND EXISTS (
                SELECT FROM pg_publication_rel r, pg_partition_ancestors(r.prrelid) u
                WHERE r.prpubid = p.oid AND u.relid = tab) END);
END
$$;

-- An object without rows is covered with its schema, and with the tables that need it.
CREATE OR REPLACE FUNCTION walbraid_ddl.object_coverage(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    covering oid[] := ARRAY(
        SELECT oid FROM pg_publication
        WHERE puballtables OR walbraid_ddl.publishes_schema(oid, space));
BEGIN
    IF EXISTS (SELECT FROM pg_publication WHERE oid <> ALL (covering)) THEN
        covering := covering || ARRAY(
            WITH RECURSIVE users (id) AS (
                SELECT object
                UNION SELECT refobjid FROM pg_depend
                WHERE (classid, objid) = ('pg_class'::regclass, object) AND refobjsubid > 0
                    AND deptype = 'a'
                UNION SELECT walbraid_ddl.top_of(d.classid, d.objid)
                FROM users u JOIN pg_depend d ON d.refobjid = u.id AND d.refclassid = ANY (
                    '{pg_class,pg_type,pg_proc,pg_namespace,pg_extension,pg_collation}'::regclass[])
                WHERE NOT EXISTS (
                    SELECT FROM pg_class WHERE oid = u.id AND relkind IN ('r', 'p', 'v', 'm')))
            SELECT (one ->> 'publication')::oid
            FROM users JOIN pg_class c ON c.oid = users.id AND c.relkind IN ('r', 'p'),
                jsonb_array_elements(walbraid_ddl.table_coverage(c.oid, c.relkind = 'p')) one);
    END IF;
    RETURN (SELECT coalesce(jsonb_agg(jsonb_build_object('publication', oid::int8) ORDER BY oid), '[]')
            FROM pg_publication WHERE oid = ANY (covering));
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.coverage_of(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN coalesce(
        (SELECT walbraid_ddl.table_coverage(oid, relkind = 'p') FROM pg_class
         WHERE oid = object AND relkind IN ('r', 'p')),
        walbraid_ddl.object_coverage(object, space));
END
$$;

-- Replaces the OIDs by names. NULL stands for every publication.
CREATE OR REPLACE FUNCTION walbraid_ddl.name_coverage(coverage jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF coverage IS NULL THEN
        RETURN (SELECT coalesce(jsonb_agg(jsonb_build_object('name', pubname)), '[]')
                FROM pg_publication);
    END IF;
    RETURN (
        SELECT coalesce(jsonb_agg(one - 'publication' || jsonb_build_object('name', pubname, 'root', (
            SELECT jsonb_build_object('schema', nspname, 'name', relname)
            FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            WHERE c.oid = (one ->> 'root')::oid))), '[]')
        FROM jsonb_array_elements(coverage) one
        JOIN pg_publication p ON p.oid = (one ->> 'publication')::oid);
END
$$;
-- The shadow's rows: a name, and a hash of everything else. Nothing is deparsed here, because that
-- would lock tables and would change with every rename.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_facts(tops oid[])
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    hidden oid[] := ARRAY(
        SELECT oid FROM pg_namespace
        WHERE nspname IN ('walbraid', 'walbraid_ddl', 'information_schema')
            OR starts_with(nspname, 'pg_'));
BEGIN
    tops := ARRAY(
        SELECT DISTINCT u FROM unnest(tops) u
        WHERE (u >= 16384 OR u = 2200) AND NOT EXISTS (
            SELECT FROM pg_depend
            WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
                AND objid = u AND objsubid = 0
                AND (deptype = 'e' OR deptype = 'i' AND classid <> 'pg_class'::regclass)
            OFFSET 0));
    RETURN QUERY
    WITH rel AS MATERIALIZED (
        SELECT * FROM pg_class c
        WHERE oid = ANY (tops) AND relkind IN ('r', 'p', 'v', 'm', 'S')
            AND relnamespace <> ALL (hidden)
            AND (relkind <> 'S' OR walbraid_ddl.top_of(c.tableoid, c.oid) = c.oid)
    ), typ AS MATERIALIZED (
        SELECT * FROM pg_type
        WHERE oid = ANY (tops) AND typtype IN ('e', 'd', 'c') AND typnamespace <> ALL (hidden)
    ), whole (class, id, kind, name, space, owner, state, more) AS (
        SELECT tableoid, oid, 'SCHEMA', nspname, oid, nspowner, '', '{}'::jsonb
        FROM pg_namespace WHERE oid = ANY (tops) AND oid <> ALL (hidden)
        UNION ALL
        SELECT tableoid, oid, 'EXTENSION', extname, extnamespace, extowner,
            row(extversion, extnamespace)::text, '{}'
        FROM pg_extension WHERE oid = ANY (tops)
        UNION ALL
        SELECT tableoid, oid, 'COLLATION', collname, collnamespace, collowner, '', '{}'
        FROM pg_collation WHERE oid = ANY (tops) AND collnamespace <> ALL (hidden)
        UNION ALL
        SELECT tableoid, oid, 'ROUTINE', proname, pronamespace, proowner,
            (to_jsonb(p) - '{proname,pronamespace,proacl}'::text[])::text, '{}'
        FROM pg_proc p WHERE oid = ANY (tops) AND prokind <> 'a' AND pronamespace <> ALL (hidden)
        UNION ALL
        SELECT 'pg_type'::regclass, t.oid, CASE typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END,
            typname, typnamespace, typowner, row(typnotnull, typdefaultbin,
                ARRAY(SELECT oid FROM pg_enum WHERE enumtypid = t.oid ORDER BY 1),
                ARRAY(SELECT row(attnum, atttypid, atttypmod, attcollation) FROM pg_attribute
                      WHERE attrelid = typrelid AND NOT attisdropped ORDER BY attnum))::text, '{}'
        FROM typ t
        UNION ALL
        SELECT 'pg_class'::regclass, r.oid,
            CASE relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW'
                WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'TABLE' END,
            relname, relnamespace, relowner,
            row(reloptions, relpersistence, relreplident, relrowsecurity, relforcerowsecurity,
                relpartbound, parents, (SELECT reloptions FROM pg_class WHERE oid = r.reltoastrelid),
                CASE WHEN relkind IN ('v', 'm') THEN (
                    SELECT ev_action::text FROM pg_rewrite
                    WHERE ev_class = r.oid AND rulename = '_RETURN')
                WHEN relkind = 'S' THEN (
                    SELECT row(s, ARRAY(
                        SELECT row(refobjid, refobjsubid) FROM pg_depend
                        WHERE (classid, objid) = ('pg_class'::regclass, r.oid) AND deptype = 'a'
                    ))::text FROM pg_sequence s WHERE seqrelid = r.oid) END)::text,
            jsonb_strip_nulls(jsonb_build_object('parents', parents,
                'is_partitioned', nullif(relkind = 'p', false),
                'is_unlogged', nullif(relpersistence = 'u', false)))
        FROM rel r, LATERAL (
            SELECT jsonb_agg(inhparent::text ORDER BY inhseqno) FROM pg_inherits
            WHERE inhrelid = r.oid) i (parents)
    ), part (top, class, id, sub, kind, name, is_inherited, state) AS (
        SELECT t.oid, e.tableoid, e.oid, 0, 'VALUE', enumlabel, false, ''
        FROM typ t JOIN pg_enum e ON enumtypid = t.oid
        UNION ALL
        SELECT t.oid, 'pg_class'::regclass, typrelid, attnum, 'ATTRIBUTE', attname, false, ''
        FROM typ t JOIN pg_attribute ON attrelid = typrelid AND attnum > 0 AND NOT attisdropped
        UNION ALL
        SELECT r.oid, 'pg_class'::regclass, r.oid, attnum, 'COLUMN', attname, attinhcount > 0,
            row(atttypid, atttypmod, attcollation, attnotnull, attidentity, attgenerated,
                attstorage, attcompression, attstattarget,
                CASE WHEN atthasdef THEN (
                    SELECT adbin FROM pg_attrdef WHERE (adrelid, adnum) = (r.oid, attnum)) END,
                CASE WHEN attnotnull THEN (
                    SELECT row(conname, convalidated) FROM pg_constraint
                    WHERE conrelid = r.oid AND contype = 'n' AND conkey[1] = attnum) END,
                CASE WHEN attidentity <> '' THEN ARRAY(
                    SELECT row(s, (SELECT relname FROM pg_class WHERE oid = objid))
                    FROM pg_depend JOIN pg_sequence s ON seqrelid = objid
                    WHERE (refclassid, refobjid, refobjsubid) = ('pg_class'::regclass, r.oid, attnum)
                        AND deptype = 'i') END)::text
        FROM rel r, LATERAL (
            SELECT * FROM pg_attribute WHERE attrelid = r.oid AND attnum > 0 AND NOT attisdropped
            OFFSET 0) a
        WHERE relkind <> 'S'
        UNION ALL
        SELECT greatest(conrelid, contypid), 'pg_constraint'::regclass, k.oid, 0, 'CONSTRAINT',
            conname, coninhcount > 0,
            row(convalidated, condeferrable, condeferred, to_jsonb(k) -> 'conenforced', (
                SELECT row(indisvalid, indisreplident, reloptions)
                FROM pg_index JOIN pg_class c ON c.oid = indexrelid
                WHERE indexrelid = conindid AND contype <> 'f'))::text
        FROM (SELECT * FROM pg_constraint WHERE conrelid = ANY (ARRAY(SELECT oid FROM rel))
              UNION ALL
              SELECT * FROM pg_constraint WHERE contypid = ANY (ARRAY(SELECT oid FROM typ))) k
        WHERE contype IN ('p', 'u', 'x', 'c') OR contype = 'f' AND conparentid = 0
        UNION ALL
        SELECT indrelid, 'pg_class'::regclass, indexrelid, 0, 'INDEX', relname, false,
            row(indisvalid, indisreplident, reloptions)::text
        FROM pg_index, LATERAL (SELECT * FROM pg_class WHERE oid = indexrelid OFFSET 0) c
        WHERE indrelid = ANY (ARRAY(SELECT oid FROM rel)) AND (indisvalid OR relkind = 'I')
            AND NOT EXISTS (
                SELECT FROM pg_constraint
                WHERE (conrelid, conindid) = (indrelid, indexrelid) AND contype <> 'f')
        UNION ALL
        SELECT tgrelid, tableoid, oid, 0, 'TRIGGER', tgname, false,
            row(tgfoid, tgtype, tgenabled, tgargs, tgqual, tgattr, tgoldtable, tgnewtable)::text
        FROM pg_trigger
        WHERE tgrelid = ANY (ARRAY(SELECT oid FROM rel)) AND NOT tgisinternal AND tgparentid = 0
            AND NOT starts_with(tgname, 'walbraid_track_')
    )
    SELECT w.id, w.class::oid, w.id, 0, w.more || jsonb_build_object(
        'kind', w.kind, 'name', w.name, 'space', w.space::int8, 'owner', w.owner::int8,
        'state', hashtextextended(w.state, w.owner::int8),
        'coverage', walbraid_ddl.coverage_of(w.id, w.space))
    FROM whole w
    UNION ALL
    SELECT p.top, p.class::oid, p.id, p.sub::integer, jsonb_build_object(
        'kind', p.kind, 'name', p.name, 'is_inherited', p.is_inherited,
        'state', hashtextextended(p.state, 0))
    FROM part p;
END
$$;

-- Changes with a restore, an upgrade, and whenever the event triggers are altered.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_identity() RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_build_array((SELECT system_identifier FROM pg_control_system()),
            'walbraid_ddl.shadow'::regclass::oid, array_agg(xmin::text ORDER BY evtname))
        FROM pg_event_trigger WHERE starts_with(evtname, 'walbraid_ddl_'));
END
$$;

-- Signs and emits a document. A streamed message does not name its subtransaction, so the signed
-- bytes do.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit(document jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    own oid := pg_current_xact_id()::xid::text::oid;
    subtransaction int8;
    signed bytea;
BEGIN
    INSERT INTO walbraid_ddl.shadow VALUES (0, 0, own, -1, '{}')
    RETURNING xmin::text::int8 INTO subtransaction;
    DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, own, -1);
    document := document || jsonb_build_object(
        'format', 1, 'major', current_setting('server_version_num')::integer / 10000);
    signed := int8send(own::int8) || int8send(subtransaction)
        || convert_to(jsonb_strip_nulls(document)::text, 'UTF8');
    PERFORM pg_logical_emit_message(true, 'walbraid.ddl',
        sha256(substr(key, 65) || sha256(substr(key, 1, 64) || signed)) || signed)
    FROM walbraid_ddl.secret;
    IF document -> 'subjects' <> 'null' THEN
        PERFORM setval('walbraid_ddl.last_change', (pg_current_wal_insert_lsn() - '0/0')::int8);
    END IF;
END
$$;

-- Rebuilds a shadow that a crash has emptied or that is outdated. Returns whether it did.
CREATE OR REPLACE FUNCTION walbraid_ddl.refresh_shadow() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    present jsonb := walbraid_ddl.read_identity();
    stored jsonb := (SELECT facts FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, 0));
BEGIN
    IF stored = present THEN
        RETURN false;
    END IF;
    INSERT INTO walbraid_ddl.shadow AS s VALUES (0, 0, 0, 0, present)
    ON CONFLICT (class, id, sub) DO UPDATE SET facts = present WHERE s.facts <> present;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    DELETE FROM walbraid_ddl.shadow WHERE top <> 0;
    INSERT INTO walbraid_ddl.shadow SELECT * FROM walbraid_ddl.read_facts(ARRAY(
        SELECT oid FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'S')
        UNION ALL SELECT oid FROM pg_type WHERE typtype IN ('e', 'd', 'c')
        UNION ALL SELECT oid FROM pg_proc UNION ALL SELECT oid FROM pg_namespace
        UNION ALL SELECT oid FROM pg_extension UNION ALL SELECT oid FROM pg_collation));
    IF stored IS NOT NULL THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'reports', '[{
            "object": "unknown objects", "is_compared": true,
            "reason": "the capture was disabled or restored, and may have missed commands"}]'::jsonb));
    END IF;
    RETURN true;
END
$$;
-- Descriptions of changed objects, in the server's own text.

CREATE OR REPLACE FUNCTION walbraid_ddl.read_objects(integer, oid[])
RETURNS TABLE (o_kind text, o_class oid, o_id oid, o_sub integer, o_schema text, o_name text,
    o_parent_class oid, o_parent_id oid, o_parent_sub integer, o_facts text[], o_notes text[])
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $objects$
BEGIN
    RETURN QUERY
    SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer,
        j::text[], k::text[]
    FROM (-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM pg_depend
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
         AND classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = ANY ($2) 
), space AS MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relreplident, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        c.relispartition, c.relfilenode,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY ($2) AND deptype = 'i')) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
)
SELECT 'schema', 'pg_namespace'::regclass::oid, oid, 0, schema, qualifier, NULL::oid, NULL::oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(nspowner))],
    ARRAY['initial owner', CASE WHEN nspowner < 16384 THEN 'true' END]
FROM space WHERE ('pg_namespace'::regclass::oid, oid) NOT IN (SELECT * FROM member)
     AND oid = ANY ($2) 

UNION ALL
SELECT 'extension', e.tableoid, e.oid, 0, coalesce(s.schema, ''), quote_ident(e.extname), NULL, NULL,
    0, ARRAY['schema', e.extnamespace::regnamespace::text], ARRAY['version', e.extversion]
FROM pg_extension e LEFT JOIN space s ON s.oid = e.extnamespace WHERE e.oid >= 16384
     AND e.oid = ANY ($2) 

UNION ALL
SELECT 'object', c.tableoid, c.oid, 0, s.schema, 'COLLATION ' || c.oid::regcollation::text, NULL,
    NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(c.collowner)), 'definition', '(' || concat_ws(', ',
        CASE c.collprovider
            WHEN 'c' THEN format('lc_collate = %L, lc_ctype = %L', c.collcollate, c.collctype)
            ELSE format('provider = %s, locale = %L',
                CASE c.collprovider WHEN 'i' THEN 'icu' ELSE 'builtin' END,
                coalesce(j ->> 'colllocale', j ->> 'colliculocale', j ->> 'collcollate')) END,
        'rules = ' || quote_literal(j ->> 'collicurules'),
        CASE WHEN NOT c.collisdeterministic THEN 'deterministic = false' END) || ')'],
    '{}'
FROM pg_collation c JOIN space s ON s.oid = c.collnamespace, to_jsonb(c) j
WHERE (c.tableoid, c.oid) NOT IN (SELECT * FROM member)  AND c.oid = ANY ($2) 

-- Of these kinds, only the existence is compared.
UNION ALL
SELECT 'object', o.class, o.oid, 0, s.schema,
    CASE i.type WHEN 'aggregate' THEN 'ROUTINE' ELSE upper(i.type) END || ' ' || i.identity,
    NULL, NULL, 0, ARRAY['owner', quote_ident(pg_get_userbyid(o.owner))],
    ARRAY['address', o.class || ' ' || o.oid, 'public',
        CASE i.type WHEN 'aggregate' THEN 'EXECUTE' WHEN 'type' THEN 'USAGE' END]
FROM (
    SELECT tableoid, oid, pronamespace, proowner FROM pg_proc WHERE prokind = 'a'
    UNION ALL SELECT tableoid, oid, typnamespace, typowner FROM pg_type WHERE typtype IN ('b', 'r')
    UNION ALL SELECT tableoid, oid, relnamespace, relowner FROM pg_class WHERE relkind = 'f'
    UNION ALL SELECT tableoid, oid, oprnamespace, oprowner FROM pg_operator
    UNION ALL SELECT tableoid, oid, opcnamespace, opcowner FROM pg_opclass
    UNION ALL SELECT tableoid, oid, cfgnamespace, cfgowner FROM pg_ts_config
    UNION ALL SELECT tableoid, oid, dictnamespace, dictowner FROM pg_ts_dict
    UNION ALL SELECT k.tableoid, k.oid, t.typnamespace, NULL FROM pg_cast k
        JOIN pg_type t ON t.oid = greatest(k.castsource, k.casttarget)
) o (class, oid, namespace, owner) JOIN space s ON s.oid = o.namespace,
    pg_identify_object(o.class, o.oid, 0) i
WHERE o.oid >= 16384 AND (o.class, o.oid) NOT IN (SELECT * FROM member)  AND false 

UNION ALL
SELECT 'enum', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'labels',
        (SELECT json_agg(enumlabel ORDER BY enumsortorder)::text FROM pg_enum
         WHERE enumtypid = t.oid)],
    '{public,USAGE}'
FROM typ t WHERE t.typtype = 'e'

UNION ALL
SELECT 'domain', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'base type', concat(format_type(t.typbasetype, t.typtypmod), l.clause),
        'default', pg_get_expr(t.typdefaultbin, 0),
        'not null', CASE WHEN t.typnotnull THEN 'true' END],
    ARRAY['public', 'USAGE', 'expressions', json_build_array(pg_get_expr(t.typdefaultbin, 0))::text]
FROM typ t JOIN pg_type b ON b.oid = t.typbasetype
LEFT JOIN collations l ON l.oid = t.typcollation AND l.oid <> b.typcollation
WHERE t.typtype = 'd'

UNION ALL
SELECT 'composite type', 'pg_type'::regclass, t.oid, 0, t.schema, t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, 'attributes', (
        SELECT json_agg(concat(quote_ident(a.attname), ' ', format_type(a.atttypid, a.atttypmod),
                               l.clause) ORDER BY a.attnum)::text
        FROM pg_attribute a JOIN pg_type b ON b.oid = a.atttypid
        LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> b.typcollation
        WHERE a.attrelid = t.typrelid AND a.attnum > 0)],
    '{public,USAGE}'
FROM typ t WHERE t.typtype = 'c'

UNION ALL
SELECT 'function', p.tableoid, p.oid, 0, s.schema, p.oid::regprocedure::text, NULL, NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(p.proowner)),
        'definition', rtrim(pg_get_functiondef(p.oid), chr(10)),
        'signature', concat(p.prokind, ' (', pg_get_function_identity_arguments(p.oid), ') ',
                            pg_get_function_result(p.oid), ', defaults: ', p.pronargdefaults)],
    ARRAY['public', 'EXECUTE', 'qualifier', s.qualifier, 'parsed body',
        CASE WHEN p.prosqlbody IS NOT NULL OR p.pronargdefaults > 0 THEN quote_ident(p.proname) END]
FROM pg_proc p JOIN space s ON s.oid = p.pronamespace
WHERE p.prokind <> 'a' AND (p.tableoid, p.oid) NOT IN (SELECT * FROM member)
     AND p.oid = ANY ($2) 

UNION ALL
SELECT 'table', 'pg_class'::regclass, r.oid, 0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'partition bound', r.bound,
        'unlogged', CASE WHEN r.relpersistence = 'u' AND r.relkind = 'r' THEN 'true' END,
        'partition key', CASE r.relkind WHEN 'p' THEN pg_get_partkeydef(r.oid) END,
        'partition of', CASE WHEN r.relispartition THEN parents.names ->> 0 END,
        'inherits', CASE WHEN NOT r.relispartition THEN parents.names::text END,
        'replica identity', CASE r.relreplident
            WHEN 'f' THEN 'FULL' WHEN 'n' THEN 'NOTHING' WHEN 'i' THEN 'USING INDEX' END,
        'row security', CASE WHEN r.relrowsecurity THEN 'enabled' END,
        'forced row security', CASE WHEN r.relforcerowsecurity THEN 'true' END],
    ARRAY['unquoted', r.relname, 'local', r.local, 'qualifier', r.qualifier, 'from', r.name,
        'rewritten', CASE WHEN r.relfilenode NOT IN (0, r.oid) THEN 'true' END,
        'expressions', CASE r.relkind WHEN 'p' THEN (
            SELECT json_build_array(pg_get_expr(partexprs, partrelid))::text
            FROM pg_partitioned_table WHERE partrelid = r.oid) END]
FROM rel r, LATERAL (
    SELECT json_agg(inhparent::regclass::text ORDER BY inhseqno) FROM pg_inherits
    WHERE inhrelid = r.oid) parents (names)
WHERE r.relkind IN ('r', 'p')

UNION ALL
SELECT CASE r.relkind WHEN 'v' THEN 'view' ELSE 'materialized view' END, 'pg_class'::regclass, r.oid,
    0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'query', rtrim(pg_get_viewdef(r.oid), ';')], '{}'
FROM rel r WHERE r.relkind IN ('v', 'm')

UNION ALL
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END,
        'storage', CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> a.attstorage::text END,
        'compression', CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        'statistics target', nullif(a.attstattarget, -1)::text] END,
    ARRAY['table', r.name, 'local', quote_ident(a.attname), 'unquoted', a.attname::text,
        'owner', r.owner, 'position', a.attnum::text, 'not null name', quote_ident(k.conname),
        'domain', CASE t.typtype WHEN 'd' THEN 'true' END,
        'inherited', CASE WHEN NOT a.attislocal OR r.relkind IN ('v', 'm') THEN 'true' END,
        'storage', CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> t.typstorage::text END,
        'missing value', CASE WHEN a.atthasmissing THEN array_to_string(a.attmissingval, '') END,
        'original', CASE WHEN a.xmin = row_type.xmin THEN 'true' END,
        'from', CASE WHEN g.oid IS NOT NULL THEN r.name END,
        'expressions', CASE WHEN g.oid IS NOT NULL THEN
            json_build_array(pg_get_expr(g.adbin, g.adrelid))::text END]
FROM rel r JOIN pg_attribute a ON a.attrelid = r.oid AND a.attnum > 0
JOIN pg_type t ON t.oid = a.atttypid
JOIN pg_type row_type ON row_type.oid = r.reltype
LEFT JOIN collations l ON l.oid = a.attcollation AND l.oid <> t.typcollation
LEFT JOIN pg_attrdef g ON (g.adrelid, g.adnum) = (r.oid, a.attnum) AND a.attgenerated <> ''
LEFT JOIN pg_constraint k ON (k.conrelid, k.conkey[1]) = (r.oid, a.attnum) AND k.contype = 'n'
    AND $1 >= 18
WHERE r.relkind <> 'S'

UNION ALL
SELECT 'default', d.tableoid, d.oid, 0, r.schema, r.name || '.' || quote_ident(a.attname),
    'pg_class'::regclass, r.oid, a.attnum, ARRAY['definition', e],
    ARRAY['table', r.name, 'local', quote_ident(a.attname), 'expressions', json_build_array(e)::text]
FROM rel r JOIN pg_attrdef d ON d.adrelid = r.oid
JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.adrelid, d.adnum) AND a.attgenerated = '',
    pg_get_expr(d.adbin, d.adrelid) e

UNION ALL
SELECT CASE d.deptype WHEN 'i' THEN 'identity' ELSE 'sequence' END, 'pg_class'::regclass, r.oid, 0,
    r.schema, CASE d.deptype WHEN 'i' THEN owning ELSE r.name END,
    CASE d.deptype WHEN 'i' THEN d.refclassid END, d.refobjid, coalesce(d.refobjsubid, 0),
    CASE d.deptype
        WHEN 'i' THEN ARRAY['definition', o, 'sequence', r.name,
            'mode', CASE a.attidentity WHEN 'a' THEN 'ALWAYS' ELSE 'BY DEFAULT' END]
        ELSE ARRAY['definition', 'AS ' || format_type(s.seqtypid, NULL) || ' ' || o,
            'owner', r.owner, 'owned by', owning,
            'unlogged', CASE WHEN r.relpersistence = 'u' AND $1 >= 15 THEN 'true' END] END,
    ARRAY['table', d.refobjid::regclass::text, 'local', quote_ident(a.attname), 'owner', r.owner,
        'sequence', r.local]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning

UNION ALL
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x')],
    ARRAY['qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident THEN 'key'
                      WHEN i.indexrelid IS NOT NULL THEN 'secondary' END,
        'inherited', CASE WHEN k.conparentid <> 0 THEN pg_partition_root(k.conindid)::text
                          WHEN NOT k.conislocal THEN 'true' END,
        'from', coalesce(r.name,
            '(SELECT NULL::' || format_type(t.typbasetype, t.typtypmod) || ') AS d (value)'),
        'expressions', json_build_array(
            pg_get_expr(k.conbin, k.conrelid), pg_get_expr(i.indpred, i.indrelid))::text]
FROM pg_constraint k LEFT JOIN rel r ON r.oid = k.conrelid LEFT JOIN typ t ON t.oid = k.contypid
LEFT JOIN pg_index i ON i.indexrelid = k.conindid AND k.contype <> 'f',
    pg_get_constraintdef(k.oid) e
WHERE k.oid >= 16384 AND (r.oid IS NOT NULL OR t.oid IS NOT NULL)
    AND (k.contype IN ('p', 'u', 'x', 'c') OR k.contype = 'f' AND k.conparentid = 0)
     AND k.oid = ANY (ARRAY(
        SELECT oid FROM pg_constraint WHERE conrelid = ANY ($2)
        UNION ALL SELECT oid FROM pg_constraint WHERE contypid = ANY ($2))) 

UNION ALL
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity', CASE WHEN i.indisreplident THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END],
    ARRAY['table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident THEN 'key' ELSE 'secondary' END,
        'inherited', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::text END,
        'expressions', CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN to_json(ARRAY(
            SELECT pg_get_indexdef(c.oid, n, false) FROM generate_series(1, i.indnatts) n
            WHERE i.indkey[n - 1] = 0) || pg_get_expr(i.indpred, i.indrelid))::text END]
FROM rel r JOIN pg_index i ON i.indrelid = r.oid JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT EXISTS (
    SELECT FROM pg_constraint
    WHERE (conrelid, conindid) = (r.oid, c.oid) AND contype IN ('p', 'u', 'x'))
     AND i.indrelid = ANY ($2) 

UNION ALL
SELECT o.kind, o.class, o.oid, 0, r.schema, quote_ident(o.name) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', o.definition, 'enabled', CASE o.enabled
        WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' END],
    ARRAY['table', r.name, 'local', quote_ident(o.name), 'from', format('%1$s old, %1$s new', r.name),
        'expressions',
        json_build_array(substring(o.definition FROM ' WHEN \((.*)\) EXECUTE FUNCTION '))::text]
FROM rel r JOIN (
    SELECT 'trigger', tableoid, oid, tgrelid, tgname, tgenabled, pg_get_triggerdef(oid)
    FROM pg_trigger
    WHERE NOT tgisinternal AND tgparentid = 0 AND NOT starts_with(tgname, 'walbraid_track_')
         AND tgrelid = ANY ($2) 
    UNION ALL
    SELECT 'rule', tableoid, oid, ev_class, rulename, ev_enabled, rtrim(pg_get_ruledef(oid), ';')
    FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384  AND false 
) o (kind, class, oid, relation, name, enabled, definition) ON o.relation = r.oid

UNION ALL
SELECT 'policy', p.tableoid, p.oid, 0, r.schema, quote_ident(p.polname) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', concat(
        'AS ', CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END, ' FOR ',
        CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
            WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
        ' TO ', coalesce(array_to_string(roles.names, ', '), 'PUBLIC'),
        ' USING (' || pg_get_expr(p.polqual, r.oid) || ')',
        ' WITH CHECK (' || pg_get_expr(p.polwithcheck, r.oid) || ')')],
    ARRAY['from', r.name, 'roles', to_json(roles.names)::text, 'expressions',
        json_build_array(pg_get_expr(p.polqual, r.oid), pg_get_expr(p.polwithcheck, r.oid))::text]
FROM rel r JOIN pg_policy p ON p.polrelid = r.oid, LATERAL (
    SELECT array_agg(quote_ident(rolname) ORDER BY rolname) FROM pg_roles
    WHERE oid = ANY (p.polroles)) roles (names)
 WHERE false 

UNION ALL
SELECT 'statistics', x.tableoid, x.oid, 0, s.schema, s.qualifier || '.' || quote_ident(x.stxname),
    'pg_class'::regclass, r.oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(x.stxowner)),
        'definition', pg_get_statisticsobjdef(x.oid)],
    ARRAY['from', r.name,
        'expressions', to_json(pg_get_statisticsobjdef_expressions(x.oid))::text]
FROM rel r JOIN pg_statistic_ext x ON x.stxrelid = r.oid JOIN space s ON s.oid = x.stxnamespace
 WHERE false 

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
WHERE (d.defaclnamespace = 0 OR s.oid IS NOT NULL)  AND false 
) described (a, b, c, d, e, f, g, h, i, j, k);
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
    WHEN 'pg_type'::regclass THEN tree := (SELECT typdefaultbin FROM pg_type WHERE oid = id);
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
    RETURN (
        SELECT jsonb_agg(DISTINCT p.proname)
        FROM regexp_matches(tree, ':(?:funcid|opfuncid) (\d+)', 'g') call
        JOIN pg_proc p ON p.oid = call[1]::oid JOIN pg_language l ON l.oid = p.prolang
        WHERE NOT (
            lanname IN ('internal', 'c') AND (provolatile = 'i' OR proname IN (
                'gen_random_uuid', 'uuid_generate_v1', 'uuid_generate_v1mc', 'uuid_generate_v4'))
            OR p.oid < 16384 AND (provolatile = 'i'
                OR proname IN ('now', 'clock_timestamp', 'statement_timestamp',
                    'transaction_timestamp', 'nextval', 'random', 'uuidv4', 'uuidv7', 'timezone',
                    'date_part', 'date_trunc', 'extract', 'to_char', 'concat', 'concat_ws',
                    'array_to_string', 'to_tsvector', 'json_build_array', 'json_build_object',
                    'jsonb_build_array', 'jsonb_build_object')
                OR EXISTS (SELECT FROM pg_cast WHERE castfunc = p.oid)
                OR EXISTS (SELECT FROM pg_operator WHERE oprcode = p.oid))));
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
        'reason', w.reason, 'kind', o_kind, 'schema', o_schema, 'name', o_name,
        'address', jsonb_build_array(o_class::int8, o_id::int8, o_sub),
        'parent', CASE WHEN o_parent_class IS NOT NULL THEN
            jsonb_build_array(o_parent_class::int8, o_parent_id::int8, o_parent_sub) END,
        'facts', jsonb_object(o_facts), 'notes', jsonb_object(o_notes), 'needs', used.needs,
        'columns', (
            SELECT jsonb_agg(attname) FROM pg_attribute
            WHERE attrelid = w.top AND attnum > 0 AND attnum = ANY (used.columns || w.sub)),
        'calls', walbraid_ddl.find_calls(o_class, o_id, o_sub),
        'references', CASE o_kind WHEN 'foreign key' THEN (
            SELECT walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(confrelid, 0))
            FROM pg_constraint WHERE oid = o_id) END))
    FROM walbraid_ddl.read_objects(current_setting('server_version_num')::integer / 10000,
        ARRAY(SELECT DISTINCT top FROM w))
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
    RETURN facts - '{space,state,coverage,parents,rewritten}'::text[] || jsonb_build_object(
        'schema', (SELECT nspname FROM pg_namespace WHERE oid = (facts ->> 'space')::oid),
        'arguments', CASE facts ->> 'kind' WHEN 'ROUTINE' THEN
            (SELECT oidvectortypes(proargtypes) FROM pg_proc WHERE oid = id) END,
        'owner', pg_get_userbyid((facts ->> 'owner')::oid),
        'is_superuser', (SELECT rolsuper FROM pg_roles WHERE oid = (facts ->> 'owner')::oid),
        'coverage', walbraid_ddl.name_coverage(facts -> 'coverage'));
END
$$;

-- Subjects for the types, functions and other objects that those in `wanted` need. A subscriber of
-- a publication that lists its tables may lack them.
CREATE OR REPLACE FUNCTION walbraid_ddl.describe_needed(wanted jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    needed oid[];
BEGIN
    IF wanted IS NULL OR NOT EXISTS (SELECT FROM pg_publication WHERE NOT puballtables) THEN
        RETURN NULL;
    END IF;
    needed := ARRAY(
        WITH RECURSIVE w AS (
            SELECT * FROM jsonb_to_recordset(wanted) AS w (top oid, class oid, id oid, sub integer)
        ), node (class, id, sub) AS (
            SELECT class, id, sub FROM w
            UNION
            SELECT next.* FROM node, LATERAL (
                SELECT refclassid, refobjid, refobjsubid FROM pg_depend
                WHERE (classid, objid, objsubid) = (node.class, node.id, node.sub)
                    AND refobjid >= 16384 AND NOT EXISTS (
                        SELECT FROM pg_class WHERE oid = walbraid_ddl.top_of(refclassid, refobjid)
                            AND relkind <> 'S')
                UNION ALL SELECT tableoid, oid, 0 FROM pg_attrdef
                WHERE (adrelid, adnum) = (node.id, node.sub)
                UNION ALL SELECT s.class, s.id, s.sub FROM walbraid_ddl.shadow s
                WHERE s.top = node.id AND node.class = 'pg_type'::regclass) next)
        SELECT id FROM node EXCEPT SELECT top FROM w);
    RETURN (
        WITH found AS MATERIALIZED (SELECT * FROM walbraid_ddl.read_facts(needed))
        SELECT jsonb_agg(walbraid_ddl.name_subject(f.id, f.facts || jsonb_build_object('coverage', (
                SELECT coalesce(jsonb_agg(one), '[]') FROM jsonb_array_elements(f.facts -> 'coverage') one
                JOIN pg_publication p ON p.oid = (one ->> 'publication')::oid AND NOT puballtables)))
            || jsonb_build_object('is_needed', true, 'objects', objects))
        FROM found f JOIN walbraid_ddl.describe((
            SELECT jsonb_agg(jsonb_build_object('top', top, 'class', class, 'id', id, 'sub', sub))
            FROM found)) ON owning = f.id AND f.top = f.id AND f.sub = 0);
END
$$;

-- Sums the key and the changed columns of a rewritten table. Planning a query evaluates constant
-- calls in the table's indexes and statistics, and would run an ordinary owner's functions as the
-- capture's owner. Such a table gets no sum.
CREATE OR REPLACE FUNCTION walbraid_ddl.sum_rows(tab oid, was_unlogged boolean) RETURNS jsonb
LANGUAGE plpgsql SET constraint_exclusion = off SET enable_seqscan = on AS $$
DECLARE
    changed text[];
    summed text[];
    total text;
BEGIN
    WITH a AS (
        SELECT attname::text, attnum, age(xmin) <= 0 AS is_changed FROM pg_attribute
        WHERE attrelid = tab AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v')
    SELECT array_agg(attname ORDER BY attnum) FILTER (WHERE is_changed OR is_whole),
        array_agg(attname ORDER BY attnum)
            FILTER (WHERE is_changed OR is_whole OR conkey IS NULL OR attnum = ANY (conkey))
    INTO changed, summed
    FROM a LEFT JOIN pg_constraint ON conrelid = tab AND contype = 'p',
        (SELECT was_unlogged OR NOT bool_or(is_changed) FROM a) extent (is_whole);
    IF NOT (SELECT rolsuper FROM pg_class c JOIN pg_roles r ON r.oid = relowner WHERE c.oid = tab)
        AND (EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = tab AND stxexprs IS NOT NULL)
            OR EXISTS (
                SELECT FROM pg_index WHERE indrelid = tab
                    AND walbraid_ddl.find_calls('pg_class'::regclass, indexrelid, 0) IS NOT NULL))
    THEN
        RETURN jsonb_build_object('columns', summed, 'changed', changed);
    END IF;
    BEGIN
        EXECUTE format(
            'SELECT concat(count(*), '' '', sum(hashtextextended(row(%s)::text, 0))) FROM ONLY %s',
            (SELECT string_agg(quote_ident(name), ', ') FROM unnest(summed) name), tab::regclass)
        INTO total;
    EXCEPTION WHEN insufficient_privilege OR data_exception THEN
        total := NULL;
    END;
    RETURN jsonb_build_object('columns', summed, 'changed', changed, 'sum', total);
END
$$;
-- The event triggers: they compare the catalog with the shadow, and emit the differences.

-- Removes the dropped objects from the shadow, and returns a subject for each one that needs a
-- statement. Objects that the shadow does not hold belong to the role that drops them.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_drops(was_rebuilt boolean) RETURNS jsonb
LANGUAGE plpgsql SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    actor jsonb := (
        SELECT jsonb_build_object('owner', rolname, 'is_superuser', rolsuper) FROM pg_roles
        WHERE rolname = coalesce(nullif(current_setting('role'), 'none'), session_user));
    subjects jsonb;
BEGIN
    WITH dropped AS MATERIALIZED (
        SELECT d.*, coalesce(d.schema_name, d.address_names[1]) AS schema, s.*
        FROM pg_event_trigger_dropped_objects() WITH ORDINALITY d LEFT JOIN LATERAL (
            SELECT * FROM walbraid_ddl.shadow WHERE (class, id, sub) = (classid, objid, objsubid)
            -- REINDEX CONCURRENTLY gives an index another OID.
            UNION ALL SELECT * FROM walbraid_ddl.shadow
            WHERE object_type = 'index' AND original AND facts ->> 'kind' = 'INDEX'
                AND facts ->> 'name' = object_name AND top IN (
                    SELECT oid FROM pg_class WHERE relnamespace = to_regnamespace(quote_ident(schema_name)))
            LIMIT 1) s ON true
        WHERE NOT is_temporary
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s USING (class, id, sub)
            UNION SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s USING (top)
            WHERE d.top = d.id AND d.sub = 0))
    )
    SELECT jsonb_agg(CASE WHEN t.facts IS NULL THEN
            actor || jsonb_build_object('kind', upper(object_type), 'schema', d.schema,
                'name', object_name, 'coverage', walbraid_ddl.name_coverage(
                    CASE WHEN object_type <> 'index' THEN walbraid_ddl.object_coverage(
                        0, to_regnamespace(quote_ident(d.schema))) END))
        ELSE walbraid_ddl.name_subject(t.id, t.facts) || jsonb_build_object('schema', d.schema)
            || CASE WHEN t.facts ->> 'kind' IN ('TYPE', 'DOMAIN') THEN
                jsonb_build_object('coverage', walbraid_ddl.name_coverage(NULL)) ELSE '{}' END
        END || jsonb_build_object('drops', jsonb_build_array(jsonb_build_object(
            'kind', coalesce(d.facts ->> 'kind', CASE object_type WHEN 'default value' THEN 'DEFAULT'
                WHEN 'statistics object' THEN 'STATISTICS' ELSE upper(object_type) END),
            'part', CASE WHEN d.top <> d.id OR d.sub > 0 THEN d.facts ->> 'name'
                WHEN d.top IS NULL AND t.facts IS NOT NULL THEN d.address_names[3] END,
            'identity', CASE WHEN d.facts ->> 'kind' = 'ROUTINE' OR d.facts IS NULL
                THEN object_identity END,
            'is_implied', CASE WHEN d.facts IS NULL OR object_type = 'sequence' THEN NOT original
                ELSE NOT (original OR normal) OR d.facts -> 'is_inherited' = 'true' IS TRUE END)))
        ORDER BY ordinality DESC)
    INTO subjects
    FROM dropped d LEFT JOIN LATERAL (
        SELECT * FROM walbraid_ddl.shadow s
        WHERE s.id = s.top AND s.sub = 0 AND s.top = coalesce(d.top,
            CASE WHEN object_type IN ('default value', 'policy', 'rule') THEN
                to_regclass(format('%I.%I', address_names[1], address_names[2])) END)
        OFFSET 0) t ON true
    WHERE CASE
        WHEN d.facts IS NOT NULL THEN (original OR normal OR d.facts ->> 'kind' = 'TABLE')
            AND object_type NOT IN ('view column', 'materialized view column')
        WHEN object_type = 'default value' THEN normal AND NOT original AND t.facts IS NOT NULL
        WHEN object_type IN ('policy', 'rule') THEN
            (original OR normal) AND t.facts IS NOT NULL AND address_names[3] <> '_RETURN'
        WHEN object_type = 'index' THEN was_rebuilt AND original
        ELSE (original OR normal) AND (starts_with(object_type, 'text search') OR object_type IN (
            'aggregate', 'cast', 'foreign table', 'operator', 'operator class', 'operator family',
            'statistics object', 'type')) END;
    RETURN (SELECT jsonb_agg(one || jsonb_build_object('former_coverage', one -> 'coverage') ORDER BY place)
            FROM jsonb_array_elements(subjects) WITH ORDINALITY u (one, place));
END
$$;

-- Adds what a command on these objects can also change.
CREATE OR REPLACE FUNCTION walbraid_ddl.widen(tops oid[], tag text) RETURNS oid[]
LANGUAGE plpgsql STABLE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
BEGIN
    IF tag LIKE '% PUBLICATION' THEN
        RETURN ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    ELSIF tag LIKE '% EXTENSION' THEN
        RETURN tops || ARRAY(SELECT unnest(ARRAY[oid, extnamespace]) FROM pg_extension);
    ELSIF tag = 'ALTER TABLE' THEN
        -- A partition that was detached, and the foreign keys that a type change rebuilt.
        tops := tops || ARRAY(
            SELECT id FROM walbraid_ddl.shadow
            WHERE facts ? 'parents' AND facts -> 'parents' ?| tops::text[]
        ) || ARRAY(
            SELECT (SELECT conrelid FROM pg_constraint
                    WHERE oid = d.objid AND contype = 'f' AND conparentid = 0)
            FROM (SELECT classid, objid FROM pg_depend
                  WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (tops)
                      AND deptype = 'n' OFFSET 0) d
            WHERE d.classid = 'pg_constraint'::regclass AND NOT EXISTS (
                SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (d.classid, d.objid, 0)));
    END IF;
    tops := ARRAY(
        WITH RECURSIVE tree (id) AS (
            SELECT unnest(tops)
            UNION SELECT inhrelid
            FROM tree, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = id OFFSET 0) i)
        SELECT id FROM tree WHERE id IS NOT NULL);
    RETURN tops || ARRAY(
        SELECT objid FROM pg_depend
        WHERE refclassid = 'pg_class'::regclass AND refobjid = ANY (tops) AND deptype = 'a'
            AND EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0));
END
$$;

-- Updates the shadow of these objects, and returns a subject for each one that changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_changes(tops oid[], describes boolean) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    changes jsonb;
    wanted jsonb;
    subjects jsonb;
BEGIN
    -- Catalog queries see the transaction's snapshot, which can lack another session's command.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        PERFORM FROM walbraid_ddl.shadow WHERE top = ANY (tops) FOR SHARE SKIP LOCKED;
        IF EXISTS (SELECT FROM unnest(tops) u WHERE u::regclass::text <> u::text
                       AND (SELECT count(*) FROM pg_class WHERE oid = u) <> 1) THEN
            RAISE serialization_failure USING
                message = 'the table was changed after this transaction began';
        END IF;
    END IF;
    WITH pair AS MATERIALIZED (
        SELECT top, class, id, sub, (array_agg(facts) FILTER (WHERE NOT is_now))[1] AS was,
            (array_agg(facts) FILTER (WHERE is_now))[1] AS now
        FROM (SELECT *, true AS is_now FROM walbraid_ddl.read_facts(tops)
              UNION ALL SELECT *, false FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        GROUP BY 1, 2, 3, 4
    ), differing AS MATERIALIZED (
        SELECT * FROM pair WHERE was IS DISTINCT FROM now
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM walbraid_ddl.shadow s
                    WHERE (s.class, s.id, s.sub) = (d.class, d.id, d.sub))
            FROM differing d WHERE now IS NULL))
    ), stored AS (
        INSERT INTO walbraid_ddl.shadow
        SELECT top, class, id, sub, now FROM differing WHERE now IS NOT NULL
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts
    ), matched AS (
        -- An index or constraint that was rebuilt under its name is the same one.
        SELECT top, class, id, sub, now, coalesce(was, first_value(was) OVER namesakes) AS was,
            now IS NULL AND count(now) OVER namesakes > 0 AS is_replaced
        FROM differing WINDOW namesakes AS (
            PARTITION BY top, coalesce(now, was) ->> 'kind', coalesce(now, was) ->> 'name'
            ORDER BY now IS NOT NULL ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING)
    )
    SELECT (SELECT jsonb_agg(m) FROM matched m WHERE NOT is_replaced), (
        SELECT jsonb_agg(jsonb_build_object('top', top, 'class', class, 'id', id, 'sub', sub,
            'reason', reason))
        FROM (
            SELECT DISTINCT ON (class, id, sub) * FROM (
                SELECT top, class, id, sub, CASE WHEN was IS NULL THEN 'new' ELSE 'changed' END
                FROM matched WHERE now IS NOT NULL AND was -> 'state' IS DISTINCT FROM now -> 'state'
                UNION ALL
                SELECT p.top, p.class, p.id, p.sub, NULL FROM pair p JOIN differing d USING (top)
                WHERE p.now IS NOT NULL AND d.now ->> 'kind' = 'TABLE'
                    AND NOT d.was -> 'coverage' @> (d.now -> 'coverage')
            ) u (top, class, id, sub, reason) ORDER BY class, id, sub, reason) u)
    INTO changes, wanted;
    IF changes IS NULL OR NOT describes THEN
        RETURN NULL;
    END IF;
    WITH change AS (
        SELECT *, top = id AND sub = 0 AS is_whole, CASE WHEN now IS NULL THEN (
            SELECT jsonb_build_object('to', conname, 'kind', CASE contype WHEN 'p' THEN 'PRIMARY KEY' ELSE 'UNIQUE' END)
            FROM pg_constraint WHERE (conrelid, conindid) = (top, id) AND contype IN ('p', 'u')
        ) END AS adoption
        FROM jsonb_to_recordset(changes) AS c (top oid, id oid, sub integer, was jsonb, now jsonb)
    ), subject AS (
        SELECT top, bool_or(is_whole AND was IS NULL) AS is_new,
            (array_agg(was) FILTER (WHERE is_whole))[1] AS was,
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'from', was -> 'name',
                    'to', now -> 'name', 'is_implied', was -> 'is_inherited', 'schema', (
                        SELECT nspname FROM pg_namespace WHERE oid = (was ->> 'space')::oid)
                ) || coalesce(adoption, '{}') ORDER BY is_whole DESC)
                FILTER (WHERE was -> 'name' <> now -> 'name' OR adoption IS NOT NULL
                    OR was -> 'space' <> now -> 'space' AND was ->> 'kind' <> 'EXTENSION') AS renames,
            jsonb_agg(jsonb_build_object('kind', 'INDEX', 'part', was -> 'name'))
                FILTER (WHERE now IS NULL AND was ->> 'kind' = 'INDEX' AND adoption IS NULL) AS drops
        FROM change GROUP BY top
    )
    SELECT jsonb_agg(walbraid_ddl.name_subject(s.top, t.facts) || jsonb_build_object(
        'is_new', is_new, 'renames', renames, 'drops', drops, 'objects', objects,
        'former_coverage', CASE WHEN NOT is_new THEN walbraid_ddl.name_coverage(
            -- A type keeps its place on the subscriber after the last table has stopped using it.
            CASE WHEN t.facts ->> 'kind' NOT IN ('TYPE', 'DOMAIN') OR objects IS NOT NULL
                THEN coalesce(s.was, t.facts) -> 'coverage' END) END,
        'checksum', CASE WHEN s.was ? 'rewritten' AND t.facts ->> 'kind' = 'TABLE'
                AND NOT t.facts ? 'is_unlogged' AND t.facts -> 'coverage' <> '[]'
            THEN walbraid_ddl.sum_rows(s.top, s.was ? 'is_unlogged') END) ORDER BY s.top)
    INTO subjects
    FROM subject s LEFT JOIN walbraid_ddl.describe(wanted) ON owning = s.top, LATERAL (
        SELECT facts FROM walbraid_ddl.shadow WHERE top = s.top AND id = top AND sub = 0 OFFSET 0) t;
    RETURN subjects || coalesce(walbraid_ddl.describe_needed(wanted), '[]');
END
$$;

-- With these settings, every server prints a definition or a value alike. The statistics of the
-- catalog lag behind a migration, so the planner is kept from scanning it.
CREATE OR REPLACE FUNCTION walbraid_ddl.handle_event(event text, tag text, zone text) RETURNS void
LANGUAGE plpgsql
SET DateStyle = ISO SET IntervalStyle = postgres SET TimeZone = UTC SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' SET standard_conforming_strings = on
SET quote_all_identifiers = on SET row_security = off SET jit = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off AS $$
DECLARE
    early text := CASE WHEN tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN 'query'
        WHEN tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'script' END;
    tops oid[];
    subjects jsonb;
    reports jsonb;
BEGIN
    IF event = 'ddl_command_start' THEN
        -- DROP INDEX CONCURRENTLY refuses a transaction that has written.
        IF tag <> 'DROP INDEX' THEN
            PERFORM walbraid_ddl.refresh_shadow();
        END IF;
        IF early IS NOT NULL THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'opens', early));
        END IF;
        RETURN;
    ELSIF event = 'table_rewrite' THEN
        tops := ARRAY[pg_event_trigger_table_rewrite_oid()];
        UPDATE walbraid_ddl.shadow SET facts = facts || '{"rewritten": true}'
        WHERE (class, id, sub) = ('pg_class'::regclass::oid, tops[1], 0);
        RETURN;
    ELSIF event = 'sql_drop' THEN
        subjects := walbraid_ddl.capture_drops(tag = 'DROP INDEX' AND walbraid_ddl.refresh_shadow());
    ELSE
        SELECT array_agg(top) FILTER (WHERE is_carried), jsonb_agg(DISTINCT jsonb_build_object(
                'object', concat_ws(' ', lower(object_type), replace(object_identity, '"', '')),
                'coverage', CASE WHEN schema_name IS NOT NULL OR top <> objid THEN
                    walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(
                        top, to_regnamespace(quote_ident(schema_name)))) END,
                'is_compared', command_tag IN ('COMMENT', 'GRANT', 'REVOKE',
                        'ALTER DEFAULT PRIVILEGES', 'REFRESH MATERIALIZED VIEW')
                    OR object_type IN ('policy', 'rule', 'statistics object')
                    OR starts_with(command_tag, 'CREATE ') AND object_type IN ('aggregate', 'cast',
                        'foreign table', 'operator', 'operator class', 'type',
                        'text search configuration', 'text search dictionary')))
            FILTER (WHERE NOT is_carried)
        INTO tops, reports
        FROM pg_event_trigger_ddl_commands(), walbraid_ddl.top_of(classid, objid) top, LATERAL (
            SELECT command_tag NOT IN ('COMMENT', 'SECURITY LABEL', 'REFRESH MATERIALIZED VIEW')
                AND object_type NOT IN ('aggregate', 'foreign table', 'foreign table column')
                AND classid = ANY ('{pg_class,pg_constraint,pg_trigger,pg_type,pg_proc,pg_namespace,
                    pg_extension,pg_collation}'::regclass[]) IS TRUE
                AND NOT EXISTS (
                    SELECT FROM pg_type WHERE (tableoid, oid) = (classid, objid)
                        AND typtype NOT IN ('e', 'd', 'c'))) c (is_carried)
        WHERE NOT in_extension AND tag NOT LIKE '% PUBLICATION' AND tag NOT LIKE '% SUBSCRIPTION'
            AND coalesce(schema_name, '') NOT IN ('pg_temp', 'walbraid', 'walbraid_ddl')
            -- Any role can make this setting, so it hides only what `schema diff` compares.
            AND NOT (command_tag IN ('COMMENT', 'GRANT', 'REVOKE')
                AND current_setting('walbraid.installs', true) IS NOT DISTINCT FROM 'on');
        IF tops IS NOT NULL OR tag LIKE '% PUBLICATION' OR early = 'script' THEN
            subjects := walbraid_ddl.capture_changes(walbraid_ddl.widen(tops, tag),
                tag NOT IN ('CREATE PUBLICATION', 'DROP PUBLICATION'));
        END IF;
    END IF;
    IF coalesce(subjects, reports) IS NOT NULL OR early IS NOT NULL AND event <> 'sql_drop' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'zone', zone, 'subjects', subjects,
            'reports', reports, 'closes', early IS NOT NULL AND event <> 'sql_drop'));
    END IF;
END
$$;

-- An error here must not fail the application's command, so it becomes a loss that subscribers mark.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM walbraid_ddl.handle_event(tg_event, tg_tag, current_setting('TimeZone'));
EXCEPTION
    WHEN serialization_failure OR lock_not_available OR deadlock_detected THEN RAISE;
    WHEN OTHERS THEN
        RAISE WARNING 'walbraid could not capture this command: %', SQLERRM;
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tg_tag,
            'loss', format('the capture failed with SQLSTATE %s', SQLSTATE)));
END
$$;
-- The functions that a producer calls, the privileges, and the event triggers.

-- Returns the signing key. A producer that must skip logical messages says so first. Its next call
-- then reports the loss, if a command can have been among them.
CREATE OR REPLACE FUNCTION walbraid_ddl.connect_producer(slot text, skips_messages boolean)
RETURNS bytea LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    since int8;
BEGIN
    BEGIN
        PERFORM walbraid_ddl.refresh_shadow();
    EXCEPTION WHEN lock_not_available THEN
        -- Another session is rebuilding it.
    END;
    IF skips_messages THEN
        INSERT INTO walbraid_ddl.shadow
        SELECT 0, 0, hashtext(slot), -2, to_jsonb((restart_lsn - '0/0')::int8)
        FROM pg_replication_slots WHERE slot_name = slot
        ON CONFLICT DO NOTHING;
    ELSE
        DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, hashtext(slot)::oid, -2)
        RETURNING facts::int8 INTO since;
        IF since <= (SELECT last_value FROM walbraid_ddl.last_change) THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'slot', slot,
                'loss', 'the producer had to skip logical messages'));
        END IF;
    END IF;
    RETURN (SELECT key FROM walbraid_ddl.secret);
END
$$;

-- A number that stays the same while every command on tables is captured, and is 0 if one was not.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_state() RETURNS int8
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (SELECT count(*) FROM pg_event_trigger
        WHERE starts_with(evtname, 'walbraid_ddl_') AND evtenabled = 'A') <> 4
    OR EXISTS (
        SELECT FROM (
            SELECT id, facts FROM walbraid_ddl.shadow
            WHERE top = id AND sub = 0 AND facts ->> 'kind' = 'TABLE') s
        FULL JOIN (
            SELECT c.oid, relname, relnamespace FROM pg_class c
            JOIN pg_namespace n ON n.oid = relnamespace
            WHERE relkind IN ('r', 'p') AND NOT starts_with(nspname, 'pg_')
                AND nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
                AND NOT EXISTS (
                    SELECT FROM pg_depend
                    WHERE (classid, objid) = (c.tableoid, c.oid) AND deptype = 'e')) c ON c.oid = s.id
        WHERE (facts ->> 'name', (facts ->> 'space')::oid)
            IS DISTINCT FROM (relname::text, relnamespace))
    THEN
        RETURN 0;
    END IF;
    RETURN hashtextextended(walbraid_ddl.read_identity()::text, 0) | 1;
END
$$;

-- Default privileges may have granted more. A producer's role keeps its two functions.
DO $$
DECLARE
    item text;
BEGIN
    REVOKE ALL ON ALL FUNCTIONS IN SCHEMA walbraid_ddl FROM PUBLIC;
    FOR item IN
        SELECT format('ALL ON TABLE %s FROM %s', c.oid::regclass,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM pg_class c, aclexplode(relacl)
        WHERE relnamespace = 'walbraid_ddl'::regnamespace AND grantee <> relowner
        UNION
        SELECT format('ALL ON FUNCTION %s FROM %s', p.oid::regprocedure, grantee::regrole)
        FROM pg_proc p, aclexplode(proacl)
        WHERE pronamespace = 'walbraid_ddl'::regnamespace AND grantee <> proowner
            AND (proname NOT IN ('connect_producer', 'read_state')
                OR obj_description(pronamespace, 'pg_namespace') IS NULL)
        UNION
        SELECT format('CREATE ON SCHEMA walbraid_ddl FROM %s',
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM pg_namespace, aclexplode(nspacl)
        WHERE nspname = 'walbraid_ddl' AND grantee <> nspowner
    LOOP
        EXECUTE 'REVOKE ' || item;
    END LOOP;
END
$$;

-- Any role's pg_dump locks and reads these. They hold nothing that the catalog does not show.
GRANT USAGE ON SCHEMA walbraid_ddl TO PUBLIC;
GRANT SELECT ON walbraid_ddl.shadow, walbraid_ddl.last_change TO PUBLIC;
GRANT EXECUTE ON FUNCTION walbraid_ddl.connect_producer, walbraid_ddl.read_state TO "postgres";
COMMENT ON SCHEMA walbraid_ddl IS 'walbraid''s DDL capture, 0094b4d1e72b1191';

CREATE EVENT TRIGGER walbraid_ddl_start ON ddl_command_start EXECUTE FUNCTION walbraid_ddl.capture();
CREATE EVENT TRIGGER walbraid_ddl_rewrite ON table_rewrite EXECUTE FUNCTION walbraid_ddl.capture();
CREATE EVENT TRIGGER walbraid_ddl_drop ON sql_drop EXECUTE FUNCTION walbraid_ddl.capture();
CREATE EVENT TRIGGER walbraid_ddl_end ON ddl_command_end EXECUTE FUNCTION walbraid_ddl.capture();
ALTER EVENT TRIGGER walbraid_ddl_start ENABLE ALWAYS;
ALTER EVENT TRIGGER walbraid_ddl_rewrite ENABLE ALWAYS;
ALTER EVENT TRIGGER walbraid_ddl_drop ENABLE ALWAYS;
ALTER EVENT TRIGGER walbraid_ddl_end ENABLE ALWAYS;

DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, 0);
DO $$ BEGIN PERFORM walbraid_ddl.refresh_shadow(); END $$;
COMMIT;

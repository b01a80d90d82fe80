-- The shadow's rows: a name, and a hash of everything else. Nothing is deparsed here, because that
-- would lock tables and would change with every rename.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_structure(tops oid[], with_coverage boolean)
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    hidden oid[] := ARRAY(
        SELECT oid FROM pg_namespace WHERE nspname IN ('walbraid', 'walbraid_ddl', 'information_schema')
        -- The names that start with pg_, as a range of the index.
        UNION ALL SELECT oid FROM pg_namespace WHERE nspname >= 'pg_' AND nspname < 'pg`'
        UNION ALL SELECT oid FROM pg_namespace
        WHERE nspname = ('walbraid_sandbox_' || pg_backend_pid())::name);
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
        WHERE oid = ANY (tops) AND typtype IN ('e', 'd', 'c', 'r') AND typnamespace <> ALL (hidden)
            AND NOT EXISTS (
                SELECT FROM pg_range WHERE rngtypid = pg_type.oid AND rngcanonical <> 0 OFFSET 0)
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
            (to_jsonb(p) - '{proname,pronamespace,proacl}'::text[])::text,
            CASE WHEN with_coverage THEN jsonb_build_object('words', walbraid_ddl.hash_words(oid))
                ELSE '{}' END
        FROM pg_proc p WHERE oid = ANY (tops) AND prokind <> 'a' AND pronamespace <> ALL (hidden)
        UNION ALL
        SELECT 'pg_type'::regclass, t.oid, CASE typtype WHEN 'd' THEN 'DOMAIN' ELSE 'TYPE' END,
            typname, typnamespace, typowner, row(typnotnull, typdefaultbin,
                ARRAY(SELECT oid FROM pg_enum WHERE enumtypid = t.oid ORDER BY 1),
                ARRAY(SELECT row(attnum, atttypid, atttypmod, attcollation) FROM pg_attribute
                      WHERE attrelid = typrelid AND NOT attisdropped ORDER BY attnum),
                CASE typtype WHEN 'r' THEN (
                    SELECT row(m.typname, m.typnamespace) FROM pg_range, pg_type m
                    WHERE rngtypid = t.oid AND m.oid = rngmultitypid) END)::text, '{}'
        FROM typ t
        UNION ALL
        SELECT 'pg_class'::regclass, r.oid,
            CASE relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'v' THEN 'VIEW'
                WHEN 'm' THEN 'MATERIALIZED VIEW' ELSE 'TABLE' END,
            relname, relnamespace, relowner,
            row(reloptions, relpersistence, relreplident, relrowsecurity, relforcerowsecurity,
                relpartbound, parents, (SELECT reloptions FROM pg_class WHERE oid = r.reltoastrelid),
                relam, CASE WHEN reloftype <> 0 THEN row(reloftype, ARRAY(
                    SELECT row(attname, atttypid, atttypmod, attcollation) FROM pg_attribute
                    WHERE attrelid = (SELECT typrelid FROM pg_type WHERE oid = reloftype)
                        AND NOT attisdropped ORDER BY attnum)) END,
                ARRAY(SELECT row(tgfoid, tgconstraint, tgenabled) FROM pg_trigger
                      WHERE tgrelid = r.oid AND tgisinternal AND tgenabled <> 'O' ORDER BY oid),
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
                -- PostgreSQL 19 maintains this option itself.
                ARRAY(SELECT o FROM unnest(attoptions) o WHERE NOT starts_with(o, 'pg_attver=')),
                CASE WHEN atthasdef THEN (
                    SELECT adbin FROM pg_attrdef WHERE (adrelid, adnum) = (r.oid, attnum)) END,
                CASE WHEN attnotnull THEN (
                    SELECT row(conname, convalidated, connoinherit, ARRAY(
                        SELECT description FROM pg_description
                        WHERE (objoid, classoid) = (k.oid, k.tableoid)))
                    FROM pg_constraint k
                    WHERE conrelid = r.oid AND contype = 'n' AND conkey[1] = attnum) END,
                CASE WHEN attidentity <> '' THEN ARRAY(
                    SELECT row(s, (SELECT row(relname, relpersistence) FROM pg_class WHERE oid = objid))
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
                SELECT row(indisvalid, indisreplident, reloptions, relispartition, ARRAY(
                    SELECT description FROM pg_description
                    WHERE (objoid, classoid) = (c.oid, c.tableoid)))
                FROM pg_index JOIN pg_class c ON c.oid = indexrelid
                WHERE indexrelid = conindid AND contype <> 'f'))::text
        FROM (SELECT * FROM pg_constraint WHERE conrelid = ANY (ARRAY(SELECT oid FROM rel))
              UNION ALL
              SELECT * FROM pg_constraint WHERE contypid = ANY (ARRAY(SELECT oid FROM typ))) k
        WHERE contype IN ('p', 'u', 'x', 'c') OR contype = 'f' AND conparentid = 0
        UNION ALL
        SELECT indrelid, 'pg_class'::regclass, indexrelid, 0, 'INDEX', relname, false,
            row(indisvalid, indisreplident, reloptions, relispartition,
                CASE WHEN indexprs IS NOT NULL THEN ARRAY(
                    SELECT attstattarget FROM pg_attribute WHERE attrelid = indexrelid ORDER BY attnum) END,
                CASE WHEN NOT indisvalid THEN ARRAY(
                    SELECT inhrelid FROM pg_inherits WHERE inhparent = indexrelid ORDER BY 1) END)::text
        FROM pg_index, LATERAL (SELECT * FROM pg_class WHERE oid = indexrelid OFFSET 0) c
        WHERE indrelid = ANY (ARRAY(SELECT oid FROM rel)) AND (indisvalid OR relkind = 'I')
            AND NOT EXISTS (
                SELECT FROM pg_constraint
                WHERE (conrelid, conindid) = (indrelid, indexrelid) AND contype <> 'f')
        UNION ALL
        SELECT tgrelid, tableoid, oid, 0, 'TRIGGER', tgname, tgparentid <> 0,
            row(tgfoid, tgtype, tgenabled, tgargs, tgqual, tgattr, tgoldtable, tgnewtable)::text
        FROM pg_trigger
        WHERE tgrelid = ANY (ARRAY(SELECT oid FROM rel))
            AND (NOT tgisinternal OR tgparentid <> 0 AND NOT EXISTS (
                SELECT FROM pg_constraint WHERE oid = tgconstraint AND contype <> 't' OFFSET 0))
            AND NOT starts_with(tgname, 'walbraid_track_')
        UNION ALL
        SELECT polrelid, tableoid, oid, 0, 'POLICY', polname, false,
            row(polcmd, polpermissive, polroles, polqual, polwithcheck)::text
        FROM pg_policy WHERE polrelid = ANY (ARRAY(SELECT oid FROM rel))
        UNION ALL
        SELECT stxrelid, tableoid, oid, 0, 'STATISTICS', stxname, false, x::text
        FROM pg_statistic_ext x WHERE stxrelid = ANY (ARRAY(SELECT oid FROM rel))
    )
    SELECT w.id, w.class::oid, w.id, 0, w.more || jsonb_build_object(
        'kind', w.kind, 'name', w.name, 'space', w.space::int8, 'owner', w.owner::int8,
        'state', hashtextextended(w.state, w.owner::int8),
        'coverage', CASE WHEN with_coverage THEN walbraid_ddl.coverage_of(w.id, w.space) END)
    FROM whole w
    UNION ALL
    SELECT p.top, p.class::oid, p.id, p.sub::integer, jsonb_build_object(
        'kind', p.kind, 'name', p.name, 'is_inherited', p.is_inherited,
        'state', hashtextextended(p.state, 0)) || CASE p.kind WHEN 'STATISTICS' THEN (
            SELECT jsonb_build_object('home', stxnamespace::int8) FROM pg_statistic_ext
            WHERE oid = p.id)
        -- CLUSTER sets this without an event trigger, so the audit must tell it from the state.
        ELSE jsonb_strip_nulls(jsonb_build_object('is_clustered', CASE
            WHEN p.kind IN ('INDEX', 'CONSTRAINT') THEN (
                SELECT true FROM pg_index WHERE indisclustered AND indexrelid = CASE p.kind
                    WHEN 'INDEX' THEN p.id ELSE (
                        SELECT conindid FROM pg_constraint WHERE oid = p.id AND contype <> 'f') END
            ) END)) END
    FROM part p;
END
$$;

-- All rows of the shadow for these objects. The OID of pg_default_acl stands for default privileges.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_facts(tops oid[], with_coverage boolean)
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE AS $$
DECLARE
    objects walbraid_ddl.shadow[] := ARRAY(
        SELECT s FROM walbraid_ddl.read_structure(tops, with_coverage) s);
BEGIN
    RETURN QUERY
    SELECT * FROM unnest(objects) UNION ALL SELECT * FROM walbraid_ddl.read_access(objects)
    UNION ALL SELECT * FROM walbraid_ddl.read_default_privileges(NULL)
    WHERE 'pg_default_acl'::regclass::oid = ANY (tops);
END
$$;

-- The objects after OID `after` that can have rows in the shadow: at least the first `most` of them,
-- or all if that is NULL.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_tops(after oid, most integer) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        (SELECT oid FROM pg_class WHERE oid > after AND relkind IN ('r', 'p', 'v', 'm', 'S')
         ORDER BY 1 LIMIT most)
        UNION ALL (SELECT oid FROM pg_type WHERE oid > after AND typtype IN ('e', 'd', 'c', 'r')
                   ORDER BY 1 LIMIT most)
        UNION ALL (SELECT oid FROM pg_proc WHERE oid > after ORDER BY 1 LIMIT most)
        UNION ALL (SELECT oid FROM pg_namespace WHERE oid > after ORDER BY 1 LIMIT most)
        UNION ALL (SELECT oid FROM pg_extension WHERE oid > after ORDER BY 1 LIMIT most)
        UNION ALL (SELECT oid FROM pg_collation WHERE oid > after ORDER BY 1 LIMIT most));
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

-- Rebuilds a shadow that a crash has emptied or that is outdated. Returns whether it did.
CREATE OR REPLACE FUNCTION walbraid_ddl.refresh_shadow() RETURNS boolean LANGUAGE plpgsql
SET jit = off SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    present jsonb := walbraid_ddl.read_identity();
    stored jsonb := (SELECT facts FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, 0));
BEGIN
    IF stored = present THEN
        RETURN walbraid_ddl.settle_prepared();
    END IF;
    INSERT INTO walbraid_ddl.shadow AS s VALUES (0, 0, 0, 0, present)
    ON CONFLICT (class, id, sub) DO UPDATE SET facts = present WHERE s.facts <> present;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- In a restored database, the OIDs of roles mean other roles.
    DELETE FROM walbraid_ddl.shadow
    WHERE top <> 0 OR class = 'pg_authid'::regclass AND (stored - 2 = present - 2) IS NOT TRUE;
    INSERT INTO walbraid_ddl.shadow
    SELECT * FROM walbraid_ddl.read_facts(walbraid_ddl.list_tops(0, NULL), true);
    PERFORM walbraid_ddl.note_grantees(jsonb_agg(DISTINCT facts)) FROM walbraid_ddl.shadow
    WHERE facts ->> 'kind' = 'ACCESS';
    PERFORM walbraid_ddl.restart_trails();
    IF stored IS NOT NULL THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'reports', '[{
            "object": "unknown objects", "is_compared": true,
            "reason": "the capture was disabled or restored, and may have missed commands"}]'::jsonb));
    END IF;
    RETURN true;
END
$$;

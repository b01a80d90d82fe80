-- Installs walbraid's DDL capture. Run it as an administrator, in the publisher's database.
BEGIN READ WRITE;
DO $xx$ BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
    pg_catalog.set_config('jit', 'off', true);
DECLARE
    deadline timestamptz := clock_timestamp() + interval '60 s';
    failures integer := 0;
    internal_errors integer := 0;
BEGIN
LOOP
BEGIN
PERFORM set_config('lock_timeout',
    least(100 + 25 * failures, 200)::text, true);
EXECUTE $x$
-- The capture's schema and its state. The script can be run again, and then keeps the key.
-- It has no logged table, which would stop other subscriptions to FOR ALL TABLES.
-- Functions of an earlier release stay, because a command that waits for this script may call them.
SET LOCAL search_path = pg_catalog, pg_temp;
SET LOCAL client_min_messages = warning;
SET LOCAL jit = off;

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

-- A row is written here only to learn the id of its subtransaction. Nothing reads the table, so it
-- causes no conflict between serializable transactions.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.probe ();

-- The WAL position of the last command that was captured.
CREATE SEQUENCE IF NOT EXISTS walbraid_ddl.last_change MINVALUE 0 START 0;

-- One row for each object, as the last command left it. `top` is the object that it is part of, or
-- itself. Rows with `top` 0 hold the capture's own state. `sub` is a column's number `n`, or 0; the
-- object's access rules are at `-1 - 2n`, and its comment at `-2 - 2n`.
CREATE UNLOGGED TABLE IF NOT EXISTS walbraid_ddl.shadow (
    top   oid     NOT NULL,
    class oid     NOT NULL,
    id    oid     NOT NULL,
    sub   integer NOT NULL,
    facts jsonb   NOT NULL,
    PRIMARY KEY (class, id, sub)
);
CREATE INDEX IF NOT EXISTS shadow_top ON walbraid_ddl.shadow (top);
CREATE INDEX IF NOT EXISTS shadow_column_grants ON walbraid_ddl.shadow (top)
    WHERE sub < -2 AND sub % 2 = -1;
CREATE INDEX IF NOT EXISTS shadow_parents ON walbraid_ddl.shadow USING gin ((facts -> 'parents'))
    WITH (fastupdate = off) WHERE facts ? 'parents';
-- A routine's row has the hashes of its words, by which the routines that mention a name are found.
CREATE INDEX IF NOT EXISTS shadow_words ON walbraid_ddl.shadow
    USING gin ((facts -> 'words') jsonb_path_ops) WITH (fastupdate = off) WHERE facts ? 'words';
-- The signing key, and the functions that sign with it.
--
-- The key is in a materialized view, because any role's pg_dump skips its rows. The view selects its
-- own rows. REFRESH therefore keeps the key, and leaves a restored database without one.

CREATE OR REPLACE FUNCTION walbraid_ddl.read_key() RETURNS bytea LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (SELECT key FROM walbraid_ddl.secret);
EXCEPTION WHEN object_not_in_prerequisite_state OR undefined_table THEN
    RETURN NULL;
END
$$;

-- Creates the view if it is missing, is empty, or has the definition of 0.2.0. Messages in the slot
-- may be signed with that view's key. Only REFRESH writes rows that every older snapshot sees.
DO $$
BEGIN
    IF walbraid_ddl.read_key() IS NOT NULL AND EXISTS (
        SELECT FROM pg_depend WHERE refclassid = 'pg_proc'::regclass
            AND refobjid = to_regprocedure('walbraid_ddl.keep_key()'))
    THEN
        RETURN;
    END IF;
    CREATE OR REPLACE FUNCTION walbraid_ddl.keep_key() RETURNS bytea LANGUAGE plpgsql AS $first$
    BEGIN
        RETURN coalesce(walbraid_ddl.read_key(), (
            SELECT string_agg(uuid_send(gen_random_uuid()), '') FROM generate_series(1, 8)));
    END
    $first$;
    CREATE MATERIALIZED VIEW walbraid_ddl.new_secret AS
        SELECT key FROM walbraid_ddl.keep_key() key WHERE key IS NOT NULL WITH NO DATA;
    REFRESH MATERIALIZED VIEW walbraid_ddl.new_secret;
    DROP MATERIALIZED VIEW IF EXISTS walbraid_ddl.secret;
    ALTER MATERIALIZED VIEW walbraid_ddl.new_secret RENAME TO secret;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.keep_key() RETURNS bytea LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT key FROM walbraid_ddl.secret);
END
$$;

-- A streamed message does not name its subtransaction, so the signed bytes do.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit_signed(document jsonb, subtransaction xid) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    signed bytea := int8send(pg_current_xact_id()::xid::text::int8)
        || int8send(subtransaction::text::int8)
        || convert_to(jsonb_strip_nulls(document || jsonb_build_object('format', 1,
            'major', current_setting('server_version_num')::integer / 10000))::text, 'UTF8');
BEGIN
    PERFORM pg_logical_emit_message(true, 'walbraid.ddl',
        sha256(substr(key, 65) || sha256(substr(key, 1, 64) || signed)) || signed)
    FROM walbraid_ddl.secret;
END
$$;

-- Emits a document in the current subtransaction.
--
-- A message has the LSN of the next WAL record, and can be decoded after that record. The next one
-- must therefore not be the application's: its row would count as one of the command, and a
-- savepoint that it begins could discard the message. `probe` writes no WAL, but `setval` does, and
-- so does an empty document, which producers drop. An opening command writes its own next record.
CREATE OR REPLACE FUNCTION walbraid_ddl.emit(document jsonb) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET enable_tidscan = on AS $$
DECLARE
    subtransaction xid;
    place tid;
BEGIN
    INSERT INTO walbraid_ddl.probe DEFAULT VALUES RETURNING xmin, ctid INTO subtransaction, place;
    DELETE FROM walbraid_ddl.probe WHERE ctid = place;
    PERFORM walbraid_ddl.emit_signed(document, subtransaction);
    IF document -> 'subjects' <> 'null' THEN
        PERFORM setval('walbraid_ddl.last_change', (pg_current_wal_insert_lsn() - '0/0')::int8);
    ELSIF NOT document ? 'opens' THEN
        PERFORM walbraid_ddl.emit_signed('{}', subtransaction);
    END IF;
END
$$;
-- Which publications cover an object.
--
-- The casts of `prpubid` rule out its index, with which a lookup would read all the listings.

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
        WHERE t.oid = id AND c.relkind <> 'c'),
        (SELECT rngtypid FROM pg_range WHERE rngmultitypid = id), id);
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

-- Whether a publication lists a partition of this table. The search starts from the listings if they
-- are few, and otherwise ends at the first such partition.
CREATE OR REPLACE FUNCTION walbraid_ddl.lists_partition(publication oid, tab oid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    listed oid[] := ARRAY(SELECT prrelid FROM pg_publication_rel WHERE prpubid = publication LIMIT 51);
BEGIN
    IF cardinality(listed) <= 50 THEN
        RETURN EXISTS (SELECT FROM unnest(listed) one, pg_partition_ancestors(one) WHERE relid = tab);
    END IF;
    RETURN EXISTS (
        WITH RECURSIVE tree (id) AS (
            SELECT tab UNION ALL SELECT inhrelid FROM tree, LATERAL (
                SELECT inhrelid FROM pg_inherits WHERE inhparent = id AND NOT inhdetachpending OFFSET 0) i)
        SELECT FROM tree WHERE EXISTS (
            SELECT FROM pg_publication_rel WHERE prrelid = id AND prpubid::int8 = publication::int8
            OFFSET 0));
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
                     WHERE prrelid = line.relid AND prpubid::int8 = p.oid::int8)
                OFFSET 0) found (whole, listing)
            WHERE whole OR listing IS NOT NULL
            ORDER BY listing ->> 'prexcept' = 'true' IS TRUE DESC, line.level DESC LIMIT 1) a ON true
        WHERE CASE WHEN a.relid IS NOT NULL THEN NOT EXISTS (
                SELECT FROM pg_publication_rel r WHERE prrelid = a.relid AND prpubid::int8 = p.oid::int8
                    AND to_jsonb(r) ->> 'prexcept' = 'true' OFFSET 0)
            ELSE is_partitioned AND walbraid_ddl.lists_partition(p.oid, tab) END);
END
$$;

-- An object without rows is covered with its schema, and with the tables that need it. The search
-- for those ends when every publication covers the object.
CREATE OR REPLACE FUNCTION walbraid_ddl.object_coverage(object oid, space oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    covering oid[] := ARRAY(
        SELECT oid FROM pg_publication
        WHERE puballtables OR walbraid_ddl.publishes_schema(oid, space));
    publications oid[] := ARRAY(SELECT oid FROM pg_publication);
    tab record;
BEGIN
    IF NOT covering @> publications THEN
        FOR tab IN
            WITH RECURSIVE users (id) AS (
                SELECT object
                UNION SELECT refobjid FROM pg_depend
                WHERE (classid, objid) = ('pg_class'::regclass, object) AND refobjsubid > 0
                    AND deptype = 'a'
                UNION SELECT walbraid_ddl.top_of(d.classid, d.objid)
                FROM users u, LATERAL (
                    SELECT classid, objid FROM pg_depend WHERE refobjid = u.id AND refclassid = ANY (
                        '{pg_class,pg_type,pg_proc,pg_namespace,pg_extension,pg_collation}'::regclass[])
                    UNION ALL
                    SELECT 'pg_proc'::regclass, unnest(walbraid_ddl.list_callers(o.space, o.name))
                    FROM (
    SELECT tableoid AS class, oid AS id, pronamespace AS space, proname AS name FROM pg_proc
    WHERE oid::int8 >= 16384 AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
    UNION ALL SELECT tableoid, oid, typnamespace, typname FROM pg_type
    WHERE oid::int8 >= 16384 AND typarray <> 0
        AND (typrelid = 0 OR (SELECT relkind FROM pg_class WHERE oid = typrelid) = 'c')
    UNION ALL SELECT tableoid, oid, relnamespace, relname FROM pg_class WHERE relkind = 'S') o WHERE o.id = u.id AND o.class <> 'pg_class'::regclass
                    OFFSET 0) d
                WHERE NOT EXISTS (
                    SELECT FROM pg_class WHERE oid = u.id AND relkind IN ('r', 'p') OFFSET 0))
            SELECT id, relkind FROM users, LATERAL (
                SELECT relkind FROM pg_class WHERE oid = id AND relkind IN ('r', 'p') OFFSET 0) c
        LOOP
            covering := ARRAY(
                SELECT unnest(covering) UNION SELECT (one ->> 'publication')::oid
                FROM jsonb_array_elements(walbraid_ddl.table_coverage(tab.id, tab.relkind = 'p')) one);
            EXIT WHEN covering @> publications;
        END LOOP;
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
-- The routines and types that a routine's text names. They are covered with that routine.

CREATE OR REPLACE FUNCTION walbraid_ddl.hash_words(routine oid) RETURNS int8[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT hashnameextended(word, 0) FROM pg_proc caller, unnest(ARRAY(
    SELECT DISTINCT word::name FROM concat_ws(' ', caller.prosrc,
        array_to_string(caller.proconfig, ' ')) body, LATERAL (
        SELECT unnest(string_to_array(piece, '$') || piece)
        FROM (SELECT DISTINCT regexp_split_to_table(lower(body COLLATE "C"),
            E'[\\x01-\\x23\\x25-\\x2f\\x3a-\\x40\\x5b-\\x5e\\x60\\x7b-\\x7f]+')) p (piece)
        UNION ALL SELECT replace(piece, chr(1), '"')
        FROM string_to_table(replace(body, '""', chr(1)), '"') piece WHERE length(piece) < 64
        UNION ALL SELECT nspname::text FROM pg_namespace WHERE oid = caller.pronamespace
        UNION ALL SELECT 'public') w (word)
    WHERE caller.prosrc <> ''
        AND (SELECT lanname FROM pg_language WHERE oid = caller.prolang)
            NOT IN ('c', 'internal'))) word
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
        SELECT m.class, m.id FROM pg_proc caller, LATERAL (
    SELECT o.* FROM (SELECT ARRAY(
    SELECT DISTINCT word::name FROM concat_ws(' ', caller.prosrc,
        array_to_string(caller.proconfig, ' ')) body, LATERAL (
        SELECT unnest(string_to_array(piece, '$') || piece)
        FROM (SELECT DISTINCT regexp_split_to_table(lower(body COLLATE "C"),
            E'[\\x01-\\x23\\x25-\\x2f\\x3a-\\x40\\x5b-\\x5e\\x60\\x7b-\\x7f]+')) p (piece)
        UNION ALL SELECT replace(piece, chr(1), '"')
        FROM string_to_table(replace(body, '""', chr(1)), '"') piece WHERE length(piece) < 64
        UNION ALL SELECT nspname::text FROM pg_namespace WHERE oid = caller.pronamespace
        UNION ALL SELECT 'public') w (word)
    WHERE caller.prosrc <> ''
        AND (SELECT lanname FROM pg_language WHERE oid = caller.prolang)
            NOT IN ('c', 'internal')) OFFSET 0) w (words), LATERAL (
        SELECT * FROM (
    SELECT tableoid AS class, oid AS id, pronamespace AS space, proname AS name FROM pg_proc
    WHERE oid::int8 >= 16384 AND prorettype NOT IN ('trigger'::regtype, 'event_trigger'::regtype)
    UNION ALL SELECT tableoid, oid, typnamespace, typname FROM pg_type
    WHERE oid::int8 >= 16384 AND typarray <> 0
        AND (typrelid = 0 OR (SELECT relkind FROM pg_class WHERE oid = typrelid) = 'c')
    UNION ALL SELECT tableoid, oid, relnamespace, relname FROM pg_class WHERE relkind = 'S') o WHERE o.name = ANY (words) OFFSET 0) o
    WHERE o.id <> caller.oid
        AND (SELECT nspname FROM pg_namespace WHERE oid = o.space) = ANY (words) OFFSET 0) m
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
-- The objects that a command can have changed. An event trigger names only the object that the
-- command names, so the others are found from the catalog rows that the transaction wrote.
--
-- Before PostgreSQL 17, `= ANY` on an index's second column can become a filter on all the rows that
-- match the first. The capture therefore looks up each element with LATERAL and OFFSET 0.

-- Whether the current transaction wrote a visible row. `age(xmin) <= 0` cannot tell: a frozen row
-- keeps its xmin, which lies in the future after 2^31 transactions.
CREATE OR REPLACE FUNCTION walbraid_ddl.is_own_write(writer xid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    own int8 := pg_current_xact_id_if_assigned()::text::int8;
    widened int8 := own + (writer::text::int8 - own)::bit(32)::integer;
BEGIN
    IF (widened > own) IS NOT TRUE THEN
        RETURN widened = own IS TRUE;
    -- This spares most of the old rows the error below.
    ELSIF widened > pg_snapshot_xmax(pg_current_snapshot())::text::int8 + 100000000 THEN
        RETURN false;
    END IF;
    BEGIN
        RETURN pg_xact_status(widened::text::xid8) = 'in progress' IS TRUE;
    EXCEPTION WHEN invalid_parameter_value THEN
        RETURN false;
    END;
END
$$;

-- The OIDs in a setting of the capture. Any role can make the setting, so no text is an error.
CREATE OR REPLACE FUNCTION walbraid_ddl.take_oids(setting text) RETURNS oid[] LANGUAGE plpgsql AS $$
DECLARE
    oids oid[] := ARRAY(
        SELECT digits[1]::oid
        FROM regexp_matches(current_setting(setting, true), '[0-9]{1,10}', 'g') digits
        WHERE digits[1]::int8 BETWEEN 1 AND 4294967295);
BEGIN
    PERFORM set_config(setting, '', true);
    RETURN oids;
END
$$;

-- These objects, with the partitions and inheritance children of the tables among them.
CREATE OR REPLACE FUNCTION walbraid_ddl.add_descendants(tops oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE tree (id) AS (
            SELECT unnest(tops)
            UNION SELECT inhrelid
            FROM tree, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = id OFFSET 0) i)
        SELECT id FROM tree WHERE id IS NOT NULL);
END
$$;

-- The tables of these schemas. pg_class has no index on the schema.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_schema_tables(spaces oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT objid FROM unnest(spaces) space, LATERAL (
            SELECT objid FROM pg_depend
            WHERE (refclassid, refobjid) = ('pg_namespace'::regclass, space) OFFSET 0) d
        WHERE (SELECT relkind FROM pg_class WHERE oid = objid) IN ('r', 'p'));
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
    ELSIF tag = 'ALTER TYPE' THEN
        -- Its typed tables.
        tops := tops || ARRAY(
            SELECT objid FROM unnest(tops) top, LATERAL (
                SELECT * FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_type'::regclass, top) OFFSET 0) d
            WHERE deptype = 'n' AND classid = 'pg_class'::regclass AND objsubid = 0);
    ELSIF tag = 'ALTER TABLE' THEN
        -- A partition that was detached, and the foreign keys that a type change rebuilt.
        tops := tops || ARRAY(
            SELECT id FROM walbraid_ddl.shadow
            WHERE facts ? 'parents' AND facts -> 'parents' ?| tops::text[]
        ) || ARRAY(
            SELECT (SELECT conrelid FROM pg_constraint
                    WHERE oid = d.objid AND contype = 'f' AND conparentid = 0)
            FROM unnest(tops) changed, LATERAL (
                SELECT classid, objid FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_class'::regclass, changed) AND deptype = 'n'
                OFFSET 0) d
            WHERE d.classid = 'pg_constraint'::regclass AND NOT EXISTS (
                SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (d.classid, d.objid, 0)
                OFFSET 0));
    END IF;
    tops := walbraid_ddl.add_descendants(tops);
    RETURN tops || ARRAY(
        SELECT objid FROM unnest(tops) top, LATERAL (
            SELECT objid FROM pg_depend
            WHERE (refclassid, refobjid) = ('pg_class'::regclass, top) AND refobjsubid > 0
                AND deptype = 'a' OFFSET 0) d
        WHERE EXISTS (SELECT FROM pg_sequence WHERE seqrelid = objid OFFSET 0));
END
$$;

-- The partition that the transaction has attached to this table or detached from it, and that the
-- shadow still has in its former place.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_moved_partitions(parent oid) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    attached oid[] := ARRAY(
        SELECT inhrelid FROM pg_inherits
        WHERE inhparent = parent AND CASE WHEN age(xmin) > 0 THEN false WHEN (
            SELECT facts -> 'parents' ? parent::text IS NOT TRUE FROM walbraid_ddl.shadow
            WHERE (class, id, sub) = ('pg_class'::regclass::oid, inhrelid, 0))
        THEN walbraid_ddl.is_own_write(xmin) END);
BEGIN
    IF attached <> '{}' THEN
        RETURN attached;
    END IF;
    RETURN ARRAY(
        SELECT id FROM (
            SELECT id FROM walbraid_ddl.shadow
            WHERE facts ? 'parents' AND facts -> 'parents' ? parent::text
            EXCEPT SELECT inhrelid FROM pg_inherits WHERE inhparent = parent OFFSET 0) detached
        WHERE (SELECT walbraid_ddl.is_own_write(xmin) FROM pg_class WHERE oid = id));
END
$$;

-- The tables that ALTER PUBLICATION has added or removed, with their descendants and ancestors.
-- NULL if it has changed the publication itself. `unlisted` has the removed tables and schemas.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_relisted(unlisted oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    listings oid[] := ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands());
    tables oid[] := ARRAY(SELECT prrelid FROM pg_publication_rel WHERE oid = ANY (listings))
        || ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (unlisted));
BEGIN
    IF EXISTS (SELECT FROM pg_publication WHERE oid = ANY (listings) OR walbraid_ddl.is_own_write(xmin))
    THEN
        RETURN NULL;
    ELSIF current_setting('server_version_num')::integer >= 150000 THEN
        tables := tables || walbraid_ddl.list_schema_tables(
            unlisted || ARRAY(SELECT pnnspid FROM pg_publication_namespace WHERE oid = ANY (listings)));
    END IF;
    RETURN ARRAY(
        SELECT unnest(walbraid_ddl.add_descendants(tables))
        UNION SELECT relid::oid FROM unnest(tables) tab, pg_partition_ancestors(tab));
END
$$;

-- At the end of a command for which `widen` would return a whole partition tree or all tables: the
-- objects that it can have changed. NULL if `widen` must decide. It is VOLATILE, to see the command.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_scope(event text, tag text) RETURNS oid[]
LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    named oid;
    parent oid;
    children oid[];
BEGIN
    IF tag = 'ALTER PUBLICATION' AND event = 'sql_drop' THEN
        PERFORM set_config('walbraid.unlisted', ARRAY(
            SELECT CASE object_type WHEN 'publication namespace' THEN space ELSE (
                SELECT oid FROM pg_class
                WHERE relname = address_names[2]::name AND relnamespace = space) END
            FROM pg_event_trigger_dropped_objects(),
                to_regnamespace(quote_ident(address_names[1])) space)::text, true);
    END IF;
    IF event <> 'ddl_command_end' THEN
        RETURN NULL;
    ELSIF tag = 'ALTER PUBLICATION' THEN
        RETURN walbraid_ddl.find_relisted(walbraid_ddl.take_oids('walbraid.unlisted'));
    ELSIF tag NOT IN ('ALTER TABLE', 'CREATE INDEX', 'ALTER INDEX', 'COMMENT', 'CREATE POLICY',
        'ALTER POLICY', 'CREATE STATISTICS', 'ALTER STATISTICS')
    THEN
        RETURN NULL;
    END IF;
    SELECT min(objid), min(walbraid_ddl.top_of(classid, objid)) INTO named, parent
    FROM pg_event_trigger_ddl_commands() HAVING count(*) = 1;
    IF NOT EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = parent) THEN
        RETURN NULL;
    ELSIF tag = 'ALTER TABLE' THEN
        -- ATTACH and DETACH PARTITION cannot be combined with another action. If they publish the
        -- parent or end that, they do the same to its sequences.
        children := walbraid_ddl.find_moved_partitions(parent);
        IF children = '{}' OR walbraid_ddl.table_coverage(parent, true) IS DISTINCT FROM (
            SELECT facts -> 'coverage' FROM walbraid_ddl.shadow
            WHERE (class, id, sub) = ('pg_class'::regclass::oid, parent, 0))
        THEN
            RETURN NULL;
        END IF;
    ELSIF tag LIKE '% INDEX' THEN
        -- ALTER INDEX can also rename a table.
        IF named = parent THEN
            RETURN NULL;
        END IF;
        -- SET STATISTICS is the only other action that reaches the partitions' indexes.
        children := ARRAY(
            SELECT (SELECT indrelid FROM pg_index WHERE indexrelid = inhrelid) FROM pg_inherits
            WHERE inhparent = named AND (age(xmin) <= 0 AND walbraid_ddl.is_own_write(xmin) OR (
                SELECT bool_or(walbraid_ddl.is_own_write(a.xmin)) FROM pg_attribute a
                WHERE attrelid = named)));
    END IF;
    RETURN parent || walbraid_ddl.widen(children, NULL);
END
$$;

-- The tables that may have lost their replica identity with a dropped index. The function is STABLE,
-- to see the index. NULL if it cannot, as after DROP INDEX CONCURRENTLY.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_unindexed() RETURNS oid[]
LANGUAGE plpgsql STABLE SET jit = off SET enable_seqscan = off AS $$
DECLARE
    tables oid[] := ARRAY(
        SELECT (SELECT indrelid FROM pg_index WHERE indexrelid = objid)
        FROM pg_event_trigger_dropped_objects() WHERE object_type = 'index' AND NOT is_temporary);
BEGIN
    RETURN CASE WHEN array_position(tables, NULL) IS NULL THEN tables END;
END
$$;
-- The shadow's rows: a name, and a hash of everything else. Nothing is deparsed here, because that
-- would lock tables and would change with every rename.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_structure(tops oid[], with_coverage boolean)
RETURNS SETOF walbraid_ddl.shadow LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    hidden oid[] := ARRAY(
        SELECT oid FROM pg_namespace WHERE nspname IN ('walbraid', 'walbraid_ddl', 'information_schema')
        -- The names that start with pg_, as a range of the index.
        UNION ALL SELECT oid FROM pg_namespace WHERE nspname >= 'pg_' AND nspname < 'pg`');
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
    WHEN 'columns' THEN RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM  unnest($2::oid[]) listed, LATERAL (SELECT * FROM  pg_depend
         WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = listed OFFSET 0) d 
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
), space AS  NOT  MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        CASE WHEN w.former_key IS NULL THEN c.relreplident::text
            WHEN w.former_identity = 'DEFAULT' THEN 'd' ELSE 'i' END AS relreplident,
        CASE WHEN w.former_identity <> 'DEFAULT' THEN w.former_key END AS former_index,
        w.former_identity IS NOT NULL AS has_whole_rows,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    -- FULL for an export is no part of the schema. Such a table is described with the identity that
    -- it has after the export ends: the former one, or FULL if that has no key.
    LEFT JOIN LATERAL (
        SELECT m.fields[1] AS former_identity, (
            SELECT x.indexrelid FROM pg_index x
            WHERE x.indrelid = c.oid AND x.indisunique AND x.indisvalid AND x.indimmediate
                AND CASE m.fields[1] WHEN 'DEFAULT' THEN x.indisprimary
                ELSE array_to_string(x.indkey[0:x.indnkeyatts - 1], ',') = m.fields[3]
                    AND x.indpred IS NULL AND x.indexprs IS NULL AND NOT EXISTS (
                        SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attnotnull
                            AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1])) END
            ORDER BY x.indexrelid::text = m.fields[2] DESC, x.indexrelid LIMIT 1) AS former_key
        FROM pg_description d, regexp_match(d.description, 'walbraid set REPLICA IDENTITY FULL '
            || 'instead of ([A-Z]+)(?: ([0-9]+) ON ([0-9,]+))? for exports ') m (fields)
        WHERE c.relreplident = 'f' AND m.fields IS NOT NULL
            AND d.objoid = c.reltype AND d.classoid = 'pg_type'::regclass
        LIMIT 1) w ON true
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM unnest($2::oid[]) listed, LATERAL (
                SELECT objid FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_class'::regclass, listed) AND refobjsubid > 0
                    AND deptype = 'i' OFFSET 0) d)) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- Columns with their defaults and identities, and sequences.
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END,
        'storage', u.storage, 'compression', u.compression, 'statistics target', u.target] END,
    CASE r.relkind WHEN 'm' THEN
        ARRAY['+storage', u.storage, '+compression', u.compression, '+statistics target', u.target]
    END || ARRAY['revision', '2',
        -- PostgreSQL 19 keeps a version number of its own among the options.
        '+column options', (
            SELECT json_agg(o ORDER BY o)::text FROM unnest(a.attoptions) o
            WHERE NOT starts_with(o, 'pg_attver=')),
        '+not null no inherit', CASE WHEN k.connoinherit THEN 'true' END,
        '+not null comment', (
            SELECT description FROM pg_description
            WHERE k.oid IS NOT NULL AND (objoid, classoid) = (k.oid, 'pg_constraint'::regclass)),
        'table', r.name, 'local', quote_ident(a.attname), 'unquoted', a.attname::text,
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
    AND $1 >= 18, LATERAL (
    SELECT CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> a.attstorage::text END,
        CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        nullif(a.attstattarget, -1)::text) u (storage, compression, target)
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
        'sequence', r.local, 'revision', '2',
        'persistence', CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END,
        -- An identity's sequence follows its table, unless it is changed by itself.
        '+persistence', (
            SELECT CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END FROM pg_class
            WHERE d.deptype = 'i' AND $1 >= 15 AND oid = d.refobjid
                AND relpersistence <> r.relpersistence)]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning
) described (a, b, c, d, e, f, g, h, i, j, k);
    WHEN 'constraints' THEN RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM  unnest($2::oid[]) listed, LATERAL (SELECT * FROM  pg_depend
         WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = listed OFFSET 0) d 
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
), space AS  NOT  MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        CASE WHEN w.former_key IS NULL THEN c.relreplident::text
            WHEN w.former_identity = 'DEFAULT' THEN 'd' ELSE 'i' END AS relreplident,
        CASE WHEN w.former_identity <> 'DEFAULT' THEN w.former_key END AS former_index,
        w.former_identity IS NOT NULL AS has_whole_rows,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    -- FULL for an export is no part of the schema. Such a table is described with the identity that
    -- it has after the export ends: the former one, or FULL if that has no key.
    LEFT JOIN LATERAL (
        SELECT m.fields[1] AS former_identity, (
            SELECT x.indexrelid FROM pg_index x
            WHERE x.indrelid = c.oid AND x.indisunique AND x.indisvalid AND x.indimmediate
                AND CASE m.fields[1] WHEN 'DEFAULT' THEN x.indisprimary
                ELSE array_to_string(x.indkey[0:x.indnkeyatts - 1], ',') = m.fields[3]
                    AND x.indpred IS NULL AND x.indexprs IS NULL AND NOT EXISTS (
                        SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attnotnull
                            AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1])) END
            ORDER BY x.indexrelid::text = m.fields[2] DESC, x.indexrelid LIMIT 1) AS former_key
        FROM pg_description d, regexp_match(d.description, 'walbraid set REPLICA IDENTITY FULL '
            || 'instead of ([A-Z]+)(?: ([0-9]+) ON ([0-9,]+))? for exports ') m (fields)
        WHERE c.relreplident = 'f' AND m.fields IS NOT NULL
            AND d.objoid = c.reltype AND d.classoid = 'pg_type'::regclass
        LIMIT 1) w ON true
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM unnest($2::oid[]) listed, LATERAL (
                SELECT objid FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_class'::regclass, listed) AND refobjsubid > 0
                    AND deptype = 'i' OFFSET 0) d)) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- The constraints of tables and domains.
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity',
            CASE WHEN i.indisreplident OR i.indexrelid = r.former_index THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x')],
    (SELECT notes FROM index_notes WHERE oid = i.indexrelid) || ARRAY['revision', '2',
        '+index comment', (
            SELECT description FROM pg_description
            WHERE (objoid, classoid) = (i.indexrelid, 'pg_class'::regclass)),
        'qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident OR i.indexrelid = r.former_index
                      THEN 'key'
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
) described (a, b, c, d, e, f, g, h, i, j, k);
    WHEN 'indexes' THEN RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM  unnest($2::oid[]) listed, LATERAL (SELECT * FROM  pg_depend
         WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = listed OFFSET 0) d 
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
), space AS  NOT  MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        CASE WHEN w.former_key IS NULL THEN c.relreplident::text
            WHEN w.former_identity = 'DEFAULT' THEN 'd' ELSE 'i' END AS relreplident,
        CASE WHEN w.former_identity <> 'DEFAULT' THEN w.former_key END AS former_index,
        w.former_identity IS NOT NULL AS has_whole_rows,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    -- FULL for an export is no part of the schema. Such a table is described with the identity that
    -- it has after the export ends: the former one, or FULL if that has no key.
    LEFT JOIN LATERAL (
        SELECT m.fields[1] AS former_identity, (
            SELECT x.indexrelid FROM pg_index x
            WHERE x.indrelid = c.oid AND x.indisunique AND x.indisvalid AND x.indimmediate
                AND CASE m.fields[1] WHEN 'DEFAULT' THEN x.indisprimary
                ELSE array_to_string(x.indkey[0:x.indnkeyatts - 1], ',') = m.fields[3]
                    AND x.indpred IS NULL AND x.indexprs IS NULL AND NOT EXISTS (
                        SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attnotnull
                            AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1])) END
            ORDER BY x.indexrelid::text = m.fields[2] DESC, x.indexrelid LIMIT 1) AS former_key
        FROM pg_description d, regexp_match(d.description, 'walbraid set REPLICA IDENTITY FULL '
            || 'instead of ([A-Z]+)(?: ([0-9]+) ON ([0-9,]+))? for exports ') m (fields)
        WHERE c.relreplident = 'f' AND m.fields IS NOT NULL
            AND d.objoid = c.reltype AND d.classoid = 'pg_type'::regclass
        LIMIT 1) w ON true
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM unnest($2::oid[]) listed, LATERAL (
                SELECT objid FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_class'::regclass, listed) AND refobjsubid > 0
                    AND deptype = 'i' OFFSET 0) d)) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- The indexes that belong to no constraint.
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity',
            CASE WHEN i.indisreplident OR i.indexrelid = r.former_index THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END],
    (SELECT notes FROM index_notes WHERE oid = c.oid) || ARRAY['revision', '2',
        'table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident OR i.indexrelid = r.former_index
                      THEN 'key' ELSE 'secondary' END,
        'inherited', CASE WHEN c.relispartition THEN pg_partition_root(c.oid)::text END,
        'expressions', CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN to_json(ARRAY(
            SELECT pg_get_indexdef(c.oid, n, false) FROM generate_series(1, i.indnatts) n
            WHERE i.indkey[n - 1] = 0) || pg_get_expr(i.indpred, i.indrelid))::text END]
FROM rel r JOIN pg_index i ON i.indrelid = r.oid JOIN pg_class c ON c.oid = i.indexrelid
WHERE NOT EXISTS (
    SELECT FROM pg_constraint
    WHERE (conrelid, conindid) = (r.oid, c.oid) AND contype IN ('p', 'u', 'x'))
     AND i.indrelid = ANY ($2) 
) described (a, b, c, d, e, f, g, h, i, j, k);
    ELSE RETURN QUERY SELECT a::text, b::oid, c::oid, d::integer, e::text, f::text, g::oid, h::oid, i::integer, j::text[], k::text[] FROM (-- The start of the query, whose branches are in the other files of this folder.
-- One row for each object that is compared: its kind, address, schema, name, parent's address,
-- facts and notes. The last two alternate names and values, and a NULL value is the default.
-- A note whose name begins with a plus sign is a fact that release 0.2.0 does not know. Its consumer
-- would rebuild an object for an unknown fact. The note "revision" shows that those are present.
-- $1 is the lower version of the two servers; facts that it lacks are left out.
-- The comments with a plus sign restrict the query to the objects in $2, an array of OIDs.
WITH member AS MATERIALIZED (
    SELECT classid, objid FROM  unnest($2::oid[]) listed, LATERAL (SELECT * FROM  pg_depend
         WHERE classid = ANY ('{pg_class,pg_type,pg_proc,pg_namespace,pg_collation}'::regclass[])
            AND objid = listed OFFSET 0) d 
    WHERE objid >= 16384 AND objsubid = 0 AND (deptype = 'e' OR deptype = 'i'
        AND classid IN ('pg_proc'::regclass, 'pg_cast'::regclass, 'pg_type'::regclass))
), space AS  NOT  MATERIALIZED (
    SELECT oid, nspname::text AS schema, quote_ident(nspname) AS qualifier, nspowner
    FROM pg_namespace
    WHERE nspname NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
        AND NOT starts_with(nspname, 'pg_')
), rel AS MATERIALIZED (
    SELECT c.oid, s.schema, s.qualifier, c.oid::regclass::text AS name, c.relname::text, c.relkind,
        quote_ident(c.relname) AS local, quote_ident(pg_get_userbyid(c.relowner)) AS owner,
        c.relpersistence, c.relrowsecurity, c.relforcerowsecurity, c.reltype,
        CASE WHEN w.former_key IS NULL THEN c.relreplident::text
            WHEN w.former_identity = 'DEFAULT' THEN 'd' ELSE 'i' END AS relreplident,
        CASE WHEN w.former_identity <> 'DEFAULT' THEN w.former_key END AS former_index,
        w.former_identity IS NOT NULL AS has_whole_rows,
        c.relispartition, c.relfilenode, c.reloftype,
        (SELECT quote_ident(amname) FROM pg_am
         WHERE oid = c.relam AND amname <> 'heap' AND (c.relkind <> 'p' OR $1 >= 17)) AS method,
        CASE WHEN c.relispartition THEN pg_get_expr(c.relpartbound, c.oid) END AS bound,
        CASE WHEN c.relispartition THEN (SELECT count(*) FROM pg_partition_ancestors(c.oid))::text
        END AS depth,
        (SELECT json_agg(o ORDER BY o)::text FROM (
            SELECT unnest(c.reloptions)
            UNION ALL
            SELECT 'toast.' || unnest(reloptions) FROM pg_class WHERE oid = c.reltoastrelid) o (o)
        ) AS options
    FROM pg_class c JOIN space s ON s.oid = c.relnamespace
    -- FULL for an export is no part of the schema. Such a table is described with the identity that
    -- it has after the export ends: the former one, or FULL if that has no key.
    LEFT JOIN LATERAL (
        SELECT m.fields[1] AS former_identity, (
            SELECT x.indexrelid FROM pg_index x
            WHERE x.indrelid = c.oid AND x.indisunique AND x.indisvalid AND x.indimmediate
                AND CASE m.fields[1] WHEN 'DEFAULT' THEN x.indisprimary
                ELSE array_to_string(x.indkey[0:x.indnkeyatts - 1], ',') = m.fields[3]
                    AND x.indpred IS NULL AND x.indexprs IS NULL AND NOT EXISTS (
                        SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attnotnull
                            AND a.attnum = ANY (x.indkey[0:x.indnkeyatts - 1])) END
            ORDER BY x.indexrelid::text = m.fields[2] DESC, x.indexrelid LIMIT 1) AS former_key
        FROM pg_description d, regexp_match(d.description, 'walbraid set REPLICA IDENTITY FULL '
            || 'instead of ([A-Z]+)(?: ([0-9]+) ON ([0-9,]+))? for exports ') m (fields)
        WHERE c.relreplident = 'f' AND m.fields IS NOT NULL
            AND d.objoid = c.reltype AND d.classoid = 'pg_type'::regclass
        LIMIT 1) w ON true
    WHERE c.relkind IN ('r', 'p', 'v', 'm', 'S')
        AND (c.tableoid, c.oid) NOT IN (SELECT * FROM member)
         AND c.oid = ANY ($2 || ARRAY(
            SELECT objid FROM unnest($2::oid[]) listed, LATERAL (
                SELECT objid FROM pg_depend
                WHERE (refclassid, refobjid) = ('pg_class'::regclass, listed) AND refobjsubid > 0
                    AND deptype = 'i' OFFSET 0) d)) 
), typ AS MATERIALIZED (
    SELECT t.*, s.schema, format_type(t.oid, NULL) AS name,
        quote_ident(pg_get_userbyid(t.typowner)) AS owner
    FROM pg_type t JOIN space s ON s.oid = t.typnamespace
    WHERE (t.tableoid, t.oid) NOT IN (SELECT * FROM member)  AND t.oid = ANY ($2) 
), collations AS NOT MATERIALIZED (
    SELECT oid, ' COLLATE ' || oid::regcollation::text AS clause FROM pg_collation
), index_notes AS NOT MATERIALIZED (
    -- Of an index, or of the constraint that it belongs to.
    SELECT c.oid, ARRAY['index name', c.oid::regclass::text,
        'partitioned', CASE c.relkind WHEN 'I' THEN 'true' END,
        'parent index', p.indexrelid::regclass::text,
        '+attached to', CASE WHEN NOT p.indisvalid THEN p.indexrelid::regclass::text END,
        '+clustered', CASE WHEN x.indisclustered THEN 'true' END,
        '+statistics targets', (
            SELECT jsonb_object_agg(attnum, attstattarget::text)::text FROM pg_attribute
            WHERE attrelid = c.oid AND attstattarget >= 0)] AS notes
    FROM pg_class c JOIN pg_index x ON x.indexrelid = c.oid
    LEFT JOIN pg_inherits h ON h.inhrelid = c.oid LEFT JOIN pg_index p ON p.indexrelid = h.inhparent
)
-- The objects that are no part of another.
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

-- A canonical function must exist before its type, so only pg_dump can create such a range.
UNION ALL
SELECT 'object', 'pg_type'::regclass, t.oid, 0, t.schema, 'TYPE ' || t.name, NULL, NULL, 0,
    ARRAY['owner', t.owner, CASE g.rngcanonical::oid WHEN 0 THEN 'definition' ELSE 'range' END,
        format('AS RANGE (%s, multirange_type_name = %s)', options, format_type(m.oid, NULL)),
        'canonical', nullif(g.rngcanonical::oid, 0)::regprocedure::text],
    ARRAY['public', 'USAGE', 'range', options, 'multirange', quote_ident(m.typname),
        'multirange schema', m.typnamespace::regnamespace::text,
        'address', CASE WHEN g.rngcanonical::oid <> 0 THEN 'pg_type'::regclass::oid || ' ' || t.oid END]
FROM typ t JOIN pg_range g ON g.rngtypid = t.oid JOIN pg_type b ON b.oid = g.rngsubtype
JOIN pg_type m ON m.oid = g.rngmultitypid JOIN pg_opclass c ON c.oid = g.rngsubopc,
    concat_ws(', ', 'subtype = ' || format_type(b.oid, NULL),
        CASE WHEN NOT c.opcdefault THEN
            format('subtype_opclass = %s.%I', c.opcnamespace::regnamespace, c.opcname) END,
        'collation = ' || nullif(g.rngcollation, b.typcollation)::regcollation::text,
        'subtype_diff = ' || nullif(g.rngsubdiff::oid, 0)::regproc::text) options
WHERE t.typtype = 'r'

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
    ARRAY['public', 'USAGE', 'revision', '2', '+attribute comments', (
        SELECT jsonb_object_agg(quote_ident(a.attname), d.description)::text
        FROM pg_description d JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.objoid, d.objsubid)
        WHERE (d.objoid, d.classoid) = (t.typrelid, 'pg_class'::regclass))]
FROM typ t WHERE t.typtype = 'c'

UNION ALL
SELECT 'function', p.tableoid, p.oid, 0, s.schema, p.oid::regprocedure::text, NULL, NULL, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(p.proowner)),
        'definition', rtrim(pg_get_functiondef(p.oid), chr(10)),
        'signature', concat(p.prokind, ' (', pg_get_function_identity_arguments(p.oid), ') ',
                            pg_get_function_result(p.oid), ', defaults: ', p.pronargdefaults)],
    ARRAY['public', 'EXECUTE', 'qualifier', s.qualifier, 'unquoted', p.proname::text,
        'arguments', to_json(p.proargtypes::oid[]::regtype[])::text,
        'required arguments', (p.pronargs - p.pronargdefaults)::text, 'parsed body',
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
        'revision', '2', '+access method', r.method,
        '+of type', format_type(nullif(r.reloftype, 0), NULL),
        '+detach pending', CASE WHEN parents.is_pending  AND false  THEN 'true' END,
        -- Their names contain OIDs. A constraint's name on a partition depends on the version.
        '+internal triggers', (
            SELECT json_agg(one ORDER BY one COLLATE "C")::text
            FROM pg_trigger g JOIN pg_constraint k ON k.oid = g.tgconstraint AND k.contype <> 't'
            JOIN pg_proc f ON f.oid = g.tgfoid, concat_ws(' ', g.tgenabled, f.proname,
                CASE k.conparentid WHEN 0 THEN k.conname ELSE '' END) one
            WHERE g.tgrelid = r.oid AND g.tgisinternal AND g.tgenabled <> 'O' AND r.relkind = 'r'),
        'whole rows', CASE WHEN r.has_whole_rows THEN 'true' END,
        'rewritten', CASE WHEN r.relfilenode NOT IN (0, r.oid) THEN 'true' END,
        'expressions', CASE r.relkind WHEN 'p' THEN (
            SELECT json_build_array(pg_get_expr(partexprs, partrelid))::text
            FROM pg_partitioned_table WHERE partrelid = r.oid) END]
FROM rel r, LATERAL (
    SELECT json_agg(inhparent::regclass::text ORDER BY inhseqno), bool_or(inhdetachpending)
    FROM pg_inherits WHERE inhrelid = r.oid) parents (names, is_pending)
WHERE r.relkind IN ('r', 'p')

UNION ALL
SELECT CASE r.relkind WHEN 'v' THEN 'view' ELSE 'materialized view' END, 'pg_class'::regclass, r.oid,
    0, r.schema, r.name, NULL, NULL, 0,
    ARRAY['owner', r.owner, 'options', r.options, 'query', rtrim(pg_get_viewdef(r.oid), ';')],
    ARRAY['revision', '2', '+access method', r.method]
FROM rel r WHERE r.relkind IN ('v', 'm')
UNION ALL
-- Columns with their defaults and identities, and sequences.
SELECT 'column', 'pg_class'::regclass, r.oid, a.attnum, r.schema,
    r.name || '.' || quote_ident(a.attname), 'pg_class'::regclass, r.oid, 0,
    CASE WHEN r.relkind IN ('v', 'm') THEN '{}' ELSE ARRAY[
        'type', concat(format_type(a.atttypid, a.atttypmod), l.clause),
        'not null', CASE WHEN NOT k.convalidated THEN 'NOT VALID' WHEN a.attnotnull THEN 'true' END,
        'not null name', CASE WHEN a.attislocal AND k.coninhcount = 0 THEN quote_ident(k.conname) END,
        'generated', '(' || pg_get_expr(g.adbin, g.adrelid) || ') '
            || CASE a.attgenerated WHEN 's' THEN 'STORED' ELSE 'VIRTUAL' END,
        'storage', u.storage, 'compression', u.compression, 'statistics target', u.target] END,
    CASE r.relkind WHEN 'm' THEN
        ARRAY['+storage', u.storage, '+compression', u.compression, '+statistics target', u.target]
    END || ARRAY['revision', '2',
        -- PostgreSQL 19 keeps a version number of its own among the options.
        '+column options', (
            SELECT json_agg(o ORDER BY o)::text FROM unnest(a.attoptions) o
            WHERE NOT starts_with(o, 'pg_attver=')),
        '+not null no inherit', CASE WHEN k.connoinherit THEN 'true' END,
        '+not null comment', (
            SELECT description FROM pg_description
            WHERE k.oid IS NOT NULL AND (objoid, classoid) = (k.oid, 'pg_constraint'::regclass)),
        'table', r.name, 'local', quote_ident(a.attname), 'unquoted', a.attname::text,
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
    AND $1 >= 18, LATERAL (
    SELECT CASE WHEN a.attstorage <> t.typstorage THEN
            '{"p": "PLAIN", "e": "EXTERNAL", "m": "MAIN", "x": "EXTENDED"}'::jsonb
                ->> a.attstorage::text END,
        CASE a.attcompression WHEN 'p' THEN 'pglz' WHEN 'l' THEN 'lz4' END,
        nullif(a.attstattarget, -1)::text) u (storage, compression, target)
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
        'sequence', r.local, 'revision', '2',
        'persistence', CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END,
        -- An identity's sequence follows its table, unless it is changed by itself.
        '+persistence', (
            SELECT CASE r.relpersistence WHEN 'u' THEN 'UNLOGGED' ELSE 'LOGGED' END FROM pg_class
            WHERE d.deptype = 'i' AND $1 >= 15 AND oid = d.refobjid
                AND relpersistence <> r.relpersistence)]
FROM rel r JOIN pg_sequence s ON s.seqrelid = r.oid
LEFT JOIN pg_depend d ON (d.classid, d.objid) = ('pg_class'::regclass, r.oid)
    AND d.refclassid = d.classid AND d.deptype IN ('a', 'i')
LEFT JOIN pg_attribute a ON (a.attrelid, a.attnum) = (d.refobjid, d.refobjsubid),
    format('INCREMENT %s MINVALUE %s MAXVALUE %s START %s CACHE %s %sCYCLE', s.seqincrement,
        s.seqmin, s.seqmax, s.seqstart, s.seqcache, CASE WHEN NOT s.seqcycle THEN 'NO ' END) o,
    textcat(d.refobjid::regclass::text, '.' || quote_ident(a.attname)) owning
UNION ALL
-- The constraints of tables and domains.
SELECT CASE WHEN k.contypid <> 0 THEN 'domain constraint'
            WHEN k.contype = 'f' THEN 'foreign key' ELSE 'constraint' END,
    k.tableoid, k.oid, 0, coalesce(r.schema, t.schema),
    quote_ident(k.conname) || ' ON ' || coalesce(r.name, 'DOMAIN ' || t.name),
    CASE k.contypid WHEN 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END,
    greatest(k.conrelid, k.contypid), 0,
    ARRAY['definition', CASE WHEN right(e, 10) = ' NOT VALID' THEN left(e, -10) ELSE e END,
        'not valid', CASE WHEN right(e, 10) = ' NOT VALID' THEN 'true' END,
        'replica identity',
            CASE WHEN i.indisreplident OR i.indexrelid = r.former_index THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END,
        'options', (SELECT to_json(ARRAY(SELECT unnest(reloptions) ORDER BY 1))::text FROM pg_class
                    WHERE oid = i.indexrelid AND relkind = 'i' AND reloptions IS NOT NULL
                        AND k.contype <> 'x')],
    (SELECT notes FROM index_notes WHERE oid = i.indexrelid) || ARRAY['revision', '2',
        '+index comment', (
            SELECT description FROM pg_description
            WHERE (objoid, classoid) = (i.indexrelid, 'pg_class'::regclass)),
        'qualifier', r.qualifier,
        'table', coalesce(r.name, t.name), 'local', quote_ident(k.conname), 'position', r.depth,
        'references', nullif(k.confrelid, 0)::regclass::text,
        'index', CASE WHEN i.indisprimary OR i.indisreplident OR i.indexrelid = r.former_index
                      THEN 'key'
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
-- The indexes that belong to no constraint.
SELECT 'index', c.tableoid, c.oid, 0, r.schema, c.oid::regclass::text, c.tableoid, r.oid, 0,
    ARRAY['table', r.name, 'unique', CASE WHEN i.indisunique THEN 'true' END,
        'definition', substr(pg_get_indexdef(c.oid), 1 + length(concat(
            'CREATE ', CASE WHEN i.indisunique THEN 'UNIQUE ' END, 'INDEX ', quote_ident(c.relname),
            ' ON ', CASE c.relkind WHEN 'I' THEN 'ONLY ' END, r.name, ' '))),
        'replica identity',
            CASE WHEN i.indisreplident OR i.indexrelid = r.former_index THEN 'true' END,
        'invalid', CASE WHEN NOT i.indisvalid THEN 'true' END],
    (SELECT notes FROM index_notes WHERE oid = c.oid) || ARRAY['revision', '2',
        'table', r.name, 'local', quote_ident(c.relname), 'position', r.depth, 'from', r.name,
        'index', CASE WHEN i.indisreplident OR i.indexrelid = r.former_index
                      THEN 'key' ELSE 'secondary' END,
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
-- Triggers, rules, policies, statistics and default privileges.
SELECT o.kind, o.class, o.oid, 0, r.schema, quote_ident(o.name) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', o.definition, 'enabled', CASE o.enabled
        WHEN 'D' THEN 'DISABLE' WHEN 'R' THEN 'ENABLE REPLICA' WHEN 'A' THEN 'ENABLE ALWAYS' END],
    ARRAY['table', r.name, 'local', quote_ident(o.name), 'from', format('%1$s old, %1$s new', r.name),
        'inherited', CASE WHEN o.definition IS NULL THEN 'true' END,
        'only', CASE WHEN o.differs_from_clones THEN 'ONLY ' END, 'expressions',
        json_build_array(substring(o.definition FROM ' WHEN \((.*)\) EXECUTE FUNCTION '))::text]
FROM rel r JOIN (
    -- A trigger's clone on a partition has only its own state. PostgreSQL 14 calls it internal.
    SELECT 'trigger', tableoid, oid, tgrelid, tgname, tgenabled,
        CASE tgparentid WHEN 0 THEN pg_get_triggerdef(oid) END, (
            SELECT true FROM pg_inherits JOIN pg_trigger c ON c.tgrelid = inhrelid
            WHERE inhparent = g.tgrelid AND c.tgparentid = g.oid AND c.tgenabled <> g.tgenabled
            LIMIT 1)
    FROM pg_trigger g
    WHERE NOT starts_with(tgname, 'walbraid_track_') AND (NOT tgisinternal OR tgparentid <> 0
        AND (tgconstraint = 0 OR (SELECT contype = 't' FROM pg_constraint WHERE oid = tgconstraint)))
         AND tgrelid = ANY ($2) 
    UNION ALL
    SELECT 'rule', tableoid, oid, ev_class, rulename, ev_enabled, rtrim(pg_get_ruledef(oid), ';'),
        NULL
    FROM pg_rewrite WHERE ev_type <> '1' AND oid >= 16384  AND false 
) o (kind, class, oid, relation, name, enabled, definition, differs_from_clones) ON o.relation = r.oid

UNION ALL
SELECT 'policy', p.tableoid, p.oid, 0, r.schema, quote_ident(p.polname) || ' ON ' || r.name,
    'pg_class'::regclass, r.oid, 0,
    ARRAY['definition', concat(
        'AS ', CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END, ' FOR ', command,
        ' TO ', coalesce(array_to_string(roles.names, ', '), 'PUBLIC'),
        ' USING (' || pg_get_expr(p.polqual, r.oid) || ')',
        ' WITH CHECK (' || pg_get_expr(p.polwithcheck, r.oid) || ')')],
    ARRAY['table', r.name, 'local', quote_ident(p.polname), 'command', command,
        'permissive', CASE WHEN p.polpermissive THEN 'true' END,
        'from', r.name, 'roles', to_json(roles.names)::text, 'expressions',
        json_build_array(pg_get_expr(p.polqual, r.oid), pg_get_expr(p.polwithcheck, r.oid))::text]
FROM rel r JOIN pg_policy p ON p.polrelid = r.oid, LATERAL (
    SELECT array_agg(quote_ident(rolname) ORDER BY rolname) FROM pg_roles
    WHERE oid = ANY (p.polroles)) roles (names), LATERAL (
    SELECT CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE'
        WHEN 'd' THEN 'DELETE' ELSE 'ALL' END) commands (command)
 WHERE p.polrelid = ANY ($2) 

UNION ALL
SELECT 'statistics', x.tableoid, x.oid, 0, s.schema, s.qualifier || '.' || quote_ident(x.stxname),
    'pg_class'::regclass, r.oid, 0,
    ARRAY['owner', quote_ident(pg_get_userbyid(x.stxowner)),
        'definition', pg_get_statisticsobjdef(x.oid)],
    ARRAY['table', r.name, 'local', quote_ident(x.stxname), 'qualifier', s.qualifier, 'from', r.name,
        'revision', '2', '+statistics target', nullif(x.stxstattarget, -1)::text,
        'expressions', to_json(pg_get_statisticsobjdef_expressions(x.oid))::text]
FROM rel r JOIN pg_statistic_ext x ON x.stxrelid = r.oid JOIN space s ON s.oid = x.stxnamespace
 WHERE x.stxrelid = ANY ($2) 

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
-- The sums by which a subscriber learns whether a rewrite has given its rows the same values.

DROP FUNCTION IF EXISTS walbraid_ddl.sum_rows(oid, boolean);

-- Sums the rows of a rewritten table. `was` is its shadow. The stable columns tell the rows apart
-- before and after the command: they are the key, or all unchanged columns if the key has new
-- values. `stable_sum` covers those, and `sum` also the changed ones.
--
-- Planning a query evaluates constant calls in the table's indexes and statistics, and would run an
-- ordinary owner's functions as the capture's owner. Such a table gets no sum.
CREATE OR REPLACE FUNCTION walbraid_ddl.sum_rows(tab oid, was jsonb) RETURNS jsonb
LANGUAGE plpgsql SET constraint_exclusion = off SET enable_seqscan = on AS $$
DECLARE
    total constant text := 'concat(count(*), '' '', sum(hashtextextended(row(%s)::text, 0)))';
    changed text[];
    summed text[];
    stable text[];
    sums jsonb := '{}';
BEGIN
    WITH a AS (
        SELECT attname::text, attnum, walbraid_ddl.is_own_write(a.xmin) AS is_changed,
            (attnum = ANY (conkey)) IS TRUE AS is_key
        FROM pg_attribute a LEFT JOIN pg_constraint ON conrelid = tab AND contype = 'p'
        WHERE attrelid = tab AND attnum > 0 AND NOT attisdropped AND attgenerated <> 'v')
    SELECT array_agg(attname ORDER BY attnum) FILTER (WHERE is_changed OR is_whole),
        array_agg(attname ORDER BY attnum) FILTER (WHERE is_changed OR is_whole OR is_stable),
        array_agg(attname ORDER BY attname COLLATE "C") FILTER (WHERE is_stable)
    INTO changed, summed, stable
    FROM a, (
        SELECT was ? 'is_unlogged' OR NOT bool_or(is_changed),
            bool_and(NOT was -> 'rewritten' ? attname) FILTER (WHERE is_key)
        FROM a) extent (is_whole, keeps_key),
        LATERAL (SELECT CASE WHEN keeps_key THEN is_key ELSE NOT is_changed END) s (is_stable);
    IF (SELECT rolsuper FROM pg_class c JOIN pg_roles r ON r.oid = relowner WHERE c.oid = tab)
        OR NOT EXISTS (SELECT FROM pg_statistic_ext WHERE stxrelid = tab AND stxexprs IS NOT NULL)
        AND NOT EXISTS (
            SELECT FROM pg_index WHERE indrelid = tab
                AND walbraid_ddl.find_calls('pg_class'::regclass, indexrelid, 0) IS NOT NULL)
    THEN
        BEGIN
            EXECUTE format(
                'SELECT jsonb_build_object(''sum'', %s, ''stable_sum'', %s) FROM ONLY %s',
                format(total, (SELECT string_agg(quote_ident(one), ', ') FROM unnest(summed) one)),
                format(total, (SELECT string_agg(quote_ident(one), ', ') FROM unnest(stable) one)),
                tab::regclass)
            INTO sums;
            sums := sums || jsonb_build_object('stable_columns', coalesce(stable, '{}'));
        EXCEPTION WHEN insufficient_privilege OR data_exception THEN
        END;
    END IF;
    RETURN sums || jsonb_build_object('columns', summed, 'changed', changed,
        'recomputed', was -> 'rewritten', 'was_unlogged', was ? 'is_unlogged',
        'all_columns', ARRAY(SELECT attname FROM pg_attribute
                             WHERE attrelid = tab AND attnum > 0 AND NOT attisdropped));
END
$$;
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
-- The objects of GRANT, REVOKE and DROP OWNED, for which the event trigger names none.
--
-- The session's statistics tell how many rows of each catalog the command has updated. The objects
-- that its text seems to name are tried first. Unless they account for all those rows, the catalog
-- is scanned, so the text only ever saves time.

-- Notes the command counter and the statistics before such a command.
CREATE OR REPLACE FUNCTION walbraid_ddl.note_grant_start() RETURNS void
LANGUAGE plpgsql SET enable_tidscan = on AS $$
DECLARE
    command cid;
    place tid;
BEGIN
    INSERT INTO walbraid_ddl.probe DEFAULT VALUES RETURNING cmin, ctid INTO command, place;
    DELETE FROM walbraid_ddl.probe WHERE ctid = place;
    PERFORM set_config('walbraid.grant_start', (jsonb_build_object('command', command::text)
        || jsonb_object_agg(catalog::oid, pg_stat_get_xact_tuples_updated(catalog)))::text, true)
    FROM unnest('{pg_class,pg_attribute,pg_namespace,pg_proc,pg_type}'::regclass[]) catalog;
END
$$;

-- The objects of a catalog that any word of a GRANT or REVOKE in this text could name.
CREATE OR REPLACE FUNCTION walbraid_ddl.guess_granted(catalog regclass, query text) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    word constant text := '(?:"((?:[^"]|"")+)"|([^\s".,()]+))';
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT found.oid
        FROM regexp_matches(query COLLATE "C", '\m(?:grant|revoke)\M[^;]*', 'gi') s,
            regexp_matches(s[1], format('(?:%1$s\.)?%1$s', word), 'g') m, LATERAL (
            SELECT coalesce(replace(m[3], '""', '"'), lower(m[4]))::name, (
                SELECT oid FROM pg_namespace
                WHERE nspname = coalesce(replace(m[1], '""', '"'), lower(m[2]))::name)
            OFFSET 0) w (name, space),
            -- An unqualified name can be in any schema.
            LATERAL (SELECT coalesce(space, 0), coalesce(space, 4294967295)) spaces (low, high),
            LATERAL (
                SELECT oid FROM pg_class WHERE catalog = 'pg_class'::regclass
                    AND relname = name AND relnamespace BETWEEN low AND high
                UNION ALL SELECT oid FROM pg_type WHERE catalog = 'pg_type'::regclass
                    AND typname = name AND typnamespace BETWEEN low AND high
                UNION ALL SELECT oid FROM pg_proc WHERE catalog = 'pg_proc'::regclass
                    AND proname = name AND pronamespace BETWEEN low AND high
                UNION ALL SELECT oid FROM pg_namespace
                WHERE catalog = 'pg_namespace'::regclass AND nspname = name
                UNION ALL SELECT objid FROM pg_depend
                WHERE s[1] ~* '\min\s+schema\M' AND refclassid = 'pg_namespace'::regclass
                    AND refobjid = (SELECT oid FROM pg_namespace WHERE nspname = name)
                OFFSET 0) found);
END
$$;

-- The objects whose rows in this catalog the command may have updated. `start` is the note of
-- `note_grant_start`, or NULL. A row's `cmin` is valid while it has no `xmax`.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_updated(catalog regclass, start jsonb) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
DECLARE
    is_column boolean := catalog = 'pg_attribute'::regclass;
    key text := CASE WHEN is_column THEN 'attrelid' ELSE 'oid' END;
    updates int8 := CASE WHEN current_setting('track_counts')::boolean THEN
        pg_stat_get_xact_tuples_updated(catalog) - (start ->> catalog::oid::text)::int8 END;
    context text;
    objects oid[];
BEGIN
    IF updates = 0 THEN
        RETURN '{}';
    ELSIF updates > 0 THEN
        -- The context has the text of a command that a function runs.
        GET DIAGNOSTICS context = PG_CONTEXT;
        EXECUTE format('SELECT ARRAY(SELECT %1$I FROM %2$s WHERE %1$I = ANY ($1) AND CASE
                WHEN age(xmin) <= 0 AND xmax = 0 AND cmin::text::int8 > $2
                THEN walbraid_ddl.is_own_write(xmin) END)', key, catalog)
        INTO objects USING
            walbraid_ddl.guess_granted(CASE WHEN is_column THEN 'pg_class' ELSE catalog END, concat(
                context, ';', CASE WHEN octet_length(current_query()) <= 10000 THEN current_query() END)),
            (start ->> 'command')::int8;
        IF cardinality(objects) = updates THEN
            RETURN objects;
        END IF;
    END IF;
    RETURN walbraid_ddl.scan_own_rows(catalog, key);
END
$$;

-- Tests a row's age first, because that needs none of its columns.
CREATE OR REPLACE FUNCTION walbraid_ddl.scan_own_rows(catalog regclass, key text, OUT objects oid[])
LANGUAGE plpgsql STABLE SET enable_seqscan = on AS $$
BEGIN
    EXECUTE format('SELECT ARRAY(SELECT %I FROM %s
        WHERE CASE WHEN age(xmin) <= 0 THEN walbraid_ddl.is_own_write(xmin) END)', key, catalog)
    INTO objects;
END
$$;

-- The objects whose catalog row the command may have written, and whose privileges are not those in
-- the shadow. `unknown` is the name of one that the shadow does not hold.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_regranted() RETURNS TABLE (found oid, unknown text)
LANGUAGE plpgsql STABLE SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    start jsonb := nullif(current_setting('walbraid.grant_start', true), '');
    relations oid[] := walbraid_ddl.list_updated('pg_class', start);
    spaces oid[] := walbraid_ddl.list_updated('pg_namespace', start);
    routines oid[] := walbraid_ddl.list_updated('pg_proc', start);
    types oid[] := walbraid_ddl.list_updated('pg_type', start);
    with_columns oid[] := walbraid_ddl.list_updated('pg_attribute', start);
BEGIN
    -- If this command is nested in another, the note is not the outer one's.
    PERFORM set_config('walbraid.grant_start', '', true);
    RETURN QUERY
    SELECT coalesce(s.top, o.id), CASE WHEN s.top IS NULL AND NOT EXISTS (
            SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (o.class, o.id, -1) OFFSET 0)
        THEN (pg_identify_object(o.class, o.id, 0)).identity END
    FROM (
        SELECT tableoid, oid, -1, relacl, CASE relkind WHEN 'S' THEN 's' ELSE 'r' END, relowner,
            relnamespace FROM pg_class WHERE oid = ANY (relations)
        UNION ALL SELECT tableoid, oid, -1, nspacl, 'n', nspowner, oid FROM pg_namespace
        WHERE oid = ANY (spaces)
        UNION ALL SELECT tableoid, oid, -1, proacl, 'f', proowner, pronamespace FROM pg_proc
        WHERE oid = ANY (routines)
        UNION ALL SELECT tableoid, oid, -1, typacl, 'T', typowner, typnamespace FROM pg_type
        WHERE oid = ANY (types)
        UNION ALL SELECT 'pg_class'::regclass, attrelid, -1 - 2 * attnum, attacl, NULL, 1::oid,
            (SELECT relnamespace FROM pg_class WHERE oid = attrelid)
        FROM pg_attribute
        WHERE attrelid = ANY (with_columns) AND attnum > 0 AND walbraid_ddl.is_own_write(xmin)
    ) o (class, id, sub, acl, code, owner, space) LEFT JOIN LATERAL (
        SELECT top, facts FROM walbraid_ddl.shadow
        WHERE (class, id, sub) = (o.class, o.id, o.sub) OFFSET 0) s ON true
    WHERE o.acl IS NOT NULL AND (s.facts -> 'grants', s.facts -> 'withheld') IS DISTINCT FROM (
            walbraid_ddl.list_grants(o.acl, o.owner), walbraid_ddl.list_withheld(o.acl, o.code, o.owner))
        AND (s.top IS NOT NULL OR o.space <> pg_my_temp_schema()
            AND (SELECT nspname FROM pg_namespace WHERE oid = o.space)
                NOT IN ('walbraid', 'walbraid_ddl', 'information_schema')
            AND NOT EXISTS (
                SELECT FROM pg_init_privs
                WHERE (objoid, classoid, objsubid) = (o.id, o.class, (-1 - o.sub) / 2)
                    AND initprivs = o.acl OFFSET 0))
    UNION ALL
    -- A column that has lost its last privilege, or whose row was written without a change. The
    -- table's trail must follow that too.
    SELECT s.top, NULL FROM walbraid_ddl.shadow s
    WHERE s.top = ANY (with_columns) AND s.sub < -2 AND s.sub % 2 = -1 AND EXISTS (
        SELECT FROM pg_attribute
        WHERE attrelid = s.id AND attnum = ((-1 - s.sub) / 2)::int2 AND walbraid_ddl.is_own_write(xmin)
        OFFSET 0)
    UNION ALL
    SELECT oid, fdwname::text FROM pg_foreign_data_wrapper
    WHERE fdwacl IS NOT NULL AND walbraid_ddl.is_own_write(xmin)
    UNION ALL
    SELECT oid, srvname::text FROM pg_foreign_server
    WHERE srvacl IS NOT NULL AND walbraid_ddl.is_own_write(xmin);
END
$$;

-- The catalog of the objects that a GRANT names with this keyword, if subscribers look them up.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_granted_catalog(keyword text) RETURNS regclass
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN CASE WHEN keyword IN ('TABLE', 'SEQUENCE') THEN 'pg_class'::regclass
        WHEN keyword IN ('FUNCTION', 'PROCEDURE', 'ROUTINE') THEN 'pg_proc'
        WHEN keyword IN ('TYPE', 'DOMAIN') THEN 'pg_type'
        WHEN keyword = 'SCHEMA' THEN 'pg_namespace' END;
END
$$;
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
-- Locks the tables, or none of them, and returns whether it did. The command may hold only weak
-- locks on them, so a long wait would block the application, or deadlock with it.
CREATE OR REPLACE FUNCTION walbraid_ddl.lock_tables(tables regclass[]) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '100ms' AS $$
DECLARE
    deadline timestamptz;
    one regclass;
BEGIN
    FOR attempt IN 1..30 LOOP
        BEGIN
            deadline := clock_timestamp() + interval '300 ms';
            FOREACH one IN ARRAY tables LOOP
                CONTINUE WHEN NOT has_table_privilege(one, 'UPDATE, DELETE, TRUNCATE');
                EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE %s', one,
                    CASE WHEN clock_timestamp() > deadline THEN 'NOWAIT' END);
            END LOOP;
            RETURN true;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            PERFORM pg_sleep(0.2);
        END;
    END LOOP;
    RETURN false;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.refuse_locked(tables regclass[]) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    RAISE lock_not_available USING
        MESSAGE = 'could not lock tables that need a replica identity: '
            || array_to_string(tables[1:10], ', '),
        HINT = 'Set REPLICA IDENTITY FULL on one table at a time, and repeat the command.';
END
$$;

-- The publications of these tables' updates or deletes, as identities.sql reads them.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_published(tables oid[])
RETURNS TABLE (id oid, root oid, publication jsonb) LANGUAGE sql STABLE AS $$
    SELECT id, (covering ->> 'root')::oid, to_jsonb(p) || covering
    FROM (SELECT DISTINCT unnest(tables)) t (id), LATERAL (
        SELECT relkind FROM pg_class
        WHERE oid = id AND oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
        OFFSET 0) c,
        jsonb_array_elements(walbraid_ddl.table_coverage(id, relkind = 'p')) covering
    JOIN pg_publication p ON p.oid = (covering ->> 'publication')::oid
    WHERE (pubupdate OR pubdelete) AND (relkind = 'r' OR covering -> 'level' = '1')
$$;

-- Whether this transaction has created the table with the columns of a partitioned one, from which
-- ATTACH PARTITION can still give it a key.
CREATE OR REPLACE FUNCTION walbraid_ddl.may_be_attached(tab oid) RETURNS boolean
LANGUAGE sql STABLE AS $$
    WITH shape (id, names) AS (
        SELECT id, ARRAY(SELECT attname FROM pg_attribute
                         WHERE attrelid = id AND attnum > 0 AND NOT attisdropped ORDER BY 1)
        FROM (SELECT tab UNION SELECT partrelid FROM pg_partitioned_table) u (id))
    SELECT NOT relispartition AND walbraid_ddl.is_own_write(a.xmin)
        AND (SELECT count(*) > 1 FROM shape JOIN shape own USING (names) WHERE own.id = tab)
    FROM pg_class c JOIN pg_attribute a ON (attrelid, attnum) = (c.oid, -1) WHERE c.oid = tab
$$;

-- publisher.keyless_tables = "full": a published table has REPLICA IDENTITY FULL while it has no
-- key. That applies to the publications that are labels of enum walbraid_ddl.keyless_publication,
-- which every kind of dump keeps. PostgreSQL 18 refuses FULL with an unpublished generated column.
-- Such a table gets a unique index as its identity, or else the column is published.
-- `scope` is the result of `find_scope`, or after a drop that of `find_unindexed`. The tag COMMIT
-- stands for the end of the transaction.
CREATE OR REPLACE FUNCTION walbraid_ddl.keep_identities(event text, tag text, scope oid[])
RETURNS void LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    publications name[];
    has_exports boolean;
    installs text := current_setting('walbraid.installs', true);
    tables oid[];
    one record;
    altered regclass[] := '{}';
    changes text[] := '{}';
    change text;
    omitters text[];
    omitter text;
BEGIN
    -- ALTER TABLE is handled at its end, after the capture has described it.
    IF event <> 'ddl_command_end' AND (event <> 'sql_drop' OR tag = 'ALTER TABLE') THEN
        RETURN;
    -- walbraid's scripts handle the tables themselves, one at a time.
    ELSIF current_setting('walbraid.sets_identities', true) = 'on' THEN
        RETURN;
    END IF;
    publications := ARRAY(
        SELECT enumlabel FROM pg_enum
        WHERE enumtypid = (SELECT to_regtype('walbraid_ddl.keyless_publication')));
    has_exports := walbraid_ddl.read_whole_row_rules() <> '{}';
    IF publications = '{}' AND NOT has_exports THEN
        RETURN;
    ELSIF event = 'sql_drop' THEN
        tables := walbraid_ddl.add_descendants(ARRAY(
            SELECT to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid
            FROM pg_event_trigger_dropped_objects()
            WHERE object_type IN ('table column', 'table constraint') AND NOT is_temporary
            UNION SELECT oid FROM pg_class WHERE oid = ANY (scope) AND relreplident = 'i'
            UNION SELECT oid FROM pg_class WHERE scope IS NULL AND relreplident = 'i'));
    ELSIF scope IS NOT NULL THEN
        tables := scope;
    ELSIF tag IN ('CREATE PUBLICATION', 'ALTER PUBLICATION') THEN
        tables := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    -- An export selects its tables by their names.
    ELSIF tag = 'ALTER SCHEMA' AND has_exports THEN
        tables := walbraid_ddl.add_descendants(walbraid_ddl.list_schema_tables(
            ARRAY(SELECT objid FROM pg_event_trigger_ddl_commands())));
    ELSE
        tables := walbraid_ddl.add_descendants(ARRAY(
            SELECT walbraid_ddl.top_of(classid, objid) FROM pg_event_trigger_ddl_commands()
            WHERE classid IN ('pg_class'::regclass, 'pg_constraint'::regclass)
                AND schema_name <> 'pg_temp'));
    END IF;
    IF tables = '{}' THEN
        RETURN;
    END IF;
    -- The capture must not report the comments.
    PERFORM set_config('walbraid.installs', 'on', true);
    IF has_exports THEN
        -- A failure must not keep the tables without a key from getting their identities.
        BEGIN
            PERFORM walbraid_ddl.keep_whole_rows(tag, tables);
        EXCEPTION WHEN OTHERS THEN
            IF SQLSTATE = '55P03' AND tag LIKE '% PUBLICATION' THEN
                RAISE;
            END IF;
            RAISE WARNING 'walbraid could not adjust a replica identity: %', SQLERRM;
        END;
    END IF;
    FOR one IN
        WITH published (id, root, publication) AS (
            SELECT * FROM walbraid_ddl.list_published(tables)
            WHERE publication ->> 'pubname' = ANY (publications::text[]))
        SELECT c.oid::regclass AS name, relname, relowner, lacks_key,
    relreplident = 'f' AS is_full, former, is_replaced,
    lacks_key OR former = 'NOTHING' OR relreplident = 'i' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate
            AND NOT indkey::int2[] && (stored_columns || virtual_columns)) AS needs_replacement,
    spare_index IS NULL AND (lists_columns AND lacks_key OR hides_stored OR hides_virtual)
        AS has_hidden_column,
    CASE WHEN spare_index IS NULL AND hides_stored AND NOT (hides_virtual OR lists_columns)
        THEN omitting END AS omitting_publications,
    CASE WHEN spare_index IS NOT NULL OR lacks_key AND relreplident <> 'f' THEN format(
        'COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY %s', reltype::regtype,
        concat_ws(E'\n', users_note, format('walbraid set REPLICA IDENTITY %s instead of %s',
            CASE WHEN spare_index IS NULL THEN 'FULL' ELSE 'USING INDEX' END,
            CASE WHEN is_replaced THEN former WHEN relreplident = 'n' THEN 'NOTHING'
                ELSE 'DEFAULT' END)),
        c.oid::regclass, identity)
    END AS set_identity, identity,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key, bool_or(root IS NOT NULL) AS has_root,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        array_agg(DISTINCT publication ->> 'pubname')
            FILTER (WHERE publication ->> 'pubgencols' <> 's') AS omitting,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY (?:FULL|USING INDEX) instead of ',
        '(DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former,
    LATERAL (
        SELECT coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 's'), '{}'),
            coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 'v'), '{}')
        FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
    ) g (stored_columns, virtual_columns),
    LATERAL (
        SELECT former IS NOT NULL AND relreplident::text
                = CASE WHEN note ~ 'FULL instead of [A-Z]+$' THEN 'f' ELSE 'i' END,
            omitting IS NOT NULL AND stored_columns && coalesce(listed_key, stored_columns),
            virtual_columns && coalesce(listed_key, virtual_columns)
        FROM (SELECT CASE WHEN NOT lacks_key AND relreplident <> 'f' THEN key_columns END) k (listed_key)
    ) h (is_replaced, hides_stored, hides_virtual)
    LEFT JOIN LATERAL (
        SELECT (SELECT relname FROM pg_class WHERE oid = indexrelid) FROM pg_index
        WHERE (hides_stored OR hides_virtual) AND lacks_key AND (relreplident <> 'f' OR is_replaced)
            AND relkind = 'r' AND NOT (lists_columns OR has_root)
            AND indrelid = c.oid AND indisunique AND indisvalid AND indimmediate
            AND NOT indisexclusion AND indpred IS NULL AND indexprs IS NULL AND NOT EXISTS (
                SELECT FROM pg_attribute
                WHERE attrelid = c.oid AND attnum = ANY (indkey[0:indnkeyatts - 1])
                    AND (NOT attnotnull OR attgenerated <> '' OR EXISTS (
                        SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'n'
                            AND conkey[1] = attnum AND NOT convalidated)))
        ORDER BY indnkeyatts, indexrelid LIMIT 1) s (spare_index) ON true,
    concat(coalesce('USING INDEX ' || quote_ident(spare_index), 'FULL')) identity
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text
    LOOP
        change := one.set_identity;
        IF change IS NOT NULL OR one.former IS NULL THEN
            NULL;
        ELSIF NOT one.is_replaced OR walbraid_ddl.asks_for_identity(
            one.relname, CASE WHEN one.is_full THEN 'full' ELSE 'using' END)
        THEN
            EXECUTE one.forget_former;
        ELSIF NOT one.needs_replacement THEN
            change := one.set_former;
        END IF;
        -- A change calls this function again, which then looks at the columns.
        IF change IS NOT NULL THEN
            altered := altered || one.name;
            changes := changes || change;
        ELSIF one.omitting_publications IS NOT NULL AND one.lacks_key AND tag <> 'COMMIT'
            AND walbraid_ddl.may_be_attached(one.name)
        THEN
            INSERT INTO walbraid_ddl.undecided VALUES (one.name);
        -- Another consumer of the publication may not accept more columns.
        ELSIF one.omitting_publications IS NOT NULL AND (
            'walbraid_' = ALL (SELECT left(unnest(one.omitting_publications), 9))
            OR (SELECT count(*) FROM (
                SELECT slot_name FROM pg_replication_slots
                WHERE database = current_database() AND plugin = 'pgoutput' AND NOT temporary
                UNION SELECT enumlabel AS slot_name FROM pg_enum JOIN pg_type t ON t.oid = enumtypid
    WHERE typnamespace = to_regnamespace('walbraid_ddl') AND starts_with(typname, 'standby_slot_')) s) <= 1)
        THEN
            omitters := omitters || one.omitting_publications;
        ELSIF one.has_hidden_column AND one.is_full AND one.lacks_key THEN
            RAISE WARNING 'UPDATE and DELETE fail on published table %', one.name USING
                DETAIL = 'It has no key, and REPLICA IDENTITY FULL includes columns that are not '
                    'published: generated ones, or those outside a column list.',
                HINT = 'Add a primary key.';
        END IF;
    END LOOP;
    IF NOT walbraid_ddl.lock_tables(altered) THEN
        PERFORM walbraid_ddl.refuse_locked(altered);
    END IF;
    FOREACH change IN ARRAY changes LOOP
        EXECUTE change;
    END LOOP;
    FOR omitter IN SELECT DISTINCT unnest(omitters) LOOP
        PERFORM set_config('walbraid.sets_identities', 'on', true);
        EXECUTE format('ALTER PUBLICATION %I SET (publish_generated_columns = stored)', omitter);
        PERFORM set_config('walbraid.sets_identities', '', true);
        RAISE WARNING 'publication "%" now publishes stored generated columns', omitter
            USING DETAIL = 'A replica identity includes one, so UPDATE and DELETE need that. '
                'Subscribers copy its tables again.';
    END LOOP;
    PERFORM set_config('walbraid.installs', coalesce(installs, ''), true);
END
$$;

-- Looks again at a table of walbraid_ddl.undecided. No error here fails the application's commit.
CREATE OR REPLACE FUNCTION walbraid_ddl.decide_at_commit() RETURNS trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_tidscan = on SET jit = off AS $$
BEGIN
    DELETE FROM walbraid_ddl.undecided WHERE ctid = NEW.ctid;
    PERFORM walbraid_ddl.keep_identities('ddl_command_end', 'COMMIT', ARRAY[NEW.tab]);
    RETURN NULL;
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'walbraid could not adjust a replica identity: %', SQLERRM;
    RETURN NULL;
END
$$;

-- The tables that need their generated columns published, unless they get a key before the commit.
DO $$
BEGIN
    IF to_regclass('walbraid_ddl.undecided') IS NULL THEN
        CREATE UNLOGGED TABLE walbraid_ddl.undecided (tab oid NOT NULL);
        CREATE CONSTRAINT TRIGGER decide_at_commit AFTER INSERT ON walbraid_ddl.undecided
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION walbraid_ddl.decide_at_commit();
        ALTER TABLE walbraid_ddl.undecided ENABLE ALWAYS TRIGGER decide_at_commit;
    END IF;
END
$$;
-- export.whole_rows: an exported table has REPLICA IDENTITY FULL.

-- The rule of each export that wants whole rows, by the export's name. `setup` replaces the
-- function, which every kind of dump keeps.
DO $$
BEGIN
    IF to_regprocedure('walbraid_ddl.read_whole_row_rules()') IS NULL THEN
        CREATE FUNCTION walbraid_ddl.read_whole_row_rules() RETURNS jsonb
        LANGUAGE sql STABLE AS 'SELECT ''{}''::jsonb';
    END IF;
END
$$;

-- Whether the client's command sets this replica identity on the table. Asking for an identity that
-- the table has changes no catalog, so only the text shows it.
CREATE OR REPLACE FUNCTION walbraid_ddl.asks_for_identity(table_name name, first_word text)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN strpos(
        regexp_replace(lower(current_query() COLLATE "C"), '[\s"]+', ' ', 'g'),
        regexp_replace(lower(table_name || ' replica identity ' || first_word), '[\s"]+', ' ', 'g')
    ) > 0;
END
$$;

-- walbraid's lines in the comments that COMMENT ON TYPE has replaced, by the OID of each row type
-- with whole rows. The function is STABLE, to see the former comment.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_former_records() RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF current_setting('walbraid.installs', true) = 'on' THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT jsonb_object_agg(objid, lines[1])
        FROM pg_event_trigger_ddl_commands(), regexp_match(obj_description(objid, 'pg_type'),
            '((?:^walbraid set REPLICA IDENTITY .*[[:space:]])?'
            '^walbraid set REPLICA IDENTITY FULL .* for exports .*$)', 'n') lines
        WHERE classid = 'pg_type'::regclass AND lines IS NOT NULL);
END
$$;

-- Appends those lines to the new comments. A table's key and its undo depend on them.
CREATE OR REPLACE FUNCTION walbraid_ddl.restore_records(records jsonb) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    installs text := current_setting('walbraid.installs', true);
    entry record;
BEGIN
    FOR entry IN
        SELECT key::oid::regtype AS row_type, value, obj_description(key::oid, 'pg_type') AS note
        FROM jsonb_each_text(records)
    LOOP
        CONTINUE WHEN entry.note ~ 'walbraid set REPLICA IDENTITY FULL .* for exports ';
        PERFORM set_config('walbraid.installs', 'on', true);
        EXECUTE format('COMMENT ON TYPE %s IS %L', entry.row_type,
            concat_ws(E'\n', entry.note, entry.value));
        PERFORM set_config('walbraid.installs', coalesce(installs, ''), true);
    END LOOP;
END
$$;

-- Sets FULL on the exported ones among these tables, and restores the identity of those that are no
-- longer exported, or whose writes would fail under FULL. It has the settings of keep_identities.
CREATE OR REPLACE FUNCTION walbraid_ddl.keep_whole_rows(tag text, tables oid[])
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    entry record;
    altered regclass[] := '{}';
    changes text[] := '{}';
    next_change text;
    is_needed boolean := false;
BEGIN
    PERFORM set_config('walbraid.sets_identities', 'on', true);
    FOR entry IN
        WITH rules (export, rule) AS (
            SELECT * FROM jsonb_each(walbraid_ddl.read_whole_row_rules())
        ), published (id, root, publication) AS (
            SELECT * FROM walbraid_ddl.list_published(tables)
            UNION ALL SELECT unnest(tables), NULL, NULL)
        SELECT c.oid::regclass AS name, relname, reltoastrelid, exported_name, wanting <> '{}' AS is_wanted,
    is_full, recorded <> '{}' AS is_recorded, obstacle, exports <> '{}' AS is_kept,
    pg_has_role(relowner, 'USAGE') AS is_owned, forget_record,
    CASE WHEN exports <> '{}' THEN
        CASE WHEN NOT is_full OR exports <> recorded AND (recorded <> '{}' OR is_keyless_full)
        THEN format('COMMENT ON TYPE %s IS %L', reltype::regtype, concat_ws(E'\n', other_lines,
            format('walbraid set REPLICA IDENTITY FULL instead of %s for exports %s',
                CASE WHEN is_full THEN coalesce(former, 'FULL') ELSE present END,
                array_to_string(exports, ' '))))
            || CASE WHEN is_full THEN '' ELSE alter_identity || 'FULL' END END
    WHEN recorded = '{}' THEN NULL
    WHEN NOT is_full OR former = 'FULL' OR obstacle IS NULL AND has_wider_filter THEN forget_record
    WHEN restored IS NOT NULL THEN forget_record || alter_identity || restored
    -- The table has no key, so it passes to identities.sql.
    ELSE format('COMMENT ON TYPE %s IS %L', reltype::regtype, concat_ws(E'\n', other_lines,
        'walbraid set REPLICA IDENTITY FULL instead of '
            || CASE former WHEN 'NOTHING' THEN former ELSE 'DEFAULT' END))
    END AS change
FROM (
    SELECT id, coalesce(array_agg(export) FILTER (WHERE is_selected), '{}') AS wanting,
        min(named) FILTER (WHERE is_selected)::regclass AS exported_name,
        bool_or(rule -> 'tracks_conflicts' = 'true') AS has_tracking_subscriber
    FROM (
        -- A partition is sent under the name of its highest published ancestor.
        SELECT DISTINCT ON (id, export) id, export, rule, coalesce(root, id) AS named
        FROM published LEFT JOIN rules ON (rule -> 'publications') ? (publication ->> 'pubname')
        ORDER BY id, export, root IS NULL, (SELECT count(*) FROM pg_partition_ancestors(root))) p
    LEFT JOIN LATERAL (
        SELECT NOT bool_or(effect = 'exclude') AND (bool_or(effect = 'name')
            OR bool_or(effect = 'include' AND relname !~ '^pgosc_(at|st|op)_'
                AND NOT (nspname IN ('repack', 'reorg') AND relname ~ '^(log|table)_[0-9]+$')))
        FROM (SELECT relname, (SELECT nspname FROM pg_namespace WHERE oid = relnamespace)
              FROM pg_class WHERE oid = named OFFSET 0) n,
            jsonb_to_recordset(rule -> 'patterns') AS r (effect text, schema_like text, table_like text)
        WHERE nspname LIKE schema_like AND relname LIKE table_like
            AND (SELECT relpersistence = 'p' FROM pg_class WHERE oid = id)) s (is_selected) ON true
    GROUP BY id) t,
    LATERAL (
        SELECT oid, relname, relnamespace, relkind, relowner, reltype,
            reltoastrelid, relreplident, relreplident = 'f' AS is_full,
            format('; ALTER TABLE ONLY %s REPLICA IDENTITY ', oid::regclass) AS alter_identity,
            oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(oid)) AS lineage,
            string_to_array(obj_description(reltype, 'pg_type'), E'\n') AS lines
        FROM pg_class WHERE oid = id OFFSET 0) c
    LEFT JOIN LATERAL (
        SELECT line, parts[1], string_to_array(parts[2], ' ')
        FROM unnest(lines) line, regexp_match(line, '^walbraid set REPLICA IDENTITY FULL instead of '
            '(DEFAULT|NOTHING|FULL|INDEX [0-9]+ ON [0-9,]+) for exports (.+)$') parts
        WHERE starts_with(line, 'walbraid') AND parts IS NOT NULL LIMIT 1
    ) r (record_line, former, listed) ON true,
    LATERAL (
        SELECT coalesce(listed, '{}'), other_lines,
            format('COMMENT ON TYPE %s IS %L', reltype::regtype, other_lines),
            other_lines ~ 'walbraid set REPLICA IDENTITY FULL instead of (DEFAULT|NOTHING)$' IS TRUE
        FROM nullif(array_to_string(array_remove(lines, record_line), E'\n'), '') other_lines
        OFFSET 0) n (recorded, other_lines, forget_record, is_keyless_full)
    -- The index of the present identity, or under FULL that of the former one. A rebuilt index has
    -- another OID, and a renamed one another name, so it is found by its columns.
    LEFT JOIN LATERAL (
        SELECT indexrelid, numbers, indisprimary, ARRAY(
            SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum = ANY (key))
        FROM pg_index, LATERAL (SELECT indkey[0:indnkeyatts - 1]) k (key),
            array_to_string(key, ',') numbers
        WHERE indrelid = c.oid AND indisunique AND indisvalid AND indimmediate AND CASE
            WHEN NOT is_full THEN relreplident = 'i' AND indisreplident
            WHEN former = 'DEFAULT' THEN indisprimary
            ELSE numbers = split_part(former, ' ', 4) AND indpred IS NULL AND indexprs IS NULL
                AND NOT EXISTS (
                    SELECT FROM pg_attribute
                    WHERE attrelid = c.oid AND attnum = ANY (key) AND NOT attnotnull) END
        ORDER BY indexrelid::text = split_part(former, ' ', 2) DESC, indexrelid LIMIT 1
    ) i (key_index, key_numbers, is_primary, key_names) ON true,
    LATERAL (
        SELECT CASE WHEN key_index IS NOT NULL THEN format('INDEX %s ON %s', key_index, key_numbers)
                WHEN relreplident = 'n' THEN 'NOTHING' ELSE 'DEFAULT' END,
            (SELECT CASE former WHEN 'DEFAULT' THEN former
                    ELSE 'USING INDEX ' || quote_ident(k.relname) END
             FROM pg_class k WHERE k.oid = key_index),
            -- Only FULL allows a row filter on columns outside the key.
            recorded <> '{}' AND EXISTS (
                SELECT FROM unnest(lineage) one, LATERAL (
                    SELECT objid, refobjsubid FROM pg_depend
                    WHERE (refclassid, refobjid) = ('pg_class'::regclass, one) AND refobjsubid > 0
                        AND classid = 'pg_publication_rel'::regclass OFFSET 0) d
                WHERE (SELECT attname FROM pg_attribute
                       WHERE (attrelid, attnum) = (one, refobjsubid)) <> ALL (key_names)
                    AND (SELECT pubupdate OR pubdelete FROM pg_publication WHERE oid = (
                        SELECT prpubid FROM pg_publication_rel WHERE oid = objid)))
    ) f (present, restored, has_wider_filter),
    -- Under FULL, any publication that omits a column makes UPDATE and DELETE fail.
    LATERAL (
        SELECT CASE WHEN EXISTS (
            SELECT FROM unnest(lineage) one, LATERAL (
                SELECT prpubid FROM pg_publication_rel l
                WHERE prrelid = one AND to_jsonb(l) ->> 'prattrs' IS NOT NULL OFFSET 0) l
            WHERE (SELECT (pubupdate OR pubdelete) AND (pubviaroot OR one = c.oid)
                   FROM pg_publication WHERE oid = prpubid))
        THEN 'column list'
        WHEN 'v' = ANY (generated) THEN 'virtual column'
        WHEN 's' = ANY (generated) AND (
            -- The tables and schemas of the publications that omit them; 0 stands for all tables.
            -- PostgreSQL 14 has no pg_publication_namespace.
            SELECT array_agg(CASE WHEN puballtables THEN 0 ELSE member END)
            FROM pg_publication o LEFT JOIN LATERAL (
                SELECT m.refobjid FROM pg_depend l, LATERAL (
                    SELECT refobjid FROM pg_depend
                    WHERE (classid, objid) = (l.classid, l.objid) OFFSET 0) m
                WHERE (l.refclassid, l.refobjid) = (o.tableoid, o.oid) OFFSET 0) d (member) ON true
            WHERE (pubupdate OR pubdelete) AND to_jsonb(o) ->> 'pubgencols' <> 's'
        ) && (0::oid || lineage || ARRAY(
            SELECT (SELECT relnamespace FROM pg_class WHERE oid = one) FROM unnest(lineage) one))
        THEN 'stored column'
        -- Conflict tracking knows rows by the primary key or by the identity's index.
        WHEN NOT is_full AND NOT is_primary AND (has_tracking_subscriber OR EXISTS (
            SELECT FROM pg_trigger WHERE tgrelid = c.oid AND to_regnamespace('walbraid')
                = (SELECT pronamespace FROM pg_proc WHERE oid = tgfoid)))
            AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)
        THEN 'tracked index' END
        FROM (SELECT ARRAY(
            SELECT attgenerated FROM pg_attribute
            WHERE attrelid = c.oid AND NOT attisdropped AND attgenerated <> '') OFFSET 0) g (generated)
        OFFSET 0) o (obstacle),
    -- An export without a rule here keeps its place in the record.
    LATERAL (
        SELECT ARRAY(
            SELECT one FROM (
                SELECT unnest(recorded) EXCEPT SELECT export FROM rules UNION SELECT unnest(wanting)
            ) u (one) WHERE obstacle IS NULL ORDER BY one COLLATE "C")
        OFFSET 0) e (exports)
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
-- A root promises whole rows only while all its partitions log them.
ORDER BY (relkind = 'p') = (exports <> '{}'), c.oid::regclass::text
    LOOP
        IF entry.is_wanted AND entry.obstacle IS NOT NULL AND (CASE WHEN entry.is_full
            THEN entry.is_recorded ELSE starts_with(tag, 'CREATE TABLE') END)
        THEN
            RAISE WARNING 'exported table % cannot have whole rows', entry.name USING
                DETAIL = 'Under REPLICA IDENTITY FULL, UPDATE and DELETE fail while a publication '
                    'omits one of its columns.',
                HINT = 'walbraid check names the remedy.';
        END IF;
        IF entry.change IS NULL THEN
            -- The identity is then the user's choice.
            IF entry.is_recorded AND tag = 'ALTER TABLE'
                AND walbraid_ddl.asks_for_identity(entry.relname, 'full')
            THEN
                EXECUTE entry.forget_record;
            END IF;
        ELSIF NOT entry.is_owned THEN
            RAISE WARNING 'walbraid may not change the replica identity of table %', entry.name
                USING HINT = 'Make the owner of schema walbraid_ddl a member of the table''s owner.';
        ELSE
            IF entry.is_kept AND entry.is_recorded AND NOT entry.is_full THEN
                RAISE WARNING 'table % keeps REPLICA IDENTITY FULL for an export', entry.name
                    USING HINT = 'Exclude the table, or set export.whole_rows to false. Then run '
                        'walbraid setup.';
            END IF;
            altered := altered || entry.name;
            changes := changes || entry.change;
            is_needed := is_needed OR entry.is_kept OR entry.obstacle IS NOT NULL;
        END IF;
    END LOOP;
    IF walbraid_ddl.lock_tables(altered) THEN
        FOREACH next_change IN ARRAY changes LOOP
            EXECUTE next_change;
        END LOOP;
    ELSIF is_needed THEN
        PERFORM walbraid_ddl.refuse_locked(altered);
    END IF;
    PERFORM set_config('walbraid.sets_identities', '', true);
END
$$;
-- PostgreSQL forgets that a dropped schema was published. The capture records that, and publishes
-- the next schema of the same name. The state of a name in a publication is one of:
--
--   lost      The schema was dropped or renamed.
--   returned  The capture has published its successor.
--   removed   ALTER PUBLICATION took it out.
--
-- A record is a constraint of this domain, named STATE_PUBLICATION_SCHEMA with hashes for the names.
-- It survives a crash, and neither readers nor the writers of other records wait for it. It is
-- dropped with the domain, so pg_restore --clean of an earlier dump can drop the capture's schema.
DO $$
BEGIN
    IF to_regtype('walbraid_ddl.schema_states') IS NULL THEN
        CREATE DOMAIN walbraid_ddl.schema_states AS boolean;
        REVOKE ALL ON DOMAIN walbraid_ddl.schema_states FROM PUBLIC;
    END IF;
END
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.hash_record_name(plain text) RETURNS text
LANGUAGE sql STABLE AS $$
    SELECT left(encode(sha256(convert_to(plain, getdatabaseencoding())), 'hex'), 24)
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.name_schema_record(state text, publication text, space text)
RETURNS name LANGUAGE sql STABLE AS $$
    SELECT concat_ws('_', $1, walbraid_ddl.hash_record_name($2), walbraid_ddl.hash_record_name($3))::name
$$;

CREATE OR REPLACE FUNCTION walbraid_ddl.read_schema_state(publication text, space text) RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT min(state) FROM unnest(ARRAY['lost', 'returned', 'removed']) state
        WHERE EXISTS (
            SELECT FROM pg_constraint
            WHERE conrelid = 0 AND contypid = (SELECT to_regtype('walbraid_ddl.schema_states')::oid)
                AND conname = walbraid_ddl.name_schema_record(state, publication, space) COLLATE "C"
            OFFSET 0));
END
$$;

-- NULL removes the record.
CREATE OR REPLACE FUNCTION walbraid_ddl.store_schema_state(publication text, space text, state text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    former text := walbraid_ddl.read_schema_state(publication, space);
BEGIN
    IF former IS NOT NULL THEN
        EXECUTE format('ALTER DOMAIN walbraid_ddl.schema_states DROP CONSTRAINT %I',
            walbraid_ddl.name_schema_record(former, publication, space));
    END IF;
    IF state IS NOT NULL THEN
        EXECUTE format('ALTER DOMAIN walbraid_ddl.schema_states ADD CONSTRAINT %I CHECK (true)',
            walbraid_ddl.name_schema_record(state, publication, space));
    END IF;
END
$$;

-- The name that ALTER SCHEMA has found. The function is STABLE, to see the former name.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_former_schema_name(event text, tag text) RETURNS text
LANGUAGE plpgsql STABLE AS $$
BEGIN
    IF (event, tag) <> ('ddl_command_end', 'ALTER SCHEMA') THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT (SELECT nspname::text FROM pg_namespace WHERE oid = objid)
            FROM pg_event_trigger_ddl_commands() LIMIT 1);
END
$$;

-- Publishes the command's schema where its name was lost. That is safe only in the publications
-- whose tables get a replica identity from the capture. For the others, `status` reports the record.
CREATE OR REPLACE FUNCTION walbraid_ddl.publish_returned_schema() RETURNS void
LANGUAGE plpgsql SET lock_timeout = '500ms' AS $$
DECLARE
    one record;
BEGIN
    FOR one IN
        SELECT pubname::text, nspname::text FROM pg_publication p, pg_namespace n
        WHERE n.oid = ANY (ARRAY(
                SELECT objid FROM pg_event_trigger_ddl_commands() WHERE object_type = 'schema'))
            AND pubname IN (
                SELECT enumlabel FROM pg_enum
                WHERE enumtypid = (SELECT to_regtype('walbraid_ddl.keyless_publication')))
            AND NOT walbraid_ddl.publishes_schema(p.oid, n.oid)
            AND walbraid_ddl.read_schema_state(pubname::text, nspname::text) IN ('lost', 'returned')
        ORDER BY 1
    LOOP
        BEGIN
            EXECUTE format('ALTER PUBLICATION %I ADD TABLES IN SCHEMA %I', one.pubname, one.nspname);
            PERFORM walbraid_ddl.store_schema_state(one.pubname, one.nspname, 'returned');
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not publish schema "%" again: %', one.nspname, SQLERRM
                USING HINT = format('Have an administrator run: ALTER PUBLICATION %I '
                    'ADD TABLES IN SCHEMA %I', one.pubname, one.nspname);
        END;
    END LOOP;
END
$$;

-- A dump or a script may add a returned schema itself, which fails for a member. This takes the
-- schema out before that command, whose action only the text shows. The text can mislead, so the
-- client must be one that could take the schema out, and the schema then counts as lost.
CREATE OR REPLACE FUNCTION walbraid_ddl.release_returned_schemas() RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    words text;
    one record;
BEGIN
    IF NOT EXISTS (
        SELECT FROM pg_constraint
        WHERE contypid = (SELECT to_regtype('walbraid_ddl.schema_states')::oid)
            AND split_part(conname::text, '_', 1) = 'returned')
    THEN
        RETURN;
    END IF;
    words := regexp_replace(lower(current_query() COLLATE "C"), '[[:space:]",]+', ' ', 'g');
    IF strpos(words, ' drop tables in schema ') > 0 THEN
        RETURN;
    END IF;
    FOR one IN
        SELECT pubname::text, nspname::text
        FROM regexp_matches(words, 'alter publication ([^;]+) add tables in schema( [^;'']+)', 'g') parts,
            pg_publication p JOIN pg_publication_namespace ON pnpubid = p.oid
            JOIN pg_namespace n ON n.oid = pnnspid
        WHERE parts[1] = lower(pubname::text) AND pg_has_role(session_user, pubowner, 'MEMBER')
            AND strpos(parts[2] || ' ', ' ' || lower(nspname::text) || ' ') > 0
    LOOP
        CONTINUE WHEN walbraid_ddl.read_schema_state(one.pubname, one.nspname)
            IS DISTINCT FROM 'returned';
        -- The command below calls this function again.
        PERFORM walbraid_ddl.store_schema_state(one.pubname, one.nspname, NULL);
        EXECUTE format('ALTER PUBLICATION %I DROP TABLES IN SCHEMA %I', one.pubname, one.nspname);
        PERFORM walbraid_ddl.store_schema_state(one.pubname, one.nspname, 'lost');
    END LOOP;
END
$$;

-- Updates the records for an event. `former_name` is the result of `read_former_schema_name`.
CREATE OR REPLACE FUNCTION walbraid_ddl.follow_schemas(event text, tag text, former_name text)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    obsolete name;
BEGIN
    IF current_setting('server_version_num')::integer < 150000 OR walbraid_ddl.read_key() IS NULL THEN
        RETURN;
    ELSIF event = 'ddl_command_start' THEN
        IF tag = 'ALTER PUBLICATION' THEN
            PERFORM walbraid_ddl.release_returned_schemas();
        END IF;
    ELSIF event = 'sql_drop' THEN
        PERFORM walbraid_ddl.store_schema_state(address_args[1], address_names[1],
            CASE tag WHEN 'ALTER PUBLICATION' THEN 'removed' ELSE 'lost' END)
        FROM pg_event_trigger_dropped_objects()
        WHERE object_type = 'publication namespace'
            AND address_args[1] IN (SELECT pubname::text FROM pg_publication);
    ELSIF tag IN ('CREATE SCHEMA', 'ALTER SCHEMA') THEN
        PERFORM walbraid_ddl.store_schema_state(pubname::text, former_name, 'lost')
        FROM pg_event_trigger_ddl_commands() JOIN pg_namespace n ON n.oid = objid, pg_publication p
        WHERE nspname::text <> former_name AND walbraid_ddl.publishes_schema(p.oid, n.oid);
        PERFORM walbraid_ddl.publish_returned_schema();
    ELSIF tag = 'ALTER PUBLICATION' THEN
        PERFORM walbraid_ddl.store_schema_state(
            (SELECT pubname::text FROM pg_publication p WHERE p.oid = pnpubid),
            (SELECT nspname::text FROM pg_namespace n WHERE n.oid = pnnspid), NULL)
        FROM pg_publication_namespace l
        WHERE l.oid = ANY (ARRAY(
            SELECT objid FROM pg_event_trigger_ddl_commands()
            WHERE object_type = 'publication namespace'));
    ELSIF tag IN ('DROP PUBLICATION', 'DROP OWNED') THEN
        FOR obsolete IN
            SELECT conname FROM pg_constraint
            WHERE contypid = (SELECT to_regtype('walbraid_ddl.schema_states')::oid)
                AND split_part(conname::text, '_', 2) NOT IN (
                    SELECT walbraid_ddl.hash_record_name(pubname::text) FROM pg_publication)
        LOOP
            EXECUTE format('ALTER DOMAIN walbraid_ddl.schema_states DROP CONSTRAINT %I', obsolete);
        END LOOP;
    END IF;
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
            SELECT s.ctid FROM dropped d JOIN walbraid_ddl.shadow s
                ON (s.class, s.id) = (coalesce(d.class, classid), coalesce(d.id, objid))
                    AND s.sub IN (objsubid, -1 - 2 * objsubid, -2 - 2 * objsubid)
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
                jsonb_build_object('coverage', walbraid_ddl.name_coverage(NULL))
            WHEN t.facts ->> 'kind' = 'ROUTINE' THEN jsonb_build_object('coverage',
                walbraid_ddl.name_coverage(walbraid_ddl.find_former_coverage(t.facts))) ELSE '{}' END
            || jsonb_build_object('of_type', (
                SELECT reloftype::regtype::text FROM pg_class WHERE oid = t.id AND reloftype <> 0))
        END || jsonb_build_object('drops', jsonb_build_array(jsonb_build_object(
            'kind', coalesce(d.facts ->> 'kind', CASE object_type WHEN 'default value' THEN 'DEFAULT'
                WHEN 'statistics object' THEN 'STATISTICS' ELSE upper(object_type) END),
            'part', CASE WHEN d.top <> d.id OR d.sub > 0 THEN d.facts ->> 'name'
                WHEN d.top IS NULL AND t.facts IS NOT NULL THEN d.address_names[3] END,
            'identity', CASE WHEN d.facts ->> 'kind' IN ('ROUTINE', 'POLICY', 'STATISTICS')
                OR d.facts IS NULL THEN object_identity END,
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

-- Updates the shadow of these objects, and returns a subject for each one that changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture_changes(tops oid[], describes boolean) RETURNS jsonb
LANGUAGE plpgsql AS $$
DECLARE
    changes jsonb;
    wanted jsonb;
    subjects jsonb;
BEGIN
    PERFORM walbraid_ddl.note_touched(tops);
    -- Catalog queries see the transaction's snapshot, which can lack another session's command.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        PERFORM FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub >= 0 FOR SHARE SKIP LOCKED;
        IF EXISTS (SELECT FROM unnest(tops) u WHERE u::regclass::text <> u::text
                       AND (SELECT count(*) FROM pg_class WHERE oid = u) <> 1) THEN
            RAISE serialization_failure USING
                message = 'the table was changed after this transaction began';
        END IF;
    END IF;
    WITH pair AS MATERIALIZED (
        SELECT top, class, id, sub, (array_agg(facts) FILTER (WHERE NOT is_now))[1] AS was,
            (array_agg(facts) FILTER (WHERE is_now))[1] AS now
        FROM (SELECT *, true AS is_now FROM walbraid_ddl.read_structure(tops, true)
              UNION ALL SELECT *, false FROM walbraid_ddl.shadow WHERE top = ANY (tops) AND sub >= 0) u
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
                FROM matched WHERE now IS NOT NULL AND (was -> 'state', was -> 'is_clustered')
                    IS DISTINCT FROM (now -> 'state', now -> 'is_clustered')
                UNION ALL
                -- IS TRUE makes this a hashed subplan. A join would scan `pair` for each table.
                SELECT p.top, p.class, p.id, p.sub, NULL FROM pair p
                WHERE p.now IS NOT NULL AND (p.top IN (
                    SELECT d.top FROM differing d WHERE d.now ->> 'kind' = 'TABLE'
                        AND (NOT d.was -> 'coverage' @> (d.now -> 'coverage')
                            OR (d.was -> 'name', d.was -> 'space')
                                <> (d.now -> 'name', d.now -> 'space'))
                        -- A routine can take a name that a text mentions.
                        OR d.now ->> 'kind' = 'ROUTINE'
                            AND NOT d.was -> 'coverage' @> (d.now -> 'coverage'))) IS TRUE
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
            -- Only a concurrent build commits its index before the command ends.
            bool_or(was IS NULL AND now ->> 'kind' = 'INDEX' AND EXISTS (
                SELECT FROM pg_attribute
                WHERE (attrelid, attnum) = (id, 1) AND NOT walbraid_ddl.is_own_write(xmin)
                OFFSET 0)) AND count(*) = 1 AS is_concurrent,
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'from', was -> 'name',
                    'to', now -> 'name', 'is_implied', was -> 'is_inherited', 'schema', (
                        SELECT nspname FROM pg_namespace WHERE oid = (was ->> 'space')::oid),
                    'derived', CASE WHEN sub > 0 THEN (
                        SELECT jsonb_agg(attname) FROM pg_attribute
                        JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
                        WHERE attrelid = top AND adbin::text LIKE '%:varattno ' || sub || ' %') END
                ) || coalesce(adoption, '{}') ORDER BY is_whole DESC)
                FILTER (WHERE was -> 'name' <> now -> 'name' AND NOT was ? 'home' OR adoption IS NOT NULL
                    OR was -> 'space' <> now -> 'space' AND was ->> 'kind' <> 'EXTENSION') AS renames,
            -- Statistics that are renamed or moved are created again.
            jsonb_agg(jsonb_build_object('kind', was -> 'kind', 'part', was -> 'name', 'identity', (
                    SELECT format('%I.%I', nspname, was ->> 'name') FROM pg_namespace
                    WHERE oid = (was ->> 'home')::oid)))
                FILTER (WHERE now IS NULL AND was ->> 'kind' IN ('INDEX', 'POLICY') AND adoption IS NULL
                    OR was ? 'home' AND (was -> 'name', was -> 'home') <> (now -> 'name', now -> 'home')
                ) AS drops
        FROM change GROUP BY top
    )
    SELECT jsonb_agg(walbraid_ddl.name_subject(s.top, t.facts) || jsonb_build_object(
        'is_new', is_new, 'is_concurrent', nullif(is_concurrent, false),
        'renames', renames, 'drops', drops, 'objects', objects,
        'former_coverage', CASE WHEN NOT is_new THEN walbraid_ddl.name_coverage(
            -- A type keeps its place on the subscriber after the last table has stopped using it.
            CASE WHEN t.facts ->> 'kind' NOT IN ('TYPE', 'DOMAIN') OR objects IS NOT NULL
                THEN walbraid_ddl.find_former_coverage(coalesce(s.was, t.facts)) END) END,
        'checksum', CASE WHEN s.was ? 'rewritten' AND t.facts ->> 'kind' = 'TABLE'
                AND NOT t.facts ? 'is_unlogged' AND t.facts -> 'coverage' <> '[]'
            THEN walbraid_ddl.sum_rows(s.top, s.was) END) ORDER BY s.top)
    INTO subjects
    FROM subject s LEFT JOIN walbraid_ddl.describe(wanted) ON owning = s.top, LATERAL (
        SELECT facts FROM walbraid_ddl.shadow WHERE top = s.top AND id = top AND sub = 0 OFFSET 0) t;
    RETURN subjects || coalesce(walbraid_ddl.describe_needed(wanted), '[]');
END
$$;

-- With these settings, every server prints a definition or a value alike. The statistics of the
-- catalog lag behind a migration, so the planner is kept from scanning it. `scope` is the result of
-- `find_scope`.
CREATE OR REPLACE FUNCTION walbraid_ddl.handle_event(event text, tag text, zone text, scope oid[])
RETURNS void LANGUAGE plpgsql
SET DateStyle = ISO SET IntervalStyle = postgres SET TimeZone = UTC SET extra_float_digits = 3
SET bytea_output = hex SET lc_monetary = 'C' SET standard_conforming_strings = on
SET quote_all_identifiers = on SET row_security = off SET jit = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off AS $$
DECLARE
    early text := CASE WHEN tag IN ('CREATE TABLE AS', 'SELECT INTO') THEN 'query'
        WHEN tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN 'script' END;
    is_grant boolean := tag IN ('GRANT', 'REVOKE', 'DROP OWNED');
    tops oid[];
    others oid[];
    unknown text[];
    unknown_id oid;
    subjects jsonb;
    access jsonb;
    reports jsonb;
    context text;
BEGIN
    IF event = 'ddl_command_start' THEN
        -- DROP INDEX CONCURRENTLY refuses a transaction that has written.
        IF tag <> 'DROP INDEX' THEN
            PERFORM walbraid_ddl.refresh_shadow();
        END IF;
        IF early IS NOT NULL THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'opens', early));
        ELSIF is_grant THEN
            PERFORM walbraid_ddl.note_grant_start();
        END IF;
        RETURN;
    ELSIF event = 'table_rewrite' THEN
        tops := ARRAY[pg_event_trigger_table_rewrite_oid()];
        -- The command of a client has only the lines of this function, its call and its caller.
        GET DIAGNOSTICS context = PG_CONTEXT;
        UPDATE walbraid_ddl.shadow SET facts = facts || jsonb_build_object('rewritten',
            walbraid_ddl.list_recomputed(tops[1], pg_event_trigger_table_rewrite_reason(), CASE
                WHEN tag = 'ALTER TABLE' AND cardinality(string_to_array(context, chr(10))) = 3
                THEN current_query() END))
        WHERE (class, id, sub) = ('pg_class'::regclass::oid, tops[1], 0);
        RETURN;
    ELSIF event = 'sql_drop' THEN
        subjects := walbraid_ddl.capture_drops(tag = 'DROP INDEX' AND walbraid_ddl.refresh_shadow());
    ELSE
        IF is_grant THEN
            SELECT array_agg(DISTINCT f.found),
                array_agg(DISTINCT f.unknown) FILTER (WHERE f.unknown IS NOT NULL),
                min(f.found) FILTER (WHERE f.unknown IS NOT NULL)
            INTO others, unknown, unknown_id FROM walbraid_ddl.find_regranted() f;
            PERFORM walbraid_ddl.note_touched(others);
        END IF;
        -- A release that cannot apply access rules and comments relies on their reports.
        SELECT array_agg(owning) FILTER (WHERE is_carried OR is_described AND classid IS NOT NULL
                AND (command_tag <> 'COMMENT' OR object_type IN ('index', 'table constraint'))),
            others || array_agg(owning) FILTER (WHERE command_tag = 'COMMENT'),
            jsonb_agg(DISTINCT jsonb_build_object('is_described', is_described,
                'object', concat_ws(' ', lower(object_type), replace(coalesce(object_identity,
                    unknown[1] || CASE WHEN cardinality(unknown) > 1 THEN ' and others' ELSE '' END),
                    '"', '')),
                'name', CASE WHEN cardinality(unknown) = 1 THEN walbraid_ddl.name_reported(
                        lower(object_type), walbraid_ddl.find_granted_catalog(object_type), unknown_id, 0)
                    WHEN NOT is_described THEN
                        walbraid_ddl.name_reported(object_type, classid, objid, objsubid) END,
                'coverage', CASE WHEN schema_name IS NOT NULL OR owning <> objid THEN
                    walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(
                        owning, to_regnamespace(quote_ident(schema_name)))) END,
                'is_compared', command_tag IN ('COMMENT', 'GRANT', 'REVOKE',
                        'ALTER DEFAULT PRIVILEGES', 'REFRESH MATERIALIZED VIEW')
                    OR object_type IN ('policy', 'rule', 'statistics object')
                    OR command_tag <> 'SECURITY LABEL' AND (starts_with(object_type, 'text search')
                        OR object_type IN ('access method', 'aggregate', 'cast', 'conversion',
                            'foreign-data wrapper', 'foreign table', 'operator', 'operator class',
                            'operator family', 'server', 'type'))))
            FILTER (WHERE NOT is_carried)
        INTO tops, others, reports
        FROM pg_event_trigger_ddl_commands(), walbraid_ddl.top_of(classid, objid) owning, LATERAL (
            SELECT command_tag NOT IN ('COMMENT', 'SECURITY LABEL', 'REFRESH MATERIALIZED VIEW')
                AND object_type NOT IN ('aggregate', 'foreign table', 'foreign table column')
                AND classid = ANY ('{pg_class,pg_constraint,pg_trigger,pg_type,pg_proc,pg_namespace,
                    pg_extension,pg_collation}'::regclass[]) IS TRUE
                AND NOT EXISTS (
                    SELECT FROM pg_type WHERE (tableoid, oid) = (classid, objid)
                        AND (typtype NOT IN ('e', 'd', 'c', 'r', 'm') OR EXISTS (
                            SELECT FROM pg_range WHERE rngtypid = owning AND rngcanonical <> 0))), CASE
                WHEN command_tag IN ('GRANT', 'REVOKE') THEN unknown IS NULL AND object_type IN (
                    'TABLE', 'SEQUENCE', 'FUNCTION', 'PROCEDURE', 'ROUTINE', 'SCHEMA', 'TYPE', 'DOMAIN')
                WHEN command_tag = 'COMMENT' THEN EXISTS (
                    SELECT FROM walbraid_ddl.shadow
                    WHERE (class, id) = (classid, objid) AND sub IN (objsubid, -1)
                    UNION ALL SELECT FROM walbraid_ddl.shadow s
                    WHERE object_type IN ('index', 'table constraint') AND s.top = owning)
                WHEN object_type IN ('policy', 'statistics object') THEN EXISTS (
                    SELECT FROM walbraid_ddl.shadow s WHERE s.top = owning)
                ELSE command_tag = 'ALTER DEFAULT PRIVILEGES' END) c (is_carried, is_described)
        WHERE NOT in_extension AND tag NOT LIKE '% PUBLICATION' AND tag NOT LIKE '% SUBSCRIPTION'
            AND coalesce(schema_name, '') NOT IN ('pg_temp', 'walbraid', 'walbraid_ddl')
            -- Any role can make this setting, so it hides only what `schema diff` compares.
            AND NOT (command_tag IN ('COMMENT', 'GRANT', 'REVOKE')
                AND current_setting('walbraid.installs', true) IS NOT DISTINCT FROM 'on');
        IF tag = 'ALTER TABLE' THEN
            -- The command does not name a rule that it enables or disables.
            SELECT nullif(coalesce(reports, '[]') || coalesce(jsonb_agg(jsonb_build_object(
                    'object', format('rule %s on %s', rulename, replace(ev_class::regclass::text, '"', '')),
                    'name', walbraid_ddl.name_reported('rule', tableoid, oid, 0), 'is_compared', true,
                    'coverage', walbraid_ddl.name_coverage(walbraid_ddl.coverage_of(ev_class, 0)))),
                '[]'), '[]')
            INTO reports FROM pg_rewrite
            WHERE ev_class = ANY (tops) AND rulename <> '_RETURN' AND walbraid_ddl.is_own_write(xmin);
        ELSIF tag = 'DROP OWNED' THEN
            tops := ARRAY(SELECT polrelid FROM pg_policy WHERE walbraid_ddl.is_own_write(xmin));
        END IF;
        IF tops IS NOT NULL OR tag LIKE '% PUBLICATION' OR early = 'script' THEN
            tops := coalesce(scope, walbraid_ddl.widen(tops, tag));
            subjects := walbraid_ddl.capture_changes(tops,
                tag NOT IN ('CREATE PUBLICATION', 'DROP PUBLICATION'));
        END IF;
        -- A command on a publication changes no access rule.
        others := others || CASE WHEN tag NOT LIKE '% PUBLICATION' THEN tops END;
        IF others IS NOT NULL OR subjects IS NOT NULL THEN
            access := walbraid_ddl.capture_access(others, subjects);
        END IF;
        IF tag IN ('ALTER DEFAULT PRIVILEGES', 'DROP OWNED', 'DROP SCHEMA') THEN
            access := nullif(coalesce(access, '[]') || coalesce(
                walbraid_ddl.capture_default_privileges(walbraid_ddl.find_changed_defaults()), '[]'), '[]');
        END IF;
    END IF;
    IF coalesce(subjects, access, reports) IS NOT NULL OR early IS NOT NULL AND event <> 'sql_drop' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', tag, 'zone', zone, 'subjects', subjects,
            'access', coalesce(access, '[]'), 'roles', CASE
                WHEN subjects @? '$[*] ? (@.kind != "TABLE")' OR subjects IS NOT NULL AND access IS NOT NULL
                THEN walbraid_ddl.list_roles() END,
            'reports', reports, 'closes', early IS NOT NULL AND event <> 'sql_drop'));
    END IF;
END
$$;

-- No error here fails the application's command. One of the capture becomes a loss, for which
-- subscribers mark their tables. A read-only transaction changes nothing that is replicated.
-- The function is STABLE so that record_command sees the catalog as it was before the command.
CREATE OR REPLACE FUNCTION walbraid_ddl.capture() RETURNS event_trigger
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    scope oid[];
BEGIN
    IF current_setting('transaction_read_only')::boolean THEN
        RETURN;
    END IF;
    -- A new schema is published before it is described, so that subscribers get its owner and grants.
    IF (tg_event, tg_tag) = ('ddl_command_end', 'CREATE SCHEMA')
        OR (tg_event, tg_tag) = ('ddl_command_start', 'ALTER PUBLICATION')
    THEN
        BEGIN
            PERFORM walbraid_ddl.follow_schemas(tg_event, tg_tag, NULL);
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not record which schemas are published: %', SQLERRM;
        END;
    END IF;
    BEGIN
        IF walbraid_ddl.read_key() IS NOT NULL THEN
            scope := walbraid_ddl.find_scope(tg_event, tg_tag);
            PERFORM walbraid_ddl.handle_event(tg_event, tg_tag, current_setting('TimeZone'), scope);
            PERFORM walbraid_ddl.record_command(tg_event, tg_tag);
        END IF;
    EXCEPTION WHEN OTHERS THEN
        RAISE WARNING 'walbraid could not capture this command: %', SQLERRM;
        DECLARE
            loss jsonb := jsonb_build_object('tag', tg_tag,
                'loss', format('the capture failed with SQLSTATE %s', SQLSTATE));
        BEGIN
            PERFORM walbraid_ddl.emit_signed(loss, pg_current_xact_id()::xid);
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not report that to its subscribers: %', SQLERRM;
        END;
    END;
    IF tg_event <> 'ddl_command_start' AND tg_tag IN (
        'ALTER SCHEMA', 'DROP SCHEMA', 'DROP OWNED', 'ALTER PUBLICATION', 'DROP PUBLICATION')
    THEN
        BEGIN
            PERFORM walbraid_ddl.follow_schemas(tg_event, tg_tag,
                walbraid_ddl.read_former_schema_name(tg_event, tg_tag));
        EXCEPTION WHEN OTHERS THEN
            RAISE WARNING 'walbraid could not record which schemas are published: %', SQLERRM;
        END;
    END IF;
    -- The application depends on this even in a restored database, which has no key.
    BEGIN
        IF (tg_event, tg_tag) = ('ddl_command_end', 'COMMENT') THEN
            PERFORM walbraid_ddl.restore_records(walbraid_ddl.read_former_records());
        END IF;
        PERFORM walbraid_ddl.keep_identities(tg_event, tg_tag,
            CASE tg_event WHEN 'sql_drop' THEN walbraid_ddl.find_unindexed() ELSE scope END);
    EXCEPTION WHEN OTHERS THEN
        -- To publish a table without an identity would make the application's writes fail.
        IF SQLSTATE = '55P03' AND tg_tag LIKE '% PUBLICATION' THEN
            RAISE;
        END IF;
        RAISE WARNING 'walbraid could not adjust a replica identity: %', SQLERRM;
    END;
END
$$;
-- Trails: since when the capture has recorded every command on a table.
--
-- A table's *stamp* is a hash of its place (names, partition tree and publications) and of the
-- versions of its columns' catalog rows. Each captured command stores the new stamp. If the table
-- has changed since the last one, `since` becomes the stamp after that change, and subscribers
-- judge the change by their inventories. `since` is 0 for a table that was captured from its start.
--
-- Shadow rows with class 0: `sub` -3 is a table's trail, -4 lists the prepared transactions whose
-- changes a crash took from the shadow, and -5 is a number that changes with each rebuild.

-- `place` is NULL between the transactions of DETACH PARTITION CONCURRENTLY.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_stamps(tables oid[])
RETURNS TABLE (tab oid, stamp integer, place integer, file oid, toast oid, writer xid)
LANGUAGE plpgsql STABLE
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    listings jsonb;
BEGIN
    IF current_setting('server_version_num')::integer >= 150000 THEN
        listings := (
            SELECT jsonb_object_agg(pnnspid, ids) FROM (
                WITH RECURSIVE line (id) AS (
                    SELECT unnest(tables) UNION SELECT inhparent FROM line JOIN pg_inherits ON inhrelid = id)
                SELECT pnnspid, array_agg(oid ORDER BY oid) FROM pg_publication_namespace
                WHERE EXISTS (SELECT FROM pg_publication_namespace) AND pnnspid = ANY (ARRAY(
                    SELECT DISTINCT (SELECT relnamespace FROM pg_class WHERE oid = id) FROM line))
                GROUP BY 1
            ) l (pnnspid, ids));
    END IF;
    RETURN QUERY
    SELECT c.oid, hashtext(row(p.place, c.reltoastrelid, ARRAY(
            SELECT xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum
        ))::text), p.place, c.relfilenode, c.reltoastrelid, c.xmin
    FROM pg_class c, LATERAL (
        WITH RECURSIVE line (id, level, attached, is_detaching) AS (
            SELECT c.oid, 0, '', false
            UNION ALL SELECT inhparent, level + 1, i.xmin::text, inhdetachpending
            FROM line JOIN pg_inherits i ON inhrelid = id WHERE c.relispartition)
        SELECT CASE WHEN NOT bool_or(is_detaching) THEN hashtext(string_agg(row(
            id, attached, relname, nspname, relpersistence, listings -> n.oid::text,
            ARRAY(SELECT oid FROM pg_publication_rel WHERE prrelid = id ORDER BY 1),
            CASE WHEN listings ? n.oid::text THEN ARRAY(
                SELECT xmin FROM pg_depend
                WHERE (classid, objid) = (a.tableoid, id) AND refclassid = n.tableoid) END
        )::text, '' ORDER BY level)) END
        FROM line, LATERAL (SELECT tableoid, * FROM pg_class WHERE oid = id OFFSET 0) a
        JOIN pg_namespace n ON n.oid = a.relnamespace) p (place)
    WHERE c.oid = ANY (tables) AND c.oid >= 16384 AND c.relkind IN ('r', 'p')
        AND c.relpersistence <> 't' AND c.relnamespace <> ALL (ARRAY(
            SELECT oid FROM pg_namespace WHERE nspname IN ('walbraid', 'walbraid_ddl')));
END
$$;

-- For each column number: a hash of its name and type, the writer of its catalog row, whether that
-- row holds a value for older rows, and its default, which a change of the type creates again.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_columns(tab oid) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN (
        SELECT jsonb_object_agg(attnum, jsonb_build_array(
            hashtext(row(attname, atttypid, atttypmod)::text), xmin::text, atthasmissing,
            CASE WHEN atthasdef THEN (
                SELECT oid FROM pg_attrdef WHERE (adrelid, adnum) = (tab, attnum)) END))
        FROM pg_attribute WHERE attrelid = tab AND attnum > 0);
END
$$;

-- Whether a column was added, dropped, renamed, retyped or rewritten since the trail was stored.
-- VACUUM FULL, CLUSTER and REPACK write a column's row only to discard its value for older rows,
-- after the rows of the table and its indexes. A row's `cmin` is valid until it is updated.
CREATE OR REPLACE FUNCTION walbraid_ddl.has_changed_column(
    tab oid, trail jsonb, may_be_rewritten boolean, ignores_own boolean
) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
DECLARE
    present jsonb := walbraid_ddl.read_columns(tab);
BEGIN
    RETURN EXISTS (
        SELECT FROM pg_attribute a, LATERAL (
            SELECT trail -> 'columns' -> attnum::text, present -> attnum::text) u (was, now)
        WHERE a.attrelid = tab AND attnum > 0 AND was -> 1 IS DISTINCT FROM now -> 1
            AND NOT (ignores_own AND walbraid_ddl.is_own_write(a.xmin))
            AND (age(a.xmin) > age((trail ->> 'prepared')::xid)) IS NOT TRUE
            AND (was -> 0 IS DISTINCT FROM now -> 0
                OR may_be_rewritten AND (was ->> 3 = now ->> 3) IS NOT TRUE AND NOT (
                    was -> 2 = 'true' AND a.xmax = 0 AND EXISTS (
                        SELECT FROM pg_class c
                        WHERE oid = ANY (tab || ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = tab))
                            AND c.xmin = a.xmin AND c.xmax = 0
                            AND c.cmin::text::int8 < a.cmin::text::int8))));
END
$$;

-- Whether REPACK (CONCURRENTLY) can have given the table its TOAST table. That command needs an
-- index, and writes its row before the table's. ALTER TABLE rebuilds the indexes afterwards.
CREATE OR REPLACE FUNCTION walbraid_ddl.may_be_repacked(tab oid) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN current_setting('server_version_num')::integer >= 190000 AND (
        SELECT bool_or(i.xmin = c.xmin AND t.xmin = c.xmin AND t.relfilenode = t.oid
            AND c.xmax = 0 AND i.cmin::text::int8 > c.cmin::text::int8)
        FROM pg_class c JOIN pg_class t ON t.oid = c.reltoastrelid
        JOIN pg_index ON indrelid = c.oid JOIN pg_class i ON i.oid = indexrelid
        WHERE c.oid = tab) IS FALSE;
END
$$;

-- The trails as they are in the caller's snapshot. A table that was dropped unseen has the stamp 0.
-- `ignores_own` is for a snapshot that holds a part of the current command. ALTER TABLE gives a
-- rewritten table another TOAST table; VACUUM FULL, CLUSTER and TRUNCATE keep it.
CREATE OR REPLACE FUNCTION walbraid_ddl.follow_trails(tables oid[], ignores_own boolean)
RETURNS TABLE (tab oid, stamp integer, since integer, is_broken boolean)
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT coalesce(s.tab, t.id), coalesce(s.stamp, 0),
        CASE WHEN broken THEN coalesce(s.stamp, 1) ELSE coalesce((facts ->> 'since')::integer, 0) END,
        broken
    FROM walbraid_ddl.read_stamps(tables) s FULL JOIN (
        SELECT id, facts FROM (SELECT DISTINCT unnest(tables)) l (listed), LATERAL (
            SELECT id, facts FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, listed, -3) OFFSET 0) k
    ) t ON t.id = s.tab, LATERAL (
        SELECT CASE
            WHEN s.tab IS NULL THEN true
            WHEN facts IS NULL THEN NOT (ignores_own AND walbraid_ddl.is_own_write(s.writer))
            WHEN s.stamp = (facts ->> 'stamp')::integer THEN false
            WHEN NOT (ignores_own OR facts ? 'prepared') AND (s.place <> (facts ->> 'place')::integer
                OR nullif(s.toast, 0) <> nullif((facts ->> 'toast')::oid, 0)
                    AND NOT walbraid_ddl.may_be_repacked(s.tab)) THEN true
            ELSE walbraid_ddl.has_changed_column(s.tab, facts, s.file <> (facts ->> 'file')::oid
                AND (s.toast = 0 OR s.toast <> (facts ->> 'toast')::oid), ignores_own) END
        OFFSET 0) u (broken)
    WHERE s.tab IS NOT NULL OR NOT facts ? 'prepared';
END
$$;

-- Stores the tables' stamps. `breaks` has the new `since` of broken trails. `known` has the writers
-- of the columns before the command; another one committed while the command waited for its lock.
-- An unchanged trail is not written, so that commands that can run together do not wait here.
CREATE OR REPLACE FUNCTION walbraid_ddl.store_trails(tables oid[], breaks jsonb, known xid[])
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO walbraid_ddl.shadow
    SELECT 0, 0, s.tab, -3, jsonb_build_object('stamp', s.stamp, 'place', s.place, 'file', s.file,
        'toast', s.toast, 'since', u.since, 'columns', walbraid_ddl.read_columns(s.tab))
    FROM walbraid_ddl.read_stamps(tables) s LEFT JOIN LATERAL (
        SELECT facts FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, s.tab, -3) OFFSET 0
    ) t ON true, LATERAL (
        SELECT CASE WHEN known IS NOT NULL AND s.stamp <> (facts ->> 'stamp')::integer AND EXISTS (
                SELECT FROM pg_attribute a
                WHERE attrelid = s.tab AND attnum > 0 AND NOT a.xmin = ANY (known)
                    AND NOT walbraid_ddl.is_own_write(a.xmin)
                    AND facts -> 'columns' -> attnum::text ->> 1 IS DISTINCT FROM a.xmin::text)
            THEN s.stamp
            ELSE coalesce(breaks ->> s.tab::text, facts ->> 'since', '0')::integer END
        OFFSET 0) u (since)
    WHERE facts IS NULL OR facts ? 'prepared'
        OR NOT facts @> jsonb_build_object('stamp', s.stamp, 'since', u.since)
    ON CONFLICT (class, id, sub) DO UPDATE SET facts = excluded.facts;
END
$$;

-- Starts all trails again, after a rebuild of the shadow. A prepared transaction that ran DDL has
-- emitted its changes, but the new shadow lacks them. Its locks show which objects they concern.
CREATE OR REPLACE FUNCTION walbraid_ddl.restart_trails() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    tables oid[] := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    own_xid int8 := pg_current_xact_id()::text::int8;
    pending jsonb;
BEGIN
    DELETE FROM walbraid_ddl.shadow WHERE class = 0 AND sub <= -3;
    INSERT INTO walbraid_ddl.shadow VALUES (0, 0, 0, -5, to_jsonb(hashtext(gen_random_uuid()::text)));
    PERFORM walbraid_ddl.store_trails(
        tables, (SELECT jsonb_object_agg(tab, stamp) FROM walbraid_ddl.read_stamps(tables)), NULL);
    WITH held AS MATERIALIZED (SELECT * FROM pg_locks WHERE pid IS NULL)
    SELECT jsonb_object_agg(own_xid + (p.transaction::text::int8 - own_xid)::bit(32)::integer, ARRAY(
        SELECT DISTINCT coalesce(l.relation, l.objid) FROM held l
        WHERE l.virtualtransaction = x.virtualtransaction AND coalesce(l.relation, l.objid) >= 16384
            AND l.mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')))
    INTO pending
    FROM pg_prepared_xacts p JOIN held x ON x.transactionid = p.transaction
    WHERE p.database = current_database() AND EXISTS (
        SELECT FROM held l WHERE l.virtualtransaction = x.virtualtransaction
            AND l.relation = 'walbraid_ddl.shadow'::regclass AND l.mode = 'RowExclusiveLock');
    IF pending IS NOT NULL THEN
        INSERT INTO walbraid_ddl.shadow VALUES (0, 0, 0, -4, pending);
        INSERT INTO walbraid_ddl.shadow AS s
        SELECT DISTINCT 0, 0, locked::oid, -3, jsonb_build_object('prepared', own_xid % 4294967296)
        FROM jsonb_each(pending) one, jsonb_array_elements_text(one.value) locked
        ON CONFLICT (class, id, sub) DO UPDATE SET facts = s.facts || excluded.facts;
    END IF;
END
$$;

-- The transactions that `restart_trails` noted and that have ended, with the objects they locked.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_ended() RETURNS TABLE (ended xid8, objects oid[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    SELECT one.key::xid8, ARRAY(SELECT jsonb_array_elements_text(one.value)::oid)
    FROM walbraid_ddl.shadow, jsonb_each(facts) one
    WHERE (class, id, sub) = (0, 0, -4)
        AND pg_visible_in_snapshot(one.key::xid8, pg_current_snapshot());
END
$$;

-- Brings the changes of those transactions into the shadow, so that no later command emits them
-- again. Returns whether there were any such transactions.
CREATE OR REPLACE FUNCTION walbraid_ddl.settle_prepared() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    one record;
BEGIN
    IF NOT EXISTS (SELECT FROM walbraid_ddl.list_ended()) THEN
        RETURN false;
    END IF;
    PERFORM FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4) FOR UPDATE;
    FOR one IN SELECT * FROM walbraid_ddl.list_ended() LOOP
        PERFORM walbraid_ddl.store_trails(one.objects, (
            SELECT jsonb_object_agg(tab, since) FROM walbraid_ddl.follow_trails(one.objects, false)
            WHERE is_broken), NULL);
        DELETE FROM walbraid_ddl.shadow
        WHERE class = 0 AND id = ANY (one.objects) AND sub = -3 AND facts ? 'prepared';
        UPDATE walbraid_ddl.shadow SET facts = facts - one.ended::text
        WHERE (class, id, sub) = (0, 0, -4);
    END LOOP;
    DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4) AND facts = '{}';
    PERFORM walbraid_ddl.absorb_changes(walbraid_ddl.list_known_tops());
    RETURN true;
END
$$;

-- Notes objects whose shadow the current event updates, for `record_command`. If the command has
-- waited for one of those prepared transactions, their changes cannot be told apart.
CREATE OR REPLACE FUNCTION walbraid_ddl.note_touched(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM walbraid_ddl.list_ended()
               WHERE objects && tops AND pg_xact_status(ended) IS DISTINCT FROM 'aborted') THEN
        RAISE serialization_failure USING
            message = 'a transaction that was prepared before a crash has just changed this object';
    END IF;
    PERFORM set_config(
        'walbraid.touched', concat(current_setting('walbraid.touched', true), tops), true);
END
$$;

-- Returns the noted objects, and the other tables that the command changed.
CREATE OR REPLACE FUNCTION walbraid_ddl.take_touched(event text, tag text) RETURNS oid[]
LANGUAGE plpgsql AS $$
DECLARE
    -- Any role can make this setting. A table that it adds is only compared with its trail.
    tops oid[] := walbraid_ddl.take_oids('walbraid.touched');
    owners oid[];
BEGIN
    IF event = 'sql_drop' THEN
        DELETE FROM walbraid_ddl.shadow WHERE ctid = ANY (ARRAY(
            SELECT (SELECT ctid FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, objid, -3))
            FROM pg_event_trigger_dropped_objects()
            WHERE object_type = 'table' AND NOT is_temporary));
        -- CASCADE also changes what held a dropped part. ALTER TABLE describes that at its end.
        owners := array_remove(ARRAY(
            SELECT walbraid_ddl.top_of('pg_class'::regclass, CASE WHEN objsubid > 0 THEN objid
                ELSE to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid END)
            FROM pg_event_trigger_dropped_objects()
            WHERE tag LIKE 'DROP %' AND NOT is_temporary
                AND (objsubid > 0 OR object_type = 'default value' AND normal)), NULL);
        IF owners <> '{}' THEN
            PERFORM walbraid_ddl.absorb_changes(owners);
        END IF;
        RETURN tops || owners;
    ELSIF tag = 'ALTER SCHEMA' THEN
        RETURN walbraid_ddl.widen(tops || walbraid_ddl.list_schema_tables(tops), tag);
    ELSIF tag IN ('CREATE EXTENSION', 'ALTER EXTENSION') THEN
        RETURN tops || ARRAY(
            SELECT objid FROM pg_depend
            WHERE refclassid = 'pg_extension'::regclass AND classid = 'pg_class'::regclass);
    END IF;
    RETURN tops;
END
$$;

-- Continues the trails after an event. This function and its caller are STABLE, so its queries see
-- the snapshot from before the command, and the command cannot hide an earlier change.
--
-- `walbraid.depth` has one character for each command that this transaction is running. The
-- snapshot of a nested command holds a part of the outer one. With none, the command has committed
-- in between, as DETACH PARTITION CONCURRENTLY does.
CREATE OR REPLACE FUNCTION walbraid_ddl.record_command(event text, tag text) RETURNS void
LANGUAGE plpgsql STABLE
SET quote_all_identifiers = on SET extra_float_digits = 3 SET jit = off SET enable_seqscan = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    depth text := coalesce(current_setting('walbraid.depth', true), '');
    ignores_own boolean := length(depth) > 1 OR depth = '' AND tag = 'ALTER TABLE';
    tops oid[];
BEGIN
    IF event = 'ddl_command_start' THEN
        PERFORM set_config('walbraid.depth', depth || '.', true);
        RETURN;
    ELSIF event = 'ddl_command_end' THEN
        PERFORM set_config('walbraid.depth', substr(depth, 2), true);
    END IF;
    tops := walbraid_ddl.take_touched(event, tag);
    IF coalesce(tops, '{}') = '{}' THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.store_trails(tops, (
            SELECT jsonb_object_agg(tab, since) FROM walbraid_ddl.follow_trails(tops, ignores_own)
            WHERE is_broken),
        ARRAY(SELECT DISTINCT xmin FROM pg_attribute WHERE attrelid = ANY (tops) AND attnum > 0));
    IF NOT ignores_own THEN
        PERFORM walbraid_ddl.report_unseen(walbraid_ddl.find_lost_parts(tops));
    END IF;
END
$$;

-- The trails of all tables, for the producer's inventory. The row for table 0 has the number of
-- the rebuild as its stamp.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_trails()
RETURNS TABLE (tab oid, stamp integer, since integer)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    RETURN QUERY
    SELECT id, facts::integer, 0 FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -5)
    UNION ALL
    SELECT f.tab, f.stamp, f.since FROM walbraid_ddl.follow_trails(ARRAY(
        SELECT oid FROM pg_class WHERE relkind IN ('r', 'p')
        UNION SELECT id FROM walbraid_ddl.shadow WHERE class = 0 AND sub = -3), false) f
    ORDER BY 1;
END
$$;
-- The audit: it finds changes that fired no event trigger, and reports or carries them. It locks no
-- user's relation.

-- The objects that the catalog or the shadow has.
CREATE OR REPLACE FUNCTION walbraid_ddl.list_known_tops() RETURNS oid[] LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT unnest(walbraid_ddl.list_tops(0, NULL))
        UNION SELECT top FROM walbraid_ddl.shadow WHERE top <> 0);
END
$$;

-- Makes the shadow of these objects equal to the catalog, and emits nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.absorb_changes(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    WITH pair AS MATERIALIZED (
        SELECT coalesce(now.top, was.top) AS top, class, id, sub, now.facts, was.place
        FROM walbraid_ddl.read_facts(tops, true) now FULL JOIN (
            SELECT ctid AS place, * FROM walbraid_ddl.shadow WHERE top = ANY (tops)
        ) was USING (class, id, sub)
        WHERE now.facts IS DISTINCT FROM was.facts
    ), removed AS (
        DELETE FROM walbraid_ddl.shadow
        WHERE ctid = ANY (ARRAY(SELECT place FROM pair WHERE facts IS NULL))
    )
    INSERT INTO walbraid_ddl.shadow SELECT top, class, id, sub, facts FROM pair WHERE facts IS NOT NULL
    ON CONFLICT (class, id, sub) DO UPDATE SET top = excluded.top, facts = excluded.facts;
END
$$;

-- The objects that differ from their shadow. `is_reshaped`: more than their access rules and
-- comments differ. `keeps_parts`: at most a table's own settings do, which include row-level security.
--
-- The inventory judges what is published. REINDEX CONCURRENTLY gives an index and its comment another
-- OID, and DROP INDEX CONCURRENTLY makes an index invalid before its event. An index that differs
-- only in the mark that CLUSTER sets has the weight 0, and reshapes nothing.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_unseen(tops oid[])
RETURNS TABLE (unseen oid, is_reshaped boolean, keeps_parts boolean) LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN QUERY
    WITH differing (top, id, sub, facts, weight) AS (
        SELECT top, CASE WHEN facts ->> 'kind' <> 'INDEX' THEN id END, sub,
            facts - '{coverage,rewritten,is_clustered,words}'::text[], sum(weight)
        FROM (SELECT *, 1 AS weight FROM walbraid_ddl.read_facts(tops, false)
              UNION ALL SELECT *, -1 FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        WHERE CASE facts ->> 'kind' WHEN 'COMMENT' THEN id = top WHEN 'INDEX' THEN NOT EXISTS (
            SELECT FROM pg_index WHERE indexrelid = id AND NOT indisvalid) ELSE true END
        GROUP BY 1, 2, 3, 4
        HAVING sum(weight) <> 0 OR sum(weight) FILTER (WHERE facts ? 'is_clustered') <> 0)
    SELECT top, bool_or(sub >= 0 AND weight <> 0),
        bool_and(sub < 0 OR weight = 0 OR facts ->> 'kind' = 'TABLE')
        AND count(DISTINCT facts - 'state') FILTER (WHERE sub >= 0 AND weight <> 0) <= 1
        AND coalesce(sum(weight) FILTER (WHERE sub >= 0), 0) = 0
    FROM differing GROUP BY top;
END
$$;

-- The objects that have lost a part unseen. A later command carries the other unseen changes of
-- its objects, but it only forgets such a part.
CREATE OR REPLACE FUNCTION walbraid_ddl.find_lost_parts(tops oid[]) RETURNS oid[]
LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN ARRAY(
        SELECT DISTINCT top FROM (SELECT * FROM walbraid_ddl.shadow WHERE top = ANY (tops) OFFSET 0) s
        WHERE sub = 0 AND CASE class
            WHEN 'pg_constraint'::regclass THEN (SELECT oid FROM pg_constraint WHERE oid = s.id)
            WHEN 'pg_trigger'::regclass THEN (SELECT oid FROM pg_trigger WHERE oid = s.id)
            WHEN 'pg_policy'::regclass THEN (SELECT oid FROM pg_policy WHERE oid = s.id)
            WHEN 'pg_statistic_ext'::regclass THEN (SELECT oid FROM pg_statistic_ext WHERE oid = s.id)
            ELSE s.id END IS NULL
            AND NOT EXISTS (SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, 0, -4)));
END
$$;

-- Emits a report for each object, under its present name if it still exists.
CREATE OR REPLACE FUNCTION walbraid_ddl.report_unseen(tops oid[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF tops = '{}' THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'UNSEEN DDL', 'reports', jsonb_agg(
        jsonb_build_object('is_compared', true,
            'reason', 'it fired no event trigger on the publisher',
            'coverage', walbraid_ddl.name_coverage(facts -> 'coverage'),
            'name', jsonb_build_object('kind', lower(facts ->> 'kind'),
                'name', CASE WHEN facts ->> 'kind' <> 'SCHEMA' THEN facts ->> 'name' END,
                'schema', CASE facts ->> 'kind' WHEN 'SCHEMA' THEN facts ->> 'name'
                    WHEN 'EXTENSION' THEN NULL ELSE (
                        SELECT nspname::text FROM pg_namespace WHERE oid = (facts ->> 'space')::oid) END),
            'object', concat(
                lower(facts ->> 'kind'), ' ', (
                    SELECT nspname || '.' FROM pg_namespace WHERE oid = (facts ->> 'space')::oid
                        AND facts ->> 'kind' NOT IN ('SCHEMA', 'EXTENSION')),
                facts ->> 'name')))))
    FROM (
        SELECT DISTINCT ON (top) top, facts FROM (
            SELECT *, 1 AS rank FROM walbraid_ddl.read_facts(tops, true)
            UNION ALL SELECT *, 2 FROM walbraid_ddl.shadow WHERE top = ANY (tops)) u
        WHERE id = top AND sub = 0 ORDER BY top, rank) named;
END
$$;

-- Audits the next objects after OID `after`. `last` is NULL at the end. An object that a migration
-- may be changing is left for a later call, and sets `has_skipped`. Under REPEATABLE READ, the call
-- fails rather than overwrite what a command has just stored.
CREATE OR REPLACE FUNCTION walbraid_ddl.audit(after oid, OUT last oid, OUT has_skipped boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET quote_all_identifiers = on SET extra_float_digits = 3 SET jit = off
SET max_parallel_workers_per_gather = 0 SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off AS $$
DECLARE
    tops oid[];
    carried oid[];
    reshaped oid[];
    access jsonb;
BEGIN
    has_skipped := false;
    IF walbraid_ddl.read_key() IS NULL THEN
        RETURN;
    END IF;
    PERFORM walbraid_ddl.refresh_shadow();
    SELECT array_agg(top), max(top) INTO tops, last FROM (
        SELECT unnest(walbraid_ddl.list_tops(greatest(after, 16383), 1000))
        UNION SELECT oid FROM pg_namespace WHERE oid = 2200 AND oid > after
        UNION (SELECT DISTINCT top FROM walbraid_ddl.shadow WHERE top > after ORDER BY 1 LIMIT 1000)
        ORDER BY 1 LIMIT 1000) batch (top);
    WITH busy AS MATERIALIZED (
        SELECT coalesce(relation, objid) FROM pg_locks
        WHERE mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
        UNION SELECT inhrelid FROM pg_inherits WHERE inhdetachpending)
    SELECT bool_or(is_busy) IS TRUE, array_agg(unseen) FILTER (WHERE NOT is_busy),
        coalesce(array_agg(unseen) FILTER (WHERE is_reshaped AND NOT is_busy), '{}'),
        coalesce(array_agg(unseen) FILTER (
            WHERE keeps_parts AND NOT is_busy AND unseen <> 'pg_default_acl'::regclass), '{}')
    INTO has_skipped, tops, reshaped, carried
    FROM walbraid_ddl.find_unseen(coalesce(tops, '{}')),
        LATERAL (SELECT unseen IN (TABLE busy) IS TRUE) u (is_busy);
    IF tops IS NULL THEN
        RETURN;
    END IF;
    -- Access rules can be described without a lock. A grant must not overtake a policy or a view.
    access := coalesce(walbraid_ddl.capture_access(carried, NULL), '[]');
    IF 'pg_default_acl'::regclass::oid = ANY (tops) THEN
        access := access || coalesce(walbraid_ddl.capture_default_privileges(NULL), '[]');
    END IF;
    IF access <> '[]' THEN
        PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'zone', 'UTC', 'access', access));
    END IF;
    PERFORM walbraid_ddl.report_unseen(reshaped);
    PERFORM walbraid_ddl.absorb_changes(tops);
END
$$;
-- Records that a stream's slot is on a standby, where this server cannot see it, or removes that
-- record. The record is an enum with the slot's name as its label. Unlike a row of the shadow, it
-- survives a crash and reaches the standbys. Each slot has its own type, so streams never wait for
-- each other.
CREATE OR REPLACE FUNCTION walbraid_ddl.record_standby_slot(slot name, is_present boolean)
RETURNS void LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning SET jit = off AS $$
DECLARE
    enum text := 'walbraid_ddl.standby_slot_' || left(encode(sha256(namesend(slot)), 'hex'), 32);
BEGIN
    IF is_present THEN
        EXECUTE format('CREATE TYPE %s AS ENUM (%L)', enum, slot);
    ELSE
        EXECUTE format('DROP TYPE IF EXISTS %s', enum);
    END IF;
EXCEPTION WHEN duplicate_object OR unique_violation THEN
    -- The slot is already recorded.
END
$$;

-- The functions that a producer calls, the privileges, and the event triggers.

-- Returns the signing key, or NULL. A producer that must skip logical messages says so first. Its
-- next call then reports the loss, if a command can have been among them. Any other call also works
-- in a database that takes no writes.
CREATE OR REPLACE FUNCTION walbraid_ddl.connect_producer(slot text, skips_messages boolean)
RETURNS bytea LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
AS $$
DECLARE
    key bytea := walbraid_ddl.read_key();
    since int8;
BEGIN
    IF key IS NULL THEN
        RETURN NULL;
    END IF;
    BEGIN
        PERFORM walbraid_ddl.refresh_shadow();
    EXCEPTION WHEN lock_not_available OR read_only_sql_transaction OR insufficient_resources THEN
        -- Another session is rebuilding it, or the next command will.
    END;
    IF skips_messages THEN
        INSERT INTO walbraid_ddl.shadow
        SELECT 0, 0, hashtext(slot), -2, to_jsonb((min(restart_lsn) - '0/0')::int8)
        FROM (
            SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = slot
            -- The producer supplies the position of a slot that is on a standby.
            UNION ALL SELECT nullif(current_setting('walbraid.restart_lsn', true), '')::pg_lsn) s
        HAVING min(restart_lsn) IS NOT NULL
        ON CONFLICT DO NOTHING;
    ELSIF EXISTS (
        SELECT FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, hashtext(slot)::oid, -2))
    THEN
        DELETE FROM walbraid_ddl.shadow WHERE (class, id, sub) = (0, hashtext(slot)::oid, -2)
        RETURNING facts::int8 INTO since;
        IF since <= (SELECT last_value FROM walbraid_ddl.last_change) THEN
            PERFORM walbraid_ddl.emit(jsonb_build_object('tag', 'DDL', 'slot', slot,
                'loss', 'the producer had to skip logical messages'));
        END IF;
    END IF;
    RETURN key;
END
$$;

-- A number that stays the same while the capture is in force. It is 0 while a table was created,
-- renamed or dropped unseen. The trails tell more, but earlier releases do not read them.
CREATE OR REPLACE FUNCTION walbraid_ddl.read_state() RETURNS int8
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    IF walbraid_ddl.read_key() IS NULL OR (
        SELECT count(*) FROM pg_event_trigger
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
                IS DISTINCT FROM (relname::text, relnamespace)
            AND NOT EXISTS (
                SELECT FROM walbraid_ddl.shadow t
                WHERE (t.class, t.id, t.sub) = (0, coalesce(s.id, c.oid), -3) AND t.facts ? 'prepared'))
    THEN
        RETURN 0;
    END IF;
    RETURN hashtextextended(walbraid_ddl.read_identity()::text, 0) | 1;
END
$$;

-- Default privileges may have granted more. A producer's role keeps its functions.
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
            AND (proname NOT IN ('connect_producer', 'read_state', 'find_calls')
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
GRANT SELECT ON walbraid_ddl.shadow, walbraid_ddl.probe, walbraid_ddl.undecided,
    walbraid_ddl.last_change TO PUBLIC;
GRANT EXECUTE ON FUNCTION walbraid_ddl.connect_producer, walbraid_ddl.read_state,
    walbraid_ddl.find_calls TO "postgres";
COMMENT ON SCHEMA walbraid_ddl IS 'walbraid''s DDL capture 2, dfc4e68fb31dd8f6';

-- Every producer's role gets these too, including those that an earlier release set up.
DO $$
DECLARE
    producer text;
BEGIN
    FOR producer IN
        SELECT grantee::regrole FROM pg_proc, aclexplode(proacl)
        WHERE oid = 'walbraid_ddl.read_state'::regproc
    LOOP
        EXECUTE 'GRANT EXECUTE ON FUNCTION walbraid_ddl.read_trails, walbraid_ddl.audit, '
            'walbraid_ddl.read_whole_row_rules, walbraid_ddl.record_standby_slot TO ' || producer;
    END LOOP;
END
$$;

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
DO $$ BEGIN
DECLARE labels text := (
    SELECT string_agg(quote_literal(name), ', ' ORDER BY name) FROM (
        SELECT enumlabel FROM pg_enum
        WHERE enumtypid = to_regtype('walbraid_ddl.keyless_publication')
        UNION SELECT unnest(ARRAY['everything']::text[])::name) listed (name));
BEGIN
    DROP TYPE IF EXISTS walbraid_ddl.keyless_publication;
    EXECUTE format('CREATE TYPE walbraid_ddl.keyless_publication AS ENUM (%s)', labels);
END;
END $$;
$x$;
EXIT;
EXCEPTION WHEN internal_error THEN
    -- pg_publication_tables fails if a table is dropped while it is read.
    internal_errors := internal_errors + 1;
    IF internal_errors >= 10 THEN
        RAISE;
    END IF;
WHEN lock_not_available OR deadlock_detected THEN
    failures := failures + 1;
    IF clock_timestamp() > deadline THEN
        RAISE lock_not_available USING
            MESSAGE = 'gave up after waiting 60 s for ' || 'transactions that change the schema',
            HINT = 'Look for a long transaction in pg_stat_activity. Run this again when it has '
                'ended; the steps so far are kept.';
    ELSIF failures % 10 = 2 THEN
        RAISE INFO 'waiting for %', 'transactions that change the schema';
    END IF;
END;
PERFORM pg_sleep(least(0.1 * failures, 1));
END LOOP;
END;
END $xx$;
COMMIT;
DO $$ BEGIN
PERFORM pg_catalog.set_config('walbraid.is_in_transaction', 'on', true);
END $$;
DO $$ BEGIN
DECLARE pending jsonb;
BEGIN
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
    pg_catalog.set_config('jit', 'off', true);
DECLARE
    deadline timestamptz := clock_timestamp() + interval '60 s';
    failures integer := 0;
    internal_errors integer := 0;
BEGIN
LOOP
BEGIN
PERFORM set_config('lock_timeout',
    least(100 + 25 * failures, 200)::text, true);
PERFORM set_config('walbraid.sets_identities', 'on', true);
DECLARE omitter text;
BEGIN
FOR omitter IN SELECT DISTINCT unnest(omitting_publications) FROM (WITH published (id, root, publication) AS (
    SELECT leaf, nullif(c.oid, leaf), to_jsonb(p) || jsonb_build_object('columns', (
        SELECT to_jsonb(r) -> 'prattrs' FROM pg_publication_rel r
        WHERE (prrelid, prpubid) = (c.oid, p.oid)))
    FROM pg_publication p JOIN pg_publication_tables USING (pubname), LATERAL (
        SELECT oid FROM pg_class WHERE relname = tablename
            AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = schemaname)
        OFFSET 0) c, LATERAL (
        SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid) WHERE isleaf) tree (leaf)
    WHERE pubname = ANY (ARRAY['everything']::text[]) AND (pubupdate OR pubdelete))
SELECT c.oid::regclass AS name, relname, relowner, lacks_key,
    relreplident = 'f' AS is_full, former, is_replaced,
    lacks_key OR former = 'NOTHING' OR relreplident = 'i' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate
            AND NOT indkey::int2[] && (stored_columns || virtual_columns)) AS needs_replacement,
    spare_index IS NULL AND (lists_columns AND lacks_key OR hides_stored OR hides_virtual)
        AS has_hidden_column,
    CASE WHEN spare_index IS NULL AND hides_stored AND NOT (hides_virtual OR lists_columns)
        THEN omitting END AS omitting_publications,
    CASE WHEN spare_index IS NOT NULL OR lacks_key AND relreplident <> 'f' THEN format(
        'COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY %s', reltype::regtype,
        concat_ws(E'\n', users_note, format('walbraid set REPLICA IDENTITY %s instead of %s',
            CASE WHEN spare_index IS NULL THEN 'FULL' ELSE 'USING INDEX' END,
            CASE WHEN is_replaced THEN former WHEN relreplident = 'n' THEN 'NOTHING'
                ELSE 'DEFAULT' END)),
        c.oid::regclass, identity)
    END AS set_identity, identity,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key, bool_or(root IS NOT NULL) AS has_root,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        array_agg(DISTINCT publication ->> 'pubname')
            FILTER (WHERE publication ->> 'pubgencols' <> 's') AS omitting,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY (?:FULL|USING INDEX) instead of ',
        '(DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former,
    LATERAL (
        SELECT coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 's'), '{}'),
            coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 'v'), '{}')
        FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
    ) g (stored_columns, virtual_columns),
    LATERAL (
        SELECT former IS NOT NULL AND relreplident::text
                = CASE WHEN note ~ 'FULL instead of [A-Z]+$' THEN 'f' ELSE 'i' END,
            omitting IS NOT NULL AND stored_columns && coalesce(listed_key, stored_columns),
            virtual_columns && coalesce(listed_key, virtual_columns)
        FROM (SELECT CASE WHEN NOT lacks_key AND relreplident <> 'f' THEN key_columns END) k (listed_key)
    ) h (is_replaced, hides_stored, hides_virtual)
    LEFT JOIN LATERAL (
        SELECT (SELECT relname FROM pg_class WHERE oid = indexrelid) FROM pg_index
        WHERE (hides_stored OR hides_virtual) AND lacks_key AND (relreplident <> 'f' OR is_replaced)
            AND relkind = 'r' AND NOT (lists_columns OR has_root)
            AND indrelid = c.oid AND indisunique AND indisvalid AND indimmediate
            AND NOT indisexclusion AND indpred IS NULL AND indexprs IS NULL AND NOT EXISTS (
                SELECT FROM pg_attribute
                WHERE attrelid = c.oid AND attnum = ANY (indkey[0:indnkeyatts - 1])
                    AND (NOT attnotnull OR attgenerated <> '' OR EXISTS (
                        SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'n'
                            AND conkey[1] = attnum AND NOT convalidated)))
        ORDER BY indnkeyatts, indexrelid LIMIT 1) s (spare_index) ON true,
    concat(coalesce('USING INDEX ' || quote_ident(spare_index), 'FULL')) identity
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text
) t LOOP
CONTINUE WHEN NOT (starts_with(omitter, 'walbraid_') OR NOT EXISTS (
    SELECT FROM pg_replication_slots WHERE database = current_database() AND plugin = 'pgoutput'
        AND NOT temporary AND slot_name <> 'released'));
BEGIN
EXECUTE format('ALTER PUBLICATION %I SET (publish_generated_columns = stored)', omitter);
RAISE WARNING 'publication "%" publishes stored generated columns', omitter
    USING DETAIL = 'A replica identity includes one, so UPDATE and DELETE need that.';
EXCEPTION WHEN insufficient_privilege THEN
RAISE WARNING 'could not publish generated columns: %', SQLERRM;
END;
END LOOP;
END;
SELECT jsonb_agg(jsonb_build_array(name::oid, name::text, set_identity,
    'set a replica identity in place of a key on'))
INTO pending FROM (WITH published (id, root, publication) AS (
    SELECT leaf, nullif(c.oid, leaf), to_jsonb(p) || jsonb_build_object('columns', (
        SELECT to_jsonb(r) -> 'prattrs' FROM pg_publication_rel r
        WHERE (prrelid, prpubid) = (c.oid, p.oid)))
    FROM pg_publication p JOIN pg_publication_tables USING (pubname), LATERAL (
        SELECT oid FROM pg_class WHERE relname = tablename
            AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = schemaname)
        OFFSET 0) c, LATERAL (
        SELECT c.oid UNION SELECT relid FROM pg_partition_tree(c.oid) WHERE isleaf) tree (leaf)
    WHERE pubname = ANY (ARRAY['everything']::text[]) AND (pubupdate OR pubdelete))
SELECT c.oid::regclass AS name, relname, relowner, lacks_key,
    relreplident = 'f' AS is_full, former, is_replaced,
    lacks_key OR former = 'NOTHING' OR relreplident = 'i' AND NOT EXISTS (
        SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate
            AND NOT indkey::int2[] && (stored_columns || virtual_columns)) AS needs_replacement,
    spare_index IS NULL AND (lists_columns AND lacks_key OR hides_stored OR hides_virtual)
        AS has_hidden_column,
    CASE WHEN spare_index IS NULL AND hides_stored AND NOT (hides_virtual OR lists_columns)
        THEN omitting END AS omitting_publications,
    CASE WHEN spare_index IS NOT NULL OR lacks_key AND relreplident <> 'f' THEN format(
        'COMMENT ON TYPE %s IS %L; ALTER TABLE ONLY %s REPLICA IDENTITY %s', reltype::regtype,
        concat_ws(E'\n', users_note, format('walbraid set REPLICA IDENTITY %s instead of %s',
            CASE WHEN spare_index IS NULL THEN 'FULL' ELSE 'USING INDEX' END,
            CASE WHEN is_replaced THEN former WHEN relreplident = 'n' THEN 'NOTHING'
                ELSE 'DEFAULT' END)),
        c.oid::regclass, identity)
    END AS set_identity, identity,
    forget_former,
    format('%s; ALTER TABLE ONLY %s REPLICA IDENTITY %s', forget_former, c.oid::regclass, former)
        AS set_former
FROM (
    SELECT id, bool_or(indkey IS NULL) AS lacks_key, bool_or(root IS NOT NULL) AS has_root,
        min(indkey[0:indnkeyatts - 1]) FILTER (WHERE keyed = id) AS key_columns,
        array_agg(DISTINCT publication ->> 'pubname')
            FILTER (WHERE publication ->> 'pubgencols' <> 's') AS omitting,
        bool_or(publication ->> 'columns' IS NOT NULL) AS lists_columns
    FROM published, unnest(array_remove(ARRAY[id, root], NULL)) keyed LEFT JOIN LATERAL (
        SELECT indkey, indnkeyatts FROM pg_class k JOIN pg_index ON indrelid = k.oid
        WHERE k.oid = keyed AND indisvalid AND indimmediate AND CASE relreplident
            WHEN 'n' THEN false WHEN 'i' THEN indisreplident ELSE indisprimary END
        OFFSET 0) i ON true
    GROUP BY id) t,
    LATERAL (SELECT * FROM pg_class WHERE oid = id OFFSET 0) c,
    obj_description(reltype, 'pg_type') note,
    concat(E'(?:^|\n)walbraid set REPLICA IDENTITY (?:FULL|USING INDEX) instead of ',
        '(DEFAULT|NOTHING)$') pattern,
    substring(note, pattern) former, nullif(regexp_replace(note, pattern, ''), '') users_note,
    format('COMMENT ON TYPE %s IS %L', reltype::regtype, users_note) forget_former,
    LATERAL (
        SELECT coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 's'), '{}'),
            coalesce(array_agg(attnum) FILTER (WHERE attgenerated = 'v'), '{}')
        FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
    ) g (stored_columns, virtual_columns),
    LATERAL (
        SELECT former IS NOT NULL AND relreplident::text
                = CASE WHEN note ~ 'FULL instead of [A-Z]+$' THEN 'f' ELSE 'i' END,
            omitting IS NOT NULL AND stored_columns && coalesce(listed_key, stored_columns),
            virtual_columns && coalesce(listed_key, virtual_columns)
        FROM (SELECT CASE WHEN NOT lacks_key AND relreplident <> 'f' THEN key_columns END) k (listed_key)
    ) h (is_replaced, hides_stored, hides_virtual)
    LEFT JOIN LATERAL (
        SELECT (SELECT relname FROM pg_class WHERE oid = indexrelid) FROM pg_index
        WHERE (hides_stored OR hides_virtual) AND lacks_key AND (relreplident <> 'f' OR is_replaced)
            AND relkind = 'r' AND NOT (lists_columns OR has_root)
            AND indrelid = c.oid AND indisunique AND indisvalid AND indimmediate
            AND NOT indisexclusion AND indpred IS NULL AND indexprs IS NULL AND NOT EXISTS (
                SELECT FROM pg_attribute
                WHERE attrelid = c.oid AND attnum = ANY (indkey[0:indnkeyatts - 1])
                    AND (NOT attnotnull OR attgenerated <> '' OR EXISTS (
                        SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'n'
                            AND conkey[1] = attnum AND NOT convalidated)))
        ORDER BY indnkeyatts, indexrelid LIMIT 1) s (spare_index) ON true,
    concat(coalesce('USING INDEX ' || quote_ident(spare_index), 'FULL')) identity
WHERE relkind IN ('r', 'p') AND relnamespace IS DISTINCT FROM to_regnamespace('walbraid')
ORDER BY relkind DESC, c.oid::regclass::text
) t WHERE set_identity IS NOT NULL AND NOT has_hidden_column;
EXIT;
EXCEPTION WHEN internal_error THEN
    -- pg_publication_tables fails if a table is dropped while it is read.
    internal_errors := internal_errors + 1;
    IF internal_errors >= 10 THEN
        RAISE;
    END IF;
WHEN lock_not_available OR deadlock_detected THEN
    failures := failures + 1;
    IF clock_timestamp() > deadline THEN
        RAISE lock_not_available USING
            MESSAGE = 'gave up after waiting 60 s for ' || 'transactions that change the schema',
            HINT = 'Look for a long transaction in pg_stat_activity. Run this again when it has '
                'ended; the steps so far are kept.';
    ELSIF failures % 10 = 2 THEN
        RAISE INFO 'waiting for %', 'transactions that change the schema';
    END IF;
END;
PERFORM pg_sleep(least(0.1 * failures, 1));
END LOOP;
END;
DECLARE next_table record; is_lockable boolean;
BEGIN
FOR next_table IN SELECT * FROM (SELECT (one ->> 0)::oid, one ->> 1, one FROM jsonb_array_elements(pending) one) listed (id, name, change) LOOP
IF pg_catalog.current_setting('walbraid.is_in_transaction', true) IS NOT DISTINCT FROM 'on' THEN
    RAISE active_sql_transaction USING
        MESSAGE = format('cannot change table %s inside a transaction block', next_table.name),
        DETAIL = 'The table would stay locked until the end of the script.',
        HINT = 'Run the script with psql -f, which sends one statement at a time.';
END IF;
IF NOT (pg_catalog.current_setting('walbraid.is_in_transaction', true) IS NOT DISTINCT FROM 'on') THEN
    COMMIT;
END IF;
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
    pg_catalog.set_config('jit', 'off', true);
PERFORM set_config('walbraid.installs', 'on', true),
    set_config('walbraid.sets_identities', 'on', true);
-- The lock must not be held while the commit waits for a standby.
PERFORM set_config('synchronous_commit', 'local', true);
is_lockable := EXISTS (
    SELECT FROM pg_class WHERE oid = next_table.id AND relkind IN ('r', 'p')
        AND has_table_privilege(oid, 'UPDATE, DELETE, TRUNCATE'));
DECLARE
    deadline timestamptz := clock_timestamp() + interval '60 s';
    failures integer := 0;
    internal_errors integer := 0;
BEGIN
LOOP
BEGIN
PERFORM set_config('lock_timeout',
    least(100 + 25 * failures, 500)::text, true);
BEGIN
    IF is_lockable THEN
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS EXCLUSIVE MODE', next_table.name);
    END IF;
    IF to_regclass(next_table.name) = next_table.id THEN
        EXECUTE next_table.change ->> 2;
    END IF;
EXCEPTION WHEN undefined_table OR invalid_schema_name THEN
    NULL;
END;
EXIT;
EXCEPTION WHEN internal_error THEN
    -- pg_publication_tables fails if a table is dropped while it is read.
    internal_errors := internal_errors + 1;
    IF internal_errors >= 10 THEN
        RAISE;
    END IF;
WHEN lock_not_available OR deadlock_detected THEN
    failures := failures + 1;
    IF clock_timestamp() > deadline THEN
        RAISE lock_not_available USING
            MESSAGE = 'gave up after waiting 60 s for ' || 'a lock on table ' || next_table.name,
            HINT = 'Look for a long transaction in pg_stat_activity. Run this again when it has '
                'ended; the steps so far are kept.';
    ELSIF failures % 10 = 2 THEN
        RAISE INFO 'waiting for %', 'a lock on table ' || next_table.name;
    END IF;
END;
IF is_lockable AND EXISTS (
    SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
    WHERE (datname, relation) = (current_database(), next_table.id)
        AND mode = 'ShareUpdateExclusiveLock')
THEN
    BEGIN
        PERFORM set_config('lock_timeout', '3s', true);
        EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', next_table.name);
        RAISE lock_not_available; -- Releases the lock.
    EXCEPTION WHEN lock_not_available OR deadlock_detected OR undefined_table THEN
        NULL;
    END;
END IF;
PERFORM pg_sleep(least(0.1 * failures, 1));
END LOOP;
END;
END LOOP;
END;
IF NOT (pg_catalog.current_setting('walbraid.is_in_transaction', true) IS NOT DISTINCT FROM 'on') THEN
    COMMIT;
END IF;
PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true),
    pg_catalog.set_config('jit', 'off', true);
DECLARE done record;
BEGIN
FOR done IN SELECT item ->> 3 AS what, array_agg(item ->> 1) AS names
    FROM jsonb_array_elements(pending) item GROUP BY 1
LOOP
    RAISE NOTICE '% % table(s), such as %', done.what, cardinality(done.names),
        array_to_string(done.names[1:5], ', ');
END LOOP;
END;
END;
END $$;

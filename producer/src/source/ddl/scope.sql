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

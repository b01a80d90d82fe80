-- Version 5: in two-way replication, a table gets its triggers in the transaction that creates or
-- publishes it. That takes an event trigger, and therefore a superuser.

ALTER TABLE walbraid.tracking ADD COLUMN scope jsonb;
COMMENT ON COLUMN walbraid.tracking.scope IS
    'for a two-way stream, [schema, table, is tracked] with LIKE patterns; the last match counts';
CREATE OR REPLACE VIEW walbraid.tracking_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.tracking
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

-- For each publication of this database that includes a table: whether it sends the table's changes
-- under the table's own name. pg_publication_tables would list and lock all tables.
CREATE FUNCTION walbraid.publications_of(relation oid) RETURNS SETOF boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    member record;
    publication record;
    ancestors oid[] := '{}';
    candidate oid;
    top oid;
    is_listed boolean;
BEGIN
    SELECT relkind, relispartition INTO member FROM pg_class
    WHERE oid = relation AND oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
        AND relnamespace <> 'walbraid'::regnamespace;
    IF NOT FOUND THEN
        RETURN;
    ELSIF member.relispartition THEN
        ancestors := ARRAY(SELECT relid::oid FROM pg_partition_ancestors(relation) OFFSET 1);
    END IF;
    FOR publication IN SELECT oid, puballtables, pubviaroot FROM pg_publication LOOP
        top := NULL;
        FOREACH candidate IN ARRAY relation || ancestors LOOP
            is_listed := publication.puballtables;
            IF NOT is_listed THEN
                is_listed := EXISTS (
                    SELECT FROM pg_publication_rel
                    WHERE prrelid = candidate AND prpubid = publication.oid);
            END IF;
            IF NOT is_listed AND current_setting('server_version_num')::int >= 150000 THEN
                is_listed := EXISTS (
                    SELECT FROM pg_class c JOIN pg_publication_namespace ON pnnspid = relnamespace
                    WHERE c.oid = candidate AND pnpubid = publication.oid);
            END IF;
            top := CASE WHEN is_listed THEN candidate ELSE top END;
        END LOOP;
        IF top IS NOT NULL THEN
            RETURN NEXT CASE WHEN publication.pubviaroot
                THEN top = relation ELSE member.relkind = 'r' END;
        END IF;
    END LOOP;
END
$$;

-- Whether another node may receive this node's changes of a table, or of one of its partitions.
CREATE FUNCTION walbraid.is_sent(relation oid) RETURNS boolean LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())
        AND EXISTS (
            SELECT FROM (
                SELECT relation UNION ALL SELECT relid FROM pg_partition_tree(relation)) t (oid),
                walbraid.publications_of(t.oid));
END
$$;

-- Gives the tables that the current transaction has created or changed the triggers that they need.
-- `were_unpublished` says that those without triggers have only now been published. Triggers that a
-- user has disabled or dropped stay so: the consumer restores them.
CREATE FUNCTION walbraid.track_changed_tables(tables oid[], were_unpublished boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one record;
    state record;
    is_clean boolean;
BEGIN
    FOR one IN
        SELECT c.oid, relname, relreplident,
            (SELECT nspname FROM pg_namespace WHERE oid = relnamespace)
        FROM pg_class c
        WHERE c.oid = ANY (tables) AND relkind IN ('r', 'p') AND relpersistence = 'p'
    LOOP
        CONTINUE WHEN NOT has_table_privilege(one.oid, 'TRIGGER');
        IF EXISTS (SELECT FROM walbraid.delete_triggers WHERE relation = one.oid) THEN
            state := walbraid.inspect_triggers(one.oid);
            IF state.enabled_since < 'infinity'
                AND (walbraid.is_owned(one.oid) AND walbraid.misses_replica_role(one.oid)
                    OR NOT (state.fits_key AND walbraid.has_current_function(one.oid)))
            THEN
                -- Without a key, only REPLICA IDENTITY FULL allows deletes and key changes.
                PERFORM walbraid.track_table(one.oid, CASE
                    WHEN state.was_keyless AND one.relreplident <> 'f' AND NOT EXISTS (
                        SELECT FROM walbraid.tombstones WHERE relation = one.oid)
                    THEN state.enabled_since END);
            END IF;
            PERFORM walbraid.follow_name(one.oid);
        ELSIF NOT EXISTS (SELECT FROM walbraid.tracking_starts WHERE relation = one.oid)
            AND EXISTS (
                SELECT FROM walbraid.tracking_writer WHERE (
                    SELECT (rule -> 2)::boolean
                    FROM jsonb_array_elements(scope) WITH ORDINALITY rules (rule, place)
                    WHERE one.nspname LIKE rule ->> 0 AND one.relname LIKE rule ->> 1
                    ORDER BY place DESC LIMIT 1))
            AND true IN (SELECT walbraid.publications_of(one.oid))
        THEN
            -- Its deletes may have been published as those of a partition or an ancestor.
            is_clean := walbraid.is_new_table(one.oid) OR were_unpublished AND NOT EXISTS (
                SELECT FROM pg_partition_tree(pg_partition_root(one.oid))
                JOIN walbraid.tracking_starts ON relation = relid);
            PERFORM walbraid.track_table(
                one.oid, CASE WHEN is_clean THEN timestamptz '-infinity' END);
        END IF;
    END LOOP;
END
$$;

-- A trigger that is disabled on a partition invalidates no plan for the whole table. Disabling one
-- of the table's own does, and has the table count as untracked.
CREATE FUNCTION walbraid.propagate_lapses(tables oid[]) RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    command text;
BEGIN
    FOR command IN
        SELECT DISTINCT
            format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', t.relation::regclass, t.name)
        FROM pg_trigger c, pg_partition_ancestors(c.tgrelid) a,
            LATERAL (SELECT * FROM walbraid.delete_triggers WHERE relation = a.relid OFFSET 0) t
        WHERE c.tgrelid = ANY (tables) AND starts_with(c.tgname, 'walbraid_track_')
            AND c.tgparentid <> 0 AND c.tgenabled NOT IN ('O', 'A')
            AND t.relation <> c.tgrelid AND t.role = 'truncate' AND t.is_enabled
    LOOP
        EXECUTE command;
    END LOOP;
END
$$;

-- An error here must not fail the application's command. The table then counts as untracked.
CREATE FUNCTION walbraid.track_after_command() RETURNS event_trigger LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    tables oid[];
BEGIN
    IF NOT EXISTS (SELECT FROM walbraid.tracking) THEN
        RETURN;
    ELSIF tg_tag LIKE '% PUBLICATION' THEN
        tables := ARRAY(
            SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384
            EXCEPT SELECT relation FROM walbraid.tracking_starts);
    ELSE
        -- Of the partitions, only those that are new here or got a new index can have changed.
        tables := ARRAY(
            WITH RECURSIVE tree (oid, is_named) AS (
                SELECT objid, true FROM pg_event_trigger_ddl_commands()
                WHERE classid = 'pg_class'::regclass AND NOT in_extension
                    AND schema_name NOT IN ('pg_temp', 'walbraid')
                UNION
                SELECT inhrelid, false FROM tree,
                    LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = oid OFFSET 0) i)
            SELECT oid FROM tree
            WHERE is_named OR NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = tree.oid OFFSET 0)
                OR EXISTS (
                    SELECT FROM pg_index WHERE indrelid = tree.oid AND age(xmin) <= 0 OFFSET 0));
        PERFORM walbraid.propagate_lapses(tables);
    END IF;
    PERFORM walbraid.track_changed_tables(tables, tg_tag LIKE '% PUBLICATION');
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'walbraid could not start to track deletes: %', SQLERRM;
END
$$;

-- Creates the event trigger if a two-way stream needs it and the role may. Every role's commands
-- run its function, so that must belong to a superuser.
CREATE FUNCTION walbraid.watch_commands() RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF walbraid.is_two_way()
        AND NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'walbraid_track_tables')
        AND (SELECT bool_and(rolsuper) FROM pg_roles WHERE rolname = current_user OR oid IN (
            SELECT nspowner FROM pg_namespace WHERE nspname = 'walbraid'
            UNION SELECT proowner FROM pg_proc WHERE oid = 'walbraid.track_after_command'::regproc))
    THEN
        CREATE EVENT TRIGGER walbraid_track_tables ON ddl_command_end
            WHEN tag IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'ALTER TABLE',
                'CREATE SCHEMA', 'CREATE PUBLICATION', 'ALTER PUBLICATION')
            EXECUTE FUNCTION walbraid.track_after_command();
        ALTER EVENT TRIGGER walbraid_track_tables ENABLE ALWAYS;
    END IF;
EXCEPTION WHEN unique_violation OR duplicate_object THEN
    -- Another stream's consumer was faster.
END
$$;

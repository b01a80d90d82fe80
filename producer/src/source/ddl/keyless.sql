-- publisher.keyless_tables = "full": a published table has REPLICA IDENTITY FULL while it has no
-- key. That applies to the publications that are labels of enum walbraid_ddl.keyless_publication,
-- which every kind of dump keeps.
CREATE OR REPLACE FUNCTION walbraid_ddl.keep_identities(event text, tag text) RETURNS void
LANGUAGE plpgsql SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    publications name[];
    installs text := current_setting('walbraid.installs', true);
    tables oid[];
    one record;
BEGIN
    -- ALTER TABLE is handled at its end, after the capture has described it.
    IF event <> 'ddl_command_end' AND (event <> 'sql_drop' OR tag = 'ALTER TABLE') THEN
        RETURN;
    END IF;
    publications := ARRAY(
        SELECT enumlabel FROM pg_enum
        WHERE enumtypid = (SELECT to_regtype('walbraid_ddl.keyless_publication')));
    IF publications = '{}' THEN
        RETURN;
    ELSIF event = 'sql_drop' THEN
        tables := ARRAY(
            WITH dropped AS (SELECT * FROM pg_event_trigger_dropped_objects() WHERE NOT is_temporary)
            SELECT to_regclass(format('%I.%I', address_names[1], address_names[2]))::oid
            FROM dropped WHERE object_type IN ('table column', 'table constraint')
            UNION SELECT oid FROM pg_class
            WHERE relreplident = 'i' AND EXISTS (SELECT FROM dropped WHERE object_type = 'index'));
    ELSIF tag IN ('CREATE PUBLICATION', 'ALTER PUBLICATION') THEN
        tables := ARRAY(SELECT oid FROM pg_class WHERE relkind IN ('r', 'p'));
    ELSE
        tables := ARRAY(
            SELECT walbraid_ddl.top_of(classid, objid) FROM pg_event_trigger_ddl_commands()
            WHERE classid IN ('pg_class'::regclass, 'pg_constraint'::regclass)
                AND schema_name <> 'pg_temp');
    END IF;
    IF tables = '{}' THEN
        RETURN;
    END IF;
    -- The capture must not report the comments.
    PERFORM set_config('walbraid.installs', 'on', true);
    FOR one IN
        WITH RECURSIVE tree (id) AS (
            SELECT unnest(tables)
            UNION SELECT inhrelid
            FROM tree, LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = id OFFSET 0) i
        ), published (id, root, publication) AS (
            SELECT id, (covering ->> 'root')::oid, to_jsonb(p) || covering
            FROM tree, LATERAL (
                SELECT relkind FROM pg_class
                WHERE oid = id AND oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
                OFFSET 0) c,
                jsonb_array_elements(walbraid_ddl.table_coverage(id, relkind = 'p')) covering
            JOIN pg_publication p ON p.oid = (covering ->> 'publication')::oid
            WHERE pubname = ANY (publications) AND (pubupdate OR pubdelete)
                AND (relkind = 'r' OR covering -> 'level' = '1'))
        {identities}
    LOOP
        IF one.lacks_key AND NOT one.is_full THEN
            EXECUTE one.set_full;
        ELSIF one.former IS NULL THEN
            NULL;
        -- Asking for FULL changes no catalog if the table has it, so only the command's text shows it.
        ELSIF NOT one.is_full OR strpos(
            regexp_replace(lower(current_query() COLLATE "C"), '[\s"]+', ' ', 'g'),
            regexp_replace(lower(one.relname || ' replica identity full'), '[\s"]+', ' ', 'g')) > 0
        THEN
            EXECUTE one.forget_former;
        ELSIF NOT one.lacks_key AND one.former = 'DEFAULT' THEN
            EXECUTE one.set_former;
        END IF;
        IF one.has_hidden_column AND one.is_full AND one.lacks_key THEN
            RAISE WARNING 'UPDATE and DELETE fail on published table %', one.name USING
                DETAIL = 'It has no key, and REPLICA IDENTITY FULL includes columns that are not '
                    'published: generated ones, or those outside a column list.',
                HINT = 'Add a primary key.';
        END IF;
    END LOOP;
    PERFORM set_config('walbraid.installs', coalesce(installs, ''), true);
END
$$;

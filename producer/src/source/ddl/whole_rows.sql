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
        {whole row tables}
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

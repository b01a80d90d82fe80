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

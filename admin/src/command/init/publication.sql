    is_14 boolean := current_setting('server_version_num')::integer < 150000;
    used_schemas name[] := ARRAY(
        SELECT DISTINCT nspname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
            AND nspname <> 'walbraid');
    table_list text;
    tried_form text;
BEGIN
IF EXISTS (SELECT FROM pg_publication WHERE pubname = new_name) THEN
    RAISE NOTICE 'publication "%" already exists, and is left unchanged', new_name;
    RETURN;
ELSIF is_whole THEN
    wanted_schemas := ARRAY(SELECT DISTINCT unnest(wanted_schemas || used_schemas));
END IF;
{refuse unsupported tables}
WITH tables AS (
    SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind IN ('r', 'p') AND relpersistence = 'p' AND nspname = ANY (wanted_schemas))
SELECT coalesce('FOR TABLE ' || string_agg('ONLY '::text || oid::text, ', '), '')
INTO table_list FROM tables
WHERE NOT EXISTS (
    SELECT FROM pg_partition_ancestors(oid) WHERE relid <> oid AND relid IN (TABLE tables));
-- Uses the first form that the server accepts. All tables can stand in for the only schemas.
FOREACH tried_form IN ARRAY array_remove(ARRAY[
    CASE WHEN is_whole THEN 'FOR ALL TABLES' END,
    CASE WHEN NOT is_14 THEN 'FOR TABLES IN SCHEMA '
        || (SELECT string_agg(quote_ident(one), ', ') FROM unnest(wanted_schemas) one) END,
    CASE WHEN used_schemas <@ wanted_schemas AND (has_goal OR NOT is_14) THEN 'FOR ALL TABLES' END,
    table_list], NULL)
LOOP
    IF has_goal AND tried_form = table_list THEN
        RAISE insufficient_privilege USING
            MESSAGE = 'this role can publish only a list of tables here, which would miss later ones',
            HINT = 'Start again with --schema for each of these schemas: ' || used_schemas::text
                || '. Or create a publication that you maintain, and pass --publication.';
    END IF;
    BEGIN
        EXECUTE format('CREATE PUBLICATION %I %s', new_name, tried_form);
        IF (tried_form = 'FOR ALL TABLES') <> is_whole AND tried_form <> table_list THEN
            RAISE WARNING 'the publication is %, because this server refuses the usual form',
                tried_form;
        END IF;
        EXIT;
    EXCEPTION WHEN insufficient_privilege THEN
        IF tried_form = table_list THEN
            RAISE;
        END IF;
    END;
END LOOP;

-- Version 6: a deferred statement's data gets columns.
--
-- A name is an array of its schema and its own name, both unquoted.

ALTER TABLE walbraid.deferred_ddl
    ADD COLUMN kind             text CHECK (kind IN ('statement', 'table key', 'index build')),
    ADD COLUMN uses             text[]  NOT NULL DEFAULT '{}',
    ADD COLUMN checked_key      text[],
    ADD COLUMN index_name       text[],
    ADD COLUMN index_table      text[],
    ADD COLUMN index_target     text[],
    ADD COLUMN index_definition text,
    ADD COLUMN is_unique        boolean NOT NULL DEFAULT false,
    ADD COLUMN parent_index     text,
    ADD COLUMN commit_lsn       pg_lsn,
    ADD COLUMN follow_ups       text[]  NOT NULL DEFAULT '{}';

CREATE INDEX ON walbraid.deferred_ddl (stream, table_schema, table_name, id);

COMMENT ON COLUMN walbraid.deferred_ddl.kind IS
    'NULL if the statement was stored as plain SQL; the later columns then mean nothing';
COMMENT ON COLUMN walbraid.deferred_ddl.uses IS
    'the names of the tables, types and functions that the statement needs';
COMMENT ON COLUMN walbraid.deferred_ddl.checked_key IS
    'the quoted table and foreign key, if the statement adds that key and checks the rows';
COMMENT ON COLUMN walbraid.deferred_ddl.index_target IS
    'the table under whose name the rows of index_table are published';
COMMENT ON COLUMN walbraid.deferred_ddl.follow_ups IS
    'the statements that run once the index is built';

CREATE OR REPLACE VIEW walbraid.deferred_ddl_writer AS SELECT * FROM walbraid.deferred_ddl
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

-- Release 0.3.0 writes the data only as JSON, in a comment on the statement's first line.
CREATE FUNCTION walbraid.read_deferred_header() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    unset CONSTANT text[] := '{NULL,NULL}';
    header jsonb;
    build jsonb;
BEGIN
    NEW.kind := NULL;
    IF NOT starts_with(NEW.statement, '-- walbraid {') THEN
        RETURN NEW;
    END IF;
    header := substr(split_part(NEW.statement, chr(10), 1), length('-- walbraid {'))::jsonb;
    build := header -> 'build';
    NEW.uses := ARRAY(SELECT ARRAY[one ->> 'schema', one ->> 'name']
                      FROM jsonb_array_elements(header -> 'uses') AS used (one));
    NEW.checked_key :=
        nullif(ARRAY[header #>> '{checked_key,0}', header #>> '{checked_key,1}'], unset);
    NEW.index_name := nullif(ARRAY[build #>> '{index,schema}', build #>> '{index,name}'], unset);
    NEW.index_table := nullif(ARRAY[build #>> '{table,schema}', build #>> '{table,name}'], unset);
    NEW.index_target :=
        nullif(ARRAY[build #>> '{target,schema}', build #>> '{target,name}'], unset);
    NEW.index_definition := build ->> 'definition';
    NEW.is_unique := (build -> 'unique' = 'true') IS TRUE;
    NEW.parent_index := build ->> 'parent';
    NEW.commit_lsn := '0/0'::pg_lsn + (build ->> 'commit_lsn')::numeric;
    NEW.follow_ups := ARRAY(SELECT jsonb_array_elements_text(build -> 'follow_ups'));
    NEW.kind := CASE
        WHEN num_nulls(NEW.index_name, NEW.index_table, NEW.index_definition, NEW.commit_lsn) = 0
            THEN 'index build'
        WHEN header -> 'is_table_key' = 'true' THEN 'table key'
        ELSE 'statement' END;
    RETURN NEW;
EXCEPTION WHEN data_exception THEN
    RETURN NEW;
END
$$;

CREATE TRIGGER read_inserted_header BEFORE INSERT ON walbraid.deferred_ddl FOR EACH ROW
    WHEN (NEW.kind IS NULL) EXECUTE FUNCTION walbraid.read_deferred_header();
-- A writer that knows the columns changes a statement only to add a follow-up.
CREATE TRIGGER read_updated_header BEFORE UPDATE OF statement ON walbraid.deferred_ddl FOR EACH ROW
    WHEN (NEW.follow_ups = OLD.follow_ups) EXECUTE FUNCTION walbraid.read_deferred_header();
ALTER TABLE walbraid.deferred_ddl
    ENABLE ALWAYS TRIGGER read_inserted_header, ENABLE ALWAYS TRIGGER read_updated_header;

UPDATE walbraid.deferred_ddl SET statement = statement;

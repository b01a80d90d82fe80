-- Each replica identity, each source of a key, and values that are stored out of line.
CREATE TABLE by_default (id serial PRIMARY KEY, note text, amount numeric(10, 2) NOT NULL);
CREATE TABLE by_full (id int4 PRIMARY KEY, note text, amount numeric(10, 2) NOT NULL);
CREATE TABLE by_index (id int4 NOT NULL UNIQUE, note text, amount numeric(10, 2) NOT NULL);
CREATE TABLE by_nothing (id int4 PRIMARY KEY, note text, amount numeric(10, 2) NOT NULL);
CREATE TABLE keyless (id int4, note text, amount numeric(10, 2) NOT NULL);
CREATE TABLE composite (id int4, note text, amount numeric(10, 2), PRIMARY KEY (amount, id));
CREATE TYPE pair AS (a int4, b text);
CREATE TABLE unknowns (id int4 PRIMARY KEY, c_lsn pg_lsn, c_pair pair, c_pairs pair[]);
CREATE SCHEMA "other-schema";
CREATE TABLE "other-schema"."my table" ("the id" uuid PRIMARY KEY, "2nd" text, "größe" int4);
CREATE TABLE toasted (
    id int4 PRIMARY KEY, n int4, c_text text, c_bytea bytea, c_jsonb jsonb, c_texts text[],
    c_ints int4[], c_longs int8[], c_dates date[], c_uuids uuid[], c_byteas bytea[]
);
DO $$ BEGIN
    EXECUTE (
        SELECT string_agg(format('ALTER TABLE toasted ALTER %I SET STORAGE EXTERNAL', attname), ';')
        FROM pg_attribute WHERE attrelid = 'toasted'::regclass AND attname LIKE 'c\_%');
END $$;
CREATE TABLE toasted_full (LIKE toasted INCLUDING ALL);
ALTER TABLE by_full REPLICA IDENTITY FULL;
ALTER TABLE by_index REPLICA IDENTITY USING INDEX by_index_id_key;
ALTER TABLE by_nothing REPLICA IDENTITY NOTHING;
ALTER TABLE keyless REPLICA IDENTITY FULL;
ALTER TABLE toasted_full REPLICA IDENTITY FULL;

CREATE FUNCTION on_each(statement text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE name text;
BEGIN
    FOREACH name IN ARRAY '{by_default,by_full,by_index,keyless,composite}'::text[] LOOP
        EXECUTE format(statement, name);
    END LOOP;
END $$;

SELECT on_each('INSERT INTO %I SELECT n, ''old'', n FROM generate_series(1, 4) n');

CREATE FUNCTION fill_toasted() RETURNS void LANGUAGE sql AS $$
    INSERT INTO toasted
    SELECT 1, 0, t, t::bytea, to_jsonb(t), ARRAY[t], a, a, array_fill(date '2024-01-01', '{600}'),
        array_fill(md5('a')::uuid, '{200}'), ARRAY[t::bytea]
    FROM repeat('x', 2500) t, array_fill(7, '{600}') a
$$;

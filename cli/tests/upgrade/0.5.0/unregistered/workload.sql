-- Run this on both servers, and publish all tables.
CREATE TYPE mood AS ENUM ('sad', 'so so', 'über');
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TYPE pair AS (a int, b text);
CREATE TABLE item (id int PRIMARY KEY, name text DEFAULT 'it''s "new"');
CREATE TABLE typed (
    id bigint PRIMARY KEY, c_bool bool NOT NULL DEFAULT true, c_int2 int2, c_int4 int4, c_oid oid,
    c_float4 float4, c_float8 float8, c_numeric numeric, c_scaled numeric(10, 2), c_text text,
    c_varchar varchar(9), c_char char(3), c_name name, c_bytea bytea, c_uuid uuid, c_date date,
    c_time time(3), c_timetz timetz, c_timestamp timestamp, c_timestamptz timestamptz,
    c_interval interval, c_json json, c_jsonb jsonb, c_inet inet, c_macaddr macaddr, c_bit bit(3),
    c_varbit varbit, c_point point, c_range int4range, c_tsvector tsvector, c_lsn pg_lsn,
    c_ints int[], c_texts text[], c_mood mood, c_positive positive, c_pair pair);
CREATE SCHEMA "Ünï 1";
CREATE TABLE "Ünï 1"."a.b_x ""q"" 🐘" (
    "1st" int PRIMARY KEY, "with space" text, "back\slash" int, "名前" text, "a-b" int, a_b int,
    "A_B" int, _x0041_ int);
CREATE TABLE "null" ("int" int NOT NULL, "type" text, "fields" bytea, "null" bool);
CREATE UNIQUE INDEX null_key ON "null" ("int");
ALTER TABLE "null" REPLICA IDENTITY USING INDEX null_key;
CREATE TABLE record (string text, "long" bigint);
ALTER TABLE record REPLICA IDENTITY FULL;
CREATE TABLE empty ();
ALTER TABLE empty REPLICA IDENTITY FULL;
-- Run setup, and start the producer, the consumer and the exporter. Each line is a transaction.
INSERT INTO item VALUES (1, 'one');
INSERT INTO record VALUES ('stored', 1);
BEGIN; INSERT INTO item VALUES (2); INSERT INTO "null" VALUES (1, 'a'); PREPARE TRANSACTION 'kept';
-- Stop the consumer and the exporter. Stop the producer once it has published the rest.
COMMIT PREPARED 'kept';
INSERT INTO typed VALUES (
    1, false, -2, 4, 26, 1.5, -2.25, 12345678901234567890.123, 12.34, 'tëxt', 'varchar', 'c',
    'name', '\x00ff', '0190f3a2-7c1e-7b61-9d5e-2f0f6f1c7f11', '2026-02-28', '01:02:03.456',
    '01:02:03+02', '2026-02-28 01:02:03.456789', '2026-02-28 01:02:03.456789+02', '1 mon 2 days 3 s',
    '{"a":  1}', '{"b": [2]}', '192.0.2.1/24', '00:00:5e:00:53:01', '101', '11', '(1,2)', '[1,5)',
    'fat cat', '16/B374D848', '{1,2}', '{a,"b c"}', 'über', 7, '(1,b)');
INSERT INTO typed (id) VALUES (2);
INSERT INTO "Ünï 1"."a.b_x ""q"" 🐘" VALUES (1, 'two', 3, '四', 5, 6, 7, 8);
UPDATE "null" SET "int" = 2, "fields" = '\x01', "null" = true;
DO $$ BEGIN FOR i IN 1..70 LOOP UPDATE record SET "long" = i; COMMIT; END LOOP; END $$;
UPDATE record SET "long" = 9223372036854775807;
INSERT INTO empty DEFAULT VALUES;
ALTER TABLE item ADD amount int;
INSERT INTO item VALUES (3, 'three', 3);
UPDATE item SET amount = 1 WHERE id = 1;
DELETE FROM item WHERE id = 2;
ALTER TABLE record SET (fillfactor = 50);
CREATE STATISTICS item_statistics ON id, amount FROM item;
GRANT SELECT ON item TO PUBLIC;

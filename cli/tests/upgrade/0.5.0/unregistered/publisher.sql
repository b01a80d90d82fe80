SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET transaction_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
CREATE SCHEMA "Ünï 1";
CREATE TYPE public.mood AS ENUM (
    'sad',
    'so so',
    'über'
);
CREATE TYPE public.pair AS (
	a integer,
	b text
);
CREATE DOMAIN public.positive AS integer
	CONSTRAINT positive_check CHECK ((VALUE > 0));
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.empty (
);
ALTER TABLE ONLY public.empty REPLICA IDENTITY FULL;
CREATE TABLE public.item (
    id integer NOT NULL,
    name text DEFAULT 'it''s "new"'::text,
    amount integer
);
CREATE TABLE public."null" (
    "int" integer NOT NULL,
    type text,
    fields bytea,
    "null" boolean
);
CREATE TABLE public.record (
    string text,
    long bigint
)
WITH (fillfactor='50');
ALTER TABLE ONLY public.record REPLICA IDENTITY FULL;
CREATE TABLE public.typed (
    id bigint NOT NULL,
    c_bool boolean DEFAULT true NOT NULL,
    c_int2 smallint,
    c_int4 integer,
    c_oid oid,
    c_float4 real,
    c_float8 double precision,
    c_numeric numeric,
    c_scaled numeric(10,2),
    c_text text,
    c_varchar character varying(9),
    c_char character(3),
    c_name name,
    c_bytea bytea,
    c_uuid uuid,
    c_date date,
    c_time time(3) without time zone,
    c_timetz time with time zone,
    c_timestamp timestamp without time zone,
    c_timestamptz timestamp with time zone,
    c_interval interval,
    c_json json,
    c_jsonb jsonb,
    c_inet inet,
    c_macaddr macaddr,
    c_bit bit(3),
    c_varbit bit varying,
    c_point point,
    c_range int4range,
    c_tsvector tsvector,
    c_lsn pg_lsn,
    c_ints integer[],
    c_texts text[],
    c_mood public.mood,
    c_positive public.positive,
    c_pair public.pair
);
CREATE TABLE "Ünï 1"."a.b_x ""q"" 🐘" (
    "1st" integer NOT NULL,
    "with space" text,
    "back\slash" integer,
    "名前" text,
    "a-b" integer,
    a_b integer,
    "A_B" integer,
    _x0041_ integer
);
INSERT INTO public.empty DEFAULT VALUES;
INSERT INTO public.item VALUES (3, 'three', 3);
INSERT INTO public.item VALUES (1, 'one', 1);
INSERT INTO public."null" VALUES (2, 'a', '\x01', true);
INSERT INTO public.record VALUES ('stored', 9223372036854775807);
INSERT INTO public.typed VALUES (1, false, -2, 4, 26, 1.5, -2.25, 12345678901234567890.123, 12.34, 'tëxt', 'varchar', 'c  ', 'name', '\x00ff', '0190f3a2-7c1e-7b61-9d5e-2f0f6f1c7f11', '2026-02-28', '01:02:03.456', '01:02:03+02', '2026-02-28 01:02:03.456789', '2026-02-27 23:02:03.456789+00', '1 mon 2 days 00:00:03', '{"a":  1}', '{"b": [2]}', '192.0.2.1/24', '00:00:5e:00:53:01', B'101', B'11', '(1,2)', '[1,5)', '''cat'' ''fat''', '16/B374D848', '{1,2}', '{a,"b c"}', 'über', 7, '(1,b)');
INSERT INTO public.typed VALUES (2, true, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO "Ünï 1"."a.b_x ""q"" 🐘" VALUES (1, 'two', 3, '四', 5, 6, 7, 8);
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.typed
    ADD CONSTRAINT typed_pkey PRIMARY KEY (id);
ALTER TABLE ONLY "Ünï 1"."a.b_x ""q"" 🐘"
    ADD CONSTRAINT "a.b_x ""q"" 🐘_pkey" PRIMARY KEY ("1st");
CREATE UNIQUE INDEX null_key ON public."null" USING btree ("int");
ALTER TABLE ONLY public."null" REPLICA IDENTITY USING INDEX null_key;
CREATE STATISTICS public.item_statistics ON id, amount FROM public.item;
CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');
GRANT SELECT ON TABLE public.item TO PUBLIC;

\ir ../capture.sql

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, true, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/36EA390' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/36EA390');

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
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.added (
    id integer NOT NULL
);
CREATE TABLE public.item (
    id integer NOT NULL,
    name text,
    amount integer DEFAULT 7
);
CREATE TABLE public.t1 (
    id integer NOT NULL
);
CREATE TABLE public.t10 (
    id integer NOT NULL
);
CREATE TABLE public.t11 (
    id integer NOT NULL
);
CREATE TABLE public.t12 (
    id integer NOT NULL
);
CREATE TABLE public.t13 (
    id integer NOT NULL
);
CREATE TABLE public.t14 (
    id integer NOT NULL
);
CREATE TABLE public.t15 (
    id integer NOT NULL
);
CREATE TABLE public.t16 (
    id integer NOT NULL
);
CREATE TABLE public.t17 (
    id integer NOT NULL
);
CREATE TABLE public.t2 (
    id integer NOT NULL
);
CREATE TABLE public.t3 (
    id integer NOT NULL
);
CREATE TABLE public.t4 (
    id integer NOT NULL
);
CREATE TABLE public.t5 (
    id integer NOT NULL
);
CREATE TABLE public.t6 (
    id integer NOT NULL
);
CREATE TABLE public.t7 (
    id integer NOT NULL
);
CREATE TABLE public.t8 (
    id integer NOT NULL
);
CREATE TABLE public.t9 (
    id integer NOT NULL
);
INSERT INTO public.added VALUES (1);
INSERT INTO public.item VALUES (1, 'one', 7);
INSERT INTO public.item VALUES (2, 'two', 2);
INSERT INTO public.item VALUES (4, 'four', 4);
INSERT INTO public.item VALUES (5, 'five', 5);
INSERT INTO public.t1 VALUES (1);
ALTER TABLE ONLY public.added
    ADD CONSTRAINT added_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t10
    ADD CONSTRAINT t10_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t11
    ADD CONSTRAINT t11_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t12
    ADD CONSTRAINT t12_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t13
    ADD CONSTRAINT t13_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t14
    ADD CONSTRAINT t14_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t15
    ADD CONSTRAINT t15_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t16
    ADD CONSTRAINT t16_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t17
    ADD CONSTRAINT t17_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t1
    ADD CONSTRAINT t1_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t2
    ADD CONSTRAINT t2_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t3
    ADD CONSTRAINT t3_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t4
    ADD CONSTRAINT t4_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t5
    ADD CONSTRAINT t5_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t6
    ADD CONSTRAINT t6_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t7
    ADD CONSTRAINT t7_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t8
    ADD CONSTRAINT t8_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.t9
    ADD CONSTRAINT t9_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.added
    ADD CONSTRAINT added_id_fkey FOREIGN KEY (id) REFERENCES public.item(id);
CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');

\ir ../capture.sql

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/3491EA8' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/3491E70');

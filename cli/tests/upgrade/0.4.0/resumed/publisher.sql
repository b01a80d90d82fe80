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
CREATE TABLE public.item (
    id integer NOT NULL
);
INSERT INTO public.item VALUES (1);
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/3C26028' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/3C26028');

COMMENT ON DATABASE released IS 'of the administrator
walbraid switch: {"stream": "released", "closed_at": "2026-12-31T00:58:52Z", "is_opening": false, "former_setting": null}';

ALTER DATABASE released SET default_transaction_read_only=on;

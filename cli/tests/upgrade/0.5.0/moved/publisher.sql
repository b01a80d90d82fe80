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
    id integer NOT NULL,
    card text DEFAULT 'secret'::text
);
INSERT INTO public.item VALUES (0, 'secret');
INSERT INTO public.item VALUES (1, 'secret');
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');
CREATE PUBLICATION exported FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');

SELECT pg_replication_origin_create('walbraid_50000_left:released');

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/33E61A0' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

COMMENT ON DATABASE released IS 'walbraid switch: {"stream": "released", "closed_at": "2027-01-01T21:56:54Z", "is_opening": false, "former_setting": null}';

ALTER DATABASE released SET default_transaction_read_only=on;

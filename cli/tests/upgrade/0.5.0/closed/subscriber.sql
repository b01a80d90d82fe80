CREATE ROLE writer LOGIN;
CREATE ROLE reader LOGIN;

\ir ../schema.sql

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
INSERT INTO public.item VALUES (2);
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
CREATE PUBLICATION everything_reverse FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');
GRANT SELECT,INSERT ON TABLE public.item TO writer;
GRANT SELECT ON TABLE public.item TO reader;

SET session_replication_role = replica;
INSERT INTO walbraid.ended_streams VALUES ('released', 'switched', '2027-01-01 21:56:02.808112+00', '0/32F5970', 'released_reverse');
INSERT INTO walbraid.version VALUES (true, 7, '2027-01-01 21:55:46.680581+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 1, true);
RESET session_replication_role;

CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (17952, 'public.item');

\ir ../../0.4.0/in-place.sql

\ir ../in-place.sql

SELECT pg_create_logical_replication_slot('released_reverse', 'pgoutput', false, false, true);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/37BFEB0' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released_reverse', '0/37BF350');

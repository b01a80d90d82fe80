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
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');
GRANT SELECT,INSERT ON TABLE public.item TO writer;
GRANT SELECT ON TABLE public.item TO reader;

SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released_reverse', 'ffb4aa6e-516e-44fa-a2fc-a5628637288f', 'ready', '7725961117321242603', 'released', 'released_reverse', 'released_topic_reverse', true, '0/37BF350', '2027-01-01 21:55:56.39711+00', NULL, NULL, NULL, true, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '/etc/walbraid/walbraid.reverse.toml', NULL, NULL, NULL, '{}', '{}', '{public}', NULL, NULL, NULL, NULL, 'walbraid_watch_50000_c0b3a8dd', '0/32F5A60', '2027-01-01 21:56:03.228699+00', NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released_reverse', 0, 0, NULL, 'idle', '2027-01-01 21:56:04.397563+00', NULL, NULL, NULL, NULL, NULL, NULL, 0, NULL, '2027-01-01 21:56:04.397563+00', 'walbraid_50000_released_reverse_ffb4aa6e-516e-44fa-a2fc-a5628637288f_0_anchor_16440', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 7725961117970181209, 796, 'host port 5432', '2027-01-01 21:55:00.1549+00', 'released', 50000);
INSERT INTO walbraid.inventories VALUES ('released_reverse', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c35383435303833322c313739383834303536313635303433395d2c226c6173745f6f6964223a31373935322c227075626c69636174696f6e73223a5b7b226f6964223a31383733392c226e616d65223a2265766572797468696e675f72657665727365222c2273657474696e6773223a2d333435343332333937393135313232393132392c22786964223a3837317d5d2c226d656d62657273223a5b7b226f6964223a31373935322c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31383733392c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31373935322c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3833322c2269735f6f726967696e616c223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223137393532223a31363430307d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d', NULL, NULL);
INSERT INTO walbraid.version VALUES (true, 7, '2027-01-01 21:55:55.813311+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 1, false);
RESET session_replication_role;

SELECT pg_replication_origin_create('walbraid_50000_released_reverse_ffb4aa6e-516e-44fa-a2fc-a5628637288f_0_anchor');
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (16400, 'public.item');

\ir ../../0.4.0/in-place.sql

\ir ../in-place.sql

SELECT pg_create_logical_replication_slot('walbraid_watch_50000_c0b3a8dd', 'test_decoding', false, false, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/32F67D8' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('walbraid_watch_50000_c0b3a8dd', '0/32F3498');

REVOKE ALL ON DATABASE released FROM PUBLIC, postgres;
GRANT TEMPORARY ON DATABASE released TO PUBLIC;
GRANT CONNECT, CREATE, TEMPORARY ON DATABASE released TO postgres;
GRANT CONNECT ON DATABASE released TO reader;

COMMENT ON DATABASE released IS 'of the administrator
walbraid switch: {"stream": "released", "granted": ["reader"], "revoked": {"public": false}, "closed_at": "2027-01-01T21:56:02Z", "is_opening": false, "former_setting": null}';

ALTER DATABASE released SET default_transaction_read_only=on;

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
CREATE PUBLICATION everything_reverse FOR ALL TABLES WITH (publish = 'insert, update, delete, truncate');

SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released', '54cec8eb-1e23-4a41-bed5-f228b896de24', 'ready', '7725264720613579483', 'released', 'released', 'released_topic', true, '0/389DF20', '2026-12-31 00:57:14.151483+00', NULL, NULL, NULL, NULL, 'e88998bc-7ea2-4bd7-8749-2a67ae44c88c', 'pausing', '2026-12-31 00:57:42.202411+00', false, '/etc/walbraid/walbraid.toml', '/etc/walbraid/walbraid.reverse.toml', '{}', 1, NULL, NULL, NULL, NULL, NULL, NULL, '{}', '{}', '{public}', NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', '021a6d92-c274-4bda-bc5a-11843443a4a9', false, false, 19616, 'f4db7099-4106-c99a-1611-98c51ce14cbe', '0/389DFD0', 0, 0, 0, '2026-12-31 00:57:14.795415+00', '2026-12-31 00:57:20.904582+00', '2026-12-31 00:57:21.652222+00', NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 3, '41b73c7a-130c-4c06-9577-0e517005a2bd', 'idle', '2026-12-31 00:57:43.208363+00', NULL, NULL, '0/389E170', '0/389E170', '0/3AF23A0', '2026-12-31 00:57:22.713284+00', 1, 'host:17816', '2026-12-31 00:57:43.212625+00', 'walbraid_50000_released_54cec8eb-1e23-4a41-bed5-f228b896de24_0_anchor_18880', NULL, NULL, '2026-12-31 00:57:43.208363+00', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 7725264721554827312, 1001);
INSERT INTO walbraid.explained VALUES (1, '2026-12-31 00:57:18.898811+00', '{"lanes": {"waits": [], "routed": []}, "units": 1, "reruns": {}, "serial": [], "tables": [], "busy_us": 14387, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 1, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 14387}', '2026-12-31 00:57:26.987532+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c35393336373332302c313739383637383633393936353831315d2c226c6173745f6f6964223a31383231362c227075626c69636174696f6e73223a5b7b226f6964223a31383232322c226e616d65223a2265766572797468696e67222c2273657474696e6773223a2d383931363532333439333737383438313437332c22786964223a3836317d5d2c226d656d62657273223a5b7b226f6964223a31383231362c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31383232322c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31383231362c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3836312c2269735f6f726967696e616c223a747275652c2269735f626c616e6b223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223138323136223a31393631367d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d', NULL, NULL);
INSERT INTO walbraid.progress VALUES (1, '0/389E170', 1, 2564206411304054104);
INSERT INTO walbraid.version VALUES (true, 6, '2026-12-31 00:57:12.621707+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 2, true);
RESET session_replication_role;

SELECT pg_replication_origin_create('walbraid_50000_released_54cec8eb-1e23-4a41-bed5-f228b896de24_0_0');
SELECT pg_replication_origin_advance('walbraid_50000_released_54cec8eb-1e23-4a41-bed5-f228b896de24_0_0', '0/389E170');
SELECT pg_replication_origin_create('walbraid_50000_released_54cec8eb-1e23-4a41-bed5-f228b896de24_0_anchor');
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (19616, 'public.item');

\ir ../in-place.sql

SELECT pg_create_logical_replication_slot('released_reverse', 'pgoutput', false, false, true);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/3C53E58' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released_reverse', '0/3C4FAC8');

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

SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released', 'df217c4f-fd34-4aa1-b33f-5458d7ab89f3', 'ready', '7725264720613579483', 'released', 'released', 'released_topic', true, '0/3C24C78', '2026-12-31 00:58:44.003412+00', NULL, NULL, 'switched', NULL, '5985abfe-d810-4a25-b11c-d5bfce850aba', 'resumed', '2026-12-31 00:58:52.62703+00', false, NULL, NULL, '{}', 1, '0/3C25E70', '0/419FDD0', NULL, NULL, NULL, NULL, '{}', '{}', '{public}', NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', '67a16246-136d-476d-9ede-ac398e473ed6', false, false, 21169, '618e89dc-ba48-ca92-9c72-9b41374e30d4', '0/3C24D28', 0, 0, 0, '2026-12-31 00:58:44.303342+00', '2026-12-31 00:58:46.793049+00', '2026-12-31 00:58:47.100768+00', NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 9223372036854775807, '4a885b3f-4ad7-4a4f-bdbd-7b65abea7dc2', 'running', '2026-12-31 00:58:47.246567+00', NULL, NULL, '0/3C24EB0', '0/3C24EB0', '0/3C25F30', '2026-12-31 00:58:47.483827+00', 1, 'host:22854', '2026-12-31 00:58:52.547019+00', 'walbraid_50000_released_df217c4f-fd34-4aa1-b33f-5458d7ab89f3_0_anchor_20433', NULL, NULL, '2026-12-31 00:58:47.246567+00', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 7725264721554827312, 1170);
INSERT INTO walbraid.explained VALUES (1, '2026-12-31 00:58:45.958205+00', '{"lanes": {"waits": [], "routed": []}, "units": 1, "reruns": {}, "serial": [], "tables": [], "busy_us": 2134, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 1, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 2134}', '2026-12-31 00:58:48.277497+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c36333036353230382c313739383637383732363236323333315d2c226c6173745f6f6964223a31393030302c227075626c69636174696f6e73223a5b7b226f6964223a31393030362c226e616d65223a2265766572797468696e67222c2273657474696e6773223a2d333236313039393839303431373030313737312c22786964223a3931307d5d2c226d656d62657273223a5b7b226f6964223a31393030302c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31393030362c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31393030302c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3931302c2269735f6f726967696e616c223a747275652c2269735f626c616e6b223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223139303030223a32313136397d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d', NULL, NULL);
INSERT INTO walbraid.progress VALUES (1, '0/3C24EB0', 1, 2564206411304054104);
INSERT INTO walbraid.version VALUES (true, 6, '2026-12-31 00:58:43.544485+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 2, true);
RESET session_replication_role;

SELECT pg_replication_origin_create('walbraid_50000_released_df217c4f-fd34-4aa1-b33f-5458d7ab89f3_0_0');
SELECT pg_replication_origin_advance('walbraid_50000_released_df217c4f-fd34-4aa1-b33f-5458d7ab89f3_0_0', '0/3C24EB0');
SELECT pg_replication_origin_create('walbraid_50000_released_df217c4f-fd34-4aa1-b33f-5458d7ab89f3_0_anchor');
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (21169, 'public.item');

\ir ../in-place.sql

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/41EB870' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

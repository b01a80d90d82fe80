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
INSERT INTO walbraid.streams VALUES ('released', 'b5a9c2bb-6509-4a42-b04d-c2e6b738afd8', 'ready', '7724674807753826489', 'released', 'released', 'walbraid.released', true, '0/2469150', '2026-12-29 10:44:53.539568+00', NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', '1a050e38-89d5-4c59-8a88-43bf6c06c771', false, false, 17877, '8a5119e7-0315-0169-2f56-a042a52e6f17', '0/2469188', 0, 0, 0, '2026-12-29 10:44:54.475761+00', '2026-12-29 10:44:56.506574+00', '2026-12-29 10:44:57.228369+00', NULL, 0, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 9223372036854775807, '06c69f9d-e733-483e-9d05-1dc850599dfc', 'running', '2026-12-29 10:44:57.353168+00', NULL, NULL, '0/2469298', '0/2469298', '0/25F5890', '2026-12-29 10:44:57.844263+00', 1, 'host:29000', '2026-12-29 10:45:08.612791+00', NULL, NULL, NULL);
INSERT INTO walbraid.explained VALUES (1, '2026-12-29 10:44:55.310189+00', '{"lanes": {"waits": [], "routed": []}, "units": 1, "reruns": {}, "serial": [], "tables": [], "busy_us": 7376, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 1, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 7376}', '2026-12-29 10:44:59.392222+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c33383137393135322c313739383534313039353830373238385d2c226c6173745f6f6964223a31363532342c227075626c69636174696f6e73223a5b7b226f6964223a31363533302c226e616d65223a2265766572797468696e67222c2273657474696e6773223a2d343933393834323633323437363739383536302c22786964223a3739317d5d2c226d656d62657273223a5b7b226f6964223a31363532342c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31363533302c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363532342c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3739302c2269735f6f726967696e616c223a747275652c2269735f626c616e6b223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223136353234223a31373837377d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d');
INSERT INTO walbraid.progress VALUES (1, '0/2469298', 1, 2564206411304054104);
INSERT INTO walbraid.version VALUES (true, 5, '2026-12-29 10:44:53.051105+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 1, true);
RESET session_replication_role;
-- Replication origins belong to the cluster, so pg_dump omits them.
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_b5a9c2bb-6509-4a42-b04d-c2e6b738afd8_0_0') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_b5a9c2bb-6509-4a42-b04d-c2e6b738afd8_0_anchor') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
-- The OIDs that the tables had. The rows above refer to them.
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (17877, 'public.item');

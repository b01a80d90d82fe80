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
CREATE TABLE public.stock (
    id integer NOT NULL,
    tags text[],
    amount numeric,
    counted date
);

ALTER TABLE ONLY public.stock
    ADD CONSTRAINT stock_pkey PRIMARY KEY (id);
SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released', 'f4b88f80-057e-4024-85ea-671c6e7e821b', 'ready', '7724675709715831260', 'released', 'released', 'walbraid.released', true, '0/1B893C8', '2026-12-29 10:46:59.406218+00', NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'stock', 'initial', 'pending', '480704d6-ab03-4039-98be-e101e5b70771', true, false, 16385, NULL, NULL, 0, 0, NULL, '2026-12-29 10:47:00.013559+00', NULL, NULL, NULL, 0, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 1, 'db6539cc-2748-4877-9373-9c0ad6ab5f19', 'idle', '2026-12-29 10:47:01.158999+00', NULL, NULL, '0/1B893C8', '0/1B893C8', '0/1B893C8', NULL, 0, 'host:9858', '2026-12-29 10:47:01.164261+00', NULL, NULL, NULL);
INSERT INTO walbraid.explained VALUES (1, '2026-12-29 10:47:00.225653+00', '{"lanes": {"waits": [], "routed": []}, "units": 0, "reruns": {}, "serial": [], "tables": [], "busy_us": 0, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 0, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": null}', '2026-12-29 10:47:01.16557+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c32383837333631362c313739383534313231393735373131385d2c226c6173745f6f6964223a31363338352c227075626c69636174696f6e73223a5b7b226f6964223a31363339332c226e616d65223a2265766572797468696e67222c2273657474696e6773223a353030353032393336343037333539313236382c22786964223a3736347d5d2c226d656d62657273223a5b7b226f6964223a31363338352c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a2273746f636b227d2c22726f75746573223a5b5b31363339332c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363338352c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3736332c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a322c226e616d65223a2274616773222c226b696e64223a225f74657874222c22786964223a3736332c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a332c226e616d65223a22616d6f756e74222c226b696e64223a226e756d65726963222c22786964223a3736332c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a342c226e616d65223a22636f756e746564222c226b696e64223a2264617465222c22786964223a3736332c2269735f6f726967696e616c223a747275657d5d2c226c6173745f636f6c756d6e223a347d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223136333835223a31363338357d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d');
INSERT INTO walbraid.version VALUES (true, 5, '2026-12-29 10:46:59.194044+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 1, true);
RESET session_replication_role;
-- Replication origins belong to the cluster, so pg_dump omits them.
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_f4b88f80-057e-4024-85ea-671c6e7e821b_0_0') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_f4b88f80-057e-4024-85ea-671c6e7e821b_0_anchor') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
-- The OIDs that the tables had. The rows above refer to them.
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (16385, 'public.stock');

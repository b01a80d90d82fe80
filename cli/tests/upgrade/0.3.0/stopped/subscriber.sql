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
    name text DEFAULT 'local'::text,
    amount integer,
    added integer DEFAULT 7
);
CREATE TABLE public.stock (
    id integer NOT NULL,
    tags text[],
    amount numeric,
    counted date
);
INSERT INTO public.item VALUES (1, 'one', 1, 7);
INSERT INTO public.item VALUES (2, 'twö', 2, 7);
INSERT INTO public.item VALUES (9, 'local', 0, 7);

ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.stock
    ADD CONSTRAINT stock_pkey PRIMARY KEY (id);
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE walbraid.former_labels (
    enum_value oid NOT NULL,
    label text NOT NULL,
    renamed_at timestamp with time zone DEFAULT now() NOT NULL
);

ALTER TABLE ONLY walbraid.former_labels REPLICA IDENTITY FULL;
CREATE VIEW walbraid.former_labels_writer AS
 SELECT enum_value,
    label,
    renamed_at
   FROM walbraid.former_labels
  WHERE has_table_privilege(('walbraid.lanes'::regclass)::oid, 'UPDATE'::text)
  WITH CASCADED CHECK OPTION;
GRANT SELECT,INSERT,DELETE ON TABLE walbraid.former_labels_writer TO PUBLIC;
SET session_replication_role = replica;
INSERT INTO walbraid.conflicts OVERRIDING SYSTEM VALUE VALUES (1, 'released', '2026-12-29 10:44:18.522666+00', 'insert_exists', 'public', 'item', 'insert', '{"id": "9"}', '{"id": "9", "name": "nine", "added": "7", "amount": "9"}', 779, '0/1BF7A38', '2026-12-29 10:44:17.079997+00', '{"id": "9", "name": "local", "added": "7", "amount": "0"}', 'local', 806, '2026-12-29 10:44:00.113336+00', NULL, 'error', 'stopped', NULL);
INSERT INTO walbraid.streams VALUES ('released', '0ccad812-608d-45d0-a579-f32131968994', 'ready', '7724674807753826489', 'released', 'released', 'walbraid.released', true, '0/1BF40F8', '2026-12-29 10:43:46.761281+00', NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', 'ce0119b3-4280-43f7-89e7-cb3affd410b5', false, false, 16385, '3cfac8a1-647d-2106-b45e-df4a5da66a00', '0/1BF44A0', 2, 51, 2, '2026-12-29 10:43:49.455494+00', '2026-12-29 10:43:52.611391+00', '2026-12-29 10:43:53.358891+00', NULL, 0, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (2, 'released', 'public', 'stock', 'out_of_sync', 'copying', 'ac75bf89-092c-4ac2-bd69-61668bf2ed3c', true, false, 16393, 'f727a626-9dc1-fbc7-db9b-646b149fe3d4', '0/1BF7928', 2, 63, 2, '2026-12-29 10:44:14.70273+00', '2026-12-29 10:44:16.625584+00', NULL, NULL, 0, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.copy_chunks VALUES (2, 0, -416476597626015242, '\x31097bc3a92c4e554c4c7d09302e313432383537313432383537313432383537313409323032362d30312d30310a32095c4e092d3209696e66696e6974790a');
INSERT INTO walbraid.ddl_reports VALUES ('released', 'DRIFT', 'default public.item.name', 'exists only on the subscriber', true, '0/0', '2026-12-29 10:44:10.863223+00');
INSERT INTO walbraid.ddl_state VALUES ('released', '0/1BF7870', '2026-12-29 10:44:14.70273+00');
INSERT INTO walbraid.deferred_ddl VALUES (1, 'released', NULL, NULL, '-- walbraid {"build":{"commit_lsn":29321032,"definition":"USING \"btree\" (\"amount\")","follow_ups":[],"index":{"name":"item_amount","schema":"public"},"parent":null,"table":{"name":"item","schema":"public"},"target":{"name":"item","schema":"public"},"unique":false},"checked_key":null,"uses":[{"name":"item","schema":"public"}]}
DROP INDEX IF EXISTS "public"."item_amount"; CREATE INDEX "item_amount" ON "public"."item" USING "btree" ("amount")', NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 6, 'f4098f43-017a-40c3-80ce-5790fc67a31b', 'stopped', '2026-12-29 10:44:18.508036+00', 'stream "released": transaction 779, committed at 0/1BF7A38, finished at 0/1BF7A68, cannot be applied: conflict detected on relation "public.item": conflict=insert_exists: duplicate key value violates unique constraint "item_pkey"
DETAIL:  Relation: "public"."item". Constraint: "item_pkey". SQLSTATE: 23505.
HINT:  If the publisher was migrated first, run `walbraid schema apply`. `walbraid conflicts` shows the row. Fix it on the subscriber or set conflicts.insert_exists, and restart the consumer. To discard transaction 779, run: walbraid skip --lsn 0/1BF7A38', 'row-refused', '0/1BF78F0', '0/1BF78F0', '0/1BF7928', '2026-12-29 10:44:14.652117+00', 4, 'host:23553', '2026-12-29 10:44:18.536308+00', NULL, NULL, NULL);
INSERT INTO walbraid.explained VALUES (1, '2026-12-29 10:43:50.863899+00', '{"lanes": {"waits": [], "routed": []}, "units": 5, "reruns": {"shape": 1}, "serial": [], "tables": [], "busy_us": 24058, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 5, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 7837}', '2026-12-29 10:44:18.539214+00');
INSERT INTO walbraid.failed_transactions VALUES ('released', '0ccad812-608d-45d0-a579-f32131968994', '0/1BF7A38', 779, 0, 'stream "released": transaction 779, committed at 0/1BF7A38, finished at 0/1BF7A68, cannot be applied: conflict detected on relation "public.item": conflict=insert_exists: duplicate key value violates unique constraint "item_pkey"', '2026-12-29 10:44:18.51306+00', NULL);
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c32393332353535322c313739383534313035353238313338375d2c226c6173745f6f6964223a31363430382c227075626c69636174696f6e73223a5b7b226f6964223a31363430312c226e616d65223a2265766572797468696e67222c2273657474696e6773223a363136323739333936353730353135393430362c22786964223a3736357d5d2c226d656d62657273223a5b7b226f6964223a31363338352c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31363430312c323437373632323838393636373937303934315d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a22756e6b6e6f776e222c2266696c65223a31363338352c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3736332c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a322c226e616d65223a226e616d65222c226b696e64223a2274657874222c22786964223a3736332c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a332c226e616d65223a22616d6f756e74222c226b696e64223a22696e7434222c22786964223a3736332c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a342c226e616d65223a226164646564222c226b696e64223a22696e7434222c22786964223a3737312c226861735f6d697373696e67223a747275657d5d2c226c6173745f636f6c756d6e223a347d2c7b226f6964223a31363339332c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a2273746f636b227d2c22726f75746573223a5b5b31363430312c2d313935313139303636323432323034373039365d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a22776974685f726f7773222c2266696c65223a31363339332c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3736342c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a322c226e616d65223a2274616773222c226b696e64223a225f74657874222c22786964223a3736342c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a332c226e616d65223a22616d6f756e74222c226b696e64223a226e756d65726963222c22786964223a3736342c2269735f6f726967696e616c223a747275657d2c7b226e756d626572223a342c226e616d65223a22636f756e746564222c226b696e64223a2264617465222c22786964223a3736342c2269735f6f726967696e616c223a747275657d5d2c226c6173745f636f6c756d6e223a347d5d2c22646973706c61636564223a5b5d2c2263617074757265223a3437353936393733303033323839323736392c22747261696c73223a5b5b302c2d313037353930313730362c305d2c5b31363338352c3431373730363230312c2d313438303732353235385d2c5b31363339332c313238333337363538322c2d313333323032363133375d5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223136333835223a31363338352c223136333933223a31363339337d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d');
INSERT INTO walbraid.progress VALUES (1, '0/1BF67B8', 1, 2564206411304054104);
INSERT INTO walbraid.progress VALUES (1, '0/1BF67B8', 1, 2564206411304054104);
INSERT INTO walbraid.progress VALUES (1, '0/1BF78F0', 1, 2564206411304054104);
INSERT INTO walbraid.progress VALUES (1, '0/1BF78F0', 1, 2564206411304054104);
INSERT INTO walbraid.version VALUES (true, 5, '2026-12-29 10:43:46.199092+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 2, true);
RESET session_replication_role;
-- Replication origins belong to the cluster, so pg_dump omits them.
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_0ccad812-608d-45d0-a579-f32131968994_0_0') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_0ccad812-608d-45d0-a579-f32131968994_0_anchor') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
-- The OIDs that the tables had. The rows above refer to them.
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (16385, 'public.item');
INSERT INTO dumped VALUES (16393, 'public.stock');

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

SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released', 'fdf480cd-666a-42f7-b818-d1d4f547cb12', 'ready', '7725264720613579483', 'released', 'released', 'released_topic', true, '0/3BFB3C0', '2026-12-31 00:58:13.536049+00', NULL, NULL, NULL, NULL, '7bb0db58-61b4-4859-b115-130551ed484a', 'abandoning', '2026-12-31 00:58:26.207988+00', true, NULL, NULL, '{unlogged}', 1, NULL, NULL, NULL, NULL, NULL, NULL, '{}', '{}', '{public}', NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', '4742b896-5538-4d0a-9242-7b8cd6590b29', false, false, 20394, '8a33c4cb-ccfb-dbb7-843b-3cd41166297d', '0/3BFB470', 0, 0, 0, '2026-12-31 00:58:13.97333+00', '2026-12-31 00:58:17.293005+00', '2026-12-31 00:58:18.143798+00', NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 3, '868d3419-733f-42da-8a52-109ede4ffb1a', 'idle', '2026-12-31 00:58:26.368785+00', NULL, NULL, '0/3BFB5F8', '0/3BFB5F8', '0/3BFC148', '2026-12-31 00:58:18.863487+00', 1, 'host:21397', '2026-12-31 00:58:26.375096+00', 'walbraid_50000_released_fdf480cd-666a-42f7-b818-d1d4f547cb12_0_anchor_19658', NULL, NULL, '2026-12-31 00:58:26.368785+00', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 7725264721554827312, 1084);
INSERT INTO walbraid.explained VALUES (1, '2026-12-31 00:58:16.060886+00', '{"lanes": {"waits": [], "routed": []}, "units": 1, "reruns": {}, "serial": [], "tables": [], "busy_us": 3020, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 1, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 3020}', '2026-12-31 00:58:23.317676+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c36323839353136302c313739383637383639363632303331375d2c226c6173745f6f6964223a31383939332c227075626c69636174696f6e73223a5b7b226f6964223a31383939392c226e616d65223a2265766572797468696e67222c2273657474696e6773223a373030373038383432383035323636313036322c22786964223a3839367d5d2c226d656d62657273223a5b7b226f6964223a31383939332c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31383939392c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31383939332c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3839362c2269735f6f726967696e616c223a747275652c2269735f626c616e6b223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223138393933223a32303339347d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d', NULL, NULL);
INSERT INTO walbraid.progress VALUES (1, '0/3BFB5F8', 1, 2564206411304054104);
INSERT INTO walbraid.version VALUES (true, 6, '2026-12-31 00:58:12.863167+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 2, true);
RESET session_replication_role;

SELECT pg_replication_origin_create('walbraid_50000_released_fdf480cd-666a-42f7-b818-d1d4f547cb12_0_0');
SELECT pg_replication_origin_advance('walbraid_50000_released_fdf480cd-666a-42f7-b818-d1d4f547cb12_0_0', '0/3BFB5F8');
SELECT pg_replication_origin_create('walbraid_50000_released_fdf480cd-666a-42f7-b818-d1d4f547cb12_0_anchor');
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (20394, 'public.item');

\ir ../in-place.sql

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/3F23360' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

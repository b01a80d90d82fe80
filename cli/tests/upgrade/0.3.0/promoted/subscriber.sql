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
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE walbraid.promotions (
    lane_id integer NOT NULL,
    complete_lsn pg_lsn,
    complete_time timestamp with time zone,
    reached_lsn pg_lsn,
    transactions_beyond bigint,
    is_short_of_target boolean,
    is_finished boolean DEFAULT false NOT NULL,
    target_lsn pg_lsn,
    target_time_us bigint
);
ALTER TABLE ONLY walbraid.promotions
    ADD CONSTRAINT promotions_pkey PRIMARY KEY (lane_id);
ALTER TABLE ONLY walbraid.promotions
    ADD CONSTRAINT promotions_lane_id_fkey FOREIGN KEY (lane_id) REFERENCES walbraid.lanes(id) ON DELETE CASCADE;
SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released', '24456e32-806e-4f15-8cf3-f55e99be3552', 'ready', '7724674807753826489', 'released', 'released', 'walbraid.released', true, '0/2030600', '2026-12-29 10:44:37.511864+00', NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', 'c1e8c9d7-f099-46f5-92b0-2deb9efd793e', false, false, 17138, '9a6db624-24d1-3bd9-e125-d24d2a6a3351', '0/2030638', 0, 0, 0, '2026-12-29 10:44:38.757785+00', '2026-12-29 10:44:40.504322+00', '2026-12-29 10:44:41.510377+00', NULL, 0, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 9223372036854775807, 'b4d1bb40-c584-407a-9910-572280d726b3', 'stopped', '2026-12-29 10:44:47.403538+00', 'the subscriber of stream "released" has been promoted
DETAIL:  It takes its own writes, so no consumer may apply the publisher''s.
HINT:  After "walbraid cutover --reverse", follow that command''s output. Otherwise remove the stream with "walbraid teardown". To discard the subscriber''s writes and follow the publisher again, run "walbraid resync --all".', 'lane-owned-elsewhere', '0/2030748', '0/2030748', '0/2030780', '2026-12-29 10:44:42.53626+00', 1, 'host:28161', '2026-12-29 10:44:47.403538+00', NULL, NULL, 0);
INSERT INTO walbraid.explained VALUES (1, '2026-12-29 10:44:45.279664+00', '{"lanes": {"waits": [], "routed": []}, "units": 0, "reruns": {}, "serial": [], "tables": [], "busy_us": 0, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 0, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": null}', '2026-12-29 10:44:45.992465+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c33333735323537362c313739383534313037393933373439345d2c226c6173745f6f6964223a31363531362c227075626c69636174696f6e73223a5b7b226f6964223a31363532322c226e616d65223a2265766572797468696e67222c2273657474696e6773223a2d383433363931363437343037363730333837382c22786964223a3738367d5d2c226d656d62657273223a5b7b226f6964223a31363531362c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31363532322c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31363531362c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a3738352c2269735f6f726967696e616c223a747275652c2269735f626c616e6b223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223136353136223a31373133387d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d');
INSERT INTO walbraid.progress VALUES (1, '0/2030748', 1, 2564206411304054104);
INSERT INTO walbraid.promotions VALUES (1, '0/2030748', '2026-12-29 10:44:42.53626+00', '0/2030780', 0, false, true, NULL, NULL);
INSERT INTO walbraid.version VALUES (true, 5, '2026-12-29 10:44:37.00617+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 1, true);
RESET session_replication_role;
-- Replication origins belong to the cluster, so pg_dump omits them.
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_24456e32-806e-4f15-8cf3-f55e99be3552_0_0') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
SELECT pg_catalog.pg_replication_origin_create('walbraid_' || oid || '_released_24456e32-806e-4f15-8cf3-f55e99be3552_0_anchor') FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database();
-- The OIDs that the tables had. The rows above refer to them.
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (17138, 'public.item');

\ir ../schema.sql

CREATE TABLE public.item (
    id integer NOT NULL
);
INSERT INTO public.item VALUES (1);
INSERT INTO public.item VALUES (2);
ALTER TABLE ONLY public.item
    ADD CONSTRAINT item_pkey PRIMARY KEY (id);

SET session_replication_role = replica;
INSERT INTO walbraid.streams VALUES ('released', 'fcac798b-23e4-417f-abef-18dd7069dfc7', 'ready', '7727315565877858577', 'released', 'released', 'released_topic', true, '0/3000190', '2027-01-05 13:30:59.769624+00', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, '{}', '{}', '{public}', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
INSERT INTO walbraid.table_sync VALUES (1, 'released', 'public', 'item', 'initial', 'ready', 'c17bb821-5d70-44d0-ab8a-d518a3b9878f', false, false, 16384, 'b48a3ee9-5c69-752e-941f-d93264abc9bf', '0/3000240', 0, 0, 0, '2027-01-05 13:31:00.704639+00', '2027-01-05 13:31:01.294503+00', '2027-01-05 13:31:01.563979+00', NULL, 0, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, false, '{}', '{}', '{}', NULL, NULL, '0/0');
INSERT INTO walbraid.lanes OVERRIDING SYSTEM VALUE VALUES (1, 'released', 0, 3, 'a363f96a-eb83-4598-bc04-a1cb1f77dd3c', 'idle', '2027-01-05 13:31:02.756414+00', NULL, NULL, '0/30003C8', '0/30003C8', '0/3000AA8', '2027-01-05 13:31:01.787546+00', 1, 'vm:25630', '2027-01-05 13:31:02.756985+00', 'walbraid_50000_released_fcac798b-23e4-417f-abef-18dd7069dfc7_0_anchor_16423', NULL, NULL, '2027-01-05 13:31:02.756414+00', NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, 7727315562578593544, 764, 'host port 5432', '2027-01-05 13:30:56.270794+00', 'released', 50000);
INSERT INTO walbraid.explained VALUES (1, '2027-01-05 13:31:00.87505+00', '{"lanes": {"waits": [], "routed": [], "slow_tables": []}, "units": 1, "reruns": {}, "serial": [], "tables": [], "busy_us": 947, "workers": 1, "transactions": {"serial": 0, "BARRIER": 0, "UNKNOWN": 0, "CONFLICT": 0, "in_order": 1, "NO_CONFLICT": 0, "behind_alone": 0}, "transaction_us": 947}', '2027-01-05 13:31:02.758053+00');
INSERT INTO walbraid.inventories VALUES ('released', '\x7b22696e76656e746f7279223a7b2274616b656e223a5b312c35303333323136382c313739393135353836313032353738365d2c226c6173745f6f6964223a31373030312c227075626c69636174696f6e73223a5b7b226f6964223a31373030372c226e616d65223a2265766572797468696e67222c2273657474696e6773223a323435393039353136373936393731313132372c22786964223a313530307d5d2c226d656d62657273223a5b7b226f6964223a31373030312c227461626c65223a7b22736368656d61223a227075626c6963222c226e616d65223a226974656d227d2c22726f75746573223a5b5b31373030372c2d343531333431343731353739373935323631395d5d2c22646566696e6974696f6e223a343035323035393431373934363031383732362c22656e747279223a2263726561746564222c2266696c65223a31373030312c227472756e63617465645f6279223a302c2273746f72616765223a226f74686572222c22636f6c756d6e73223a5b7b226e756d626572223a312c226e616d65223a226964222c226b696e64223a22696e7434222c22786964223a313530302c2269735f6f726967696e616c223a747275652c2269735f626c616e6b223a747275657d5d2c226c6173745f636f6c756d6e223a317d5d2c22646973706c61636564223a5b5d2c226461746162617365223a2272656c6561736564227d2c22636f70696573223a7b223137303031223a31363338347d2c2272657469726564223a5b5d2c22636f6c756d6e73223a7b22676f6e65223a7b7d2c2272657479706564223a7b7d7d7d', NULL, NULL);
INSERT INTO walbraid.progress VALUES (1, '0/30003C8', 1, 2564206411304054104);
INSERT INTO walbraid.scrubs VALUES ('released', NULL, '{}', '{}', 1, 0, '2027-01-05 13:31:02.711931+00', NULL, NULL, true);
INSERT INTO walbraid.version VALUES (true, 8, '2027-01-05 13:30:59.58599+00');
SELECT pg_catalog.setval('walbraid.conflicts_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.deferred_ddl_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.lanes_id_seq', 1, true);
SELECT pg_catalog.setval('walbraid.skipped_changes_id_seq', 1, false);
SELECT pg_catalog.setval('walbraid.table_sync_id_seq', 1, true);
RESET session_replication_role;

SELECT pg_replication_origin_create('walbraid_50000_released_fcac798b-23e4-417f-abef-18dd7069dfc7_0_anchor');
SELECT pg_replication_origin_create('walbraid_50000_released_fcac798b-23e4-417f-abef-18dd7069dfc7_0_0');
SELECT pg_replication_origin_advance('walbraid_50000_released_fcac798b-23e4-417f-abef-18dd7069dfc7_0_0', '0/30003C8');
CREATE TEMPORARY TABLE dumped (relation oid, restored regclass);
INSERT INTO dumped VALUES (16384, 'public.item');

\ir ../in-place.sql

\ir ../../0.4.0/in-place.sql

\ir ../../0.5.0/in-place.sql

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/1A09E80' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

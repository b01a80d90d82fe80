DO $$ BEGIN
    WHILE pg_current_xact_id() < '1500' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 17000 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.item (id int PRIMARY KEY);
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

INSERT INTO public.item VALUES (1);

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/3000AD8' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/3000AA8');

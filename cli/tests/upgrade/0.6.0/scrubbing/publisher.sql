DO $$ BEGIN
    WHILE pg_current_xact_id() < '5000' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 21000 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.large (id int PRIMARY KEY, name text);
    CREATE TABLE public.small (id int PRIMARY KEY, name text);
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

INSERT INTO public.large SELECT id, repeat('x', 60) FROM generate_series(1, 15000) id;

INSERT INTO public.small VALUES (1, 'one');
INSERT INTO public.small VALUES (2, 'two');
INSERT INTO public.small VALUES (3, 'three');

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/7000370' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/7000340');

DO $$ BEGIN
    WHILE pg_current_xact_id() < '3000' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 19000 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.item (id int PRIMARY KEY, name text);
    CREATE TABLE public.other (id int PRIMARY KEY, name text);
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

INSERT INTO public.item VALUES (1, 'held');
INSERT INTO public.item VALUES (3, 'three');
INSERT INTO public.item VALUES (4, 'four');
INSERT INTO public.other VALUES (2, 'two');
INSERT INTO public.other VALUES (1, 'later');

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, false);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/5000938' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/5000938');

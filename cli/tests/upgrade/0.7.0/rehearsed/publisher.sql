DO $$ BEGIN
    WHILE pg_current_xact_id() < '4900' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 21200 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.item (id int PRIMARY KEY);
    CREATE TABLE public.slow (id int PRIMARY KEY, n numeric);
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

INSERT INTO public.item VALUES (1);
INSERT INTO public.slow SELECT n, n * 1e131000 FROM generate_series(1, 25000) n;

\ir ../capture.sql

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, true);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/9104E50' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/9104E50');

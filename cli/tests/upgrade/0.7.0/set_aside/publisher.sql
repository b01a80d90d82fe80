CREATE ROLE app;
ALTER DATABASE released OWNER TO app;

DO $$ BEGIN
    WHILE pg_current_xact_id() < '4000' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 20100 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.orders (id int PRIMARY KEY, total int, note text);
    ALTER TABLE public.orders OWNER TO app;
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

INSERT INTO public.orders VALUES (1, 10, 'kept');

\ir ../capture.sql

DO $$ BEGIN
    WHILE pg_current_xact_id() < '4300' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 20500 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    SET LOCAL ROLE app;
    ALTER TABLE public.orders DROP note;
END $$;

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, true);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/7122150' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/7122120');

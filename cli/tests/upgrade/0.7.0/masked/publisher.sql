DO $$ BEGIN
    WHILE pg_current_xact_id() < '3400' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 19400 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.users (
        id int PRIMARY KEY, name text, password text, card text, phone text, email text);
    ALTER TABLE public.users REPLICA IDENTITY FULL;
    CREATE TABLE public.sessions (id int PRIMARY KEY, token text);
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

\ir ../capture.sql

INSERT INTO public.users VALUES (1, 'exported', 'classified', 'classified', '555classified', 'classified');

INSERT INTO public.users VALUES (2, 'pending', 'classified', 'classified', '555classified', 'classified');
INSERT INTO public.sessions VALUES (2, 'classified');

DO $$ BEGIN
    WHILE pg_current_xact_id() < '3700' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 19800 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    ALTER TABLE public.users RENAME password TO secret;
    ALTER TABLE public.users RENAME email TO address;
    ALTER TABLE public.sessions RENAME TO visits;
END $$;

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, true);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/611A480' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/611A480');

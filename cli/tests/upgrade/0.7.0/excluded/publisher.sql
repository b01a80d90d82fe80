DO $$ BEGIN
    WHILE pg_current_xact_id() < '1000' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 16600 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    CREATE TABLE public.users (id int PRIMARY KEY, name text, password text);
    CREATE TABLE public.sessions (id int PRIMARY KEY, token text);
    CREATE TABLE public.audit (id int PRIMARY KEY);
    CREATE PUBLICATION everything FOR ALL TABLES;
END $$;

INSERT INTO public.users VALUES (1, 'copied', 'classified');
INSERT INTO public.sessions VALUES (1, 'classified');

\ir ../capture.sql

DO $$ BEGIN
    WHILE pg_current_xact_id() < '1300' LOOP COMMIT; END LOOP;
    WHILE lo_create(0) < 17000 LOOP END LOOP;
    PERFORM lo_unlink(oid) FROM pg_largeobject_metadata;
    ALTER TABLE public.users RENAME password TO secret;
    ALTER TABLE public.sessions RENAME TO visits;
    DROP TABLE public.audit;
END $$;

INSERT INTO public.users VALUES (2, 'pending', 'classified');
INSERT INTO public.visits VALUES (2, 'classified');

SELECT pg_create_logical_replication_slot('released', 'pgoutput', false, false, true);

DO $$ BEGIN WHILE pg_current_wal_lsn() < '0/2115DD8' LOOP
    PERFORM pg_create_restore_point('filler'), pg_switch_wal();
END LOOP; END $$;

SELECT pg_replication_slot_advance('released', '0/2115DD8');

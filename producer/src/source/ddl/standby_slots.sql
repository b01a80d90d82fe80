-- Records that a stream's slot is on a standby, where this server cannot see it, or removes that
-- record. The record is an enum with the slot's name as its label. Unlike a row of the shadow, it
-- survives a crash and reaches the standbys. Each slot has its own type, so streams never wait for
-- each other.
CREATE OR REPLACE FUNCTION walbraid_ddl.record_standby_slot(slot name, is_present boolean)
RETURNS void LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning SET jit = off AS $$
DECLARE
    enum text := 'walbraid_ddl.standby_slot_' || left(encode(sha256(namesend(slot)), 'hex'), 32);
BEGIN
    IF is_present THEN
        EXECUTE format('CREATE TYPE %s AS ENUM (%L)', enum, slot);
    ELSE
        EXECUTE format('DROP TYPE IF EXISTS %s', enum);
    END IF;
EXCEPTION WHEN duplicate_object OR unique_violation THEN
    -- The slot is already recorded.
END
$$;


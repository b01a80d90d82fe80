-- Version 6: managed servers let their administrator's role create event triggers, although it is
-- no superuser. So the owner of the schema and of the trigger's function also tries it.

CREATE OR REPLACE FUNCTION walbraid.watch_commands() RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF walbraid.is_two_way()
        AND NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'walbraid_track_tables')
        AND (
            SELECT bool_and(rolsuper) OR count(*) = 1 FROM pg_roles
            WHERE rolname = current_user OR oid IN (
                SELECT nspowner FROM pg_namespace WHERE nspname = 'walbraid'
                UNION SELECT proowner FROM pg_proc
                WHERE oid = 'walbraid.track_after_command'::regproc))
    THEN
        CREATE EVENT TRIGGER walbraid_track_tables ON ddl_command_end
            WHEN tag IN ('CREATE TABLE', 'CREATE TABLE AS', 'SELECT INTO', 'ALTER TABLE',
                'CREATE SCHEMA', 'CREATE PUBLICATION', 'ALTER PUBLICATION')
            EXECUTE FUNCTION walbraid.track_after_command();
        ALTER EVENT TRIGGER walbraid_track_tables ENABLE ALWAYS;
    END IF;
EXCEPTION WHEN insufficient_privilege OR unique_violation OR duplicate_object THEN
    -- The role may not, or another stream's consumer was faster.
END
$$;

-- walbraid.watch_commands() creates its event trigger only for a superuser. Managed servers also let
-- their administrator's role do so, so the owner of the schema and of the function tries it.
DO $$
BEGIN
    IF walbraid.is_two_way()
        AND NOT EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'walbraid_track_tables')
        AND EXISTS (
            SELECT FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
            WHERE p.oid = 'walbraid.track_after_command'::regproc
                AND nspowner = proowner AND pg_get_userbyid(proowner) = current_user)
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

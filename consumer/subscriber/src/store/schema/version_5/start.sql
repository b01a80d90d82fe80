-- Version 5: an upgrade by a superuser left the functions of version 4 with that role. The owner of
-- the tables can neither replace them nor take them over.
DO $$
DECLARE
    other regrole := (
        SELECT proowner FROM pg_proc
        WHERE oid = 'walbraid.track_delete'::regproc AND NOT pg_has_role(proowner, 'USAGE'));
BEGIN
    IF other IS NOT NULL THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('functions in schema "walbraid" belong to role %s', other),
            HINT = '`walbraid check` prints the SQL that returns them to the owner of the schema. '
                'Run it as a superuser, and then run `walbraid setup` again.';
    END IF;
END
$$;

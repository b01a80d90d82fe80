-- Version 6: every object gets the owner of walbraid.lanes, whoever runs the upgrade. Otherwise that
-- owner could put a trigger on a table, and run it through another role's SECURITY DEFINER function.
-- An object of a less privileged role is not walbraid's, and must not gain the owner's privileges.
DO $$
DECLARE
    item text;
    owner regrole := (SELECT relowner FROM pg_class WHERE oid = 'walbraid.lanes'::regclass);
BEGIN
    FOR item IN
        SELECT CASE relkind WHEN 'c' THEN 'TYPE ' ELSE 'TABLE ' END || oid::regclass::text
        FROM pg_class
        WHERE relnamespace = 'walbraid'::regnamespace AND relkind IN ('r', 'v', 'c')
            AND relowner <> owner AND pg_has_role(relowner, owner, 'MEMBER')
        UNION ALL
        SELECT 'ROUTINE ' || oid::regprocedure::text FROM pg_proc
        WHERE pronamespace = 'walbraid'::regnamespace
            AND proowner <> owner AND pg_has_role(proowner, owner, 'MEMBER')
    LOOP
        EXECUTE format('ALTER %s OWNER TO %s', item, owner);
    END LOOP;
    -- Default privileges may withhold EXECUTE on new functions.
    FOR item IN
        SELECT oid::regprocedure::text FROM pg_proc
        WHERE pronamespace = 'walbraid'::regnamespace AND proowner = owner AND NOT prosecdef
            AND walbraid.is_own_write(xmin) AND proacl IS NOT NULL
    LOOP
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', item);
    END LOOP;
    GRANT EXECUTE ON FUNCTION walbraid.switch_tracking, walbraid.track_after_command TO PUBLIC;
END
$$;

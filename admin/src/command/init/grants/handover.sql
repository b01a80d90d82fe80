    former_owner name := (
        SELECT pg_get_userbyid(relowner) FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace
        WHERE nspname = 'walbraid' AND relname = 'lanes');
    is_borrowed boolean := NOT pg_has_role(former_owner, 'USAGE');
    item text;
BEGIN
IF former_owner IS NULL OR former_owner = state_role OR NOT is_present THEN
    RETURN;
ELSIF EXISTS (SELECT FROM pg_event_trigger WHERE evtname = 'walbraid_track_tables') THEN
    -- The owner of its function could run code as every role.
    RAISE insufficient_privilege USING MESSAGE = 'a two-way stream has an event trigger in it';
END IF;
PERFORM set_config('walbraid.installs', 'on', true);
IF is_borrowed THEN
    EXECUTE format('GRANT %I TO %I', former_owner, current_user);
END IF;
IF NOT pg_has_role(former_owner, state_role, 'USAGE') THEN
    EXECUTE format('GRANT %I TO %I', state_role, former_owner);
END IF;
EXECUTE format('ALTER SCHEMA walbraid OWNER TO %I', state_role);
-- An object of a less privileged role is not walbraid's, and must not gain the owner's privileges.
FOR item IN
    SELECT name FROM (
        SELECT CASE relkind WHEN 'c' THEN 'TYPE ' ELSE 'TABLE ' END || oid::regclass::text, relowner
        FROM pg_class WHERE relnamespace = 'walbraid'::regnamespace AND relkind IN ('r', 'v', 'c')
        UNION ALL SELECT 'ROUTINE ' || oid::regprocedure::text, proowner
        FROM pg_proc WHERE pronamespace = 'walbraid'::regnamespace) object (name, owner)
    WHERE pg_has_role(owner, former_owner, 'MEMBER')
LOOP
    EXECUTE format('ALTER %s OWNER TO %I', item, state_role);
END LOOP;
IF is_borrowed THEN
    EXECUTE format('REVOKE %I FROM %I', former_owner, current_user);
END IF;
RAISE NOTICE 'transferred schema "walbraid" from role "%" to role "%"', former_owner, state_role;
EXCEPTION WHEN insufficient_privilege OR invalid_grant_operation THEN
    RAISE WARNING 'schema "walbraid" stays with role "%": %', former_owner, SQLERRM
        USING HINT = 'Use that role in subscriber.url, or run walbraid check for the alternative.';
END;

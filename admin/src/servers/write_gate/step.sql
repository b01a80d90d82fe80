DECLARE
    found_state record;
    kept jsonb;
    is_closed boolean;
    next_setting boolean;
    other_pid integer;
    holder text;
    mark_prefix text;
BEGIN
PERFORM {lock};
IF step IN ('leave', 'return') THEN
    mark_prefix := {mark};
    PERFORM pg_replication_origin_drop(roname) FROM pg_replication_origin
    WHERE starts_with(roname, mark_prefix);
    IF step = 'leave' THEN
        PERFORM pg_replication_origin_create(mark_prefix || stream_name);
    END IF;
    RETURN;
END IF;
SELECT * INTO found_state FROM ({state}) s;
kept := found_state.closure::jsonb;
next_setting := found_state.setting;
is_closed := (found_state.setting AND NOT (kept ->> 'is_opening')::boolean) IS TRUE;
IF kept ? 'revoked' AND (step = 'open' OR NOT is_closed)
    AND (step = 'close' OR kept ->> 'stream' = stream_name)
THEN
    FOR holder IN SELECT rolname FROM pg_roles UNION ALL SELECT 'public' LOOP
        IF kept -> 'revoked' ? holder THEN
            EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I %s', current_database(), holder,
                CASE kept -> 'revoked' ->> holder WHEN 'true' THEN 'WITH GRANT OPTION' END);
        ELSIF kept -> 'granted' ? holder THEN
            EXECUTE format('REVOKE CONNECT ON DATABASE %I FROM %I', current_database(), holder);
        END IF;
    END LOOP;
    kept := kept - 'revoked' - 'granted';
END IF;
IF step = 'close' THEN
    IF stream_name IS NULL OR is_closed AND kept ->> 'stream' <> stream_name THEN
        RAISE object_in_use USING MESSAGE = 'another stream''s switch has closed the database';
    ELSIF is_closed THEN
        RETURN;
    END IF;
    kept := jsonb_build_object('stream', stream_name, 'former_setting', found_state.setting,
        'closed_at', to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS"Z"'),
        'is_opening', false);
    next_setting := true;
ELSIF (kept ->> 'stream' = stream_name) IS NOT TRUE THEN
    RETURN;
ELSIF NOT (is_closed OR (kept ->> 'is_opening')::boolean) THEN
    -- An administrator has opened the database, and its sessions are the application's.
    kept := NULL;
ELSIF step = 'refuse writers' AND is_closed AND NOT kept ? 'revoked' THEN
{refusal}
ELSIF step = 'open' THEN
    IF is_closed THEN
        next_setting := kept ->> 'former_setting';
    END IF;
    kept := kept || '{"is_opening": true}';
ELSIF step = 'end sessions' THEN
    PERFORM pg_stat_clear_snapshot();
    FOR other_pid IN SELECT pid FROM ({sessions}) s LOOP
        BEGIN
            PERFORM pg_terminate_backend(other_pid);
        EXCEPTION WHEN insufficient_privilege THEN
            NULL;
        END;
    END LOOP;
    IF is_closed THEN
        RETURN;
    END IF;
    kept := NULL;
END IF;
IF next_setting IS DISTINCT FROM found_state.setting THEN
    EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only TO %s', current_database(),
        CASE next_setting WHEN true THEN 'on' WHEN false THEN 'off' ELSE 'DEFAULT' END);
END IF;
EXECUTE format('COMMENT ON DATABASE %I IS %L', current_database(),
    concat_ws(E'\n', found_state.own_comment, 'walbraid switch: ' || kept::text));
END;

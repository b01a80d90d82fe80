DECLARE
    found_state record;
    kept jsonb;
    is_closed boolean;
    next_setting boolean;
    other_pid integer;
BEGIN
PERFORM {lock};
SELECT * INTO found_state FROM ({state}) s;
kept := found_state.closure::jsonb;
next_setting := found_state.setting;
is_closed := (found_state.setting AND NOT (kept ->> 'is_opening')::boolean) IS TRUE;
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

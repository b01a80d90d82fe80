IF EXISTS (SELECT FROM pg_roles WHERE rolname = role_name) THEN
    BEGIN
        EXECUTE format('COMMENT ON ROLE %I IS %L', role_name, concat_ws(E'\n',
            nullif(regexp_replace(note, pattern, ''), ''),
            CASE WHEN ledger -> 'scripts' <> '{}' THEN 'walbraid init: ' || ledger::text END));
    EXCEPTION WHEN insufficient_privilege THEN
        RAISE WARNING 'could not store the record for "init --undo": %', SQLERRM;
    END;
END IF;
END;

SELECT pid, usesysid FROM pg_stat_activity
WHERE datname = current_database() AND pid <> pg_backend_pid() AND usesysid IS NOT NULL
    -- The type of another role's process can be hidden.
    AND coalesce(backend_type, 'client backend') = 'client backend'
    AND pid NOT IN (SELECT pid FROM pg_stat_replication
        UNION ALL SELECT pid FROM pg_stat_subscription WHERE pid IS NOT NULL)
    AND (application_name = 'pg_dump' OR usename = session_user AND (
        application_name ~ '^walbraid( |$)'
        OR application_name = nullif(current_setting('application_name'), ''))) IS NOT TRUE

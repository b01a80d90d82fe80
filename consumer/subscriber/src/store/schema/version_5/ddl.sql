-- Version 5: replicated DDL.

-- The last transaction with schema changes. Other lanes reload their mappings when it changes.
CREATE TABLE walbraid.ddl_state (
    stream     text        PRIMARY KEY REFERENCES walbraid.streams ON DELETE CASCADE,
    commit_lsn pg_lsn      NOT NULL,
    applied_at timestamptz NOT NULL DEFAULT clock_timestamp()
);

-- One row for each of the publisher's commands, or part of one, that was not carried.
CREATE TABLE walbraid.ddl_reports (
    stream      text        NOT NULL REFERENCES walbraid.streams ON DELETE CASCADE,
    command     text        NOT NULL,
    object      text        NOT NULL,
    reason      text        NOT NULL,
    is_compared boolean     NOT NULL,
    commit_lsn  pg_lsn      NOT NULL,
    reported_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    PRIMARY KEY (stream, command, object)
);

COMMENT ON COLUMN walbraid.ddl_reports.is_compared IS
    'walbraid schema diff shows the effect, so the report is settled once it finds no difference';

DO $$
DECLARE
    item text;
BEGIN
    FOREACH item IN ARRAY ARRAY['ddl_state', 'ddl_reports'] LOOP
        EXECUTE format('CREATE VIEW walbraid.%1$s_writer AS SELECT * FROM walbraid.%1$s '
                       'WHERE has_table_privilege(%2$L::regclass, %3$L) WITH CHECK OPTION',
                       item, 'walbraid.lanes', 'UPDATE');
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.%s_writer TO PUBLIC',
                       item);
    END LOOP;
    FOR item IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.lanes'::regclass AND a.privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON walbraid.ddl_state, walbraid.ddl_reports TO %s', item);
    END LOOP;
END
$$;

-- Version 8: when the rows were last compared, and how far the scrub is.

CREATE TABLE walbraid.scrubs (
    stream          text        PRIMARY KEY REFERENCES walbraid.streams ON DELETE CASCADE,
    compared_at     timestamptz,
    omitted_tables  text[]      NOT NULL DEFAULT '{}',
    omitted_reasons text[]      NOT NULL DEFAULT '{}',
    pass            bigint      NOT NULL DEFAULT 1,
    pass_share      float8      NOT NULL DEFAULT 0,
    due_at          timestamptz NOT NULL DEFAULT now(),
    advanced_at     timestamptz,
    rest_reason     text,
    is_cut_over     boolean     NOT NULL DEFAULT false
);

COMMENT ON COLUMN walbraid.scrubs.compared_at IS
    'every row outside the omitted tables was compared at this time or later';
COMMENT ON COLUMN walbraid.scrubs.due_at IS 'no process starts a slice before this time';
COMMENT ON COLUMN walbraid.scrubs.advanced_at IS 'when the pass last advanced, or rested by design';

CREATE TABLE walbraid.scrub_tables (
    stream      text     NOT NULL REFERENCES walbraid.streams ON DELETE CASCADE,
    relation    oid      NOT NULL,
    revision    bigint   NOT NULL DEFAULT 1,
    pass        bigint   NOT NULL DEFAULT 0,
    turn_at     timestamptz,
    started_at  timestamptz,
    compared_at timestamptz,
    key_columns text[]   NOT NULL DEFAULT '{}',
    last_key    text[]   NOT NULL DEFAULT '{}',
    end_key     text[]   NOT NULL DEFAULT '{}',
    rows        bigint   NOT NULL DEFAULT 0,
    seen        bigint[] NOT NULL DEFAULT '{0,0,0}',
    accepted    bigint[] NOT NULL DEFAULT '{0,0,0}',
    note        text,
    PRIMARY KEY (stream, relation)
);

COMMENT ON COLUMN walbraid.scrub_tables.accepted IS
    'the numbers of extra, changed and missing rows that the user accepts';

-- Keys are row values, so scrub_tables gets only the readers of walbraid.parked.
DO $$
DECLARE
    item text;
    model regclass;
    reader text;
BEGIN
    FOR item, model IN VALUES ('scrubs', 'walbraid.lanes'), ('scrub_tables', 'walbraid.parked') LOOP
        EXECUTE format($sql$
            CREATE VIEW walbraid.%1$s_writer AS SELECT * FROM walbraid.%1$s
                WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
            GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.%1$s_writer TO PUBLIC;
            CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.%1$s FOR EACH STATEMENT
                WHEN (NOT has_table_privilege('walbraid.lanes'::regclass, 'UPDATE')
                    AND NOT has_table_privilege('walbraid.%1$s'::regclass, 'INSERT'))
                EXECUTE FUNCTION walbraid.refuse_insert();
            ALTER TABLE walbraid.%1$s ENABLE ALWAYS TRIGGER refuse_insert$sql$, item);
        FOR reader IN
            SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
            FROM pg_class c, aclexplode(c.relacl) a
            WHERE c.oid = model AND a.privilege_type = 'SELECT'
        LOOP
            EXECUTE format('GRANT SELECT ON walbraid.%s TO %s', item, reader);
        END LOOP;
    END LOOP;
END
$$;

-- Statistics would show the keys to the functions of any reader of the view.
ALTER TABLE walbraid.scrub_tables ALTER last_key SET STATISTICS 0, ALTER end_key SET STATISTICS 0;

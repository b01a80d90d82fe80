-- Version 9: the tables that a whole comparison has recently found equal.

CREATE TABLE walbraid.equal_tables (
    stream            text        NOT NULL REFERENCES walbraid.streams ON DELETE CASCADE,
    relation          oid         NOT NULL,
    compared_at       timestamptz NOT NULL,
    stored_at         timestamptz NOT NULL DEFAULT now(),
    files             oid[]       NOT NULL,
    publisher_writes  bigint      NOT NULL,
    subscriber_writes bigint      NOT NULL,
    PRIMARY KEY (stream, relation)
);

COMMENT ON COLUMN walbraid.equal_tables.files IS 'the file nodes of the table and its partitions';
COMMENT ON COLUMN walbraid.equal_tables.publisher_writes IS
    'the rows written according to the publisher''s statistics, at the start of the comparison';
COMMENT ON COLUMN walbraid.equal_tables.subscriber_writes IS
    'the rows written according to this server''s statistics, at the end of the comparison';

CREATE VIEW walbraid.equal_tables_writer AS SELECT * FROM walbraid.equal_tables
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.equal_tables_writer TO PUBLIC;

CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.equal_tables FOR EACH STATEMENT
    WHEN (NOT has_table_privilege('walbraid.lanes'::regclass, 'UPDATE')
        AND NOT has_table_privilege('walbraid.equal_tables'::regclass, 'INSERT'))
    EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.equal_tables ENABLE ALWAYS TRIGGER refuse_insert;

DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_class c, aclexplode(c.relacl) a
        WHERE c.oid = 'walbraid.lanes'::regclass AND a.privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON walbraid.equal_tables TO %s', reader);
    END LOOP;
END
$$;

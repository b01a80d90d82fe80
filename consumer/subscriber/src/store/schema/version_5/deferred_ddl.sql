-- Version 5: a deferred statement can wait for the rows that are on their way.

ALTER TABLE walbraid.deferred_ddl ADD COLUMN after_lsn pg_lsn;

COMMENT ON COLUMN walbraid.deferred_ddl.after_lsn IS
    'the statement runs once every lane has applied the publisher''s transactions up to here';

CREATE OR REPLACE VIEW walbraid.deferred_ddl_writer AS SELECT * FROM walbraid.deferred_ddl
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

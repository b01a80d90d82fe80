-- Version 6: a report has a kind and a subject.
--
-- A consumer of an earlier release inserts rows without them. Its updates keep the command and the
-- object, so the columns stay true.

ALTER TABLE walbraid.ddl_reports
    ADD COLUMN kind text, ADD COLUMN stale_version text, ADD COLUMN subject jsonb;

COMMENT ON COLUMN walbraid.ddl_reports.kind IS
    'the meaning of the row; null if an earlier release wrote it, and then its command tells';
COMMENT ON COLUMN walbraid.ddl_reports.stale_version IS
    'for the kind stale, the version of the view or routine that differs from the publisher''s';
COMMENT ON COLUMN walbraid.ddl_reports.subject IS
    'the kind and present name of the object; null if it is unknown or an earlier release wrote it';

UPDATE walbraid.ddl_reports SET
    kind = CASE command
        WHEN 'DDL' THEN 'unknown_command'
        WHEN 'REFRESH MATERIALIZED VIEW' THEN 'refresh'
        WHEN 'DEFINITION' THEN 'stale'
        WHEN 'UNSEEN DDL' THEN 'unseen'
        WHEN 'DRIFT' THEN 'drift'
        WHEN 'DRIFT NOTE' THEN 'note'
        WHEN 'DRIFT CHECK' THEN 'failed_comparison'
        ELSE 'not_replicated' END,
    stale_version = CASE command WHEN 'DEFINITION' THEN split_part(object, ' ', -1) END;

CREATE OR REPLACE VIEW walbraid.ddl_reports_writer AS SELECT * FROM walbraid.ddl_reports
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

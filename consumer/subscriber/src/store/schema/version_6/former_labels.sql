-- Version 6: the enum labels that replicated DDL has renamed. Release 0.3.0 created this table when
-- it first needed it, so it may exist.

CREATE TABLE IF NOT EXISTS walbraid.former_labels (
    enum_value oid         NOT NULL,
    label      text        NOT NULL,
    renamed_at timestamptz NOT NULL DEFAULT now()
);
ALTER TABLE walbraid.former_labels REPLICA IDENTITY FULL,
    ADD COLUMN is_reused boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN walbraid.former_labels.is_reused IS
    'the label has since named another value, so it can no longer be replaced';

CREATE OR REPLACE VIEW walbraid.former_labels_writer AS SELECT * FROM walbraid.former_labels
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.former_labels_writer TO PUBLIC;

CREATE TRIGGER refuse_insert BEFORE INSERT ON walbraid.former_labels FOR EACH STATEMENT
    WHEN (NOT has_table_privilege('walbraid.lanes'::regclass, 'UPDATE')
        AND NOT has_table_privilege('walbraid.former_labels'::regclass, 'INSERT'))
    EXECUTE FUNCTION walbraid.refuse_insert();
ALTER TABLE walbraid.former_labels ENABLE ALWAYS TRIGGER refuse_insert;

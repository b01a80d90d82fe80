-- The labels that replicated DDL has renamed. The table belongs to no version of the schema, so
-- earlier releases still run where it exists.
SET LOCAL walbraid.installs = on;

CREATE TABLE walbraid.former_labels (
    enum_value oid         NOT NULL,
    label      text        NOT NULL,
    renamed_at timestamptz NOT NULL DEFAULT now()
);
ALTER TABLE walbraid.former_labels REPLICA IDENTITY FULL;

CREATE VIEW walbraid.former_labels_writer AS SELECT * FROM walbraid.former_labels
    WHERE pg_catalog.has_table_privilege('walbraid.lanes'::pg_catalog.regclass, 'UPDATE')
    WITH CHECK OPTION;
GRANT SELECT, INSERT, DELETE ON walbraid.former_labels_writer TO PUBLIC;

DO $$
DECLARE
    owner pg_catalog.regrole := (
        SELECT relowner FROM pg_catalog.pg_class WHERE oid = 'walbraid.lanes'::pg_catalog.regclass);
BEGIN
    EXECUTE pg_catalog.format('ALTER TABLE walbraid.former_labels OWNER TO %1$s; '
                              'ALTER VIEW walbraid.former_labels_writer OWNER TO %1$s', owner);
END
$$;
SET LOCAL walbraid.installs = off

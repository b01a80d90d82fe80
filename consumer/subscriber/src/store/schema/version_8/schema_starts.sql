-- Version 8: where an interrupted setup must start its stream.
ALTER TABLE walbraid.streams ADD COLUMN schema_lsn pg_lsn;

COMMENT ON COLUMN walbraid.streams.schema_lsn IS
    'a position at which the publisher had the schema that setup has created';

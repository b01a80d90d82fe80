-- Version 9: a stream that a cutover has removed keeps the targets of its schema map.
ALTER TABLE walbraid.ended_streams ADD COLUMN target_schemas text[];

COMMENT ON COLUMN walbraid.ended_streams.target_schemas IS
    'the schemas that the applications use now; no other stream may write to them';

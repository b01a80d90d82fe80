-- Version 7: the row of lane 0 says where the stream was set up or last consumed. A copy of the
-- database inherits these values, but is somewhere else.
ALTER TABLE walbraid.lanes
    ADD COLUMN location_server       text,
    ADD COLUMN location_started_at   timestamptz,
    ADD COLUMN location_database     text,
    ADD COLUMN location_database_oid oid;

COMMENT ON COLUMN walbraid.lanes.location_server IS
    'the address and port of the server on which the stream was last used; null accepts any';
COMMENT ON COLUMN walbraid.lanes.location_started_at IS
    'when that server was started, which identifies it under any of its addresses';

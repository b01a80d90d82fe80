-- Version 7: the watch for writes to a database that a switch has closed.
ALTER TABLE walbraid.streams
    ADD COLUMN watch_slot       text,
    ADD COLUMN watch_lsn        pg_lsn,
    ADD COLUMN watch_checked_at timestamptz,
    ADD COLUMN watch_error      text;

COMMENT ON COLUMN walbraid.streams.watch_slot IS
    'the slot that shows the writes to this database which are not the stream''s';
COMMENT ON COLUMN walbraid.streams.watch_lsn IS
    'this server''s position up to which those writes have marks; null until the clients have left';
COMMENT ON COLUMN walbraid.streams.watch_error IS 'why the last check failed';

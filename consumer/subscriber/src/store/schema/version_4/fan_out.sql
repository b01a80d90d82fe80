-- Version 4: subscribers that share a slot and a topic.

ALTER TABLE walbraid.streams ADD COLUMN subscriber_id uuid;

COMMENT ON COLUMN walbraid.streams.subscriber_id IS
    'set if this subscriber joined a slot and topic that the setup of another subscriber created';

-- Version 6: the position at which a subscriber began as a clone of the publisher.

ALTER TABLE walbraid.streams
    ADD COLUMN clone_lsn        pg_lsn,
    ADD COLUMN clone_lsn_source text,
    ADD COLUMN clone_is_proven  boolean;

COMMENT ON COLUMN walbraid.streams.clone_lsn IS
    'null unless setup --from-clone started the subscriber; the clone had every commit up to it';
COMMENT ON COLUMN walbraid.streams.clone_lsn_source IS
    'timeline_fork, option, provider or replay_position';

-- Version 7: the scheduled jobs that a cutover is moving.
ALTER TABLE walbraid.streams ADD COLUMN paused_jobs bigint[];

COMMENT ON COLUMN walbraid.streams.paused_jobs IS
    'the publisher''s pg_cron jobs that a cutover has deactivated, and not yet activated anywhere';

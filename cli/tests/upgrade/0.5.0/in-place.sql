-- Undoes what the move to another server does to a subscriber, but an upgrade of walbraid does not.
UPDATE walbraid.lanes SET location_started_at = pg_postmaster_start_time()
WHERE location_server IS NOT NULL;

-- One row for each promoted stream. With `complete_lsn`, its topic is no longer read. The table
-- belongs to no version of the schema. The row goes with the lanes, as their fence does.
SET LOCAL walbraid.installs = on;

CREATE TABLE walbraid.promotions (
    lane_id             integer PRIMARY KEY REFERENCES walbraid.lanes (id) ON DELETE CASCADE,
    complete_lsn        pg_lsn,
    complete_time       timestamptz,
    reached_lsn         pg_lsn,
    transactions_beyond bigint,
    is_short_of_target  boolean,
    is_finished         boolean NOT NULL DEFAULT false,
    target_lsn          pg_lsn,
    target_time_us      bigint
);

DO $$
BEGIN
    EXECUTE pg_catalog.format('ALTER TABLE walbraid.promotions OWNER TO %s', (
        SELECT relowner::pg_catalog.regrole FROM pg_catalog.pg_class
        WHERE oid = 'walbraid.lanes'::pg_catalog.regclass));
END
$$;
SET LOCAL walbraid.installs = off

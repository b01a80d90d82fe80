-- Version 4: requests to pause apply at a snapshot of the publisher, for `walbraid verify`.
-- The table is unlogged because a request lives for seconds and must not be published.
CREATE UNLOGGED TABLE walbraid.holds (
    stream     text        PRIMARY KEY REFERENCES walbraid.streams ON DELETE CASCADE,
    request    jsonb       NOT NULL,
    answers    jsonb       NOT NULL DEFAULT '{}',
    expires_at timestamptz NOT NULL
);

CREATE VIEW walbraid.holds_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.holds
    WHERE pg_catalog.has_table_privilege('walbraid.lanes', 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.holds_writer TO PUBLIC;

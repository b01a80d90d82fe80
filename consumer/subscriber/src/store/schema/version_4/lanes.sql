-- Version 4: several lanes.

ALTER TABLE walbraid.lanes ADD COLUMN lane_order text, ADD COLUMN bundle integer;

COMMENT ON COLUMN walbraid.lanes.lane_order IS
    'in the row of lane 0: the order in force, total (also if NULL) or dependency';
COMMENT ON COLUMN walbraid.lanes.bundle IS
    'the lowest of the lanes that share an engine with this one; NULL for the lane itself';

-- A role that may update walbraid.lanes adds lanes through this view, without a further GRANT.
CREATE VIEW walbraid.lanes_writer WITH (security_barrier) AS
    SELECT id, stream, lane FROM walbraid.lanes
    WHERE pg_catalog.has_table_privilege('walbraid.lanes', 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT ON walbraid.lanes_writer TO PUBLIC;

-- Version 6: the anchor in the row of lane 0 tells pg_upgrade from a dump and restore.
--
-- Both give the database a new system identifier, and a restore into a new cluster can repeat the
-- OIDs in the anchor. Only pg_upgrade keeps the xmin of the row in walbraid.version. Every schema
-- upgrade changes that row, so it must carry anchor_xmin over.
ALTER TABLE walbraid.lanes
    ADD COLUMN anchor_system_identifier bigint,
    ADD COLUMN anchor_xmin              bigint;

COMMENT ON COLUMN walbraid.lanes.anchor IS
    'identifies the database that was set up, also after pg_upgrade has lost the origins';
COMMENT ON COLUMN walbraid.lanes.anchor_system_identifier IS
    'the subscriber''s system identifier when the anchor was stored; null if it is unknown';
COMMENT ON COLUMN walbraid.lanes.anchor_xmin IS
    'the xmin of the row in walbraid.version when the anchor was stored';

-- NULL if the role may not read it.
CREATE FUNCTION walbraid.read_system_identifier() RETURNS bigint LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF has_function_privilege('pg_control_system()', 'EXECUTE') THEN
        RETURN (SELECT system_identifier FROM pg_control_system());
    END IF;
    RETURN NULL;
END
$$;

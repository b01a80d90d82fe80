-- Version 5: a copy in two-way replication is merged with the writes of the other nodes.

ALTER TABLE walbraid.table_sync
    ADD COLUMN horizon timestamptz,
    ADD COLUMN horizon_request uuid,
    ADD COLUMN drained boolean,
    ADD COLUMN has_peers boolean,
    ADD COLUMN replay_from timestamptz;

COMMENT ON COLUMN walbraid.table_sync.horizon IS
    'the copy stands for the writes before this time; later ones compete by their commit time';
COMMENT ON COLUMN walbraid.table_sync.horizon_request IS
    'the request that horizon, drained, has_peers and replay_from belong to';
COMMENT ON COLUMN walbraid.table_sync.drained IS
    'this node and the publisher had every write from before the horizon; NULL if not needed';
COMMENT ON COLUMN walbraid.table_sync.has_peers IS
    'nodes other than the publisher replicate to this node';
COMMENT ON COLUMN walbraid.table_sync.replay_from IS
    'parked changes from this commit time on are applied even if the snapshot holds them';

CREATE OR REPLACE VIEW walbraid.table_sync_writer AS SELECT * FROM walbraid.table_sync
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

-- Peers take parked changes for applied, and confirm deletes that those changes or the copy could
-- still undo. A table therefore keeps its tombstones until it is ready.
CREATE FUNCTION walbraid.keep_tombstone() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM walbraid.table_sync_writer s JOIN walbraid.expiry_times USING (stream)
    WHERE s.state <> 'ready' AND s.relation = OLD.relation LIMIT 1;
    RETURN CASE WHEN NOT FOUND THEN OLD END;
END
$$;

CREATE FUNCTION walbraid.note_copies() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('walbraid.has_copies',
        EXISTS (SELECT FROM walbraid.table_sync_writer WHERE state <> 'ready')::text, true);
    RETURN NULL;
END
$$;

-- The statement trigger spares each row the lookup while no table is being copied.
CREATE TRIGGER note_copies BEFORE DELETE ON walbraid.tombstones FOR EACH STATEMENT
    EXECUTE FUNCTION walbraid.note_copies();
CREATE TRIGGER keep_tombstone BEFORE DELETE ON walbraid.tombstones FOR EACH ROW
    WHEN (current_setting('walbraid.has_copies', true) = 'true')
    EXECUTE FUNCTION walbraid.keep_tombstone();
ALTER TABLE walbraid.tombstones
    ENABLE ALWAYS TRIGGER note_copies, ENABLE ALWAYS TRIGGER keep_tombstone;

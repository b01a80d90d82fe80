-- Version 6: a change of a few tables does not rewrite a large inventory.

ALTER TABLE walbraid.inventories ADD COLUMN changes bytea, ADD COLUMN row_filters bytea;

COMMENT ON COLUMN walbraid.inventories.changes IS
    'JSON: the entries that have changed since baseline was written';
COMMENT ON COLUMN walbraid.inventories.row_filters IS
    'JSON: the row filters of all tables; NULL if they must be read from baseline';

CREATE OR REPLACE VIEW walbraid.inventories_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.inventories
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

-- A consumer of version 5 writes a baseline without knowing the columns that depend on it.
CREATE FUNCTION walbraid.discard_inventory_changes() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    NEW.changes := NULL;
    NEW.row_filters := NULL;
    RETURN NEW;
END
$$;

CREATE TRIGGER discard_changes BEFORE UPDATE OF baseline ON walbraid.inventories FOR EACH ROW
    EXECUTE FUNCTION walbraid.discard_inventory_changes();
ALTER TABLE walbraid.inventories ENABLE ALWAYS TRIGGER discard_changes;

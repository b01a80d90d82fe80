-- Version 9: the scrub knows how long each table has waited, and which rows may differ.
ALTER TABLE walbraid.scrubs
    ADD COLUMN waiting_table text,
    ADD COLUMN whole_due_at timestamptz;
ALTER TABLE walbraid.scrub_tables
    ADD COLUMN advanced_at timestamptz,
    ADD COLUMN accepted_rows bigint[];

COMMENT ON COLUMN walbraid.scrubs.advanced_at IS
    'the advanced_at of the table that has waited longest, or when the scrub last rested by design';
COMMENT ON COLUMN walbraid.scrubs.whole_due_at IS 'no large table is read whole before this time';
COMMENT ON COLUMN walbraid.scrub_tables.advanced_at IS
    'when its comparison last advanced, or rested by design';
COMMENT ON COLUMN walbraid.scrub_tables.accepted_rows IS
    'a hash of the key and the kind of each accepted difference; null if only the numbers count';

-- Statistics would show the hashes to the functions of any reader of the view.
ALTER TABLE walbraid.scrub_tables ALTER accepted_rows SET STATISTICS 0;

CREATE OR REPLACE VIEW walbraid.scrubs_writer AS SELECT * FROM walbraid.scrubs
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
CREATE OR REPLACE VIEW walbraid.scrub_tables_writer AS SELECT * FROM walbraid.scrub_tables
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

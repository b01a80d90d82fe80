-- Version 8: the facts by which an automatic copy tells the publisher's rows from the others. They
-- return to their defaults when the table becomes ready.

ALTER TABLE walbraid.table_sync
    ADD COLUMN only_values boolean NOT NULL DEFAULT false,
    ADD COLUMN unknown_columns smallint[] NOT NULL DEFAULT '{}',
    ADD COLUMN cast_columns smallint[] NOT NULL DEFAULT '{}',
    ADD COLUMN removed_partitions text[] NOT NULL DEFAULT '{}',
    ADD COLUMN published_rows bigint,
    ADD COLUMN kept_rows bigint,
    ADD COLUMN outdated_lsn pg_lsn NOT NULL DEFAULT '0/0';

COMMENT ON COLUMN walbraid.table_sync.only_values IS
    'only values call for the copy: the table has missed no INSERT or DELETE';
COMMENT ON COLUMN walbraid.table_sync.unknown_columns IS
    'the numbers of the new columns, whose values only the copy has';
COMMENT ON COLUMN walbraid.table_sync.cast_columns IS
    'the numbers of the columns that the publisher may have converted in another way';
COMMENT ON COLUMN walbraid.table_sync.removed_partitions IS
    'the partitions whose rows the copy may remove';
COMMENT ON COLUMN walbraid.table_sync.published_rows IS
    'the number of the table''s rows when all of them were found to be the publisher''s';
COMMENT ON COLUMN walbraid.table_sync.kept_rows IS
    'the number of rows that stayed in the table although the loaded copy lacks them';
COMMENT ON COLUMN walbraid.table_sync.outdated_lsn IS
    'parked changes below this LSN are from an earlier attempt, and may not fit the table';

CREATE OR REPLACE VIEW walbraid.table_sync_writer AS SELECT * FROM walbraid.table_sync
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;

-- Version 4: out-of-sync marks.

ALTER TABLE walbraid.lanes ADD COLUMN anchor text;

COMMENT ON COLUMN walbraid.lanes.anchor IS
    'identifies the database that was set up, if setup could not create a replication origin';

-- One row for each reason why a table may differ from the publisher's.
CREATE TABLE walbraid.out_of_sync (
    stream       text        NOT NULL REFERENCES walbraid.streams ON DELETE CASCADE,
    table_schema text        NOT NULL,
    table_name   text        NOT NULL,
    cause        text        NOT NULL,
    subject      text        NOT NULL,
    reason       text        NOT NULL,
    since        timestamptz NOT NULL DEFAULT now(),
    relation     oid,
    belongs      boolean,
    seen_lsn     pg_lsn,
    repairing    boolean     NOT NULL DEFAULT false,
    withheld     text,
    PRIMARY KEY (stream, table_schema, table_name, cause, subject)
);

COMMENT ON COLUMN walbraid.out_of_sync.subject IS
    'the column or partition concerned; empty for the whole table';
COMMENT ON COLUMN walbraid.out_of_sync.seen_lsn IS
    'a copy whose snapshot is later than this publisher LSN clears the mark';
COMMENT ON COLUMN walbraid.out_of_sync.repairing IS
    'a copy was requested after the cause last occurred, and will clear the mark';
COMMENT ON COLUMN walbraid.out_of_sync.withheld IS
    'why the table is not copied automatically: it may hold rows that the stream did not write';
COMMENT ON COLUMN walbraid.out_of_sync.relation IS
    'the mark is cleared once this local relation is (belongs) or is not part of the table';

-- The published tables as last reported by the producer. JSON in UTF-8, whatever the encoding of
-- this database.
CREATE TABLE walbraid.inventories (
    stream   text  PRIMARY KEY REFERENCES walbraid.streams ON DELETE CASCADE,
    baseline bytea NOT NULL
);

-- A role that may update walbraid.lanes writes both tables through these views, so the GRANT
-- statements of version 3 remain sufficient. Other roles can neither read nor write through them.
CREATE VIEW walbraid.out_of_sync_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.out_of_sync
    WHERE pg_catalog.has_table_privilege('walbraid.lanes', 'UPDATE') WITH CHECK OPTION;
CREATE VIEW walbraid.inventories_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.inventories
    WHERE pg_catalog.has_table_privilege('walbraid.lanes', 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE
    ON walbraid.out_of_sync_writer, walbraid.inventories_writer TO PUBLIC;

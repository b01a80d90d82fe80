-- Version 4: the progress that lanes exchange in dependency order.

-- One row for each engine, updated up to 1,000 times a second. Every update raises step, so the
-- index finds the current version at once, even while a long snapshot keeps the old ones.
CREATE TABLE walbraid.watermarks (
    stream      text    NOT NULL,
    lane        integer NOT NULL,
    epoch       bigint  NOT NULL,
    step        bigint  NOT NULL DEFAULT 0,
    incarnation uuid    NOT NULL,
    lanes       bigint  NOT NULL,
    applied_lsn pg_lsn  NOT NULL DEFAULT '0/0',
    reached_lsn pg_lsn  NOT NULL DEFAULT '0/0',
    timeline    bigint  NOT NULL DEFAULT 0,
    waiting     boolean NOT NULL DEFAULT false,
    PRIMARY KEY (stream, lane, epoch, step),
    FOREIGN KEY (stream, lane) REFERENCES walbraid.lanes ON DELETE CASCADE
) WITH (vacuum_truncate = off);

COMMENT ON COLUMN walbraid.watermarks.lanes IS
    'one bit for each lane that the row describes; lane is the lowest of them';
COMMENT ON COLUMN walbraid.watermarks.reached_lsn IS
    'the lane has applied every transaction whose commit LSN is below this; it may not be durable';
COMMENT ON COLUMN walbraid.watermarks.waiting IS
    'the lane recently waited for another lane, so the others publish their progress promptly';

-- Usable by the roles that may update walbraid.lanes. It is not a security barrier, which would
-- prevent the index scan above; the table holds only positions.
CREATE VIEW walbraid.watermarks_writer AS
    SELECT * FROM walbraid.watermarks
    WHERE pg_catalog.has_table_privilege('walbraid.lanes', 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.watermarks_writer TO PUBLIC;

-- Version 4: the records of apply conflicts and of skipped transactions. Both hold row values.

CREATE TABLE walbraid.conflicts (
    id                 bigint      GENERATED ALWAYS AS IDENTITY,
    stream             text        NOT NULL,
    detected_at        timestamptz NOT NULL DEFAULT clock_timestamp(),
    conflict_type      text        NOT NULL,
    table_schema       text        NOT NULL,
    table_name         text        NOT NULL,
    operation          text        NOT NULL,
    key                jsonb,
    remote_row         jsonb,
    remote_xid         bigint      NOT NULL,
    remote_commit_lsn  pg_lsn      NOT NULL,
    remote_commit_time timestamptz,
    local_row          jsonb,
    local_origin       text,
    local_xid          bigint,
    local_commit_time  timestamptz,
    other_local_rows   jsonb,
    resolution         text        NOT NULL,
    outcome            text        NOT NULL,
    note               text,
    PRIMARY KEY (stream, id)
);

-- A transaction that stops the stream again after a restart is recorded once.
CREATE UNIQUE INDEX ON walbraid.conflicts
    (stream, remote_commit_lsn, conflict_type, table_name, jsonb_hash_extended(key, 0))
    WHERE outcome = 'stopped';

COMMENT ON COLUMN walbraid.conflicts.local_origin IS
    'who wrote or deleted the local row: local, a stream, or another replication origin';
COMMENT ON COLUMN walbraid.conflicts.outcome IS
    'what became of the remote change: applied, skipped or stopped';

-- The transactions that stopped a stream. `walbraid skip` sets requested_at.
CREATE TABLE walbraid.failed_transactions (
    stream       text        NOT NULL REFERENCES walbraid.streams ON DELETE CASCADE,
    incarnation  uuid        NOT NULL,
    commit_lsn   pg_lsn      NOT NULL,
    xid          bigint      NOT NULL,
    lane         integer     NOT NULL,
    error        text        NOT NULL,
    stopped_at   timestamptz NOT NULL DEFAULT now(),
    requested_at timestamptz,
    PRIMARY KEY (stream, incarnation, commit_lsn)
);

-- The type is json, in ASCII, because a value may not exist in the encoding of this database.
CREATE TABLE walbraid.skipped_changes (
    id         bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    stream     text   NOT NULL,
    commit_lsn pg_lsn NOT NULL,
    change     json   NOT NULL
);

-- These views open the tables to the roles that may update walbraid.lanes, and to no others.
CREATE VIEW walbraid.conflicts_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.conflicts
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
CREATE VIEW walbraid.failed_transactions_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.failed_transactions
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
CREATE VIEW walbraid.skipped_changes_writer WITH (security_barrier) AS
    SELECT * FROM walbraid.skipped_changes
    WHERE has_table_privilege('walbraid.lanes'::regclass, 'UPDATE') WITH CHECK OPTION;
GRANT SELECT, INSERT, UPDATE, DELETE ON walbraid.conflicts_writer,
    walbraid.failed_transactions_writer, walbraid.skipped_changes_writer TO PUBLIC;

CREATE FUNCTION walbraid.record_conflict(c walbraid.conflicts) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO walbraid.conflicts_writer (
        stream, conflict_type, table_schema, table_name, operation, key, remote_row, remote_xid,
        remote_commit_lsn, remote_commit_time, local_row, local_origin, local_xid,
        local_commit_time, other_local_rows, resolution, outcome, note)
    VALUES (
        c.stream, c.conflict_type, c.table_schema, c.table_name, c.operation, c.key, c.remote_row,
        c.remote_xid, c.remote_commit_lsn, c.remote_commit_time, c.local_row, c.local_origin,
        c.local_xid, c.local_commit_time, c.other_local_rows, c.resolution, c.outcome, c.note)
    ON CONFLICT DO NOTHING;
END
$$;

-- Used instead of foreign keys, which would lock the stream's row for every conflict.
CREATE FUNCTION walbraid.forget_conflicts() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM walbraid.conflicts_writer WHERE stream = OLD.stream;
    DELETE FROM walbraid.skipped_changes_writer WHERE stream = OLD.stream;
    RETURN NULL;
END
$$;
CREATE TRIGGER forget_conflicts AFTER DELETE ON walbraid.streams
    FOR EACH ROW EXECUTE FUNCTION walbraid.forget_conflicts();

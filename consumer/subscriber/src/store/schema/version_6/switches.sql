-- Version 6: the record of an unfinished `cutover --switch`. It goes with the stream's row.

ALTER TABLE walbraid.streams
    ADD COLUMN switch_attempt       uuid,
    ADD COLUMN switch_phase         text
        CHECK (switch_phase IN ('preparing', 'pausing', 'abandoning', 'decided', 'resumed')),
    ADD COLUMN switch_since         timestamptz,
    ADD COLUMN switch_verifies      boolean,
    ADD COLUMN switch_config_file   text,
    ADD COLUMN switch_reverse_file  text,
    ADD COLUMN switch_accepted      text[],
    ADD COLUMN switch_timeline      bigint,
    ADD COLUMN switch_drained_lsn   pg_lsn,
    ADD COLUMN switch_reverse_start pg_lsn,
    ADD COLUMN reversal_file        text;

COMMENT ON COLUMN walbraid.streams.switch_phase IS
    'null unless a switch is unfinished; from decided on, this server takes the clients';
COMMENT ON COLUMN walbraid.streams.switch_drained_lsn IS
    'the publisher''s position up to which the switch drained the stream';
COMMENT ON COLUMN walbraid.streams.switch_reverse_start IS
    'this server''s position at which the reverse stream starts';
COMMENT ON COLUMN walbraid.streams.reversal_file IS
    'the configuration file that cutover --reverse wrote for this stream';

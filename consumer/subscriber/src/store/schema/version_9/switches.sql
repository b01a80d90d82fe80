-- Version 9: every cutover has the record of a switch, also if a person moves the clients.
ALTER TABLE walbraid.streams ADD COLUMN switch_has_commands boolean NOT NULL DEFAULT true;

COMMENT ON COLUMN walbraid.streams.switch_has_commands IS
    'whether the cutover got --switch, and so runs the commands that move the clients';

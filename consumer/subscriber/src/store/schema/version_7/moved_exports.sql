-- Version 7: the exports that an unfinished switch moves.
ALTER TABLE walbraid.streams ADD COLUMN switch_export_files text[];

COMMENT ON COLUMN walbraid.streams.switch_export_files IS
    'the configuration files that the switch got with --move-export';

UPDATE walbraid.version SET version = 6, installed = now();

-- Completes the anchors of earlier releases. This needs the xmin of the row above.
UPDATE walbraid.lanes l
SET anchor = name || '_' || l.tableoid,
    anchor_system_identifier = walbraid.read_system_identifier(),
    anchor_xmin = (SELECT xmin::text::int8 FROM walbraid.version)
FROM walbraid.streams s, pg_database d,
    concat_ws('_', 'walbraid', d.oid, s.stream, s.incarnation, '0_anchor') AS name
WHERE l.stream = s.stream AND l.lane = 0 AND d.datname = current_database()
    AND (l.anchor = name || '_' || l.tableoid
        OR name IN (SELECT roname FROM pg_replication_origin));

-- Undoes what a dump and the passing of time do to a rehearsal, but an upgrade of walbraid does
-- not: the subscriber's tables have new OIDs and files, and the results would have expired.
UPDATE walbraid.equal_tables t
SET relation = restored, files[1] = pg_relation_filenode(restored), stored_at = now()
FROM dumped d WHERE d.relation = t.relation;

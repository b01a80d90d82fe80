-- Undoes what a dump does to the scrub, but an upgrade of walbraid does not: the tables have new
-- OIDs, and this machine's clock may be behind the stored times.
UPDATE walbraid.scrub_tables t SET relation = restored FROM dumped d WHERE d.relation = t.relation;
UPDATE walbraid.scrubs SET due_at = least(due_at, now());

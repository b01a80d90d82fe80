-- Undoes what a dump does to a subscriber, but an upgrade of walbraid does not: the tables have new
-- OIDs, and the row of the version has a new xmin.
UPDATE walbraid.lanes SET anchor = regexp_replace(anchor, '\d+$', tableoid::text),
    anchor_xmin = (SELECT xmin::text::int8 FROM walbraid.version)
WHERE anchor IS NOT NULL;
UPDATE walbraid.table_sync t SET relation = restored FROM dumped d WHERE d.relation = t.relation;
UPDATE walbraid.found_empty t SET relation = restored FROM dumped d WHERE d.relation = t.relation;

CREATE FUNCTION pg_temp.renumber(document bytea, path text[]) RETURNS bytea RETURN (
    SELECT coalesce(convert_to(jsonb_set(stored, path, (
        SELECT jsonb_object_agg(key, restored::oid::int8)
        FROM jsonb_each_text(stored #> path) JOIN dumped ON relation = value::oid
    ))::text, 'UTF8'), document)
    FROM CAST(convert_from(document, 'UTF8') AS jsonb) AS stored);

-- An UPDATE of the baseline would discard the changes.
WITH removed AS (DELETE FROM walbraid.inventories RETURNING *)
INSERT INTO walbraid.inventories
SELECT stream, pg_temp.renumber(baseline, '{copies}'), pg_temp.renumber(changes, '{part,copies}'),
    row_filters
FROM removed;
DISCARD TEMPORARY;

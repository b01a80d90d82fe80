-- An anchor that matches the version's old row must match the new one. Both parts of the statement
-- see the old row.
WITH upgraded AS (
    UPDATE walbraid.version SET version = 9, installed = now()
    RETURNING xmin::text::int8 AS new_xmin)
UPDATE walbraid.lanes SET anchor_xmin = upgraded.new_xmin
FROM upgraded
WHERE anchor_xmin = (SELECT xmin::text::int8 FROM walbraid.version);

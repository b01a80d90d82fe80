-- Version 6: each stream's schema map. The columns are null for a stream of an earlier release.

ALTER TABLE walbraid.streams
    ADD COLUMN source_schemas    text[],
    ADD COLUMN target_schemas    text[],
    ADD COLUMN announced_schemas text[];

COMMENT ON COLUMN walbraid.streams.source_schemas IS
    'the publisher''s schemas that subscriber.schemas maps';
COMMENT ON COLUMN walbraid.streams.target_schemas IS
    'their names here, in the same order; no other stream may write to them';
COMMENT ON COLUMN walbraid.streams.announced_schemas IS
    'the schemas of the stream''s tables when setup began; its inventory supersedes them';

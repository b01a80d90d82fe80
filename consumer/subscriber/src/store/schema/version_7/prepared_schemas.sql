-- Version 7: a prepared transaction can outlive the topic's copies of its schemas.
ALTER TABLE walbraid.prepared_pieces ADD COLUMN schemas bytea;

COMMENT ON COLUMN walbraid.prepared_pieces.schemas IS
    'the Avro schemas of the record''s tables that no registry has, in UTF-8, one on each line';

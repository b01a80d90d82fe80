CREATE SCHEMA shop; CREATE TYPE shop.mood AS ENUM ('sad', 'glad')
CREATE FUNCTION shop.twice(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 2 * $1'
CREATE TABLE shop.item (id serial PRIMARY KEY, n int DEFAULT shop.twice(1), m shop.mood)
CREATE FUNCTION shop.keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'
CREATE TRIGGER keep BEFORE INSERT ON shop.item FOR EACH ROW EXECUTE FUNCTION shop.keep()
CREATE VIEW shop.moods AS SELECT id, m FROM shop.item; GRANT SELECT ON shop.moods TO PUBLIC
INSERT INTO shop.item (m) VALUES ('glad'); ALTER TABLE shop.item ALTER n TYPE bigint
CREATE INDEX CONCURRENTLY by_n ON shop.item (n)

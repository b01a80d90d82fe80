-- On both servers:
CREATE TABLE item (id serial PRIMARY KEY, name text NOT NULL DEFAULT 'unnamed', amount int);
CREATE TABLE stock (id int PRIMARY KEY, amount int);
CREATE TABLE price (id int PRIMARY KEY, amount int);
CREATE TABLE obsolete (id int PRIMARY KEY);
CREATE SEQUENCE ticket;
-- On the publisher:
CREATE PUBLICATION everything FOR ALL TABLES;
INSERT INTO item (name, amount) VALUES ('one', 1), ('twö', 2);
INSERT INTO stock VALUES (1, 1), (2, 2), (11, 11), (12, 12);
INSERT INTO price VALUES (1, 1), (2, 2), (11, 11), (12, 12);
-- Set up the stream. Start the producer, the consumer, and an exporter of only item. Run `wait`.
ALTER TABLE item ADD cost numeric(8, 2);
COMMENT ON TABLE item IS 'before the dump';
INSERT INTO item (name, amount, cost) VALUES ('three', 3, 3.50);
SELECT setval('ticket', 10);
-- Wait until the subscriber and the export have all this. Stop both, and dump the subscriber.
UPDATE stock SET amount = 100 WHERE id = 1;
UPDATE item SET amount = 10 WHERE id = 1;
-- Start an exporter of all tables. The rate limit splits stock and price into two chunks each.
-- Delay the registry's answers about the first of them, so that its first chunk is committed.
-- Kill the exporter when it asks about the second.
UPDATE stock SET amount = amount + 1000 WHERE id IN (1, 11);
DELETE FROM price WHERE id = 12;
BEGIN; ALTER TABLE item ADD added date DEFAULT '2026-01-01';
INSERT INTO item (name, amount) VALUES ('four', 4); COMMIT;
ALTER TABLE item RENAME name TO title;
ALTER TABLE item ALTER amount TYPE bigint, ADD CHECK (amount > 0);
UPDATE item SET amount = 5000000000, title = 'large' WHERE id = 2;
CREATE TYPE mood AS ENUM ('good', 'bad');
ALTER TYPE mood ADD VALUE 'fair' BEFORE 'bad';
CREATE TABLE review (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, item int REFERENCES item, mood mood);
INSERT INTO review (item, mood) VALUES (1, 'fair'), (4, 'good');
CREATE INDEX review_item ON review (item);
CREATE FUNCTION shout(text) RETURNS text LANGUAGE sql AS 'SELECT $1 || ''!''';
CREATE VIEW titles AS SELECT id, shout(title) FROM item;
DROP TABLE obsolete;
GRANT SELECT ON review TO PUBLIC;
CREATE SEQUENCE invoice;
SELECT setval('ticket', 500), setval('invoice', 70), setval('item_id_seq', 9000);
-- Wait until the producer has written these values.
UPDATE stock SET id = 22 WHERE id = 2;
INSERT INTO item (title, amount) VALUES ('last', 6);
-- Stop the producer.

-- On both servers:
CREATE TABLE item (id int PRIMARY KEY, name text, amount int);
CREATE TABLE stock (id int PRIMARY KEY, tags text[], amount numeric, counted date);
-- On the publisher:
CREATE PUBLICATION everything FOR TABLE item;
INSERT INTO item VALUES (1, 'one', 1), (2, 'twö', 2);
INSERT INTO stock VALUES (1, '{é,NULL}', 1 / 7.0, '2026-01-01'), (2, NULL, -2, 'infinity');
-- Set up the stream. Start the producer, the consumer and the exporter. Run `wait`.
SELECT pg_logical_emit_message(true, 'app', 'before the dump');
ALTER TABLE item ADD added int DEFAULT 7;
-- Run `wait`, and stop the exporter. On the subscriber:
ALTER TABLE item ALTER name SET DEFAULT 'local';
INSERT INTO item VALUES (9, 'local', 0);
-- Wait for the drift. Keep a snapshot open on the subscriber. On the publisher:
CREATE INDEX CONCURRENTLY item_amount ON item (amount);
-- Wait until the build waits. On the subscriber, in a transaction that stays open:
LOCK stock IN SHARE MODE;
-- On the publisher:
ALTER PUBLICATION everything ADD TABLE stock;
-- Wait until the producer has written the copy. On the publisher:
INSERT INTO item VALUES (9, 'nine', 9);
-- The consumer stops. Dump the subscriber. On the publisher:
UPDATE stock SET amount = 100 WHERE id = 1;
SELECT pg_logical_emit_message(true, 'app', 'after the dump');
INSERT INTO item VALUES (10, 'last', 10);
-- Stop the producer.

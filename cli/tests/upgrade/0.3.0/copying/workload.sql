-- On both servers:
CREATE TABLE stock (id int PRIMARY KEY, tags text[], amount numeric, counted date);
-- On the publisher:
CREATE PUBLICATION everything FOR ALL TABLES;
INSERT INTO stock VALUES (1, '{é,NULL}', 1 / 7.0, '2026-01-01'), (2, NULL, -2, 'infinity');
-- Set up the stream. Run the consumer until it has requested the copy, and dump the subscriber.
-- Start the producer. When it has written the copy, run this on the publisher, and stop it:
SELECT pg_logical_emit_message(true, 'app', '');

CREATE TABLE item (id int PRIMARY KEY, price numeric, tags text[], body text);
ALTER TABLE item ALTER body SET STORAGE EXTERNAL;
CREATE TABLE event (name text, flag bool, ratio float8, raw bytea);
ALTER TABLE event REPLICA IDENTITY FULL;
-- Set up the stream, and start both processes.
INSERT INTO event VALUES ('applied once', true, 0.1, '\x00ff'), ('deleted', NULL, 'NaN', NULL);
INSERT INTO item VALUES (1, 1.50, '{a,ü}', repeat('toast', 600)), (2, 2, NULL, 'two');
BEGIN; INSERT INTO item VALUES (3, 3, '{}', 'prepared'); PREPARE TRANSACTION 'commits';
BEGIN; INSERT INTO item VALUES (4, 4, '{}', 'prepared'); PREPARE TRANSACTION 'rolls_back';
BEGIN; INSERT INTO item VALUES (5, 5, '{}', 'prepared'); PREPARE TRANSACTION 'stays';
-- Stop the consumer, and dump the subscriber.
UPDATE item SET price = 'Infinity' WHERE id = 1;
COMMIT PREPARED 'commits';
-- Restart the producer.
ROLLBACK PREPARED 'rolls_back';
BEGIN; UPDATE item SET id = 20 WHERE id = 2; DELETE FROM event WHERE name = 'deleted'; COMMIT;
INSERT INTO item VALUES (6, 6, '{large}', repeat('fragments', 2000));
INSERT INTO event VALUES ('last', false, '-0', '');

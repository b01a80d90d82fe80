-- On both servers:
CREATE TABLE item (id int PRIMARY KEY, price numeric, tags text[], body text);
ALTER TABLE item ALTER body SET STORAGE EXTERNAL;
CREATE TABLE note (id int PRIMARY KEY, body text);
CREATE TABLE stock (id int PRIMARY KEY, amount int);
CREATE TABLE price (id int PRIMARY KEY, amount int);
-- On the publisher, unless stated otherwise:
CREATE PUBLICATION everything FOR ALL TABLES;
INSERT INTO stock VALUES (1, 1), (2, 2), (11, 11), (12, 12);
INSERT INTO price VALUES (1, 1), (2, 2), (11, 11), (12, 12);
-- Set up the stream. The rate limit splits each copy of stock and price into two chunks.
-- Start the consumer. Block chunk 1 of stock with an uncommitted row in walbraid.copy_chunks.
-- Start the producer. Wait until chunk 0 of stock is loaded and the other tables are ready.
-- On the subscriber: UPDATE price SET amount = -1;
-- Stop the producer, run `resync price`, and block its chunk 1.
INSERT INTO price VALUES (3, 3);
-- Start the producer. Wait until chunk 0 of price is staged.
-- Add the conflict rules for note, and restart the consumer.
UPDATE stock SET amount = amount + 100 WHERE id IN (1, 11);
BEGIN; DELETE FROM stock WHERE id = 12; UPDATE price SET amount = 200 WHERE id = 12; COMMIT;
INSERT INTO item VALUES (1, 1.50, '{a,ü}', repeat('toast', 600));
INSERT INTO item VALUES (2, 2, NULL, 'two');
INSERT INTO item VALUES (3, 3, '{}', 'three');
INSERT INTO note VALUES (1, 'one'), (2, 'two'), (3, 'three');
-- On the subscriber: DELETE FROM note WHERE id IN (1, 2);
-- On the subscriber: INSERT INTO note VALUES (4, 'local');
INSERT INTO note VALUES (4, 'remote');
UPDATE note SET body = 'before the dump' WHERE id = 1;
BEGIN; INSERT INTO item VALUES (4, 4, '{}', 'prepared'); INSERT INTO stock VALUES (4, 4);
PREPARE TRANSACTION 'commits';
BEGIN; INSERT INTO item VALUES (5, 5, '{}', 'prepared'); INSERT INTO stock VALUES (5, 5);
PREPARE TRANSACTION 'rolls_back';
BEGIN; INSERT INTO item VALUES (6, 6, '{}', 'prepared'); INSERT INTO stock VALUES (6, 6);
PREPARE TRANSACTION 'stays';
-- Stop the consumer, and dump the subscriber.
UPDATE item SET price = 'Infinity' WHERE id = 1;
UPDATE note SET body = 'after the dump' WHERE id = 2;
COMMIT PREPARED 'commits';
UPDATE stock SET amount = amount + 1000 WHERE id IN (1, 4);
-- Restart the producer.
ROLLBACK PREPARED 'rolls_back';
BEGIN; UPDATE item SET id = 21 WHERE id = 2; DELETE FROM price WHERE id = 1; COMMIT;
UPDATE item SET body = 'from another lane' WHERE id = 21;
DELETE FROM item WHERE id = 3;
UPDATE note SET body = 'last' WHERE id = 3;
-- Stop the producer.

CREATE TABLE item (id int PRIMARY KEY);
DO $$ BEGIN FOR i IN 1..17 LOOP
    EXECUTE format('CREATE TABLE t%s (id int PRIMARY KEY)', i);
END LOOP; END $$;
CREATE PUBLICATION everything FOR ALL TABLES;
-- Run setup --create-schema=all, and start both processes. Each later line is one transaction.
ALTER TABLE item ADD name text; INSERT INTO item VALUES (1, 'one');
-- Stop the consumer.
ALTER TABLE item ADD amount int DEFAULT 7; INSERT INTO item VALUES (2, 'two', 2);
CREATE TABLE added (id int PRIMARY KEY REFERENCES item); INSERT INTO added VALUES (1);
ALTER TABLE t1 SET UNLOGGED; INSERT INTO t1 VALUES (1); ALTER TABLE t1 SET LOGGED;
INSERT INTO item VALUES (4, 'four', 4);
-- The transcript's consumer stops here.
INSERT INTO item VALUES (5, 'five', 5);

-- Changes to the tables of types.sql and tables.sql. Each line is one transaction.
SELECT fill(1000);
DELETE FROM requireds WHERE id = 1; DELETE FROM defaults WHERE id = 1;
SELECT on_each('INSERT INTO %I SELECT n, ''new'', n FROM generate_series(11, 20) n');
SELECT on_each('UPDATE %I SET note = NULL WHERE id = 1');
SELECT on_each('UPDATE %I SET id = 102 WHERE id = 2');
SELECT on_each('DELETE FROM %I WHERE id IN (3, 11)');
INSERT INTO by_nothing VALUES (1, 'a', 1);
INSERT INTO "other-schema"."my table" VALUES (md5('a')::uuid, 'b', 1);
INSERT INTO unknowns VALUES (1, '1/1', '(1,a)', '{"(2,b)"}');
SELECT fill_toasted();
INSERT INTO toasted_full SELECT * FROM toasted;
UPDATE toasted SET n = 1; UPDATE toasted_full SET n = 1;
UPDATE toasted SET id = 2; UPDATE toasted_full SET id = 2;
DELETE FROM toasted; DELETE FROM toasted_full;
TRUNCATE by_full, keyless;
SELECT on_each('INSERT INTO %I VALUES (30, ''last'', 30)');
INSERT INTO by_default VALUES (99, 'end', 0);
